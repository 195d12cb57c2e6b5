//! Starts the patterns and the front ends that the configuration asks for.

use std::sync::Arc;

use troupemq_config::TopicGrammar;
use troupemq_server::service::{ServiceContext, StartError};

use crate::patterns::Operations;
use crate::settings::KubeMqSettings;

/// Does nothing unless the configuration has a `<kubemq>` element or a listener with the grammar.
pub fn start(context: &ServiceContext) -> Result<(), StartError> {
    let config = context.config();
    let has_listener = config
        .loaded
        .settings
        .listeners
        .iter()
        .any(|listener| listener.topic_grammar == TopicGrammar::Kubemq);
    let Some(settings) = config
        .section::<KubeMqSettings>()
        .cloned()
        .or_else(|| has_listener.then(KubeMqSettings::default))
    else {
        return Ok(());
    };
    let operations = Arc::new(Operations::new(context.client().clone(), settings));
    let channels = operations.channels.clone();
    let stopping = context.stopping();
    context.spawn(async move { stopping.run_until_cancelled(channels.run()).await });
    #[cfg_attr(not(feature = "grpc"), allow(unused_variables))]
    let event_errors = crate::mqtt::start(context, &operations, has_listener)?;
    #[cfg(feature = "grpc")]
    if let Some(settings) = &operations.settings.grpc {
        crate::grpc::start(
            context,
            Arc::clone(&operations),
            settings.clone(),
            event_errors,
        )?;
    }
    Ok(())
}
