//! The receivers for which the publisher's node drops a message. `flow::overflow` has the rules.

use std::sync::Arc;

use smallvec::SmallVec;

use super::is_stored_for;
use super::probe::Watched;
use crate::actor::context::ServerContext;
use crate::actor::context::signal_bus::BusItem;
use crate::actor::flow::receiver_window::{ReceiverKey, Usage};
use crate::actor::mailbox::clock;
use crate::mqtt::{GroupId, Message};
use crate::replica::{NodeId, consumer};
use crate::routing::{ClientMatch, GroupMatch, Matches};
use crate::signal::namespace::Namespace;
use crate::signal::{DropReason, Dropped, Receiver, RenderedOnce, Signal};

/// Both lists are sorted.
#[derive(Default)]
pub(super) struct Overflowing {
    clients: SmallVec<[ReceiverKey; 2]>,
    groups: Vec<GroupId>,
}

impl Overflowing {
    /// Offers a message to receivers that no publisher waits for.
    pub(super) fn among(node: &ServerContext, message: &Message, released: &[Watched]) -> Self {
        let mut found = Self::default();
        if released.is_empty() {
            return found;
        }
        // Only a shard's report survives the loss of this node, so a subscriber of the report needs that.
        let (now_ms, needs_shard) = (clock::now().mono_ms, has_report_subscriber(node, message));
        for receiver in released {
            let state = receiver.state();
            let is_replicated = state.persistent || matches!(receiver, Watched::Group(..));
            if !(is_replicated && needs_shard) && node.limits.windows.overflows(receiver.usage(), state, now_ms) {
                match receiver {
                    Watched::Client(_) => found.clients.push(receiver.usage().key()),
                    Watched::Group(group, _) => found.groups.push(group.clone()),
                }
            }
        }
        found.clients.sort_unstable();
        found.groups.sort_unstable();
        found
    }

    pub(super) fn has_client(&self, found: &ClientMatch) -> bool {
        self.clients.binary_search(&Usage(found.route.routed()).key()).is_ok()
    }

    pub(super) fn has_group(&self, found: &GroupMatch) -> bool {
        self.groups.binary_search(&found.group).is_ok()
    }

    /// Reports the drops. A peer that gets the message for another client offers it to all of its clients.
    pub(super) fn report(&self, node: &ServerContext, message: &Arc<Message>, matches: &Matches, peers: &[NodeId]) {
        if self.clients.is_empty() && self.groups.is_empty() {
            return;
        }
        let is_forwarded = |found: &ClientMatch| {
            !is_stored_for(message, found) && found.route.state().connection.is_some_and(|(peer, ..)| peers.contains(&peer))
        };
        let clients = matches.clients.iter().filter(|found| self.has_client(found) && !is_forwarded(found));
        let clients = clients.map(|found| (Receiver::Client(found.route.client.clone()), message.qos.min(found.qos)));
        let groups = self.groups.iter().map(|group| (Receiver::SharedSubscription(group.full()), message.qos));
        for (receiver, qos) in clients.chain(groups) {
            let signal = Signal::Dropped(Dropped {
                message: Arc::clone(message),
                qos,
                receiver: consumer::reported(receiver),
                reason: DropReason::ClientMessageQueueFull,
                at_ms: clock::wall_ms(),
                rendered: RenderedOnce::default(),
            });
            // A flood of reports that nobody reads must not fill the bus, which pauses all clients.
            if node.routing.has_dollar_filters() || !node.renderer.count_without_subscribers(&signal) {
                node.signals.post(BusItem::Local(signal));
            } else {
                node.observers.each(|observer| observer.local_signal(&signal));
            }
            node.metrics.vitals.backpressure_early_drops_total.inc();
        }
    }
}

fn has_report_subscriber(node: &ServerContext, message: &Message) -> bool {
    let is_subscribed = |topic: bytestring::ByteString| node.routing.matches(&topic, None).any;
    node.routing.has_dollar_filters() && Namespace::Dropped.wrap(&message.topic).is_some_and(is_subscribed)
}
