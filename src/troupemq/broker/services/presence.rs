//! Starts the task that feeds presence to connectors and shared subscriptions.

use std::sync::Arc;

use crate::addon::sections::PresenceSettings;
use crate::service::ServiceContext;

pub(super) fn start(context: &ServiceContext) {
    if context
        .config()
        .section()
        .is_some_and(|settings: &PresenceSettings| settings.enabled)
    {
        let feeding = troupemq_server::presence::feed_queues(Arc::clone(context.node()));
        context.spawn(context.stopping().run_until_cancelled_owned(feeding));
    }
}
