//! The interface through which the rest of the process publishes and subscribes. Its messages take
//! the same path as a client's, so they cannot bypass the queues or their limits. `consumer` has
//! the methods for connectors.

use std::sync::Arc;

use crate::actor::context::ServerContext;
use crate::actor::publish::{self, Published, Stored};
use crate::addon::cluster_events::ClusterEvents;
use crate::consumer::Registry;
use crate::mqtt::Message;
use crate::signal::Signal;

/// Publishes and subscribes on behalf of the broker. A node has one, and clones of it.
#[derive(Clone)]
pub struct InternalClient {
    node: Arc<ServerContext>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) cluster_events: Arc<ClusterEvents>,
}

impl InternalClient {
    pub fn new(node: Arc<ServerContext>) -> Self {
        Self {
            node,
            registry: Arc::default(),
            cluster_events: Arc::default(),
        }
    }

    pub fn node(&self) -> &Arc<ServerContext> {
        &self.node
    }

    pub fn cluster_events(&self) -> &ClusterEvents {
        &self.cluster_events
    }

    /// Publishes to the whole cluster. If a future is returned, it resolves when the message is
    /// stored as durably as its QoS requires, or with the reason code of its refusal.
    pub fn publish(&self, message: &Arc<Message>) -> Option<Stored> {
        match publish::publish(&self.node, message, false, None) {
            Published::Done(code) if code.is_error() => {
                Some(Box::pin(std::future::ready(Ok(code))))
            }
            Published::Done(_) => None,
            Published::Stored(stored) => Some(stored),
        }
    }

    /// Records that a local signal is handled and its message is stored.
    pub(crate) fn signal_handled(&self, signal: &Signal) {
        self.node
            .observers
            .each(|observer| observer.local_signal(signal));
        self.node.signals.handled(signal);
    }

    /// Counts an add-on message that could not be stored for its persistent receivers.
    pub(crate) fn not_stored(&self) {
        self.node.metrics.own.addon_messages_not_stored_total.inc();
    }

    /// Whether any client in the cluster subscribes to topics that start with `$`.
    pub(crate) fn has_subscribers(&self) -> bool {
        self.node.routing.has_dollar_filters()
    }

    /// Delivers an outbox event's message to local clients only. Every node does this for its own
    /// clients.
    pub(crate) fn deliver_local(&self, message: &Arc<Message>) {
        let receivers = publish::deliver_local(&self.node, message);
        self.node.renderer.enqueued(message, receivers);
    }
}
