//! Webhooks: durable consumers that POST batches of messages as JSON, signed as the Standard
//! Webhooks specification describes.

mod body;
mod settings;
mod signature;
mod sink;

use std::sync::Arc;

use troupemq_server::consumer::ConsumerSpec;
use troupemq_server::service::{ServiceContext, StartError};

pub use settings::WebhookSettings;
use sink::WebhookSink;

use crate::http_client;

const KIND: &str = "webhook";

/// Starts the webhooks on this node.
pub fn start(context: &ServiceContext, settings: &WebhookSettings) -> Result<(), StartError> {
    for webhook in &settings.webhooks {
        let client =
            http_client::build(&webhook.url, &webhook.tls, webhook.timeout).map_err(|error| {
                StartError(format!(
                    "cannot start the webhook {}: {error}",
                    webhook.name
                ))
            })?;
        let mut spec =
            ConsumerSpec::new(format!("{KIND}-{}", webhook.name), KIND, &webhook.filters);
        webhook.queue.apply_to(&mut spec);
        spec.batch_messages_max = webhook.batch_messages_max;
        spec.batch_bytes_max = webhook.batch_bytes_max;
        spec.linger = webhook.linger;
        spec.keeps_dead_letters = true;
        spec.retry_pause = webhook.retry_pause;
        // The path and the query may contain a token.
        let destination = webhook.url.origin().ascii_serialization();
        let webhook = Arc::clone(webhook);
        let consumer = context.consume(spec, move || {
            WebhookSink::new(Arc::clone(&webhook), client.clone())
        })?;
        consumer.reporter().set_destination(destination);
    }
    Ok(())
}
