//! The receivers for which the publisher's node drops a message. `troupemq_core::backpressure` has
//! the rules for connected receivers.
//!
//! The full queue of an offline session is read from the local replica, which may lag. It gets room
//! in three ways. The replica knows when a message expires. A connect and a purge are acknowledged
//! only when all nodes that serve clients have applied them (`ServerContext::announce_room`).

use std::sync::Arc;

use bytestring::ByteString;
use smallvec::SmallVec;

use super::{Plan, unstored_connection};
use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::actor::memory::messages::can_store_reports;
use crate::actor::supervisor::state::signal_bus::BusItem;
use crate::cluster::{Cluster, SubmitError};
use crate::mqtt::{Message, QoS, topic_name};
use crate::replica::broadcast::PART_TARGETS;
use crate::replica::{NodeId, ShardId, State, consumer};
use crate::routing::{ClientMatch, Matches};
use crate::signal::namespace::{Namespace, is_in_namespace};
use crate::signal::shortage::Shortage;
use crate::signal::{DropCause, DropReason, Dropped, Receiver, RenderedOnce, Signal};

/// With fewer offline receivers, the locks of their shards would cost more than early drops save.
const OFFLINE_RECEIVERS_MIN: usize = 32;
/// A queue whose first message expires within this time may have room when a command reaches it.
const EXPIRY_MARGIN_MS: u64 = 10_000;
/// Drops that are counted together.
const SIGNALS_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct EarlyDrops {
    /// Ascending indexes among the message's clients and then its groups.
    receivers: SmallVec<usize, 2>,
    left_out: Option<Box<LeftOut>>,
    at_ms: u64,
}

/// The receivers among the early drops whose stored queues have no room.
struct LeftOut {
    /// The publisher is refused for these, so they lose nothing that is acknowledged.
    refusing: Vec<usize>,
    dropping: Vec<usize>,
    shortage: Shortage,
    /// Their shards report those drops, instead of this node.
    has_stored_reports: bool,
}

impl EarlyDrops {
    pub(super) fn push(&mut self, index: usize, at_ms: u64) {
        self.receivers.push(index);
        self.at_ms = at_ms;
    }

    /// Adds the offline sessions whose queues would drop a broadcast. It must not pass an outbox,
    /// whose consumers find the receivers themselves.
    pub(super) fn add_full_offline(
        &mut self,
        node: &ServerContext,
        cluster: &Cluster,
        message: &Message,
        matches: &Matches,
    ) {
        if matches.clients.len() < OFFLINE_RECEIVERS_MIN
            || message.qos == QoS::AtMostOnce
            || topic_name::is_reserved(&message.topic)
        {
            return;
        }
        let offline = matches.clients.iter().enumerate().filter(|(_, found)| {
            found.qos != QoS::AtMostOnce
                && found.route.state().connection.is_none()
                && !consumer::is_internal(&found.route.client)
        });
        let mut by_shard = Vec::<Vec<(usize, &ByteString)>>::new();
        for (index, ClientMatch { route, .. }) in offline {
            let shard = usize::from(route.shard);
            if by_shard.len() <= shard {
                by_shard.resize_with(shard + 1, Vec::new);
            }
            by_shard[shard].push((index, &route.client));
        }
        let now_ms = clock::wall_ms();
        let until_ms = now_ms + EXPIRY_MARGIN_MS;
        if by_shard.iter().map(Vec::len).sum::<usize>() < OFFLINE_RECEIVERS_MIN
            || message.is_expired(now_ms)
            || !node.knows_subscriptions()
            || has_report_subscribers(node, message)
        {
            return;
        }
        for (shard, clients) in (0..).zip(by_shard) {
            // The shard applies nothing while it is read.
            for part in clients.chunks(PART_TARGETS) {
                cluster.read(ShardId(shard), |state| {
                    for (index, client) in part {
                        if state.drops_while_offline(client, until_ms) {
                            self.push(*index, now_ms);
                        }
                    }
                });
            }
        }
        // This sort merges the ascending runs.
        self.receivers.sort();
        self.receivers.dedup();
    }

    /// Adds the stored queues that have no room. Both lists ascend.
    pub(super) fn add_without_room(
        &mut self,
        refusing: Vec<usize>,
        (dropping, shortage): (Vec<usize>, Shortage),
        has_stored_reports: bool,
    ) {
        if refusing.is_empty() && dropping.is_empty() {
            return;
        }
        self.receivers.extend(refusing.iter().chain(&dropping));
        self.receivers.sort();
        self.receivers.dedup();
        self.left_out = Some(Box::new(LeftOut {
            refusing,
            dropping,
            shortage,
            has_stored_reports,
        }));
        self.at_ms = clock::wall_ms();
    }

    /// Whether the publisher is refused, although the other receivers get the message.
    pub(crate) fn refuses_publisher(&self) -> bool {
        (self.left_out.as_ref()).is_some_and(|it| !it.refusing.is_empty())
    }

    pub(super) fn has_stored_reports(&self) -> bool {
        self.stored_reports() > 0
    }

    /// The number of drops that the shards report.
    pub(super) fn stored_reports(&self) -> usize {
        let reported = self.left_out.as_ref().filter(|it| it.has_stored_reports);
        reported.map_or(0, |it| it.dropping.len())
    }

    /// Adds the drops that the shards report to a plan that has all other receivers.
    pub(super) fn add_to_plan(
        &self,
        node: &ServerContext,
        message: &Arc<Message>,
        matches: &Matches,
        plan: &mut Plan,
    ) {
        let Some(left_out) = self.left_out.as_ref().filter(|it| it.has_stored_reports) else {
            return;
        };
        let mut dropping = Plan::default();
        for index in left_out.dropping.iter().copied() {
            if let Some(found) = matches.clients.get(index) {
                dropping.add_client(node, message, found);
            } else if let Some(found) = matches.groups.get(index - matches.clients.len()) {
                dropping.add_group(node, message, found);
            }
        }
        for (shard, targets) in dropping.shards {
            plan.add_without_room(shard, left_out.shortage, targets.queued);
        }
    }

    pub(super) fn has(&self, index: usize) -> bool {
        self.receivers.binary_search(&index).is_ok()
    }

    /// The only receiver that gets the message, if that is a client and no shard needs a command.
    #[inline]
    pub(super) fn only_client<'a>(&self, matches: &'a Matches) -> Option<&'a ClientMatch> {
        if matches.clients.len() + matches.groups.len() != self.receivers.len() + 1
            || self.has_stored_reports()
        {
            return None;
        }
        // The first gap in the ascending indexes.
        matches.clients.get(
            self.receivers
                .iter()
                .zip(0..)
                .take_while(|(left_out, index)| *left_out == index)
                .count(),
        )
    }

    pub(super) fn is_empty(&self) -> bool {
        self.receivers.is_empty()
    }

    /// Reports the drops. A peer that gets the message for another client offers it to all of its
    /// clients.
    pub(super) fn report(
        &self,
        node: &ServerContext,
        message: &Arc<Message>,
        matches: &Matches,
        peers: &[NodeId],
    ) {
        if self.is_empty() {
            return;
        }
        let is_forwarded = |found| {
            peers
                .iter()
                .any(|peer| unstored_connection(message, found).is_some_and(|at| at.node == *peer))
        };
        let missed = |index: &usize| match matches.clients.get(*index) {
            Some(found) if is_forwarded(found) => None,
            Some(found) => Some((
                Receiver::Client(found.route.client.clone()),
                message.qos.min(found.qos),
            )),
            None => Some((
                Receiver::SharedSubscription(
                    matches
                        .groups
                        .get(index - matches.clients.len())?
                        .group
                        .full(),
                ),
                message.qos,
            )),
        };
        let is_full = |index: &&usize| {
            self.left_out.as_ref().is_none_or(|it| {
                it.dropping.binary_search(index).is_err()
                    && it.refusing.binary_search(index).is_err()
            })
        };
        let full = self.receivers.iter().filter(is_full).filter_map(missed);
        let count = self.report_all(node, message, None, full);
        let early_drops_total = &node.metrics.vitals.backpressure_early_drops_total;
        early_drops_total.inc_by(count);
        if let Some(left_out) = &self.left_out
            && !left_out.has_stored_reports
            && !left_out.dropping.is_empty()
        {
            let dropping = left_out.dropping.iter().filter_map(missed);
            self.report_all(node, message, Some(left_out.shortage), dropping);
        }
    }

    /// Returns the number of receivers.
    fn report_all(
        &self,
        node: &ServerContext,
        message: &Arc<Message>,
        shortage: Option<Shortage>,
        receivers: impl Iterator<Item = (Receiver, QoS)>,
    ) -> u64 {
        let has_subscribers = has_report_subscribers(node, message);
        let mut signals = SmallVec::<Signal, 1>::new();
        let mut last_kind = None;
        let mut count = 0;
        for (receiver, qos) in receivers {
            let receiver = consumer::reported(receiver);
            let kind = std::mem::discriminant(&receiver);
            if last_kind.replace(kind).is_some_and(|last| last != kind)
                || signals.len() == SIGNALS_MAX
            {
                raise(node, &mut signals, has_subscribers);
            }
            signals.push(Signal::Dropped(Dropped {
                message: Arc::clone(message),
                qos,
                receiver,
                reason: DropReason::ClientMessageQueueFull,
                cause: shortage.map(DropCause::Shortage),
                at_ms: self.at_ms,
                rendered: RenderedOnce::default(),
            }));
            count += 1;
        }
        raise(node, &mut signals, has_subscribers);
        count
    }
}

/// Reports and removes the drops of one message for one kind of receiver.
fn raise(node: &ServerContext, signals: &mut SmallVec<Signal, 1>, has_subscribers: bool) {
    // A flood of reports that nobody reads must not fill the bus, which pauses all clients.
    if has_subscribers || !node.renderer.count_all_without_subscribers(signals) {
        for signal in signals.drain(..) {
            node.signals.post(BusItem::Local(signal));
        }
    } else {
        node.observers.each(|observer| {
            for signal in signals.as_slice() {
                observer.local_signal(signal);
            }
        });
        signals.clear();
    }
}

impl ServerContext {
    /// Waits until no node drops a message for a queue of the shard because it has missed this
    /// node's earlier commands.
    pub async fn announce_room(&self, shard: ShardId) -> Result<(), SubmitError> {
        if let Some(cluster) = self.cluster().filter(|cluster| cluster.has_peers()) {
            cluster.barrier(shard).await?;
        }
        Ok(())
    }

    /// Whether a peer that has missed a session's connect may take its queue to be full.
    pub(crate) fn may_seem_full(&self, shard: ShardId, client: &str) -> bool {
        let lacks_memory = self.may_seem_without_memory();
        let is_nearly_full = |state: &State| {
            let session = state.stored_session(client);
            session.is_some_and(|session| {
                !state.is_session_unlimited(client)
                    && (lacks_memory || session.queue.is_nearly_full(&session.queue_head))
            })
        };
        self.cluster()
            .is_some_and(|cluster| cluster.read(shard, is_nearly_full) == Some(true))
    }
}

/// Whether the shards report that this many queues drop a message for lack of room. A drop whose
/// report has no subscriber is only counted, which needs no command.
pub(super) fn stores_reports(
    (node, cluster): (&ServerContext, &Cluster),
    message: &Message,
    queues: usize,
) -> bool {
    queues > 0
        && !is_in_namespace(&message.topic, Namespace::Dropped)
        && (has_report_subscribers(node, message) || !node.knows_subscriptions())
        && can_store_reports(node, cluster, queues)
}

/// Whether somebody would get the report of a drop, even as a dead message.
fn has_report_subscribers(node: &ServerContext, message: &Message) -> bool {
    let dead_topic = || Namespace::Dead.wrap(&Namespace::Dropped.wrap(&message.topic)?);
    has_report_subscriber(node, message)
        || (node.routing.has_dollar_filters()
            && dead_topic().is_some_and(|topic| node.routing.matches(&topic, None).any))
}

pub(super) fn has_report_subscriber(node: &ServerContext, message: &Message) -> bool {
    let is_subscribed = |topic: ByteString| node.routing.matches(&topic, None).any;
    node.routing.has_dollar_filters()
        && Namespace::Dropped
            .wrap(&message.topic)
            .is_some_and(is_subscribed)
}
