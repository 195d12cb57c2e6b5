//! Handles the messages that the client publishes.
//!
//! A message may first wait for the client's earlier connections (`actor::order`), and then for its
//! receivers (`held`). `route` passes it on and answers the session machine.

mod held;
mod route;

use std::sync::Arc;
use std::task::Waker;

use futures_util::future::OptionFuture;

use crate::actor::order::earlier_wills::EarlierWills;
use crate::actor::order::former_edge_client::FormerEdgeClient;
use crate::actor::order::retain_claim::Claimant;
use crate::cluster::PublishSequence;
use crate::mqtt::packet::PacketId;
use crate::mqtt::{Message, QoS};
use crate::session::Ticket;

use super::Client;
pub(super) use route::Storing;

/// Reading from a client pauses while more than this many bytes of its messages wait to be stored.
pub(super) const STORING_BYTES_MAX: usize = 16 * 1024 * 1024;
/// A larger message counts as this size. One message of any size therefore does not pause reading,
/// so the client's pings are answered, but two large ones do.
pub(super) const COUNTED_BYTES_MAX: usize = STORING_BYTES_MAX / 4 * 3;

#[derive(Default)]
pub(super) struct Inbound {
    /// Orders the client's publishes, and breaks if one is not stored. Created at the first
    /// PUBLISH.
    sequence: Option<Arc<PublishSequence>>,
    /// Bytes of the client's messages and filters that are not stored yet.
    storing_bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Extras {
    /// Set while messages wait for an earlier connection's Will, for a claim or for earlier requests.
    waiting_for_order: Option<Vec<PublishRequest>>,
    /// Messages that wait until their receivers have room.
    held: Option<Box<held::Held>>,
}

/// The fields of an `Effect::Publish`.
#[derive(Debug)]
pub(super) struct PublishRequest {
    pub(super) ticket: Ticket,
    pub(super) message: Arc<Message>,
    pub(super) receive: Option<PacketId>,
}

impl Inbound {
    /// Has the task woken if a message is not stored.
    pub(super) fn register(&self, waker: &Waker) {
        if let Some(sequence) = &self.sequence {
            sequence.register(waker);
        }
    }

    pub(super) fn has_published(&self) -> bool {
        self.sequence.is_some()
    }

    /// Whether a message would be the connection's first, or its first with QoS 0.
    fn is_first(&self, qos: QoS) -> bool {
        let sequence = self.sequence.as_ref();
        sequence.is_none_or(|sequence| qos == QoS::AtMostOnce && !sequence.has_qos0())
    }

    pub(super) fn storing_bytes(&self) -> usize {
        self.storing_bytes
    }

    pub(super) fn add_storing(&mut self, bytes: usize) {
        self.storing_bytes += bytes;
    }

    pub(super) fn remove_storing(&mut self, bytes: usize) {
        self.storing_bytes -= bytes;
    }
}

impl Client {
    pub(super) fn publish(&mut self, request: PublishRequest) {
        let is_first = self.inbound.sequence.is_none();
        if is_first {
            let sequence = self.inbound.sequence.insert(Arc::default());
            if let Some(waker) = &self.waker {
                sequence.register(waker);
            }
        }
        let is_first_qos0 = self.inbound.is_first(request.message.qos) && !self.waits_for_order();
        if is_first_qos0 {
            self.inbound.sequence.as_ref().inspect(|it| it.mark_qos0());
        }
        if is_first || is_first_qos0 {
            self.await_earlier_wills(&request.message);
        }
        if !self.waits_for_order() {
            self.claim_for(&request);
        }
        if let Some(waiting) = self
            .extras
            .existing()
            .and_then(|extras| extras.inbound.waiting_for_order.as_mut())
        {
            waiting.push(request);
        } else {
            self.offer(request);
        }
    }

    fn claim_for(&mut self, request: &PublishRequest) {
        let (Some(identity), Some(sequence)) = (&self.identity, &self.inbound.sequence) else {
            return;
        };
        let claimant = Claimant {
            node: self.local.node(),
            identity,
            connection: self.connection,
            sequence,
        };
        if let Some(claimed) = claimant.claim_for(&request.message, request.receive.is_some()) {
            self.hold_publishes_until(claimed);
        }
    }

    /// Holds back the client's messages if they could overtake the Will of an earlier connection.
    fn await_earlier_wills(&mut self, message: &Message) {
        let (node, Some(identity)) = (self.local.node(), &self.identity) else {
            return;
        };
        let own = EarlierWills::pending(node, identity.client(), message.qos);
        let former = FormerEdgeClient::of(node, identity, message);
        if own.is_none() && former.is_none() {
            return;
        }
        let node = Arc::clone(node);
        let waiting = async move {
            OptionFuture::from(own.map(|own| own.wait(&node)))
                .await
                .unwrap_or(true)
                && OptionFuture::from(former.map(|former| former.end(&node)))
                    .await
                    .unwrap_or(true)
        };
        self.hold_publishes_until(waiting);
    }

    /// Waits for the Wills of the client's earlier connections, if a message with this QoS would have
    /// to.
    pub(super) fn earlier_wills(&self, qos: QoS) -> Option<impl Future<Output = bool> + use<>> {
        let identity = self
            .identity
            .as_ref()
            .filter(|_| self.inbound.is_first(qos))?;
        let own = EarlierWills::pending(self.local.node(), identity.client(), qos)?;
        let node = Arc::clone(self.local.node());
        Some(Box::pin(async move { own.wait(&node).await }))
    }

    /// Holds back the client's messages until `waiting` resolves. They fail if it resolves to
    /// false.
    pub(super) fn hold_publishes_until(&mut self, waiting: impl Future<Output = bool> + 'static) {
        self.extras
            .get_mut()
            .inbound
            .waiting_for_order
            .get_or_insert_default();
        self.defer(waiting, |in_effect, client, ctx| {
            // After the end of this connection, its messages would follow its own Will.
            let may_route = in_effect && !client.has_ended();
            for request in client
                .extras
                .get_mut()
                .inbound
                .waiting_for_order
                .take()
                .unwrap_or_default()
            {
                if may_route {
                    client.publish(request)
                } else {
                    client.not_stored()
                }
            }
            client.run_effects(ctx);
        });
    }

    /// Whether `hold_publishes_until` holds back the client's messages.
    pub(super) fn waits_for_order(&self) -> bool {
        self.extras
            .get()
            .is_some_and(|extras| extras.inbound.waiting_for_order.is_some())
    }

    /// Whether the node's budget is exceeded, and the client already has something to be stored.
    pub(super) fn waits_for_budget(&self) -> bool {
        self.inbound.storing_bytes > 0 && self.local.node().memory().storing.is_exceeded()
    }

    pub(super) fn stores_too_much(&self) -> bool {
        self.inbound.storing_bytes > STORING_BYTES_MAX || self.waits_for_budget()
    }

    /// Whether the client's earlier messages or Wills, or the node's budget, keep it from being read.
    pub(super) fn is_store_backlogged(&self) -> bool {
        self.stores_too_much()
            || self.waits_for_order()
            || self.holds_too_much()
            || self.is_in_read_queue()
    }
}
