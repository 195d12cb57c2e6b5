//! Routes a message to local connections, peers and shards: steps 3 to 5 of the PUBLISH path in
//! ARCHITECTURE.md.
//!
//! A message passes `matches`, `admit`, and then `route` or `route_via_outbox`. Before that last step,
//! it may wait in `order::retain_first`.
//!
//! | File | Contents |
//! | --- | --- |
//! | `admission.rs`, `transit.rs` | Decides whether a message is routed, waits or is refused |
//! | `backpressure.rs`, `monitor.rs`, `probe.rs`, `releases.rs` | The wait for a full receiver |
//! | `early_drops.rs`, `readable.rs` | The receivers that do not get the message |
//! | `routing.rs`, `run.rs` | Passes the message to shards, connections and peers |
//! | `forward.rs`, `routed_sessions.rs`, `full_hub.rs` | Its way to a peer, and to a busy hub |
//! | `outbox_consumer.rs` | Routes the events in the shards' outboxes |
//! | `routing_time.rs`, `sparkplug.rs` | Optional features |
//!
//! Optional features stay apart from the main path:
//!
//! - The MongoDB sink meets it only in `session_target`, where its queue entry gets a routing time.
//! - Sparkplug follows it: the caller passes a routed birth to `sparkplug::with_certificate`, which
//!   publishes a second message.
//! - KubeMQ has no code here. Its MQTT clients branch off earlier, in `Client::run_with_grammar`,
//!   and its gRPC subscribers are live subscribers, like those of SSE.

pub(crate) mod admission;
pub(crate) mod backpressure;
mod early_drops;
pub(crate) mod forward;
mod full_hub;
mod monitor;
pub mod outbox_consumer;
pub(crate) mod probe;
mod readable;
mod releases;
pub(crate) mod routed_sessions;
mod routing;
mod routing_time;
pub(crate) mod run;
pub(crate) mod sparkplug;
pub(crate) mod transit;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytestring::ByteString;
use futures_util::future::OptionFuture;
use smallvec::SmallVec;

use crate::actor::context::ServerContext;
use crate::actor::context::live::LIVE_ARBITER;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::{HubItem, LocalTarget, LocalTargets};
use crate::actor::memory::state::disk_budget::StoredCharge;
use crate::actor::order::retain_first;
use crate::actor::order::state::retain_order::PendingRetain;
use crate::cluster::{Cluster, PeerMessage, PublishSequence, SubmitError};
use crate::mqtt::packet::PacketId;
use crate::mqtt::{Delivery, Message, QoS, ReasonCode, Source, SubscriptionIds, topic_name};
use crate::replica::event::Outcome;
use crate::replica::{
    Command, ConnectionRef, NodeId, RoutingOptions, ShardId, Target, Targets, consumer,
};
use crate::routing::{ClientMatch, GroupMatch, Matches, RouteState};
use crate::signal::Receiver;
use crate::signal::shortage::Shortage;

use admission::{Admission, AdmissionRefusal, Request, Reservations, admit};
pub(crate) use readable::Readers;
pub use readable::matches;
pub(crate) use routing::Routing;

/// Resolves when a message is stored as durably as its QoS requires.
pub type Stored = Pin<Box<dyn Future<Output = Result<ReasonCode, SubmitError>> + Send>>;

pub(crate) type Submitted = Pin<Box<dyn Future<Output = Result<Outcome, SubmitError>> + Send>>;

/// The result of a publish.
pub(crate) enum Published {
    /// The message can be acknowledged now.
    Done(ReasonCode),
    /// The message can be acknowledged when the future resolves.
    Stored(Stored),
}

/// Publishes a message to local clients, peers, replicated queues and the retained store.
///
/// If `can_reject` is set, a message that exceeds the retained limits is rejected and not routed.
/// So is any QoS 1 or 2 message of a client that would be stored below the disk reserve. `sequence`
/// is the publish sequence of the sending connection. The caller must close that connection as soon
/// as the sequence breaks, because the result may be waiting behind other commands.
pub(crate) fn publish(
    node: &ServerContext,
    message: &Arc<Message>,
    can_reject: bool,
    sequence: Option<&Arc<PublishSequence>>,
) -> Published {
    let request = Request {
        can_reject,
        ..Request::default()
    };
    without_waiting(node, message, request, |matches, reservations| {
        route(node, message, matches, reservations, sequence)
    })
}

fn without_waiting(
    node: &ServerContext,
    message: &Arc<Message>,
    request: Request<'_>,
    route: impl FnOnce(&Matches, Reservations<'_>) -> Published,
) -> Published {
    let matches = matches(node, message);
    match admit(node, message, &matches, request) {
        Admission::Accept(reservations) => route(&matches, reservations),
        Admission::Refuse(AdmissionRefusal::NoCluster) => {
            Published::Stored(Box::pin(std::future::ready(Err(SubmitError::Unavailable))))
        }
        Admission::Refuse(refusal) => Published::Done(refusal.code()),
        Admission::Wait(_) | Admission::WaitForRoom(_) => {
            unreachable!("only a request with an offer waits")
        }
    }
}

/// Routes an admitted message.
pub(crate) fn route(
    node: &ServerContext,
    message: &Arc<Message>,
    matches: &Matches,
    reservations: Reservations<'_>,
    sequence: Option<&Arc<PublishSequence>>,
) -> Published {
    if retain_first::must_wait(node, message, matches, &reservations, false)
        || retain_first::is_behind(node, message)
    {
        let sender = retain_first::Sender {
            sequence: sequence.cloned(),
            connection: None,
            receive: None,
        };
        return retain_first::route(node, message, matches, reservations, sender);
    }
    route_now(node, message, matches, reservations, sequence)
}

pub(crate) fn route_now(
    node: &ServerContext,
    message: &Arc<Message>,
    matches: &Matches,
    reservations: Reservations<'_>,
    sequence: Option<&Arc<PublishSequence>>,
) -> Published {
    if post_directly(node, message, matches, &reservations) {
        return Published::Done(code_of(matches));
    }
    Routing::new(node, message, matches, reservations).submit(sequence)
}

/// Routes a message that goes to one local connection and is not stored, as most do. Returns false
/// for any other.
pub(crate) fn post_directly(
    node: &ServerContext,
    message: &Arc<Message>,
    matches: &Matches,
    reserved: &Reservations<'_>,
) -> bool {
    if let Some(only) = reserved.early_drops.only_client(matches)
        && reserved.retained.is_none()
        && reserved.may_queue()
        && !topic_name::is_reserved(&message.topic)
        && let Some(connection) =
            unstored_connection(message, only).filter(|connection| node.is_local(connection.key()))
        && let Some(hub) = node.hub_of(connection.connection)
    {
        let targets = LocalTargets::from([local_target(message, only, connection.connection)]);
        hub.post(HubItem::Publish {
            message: Arc::clone(message),
            targets,
        });
        if !reserved.early_drops.is_empty() {
            reserved.early_drops.report(node, message, matches, &[]);
        }
        return true;
    }
    false
}

/// Publishes a QoS 2 message of a persistent session. One command stores the packet identifier and
/// puts the message in the outbox of the publisher's shard, so neither a resend nor a failover
/// duplicates it.
#[cfg(test)]
pub(crate) fn receive(
    node: &Arc<ServerContext>,
    message: &Arc<Message>,
    (client, connection, packet_id): (&ByteString, ConnectionRef, PacketId),
    can_reject: bool,
    sequence: &Arc<PublishSequence>,
) -> Published {
    without_waiting(
        node,
        message,
        Request {
            can_reject,
            exchange: Some((client, packet_id)),
            offer: None,
        },
        |matches, reserved| {
            route_via_outbox(
                node,
                message,
                (client, connection, packet_id),
                matches,
                (reserved, None),
                sequence,
            )
        },
    )
}

/// Like `receive`, for an admitted message. One that has waited brings its `place`.
pub(crate) fn route_via_outbox(
    node: &Arc<ServerContext>,
    message: &Arc<Message>,
    (client, connection, packet_id): (&ByteString, ConnectionRef, PacketId),
    matches: &Matches,
    (reservations, place): (Reservations<'_>, Option<PendingRetain>),
    sequence: &Arc<PublishSequence>,
) -> Published {
    if reservations.is_resend() {
        return Published::Done(ReasonCode::Success);
    }
    let is_retained = reservations.retained.is_some() && !reservations.removes_older();
    let Reservations {
        cluster,
        disk: mut charge,
        retained: reserved,
        ..
    } = reservations;
    let code = code_of(matches);
    let dead = !matches.any;
    let shard = node.shard_of(client);
    let unretained = (message.retain && !is_retained).then(|| {
        Arc::new(Message {
            retain: false,
            ..Message::clone(message)
        })
    });
    let message = unretained.as_ref().unwrap_or(message);
    let command = Command::Receive {
        client: client.clone(),
        connection,
        packet_id,
        message: Arc::clone(message),
        dead,
    };
    // After PUBREC, every subscriber must find a retained message. It is in the outbox until the
    // topic's shard consumes it.
    let submitted: Submitted = if message.retain {
        let place = place.or_else(|| node.retain_order.enter(message));
        let submitted = cluster.submit_in_two_steps(shard, command, Some(sequence));
        // A task, so that the message keeps its place even if the connection ends.
        let applied = tokio::spawn(async move {
            let applied = submitted.await;
            drop(place);
            applied
        });
        Box::pin(async move {
            let (outcome, everywhere) = applied.await.unwrap_or(Err(SubmitError::Unknown))?;
            everywhere.await.map(|()| outcome)
        })
    } else {
        Box::pin(cluster.submit_in_sequence(shard, command, Some(sequence)))
    };
    let node = Arc::clone(node);
    let message = Arc::clone(message);
    let cluster = cluster.clone();
    Published::Stored(Box::pin(async move {
        let outcome = submitted.await;
        // From now on the message is counted in the outbox.
        drop(reserved);
        if let Some(charge) = charge.take_if(|charge| charge.permit.is_some()) {
            tokio::spawn(transit::keep_until_queued(charge, cluster, shard));
        }
        match outcome? {
            Outcome::Refused(refused) => return Ok(refused),
            // A resend was already signalled.
            Outcome::Received { duplicate: false } if dead => {
                node.signals.dead(&message, clock::wall_ms())
            }
            _ => {}
        }
        OptionFuture::from(charge.map(StoredCharge::finish)).await;
        Ok(code)
    }))
}

/// Delivers a message from a peer or an outbox to the local clients that no replicated queue
/// serves, and returns their number. It is never forwarded.
pub(crate) fn deliver_local(node: &ServerContext, message: &Arc<Message>) -> usize {
    deliver_local_if(node, message, |_| true)
}

/// Like `deliver_local`, for the clients that `is_receiver` accepts.
fn deliver_local_if(
    node: &ServerContext,
    message: &Arc<Message>,
    is_receiver: impl Fn(&ClientMatch) -> bool,
) -> usize {
    let matches = node.routing.matches(&message.topic, message.publisher());
    let mut plan = Plan::default();
    for found in matches.clients.iter().filter(|found| is_receiver(found)) {
        plan.add_client(node, message, found);
    }
    let receivers = plan.local.iter().map(|(_, targets)| targets.len()).sum();
    hand_to_hubs(node, message, &matches, &mut plan.local);
    receivers
}

/// Delivers a QoS 0 message to one connected member of a shared subscription, round-robin. Returns
/// false if none is connected.
pub(crate) fn deliver_to_member(
    node: &ServerContext,
    message: &Arc<Message>,
    found: &GroupMatch,
) -> bool {
    // As in HiveMQ, QoS 0 for offline members is neither queued nor counted.
    let Some(member) = readable::next_reader(node, found, message) else {
        return false;
    };
    let Some(connection) = connection_of(member.route.state()) else {
        return false;
    };
    let retain = message.retain && member.options.retain_as_published;
    let subscription_ids: SubscriptionIds = member.identifier.into_iter().collect();
    if node.is_local(connection.key()) {
        let source = Source::Member {
            group: found.group.clone(),
        };
        let given = delivery(message, QoS::AtMostOnce, retain, subscription_ids);
        enqueue_local(node, connection.connection, Delivery { source, ..given });
    } else {
        let shared = PeerMessage::DeliverShared {
            message: Arc::clone(message),
            group: found.group.clone(),
            client: member.route.client.clone(),
            qos: QoS::AtMostOnce,
            retain,
            subscription_ids,
        };
        if !node
            .cluster()
            .is_some_and(|cluster| send_to_node(node, cluster, connection.node, shared, Vec::new()))
        {
            let shared_subscription = found.group.full();
            let receiver = Receiver::SharedSubscriptionMember {
                shared_subscription,
                client: member.route.client.clone(),
            };
            let lost = delivery(message, QoS::AtMostOnce, retain, SubscriptionIds::new());
            node.signals.node_lost(&lost, receiver, clock::wall_ms());
        }
    }
    true
}

/// Puts a delivery into the in-memory queue of a local connection.
pub(crate) fn enqueue_local(node: &ServerContext, connection: u64, delivery: Delivery) {
    if let Some(hub) = node.hub_of(connection) {
        hub.post(HubItem::Enqueue {
            connection,
            delivery: Box::new(delivery),
        });
    } else if let Source::Member { group } = &delivery.source {
        node.deliver_live(&delivery.message, Some(group));
    }
}

/// Creates a delivery for a connection's in-memory queue.
pub(crate) fn delivery(
    message: &Arc<Message>,
    qos: QoS,
    retain: bool,
    subscription_ids: SubscriptionIds,
) -> Delivery {
    Delivery {
        message: Arc::clone(message),
        qos,
        retain,
        subscription_ids,
        dup: false,
        earlier_deliveries: 0,
        source: Source::Local,
    }
}

/// The replicated queue target for a matched subscription, if the message needs one. A durable
/// consumer's queue takes QoS 0 too, which keeps a publisher's messages in order.
pub fn session_target(message: &Message, found: &ClientMatch) -> Option<Target> {
    let qos = message.qos.min(found.qos);
    is_stored_for(message, found).then(|| Target::Session {
        client: found.route.client.clone(),
        qos,
        retain: message.retain && found.retain_as_published,
        subscription_ids: found.subscription_ids.clone(),
        retained_origin: false,
        routing_ns: routing_time::of(message, found),
    })
}

/// Completes a message's targets in one shard, so that no successor of a matched session gets it.
fn add_options((shard, targets): (ShardId, &mut Targets), matches: &Matches, is_burst: bool) {
    let routes = matches.clients.iter().map(|found| &found.route);
    let newest = routes
        .filter(|route| route.shard == shard.0)
        .map(|route| route.session_index())
        .max();
    if newest.is_some() || is_burst {
        targets.options = Some(RoutingOptions {
            newest_session: newest.unwrap_or(0),
            is_burst,
        });
    }
}

fn is_stored_for(message: &Message, found: &ClientMatch) -> bool {
    is_stored_if_persistent(message, found) && found.route.state().persistent
}

fn is_stored_if_persistent(message: &Message, found: &ClientMatch) -> bool {
    message.qos.min(found.qos) != QoS::AtMostOnce || consumer::is_internal(&found.route.client)
}

fn connection_of(state: RouteState) -> Option<ConnectionRef> {
    state.connection.map(ConnectionRef::from_key)
}

/// The client's connection, if it has one and the message does not go to its replicated queue.
fn unstored_connection(message: &Message, found: &ClientMatch) -> Option<ConnectionRef> {
    let state = found.route.state();
    connection_of(state).filter(|_| !(state.persistent && is_stored_if_persistent(message, found)))
}

fn local_target(message: &Message, found: &ClientMatch, connection: u64) -> LocalTarget {
    LocalTarget {
        connection,
        qos: message.qos.min(found.qos),
        retain: message.retain && found.retain_as_published,
        subscription_ids: found.subscription_ids.clone(),
    }
}

/// The destinations of one message.
#[derive(Default)]
struct Plan {
    local: SmallVec<(usize, LocalTargets), 4>,
    nodes: SmallVec<NodeId, 4>,
    shards: SmallVec<(ShardId, Targets), 4>,
}

impl Plan {
    /// Returns false if the client gets nothing, because it is offline and the message is not
    /// queued.
    fn add_client(&mut self, node: &ServerContext, message: &Message, found: &ClientMatch) -> bool {
        if let Some(target) = session_target(message, found) {
            self.add_target(ShardId(found.route.shard), target);
            return true;
        }
        let Some(connection) = connection_of(found.route.state()) else {
            return false;
        };
        if !node.is_local(connection.key()) {
            if !self.nodes.contains(&connection.node) {
                self.nodes.push(connection.node);
            }
            return true;
        }
        let target = local_target(message, found, connection.connection);
        let arbiter = connection.arbiter();
        match self.local.iter_mut().find(|(a, _)| *a == arbiter) {
            Some((_, targets)) => targets.push(target),
            None => self.local.push((arbiter, SmallVec::from([target]))),
        }
        true
    }

    fn add_group(
        &mut self,
        node: &ServerContext,
        message: &Arc<Message>,
        found: &GroupMatch,
    ) -> bool {
        if message.qos.min(found.qos) == QoS::AtMostOnce {
            return deliver_to_member(node, message, found);
        }
        let queue = &node.settings.queue;
        let target = Target::Group {
            group: found.group.clone(),
            queue_limit: queue.max_queue_size,
            discard_oldest: queue.discard_oldest,
        };
        self.add_target(node.shard_of_group(&found.group), target);
        true
    }

    fn add_target(&mut self, shard: ShardId, target: Target) {
        match self.shards.iter_mut().find(|(s, _)| *s == shard) {
            Some((_, targets)) => targets.queued.push(target),
            None => {
                // A second receiver needs no further allocation.
                let mut targets = Vec::with_capacity(2);
                targets.push(target);
                self.shards.push((shard, targets.into()));
            }
        }
    }

    /// Makes a shard report that these receivers have no room for the message.
    fn add_without_room(&mut self, shard: ShardId, shortage: Shortage, dropped: Vec<Target>) {
        let known = self.shards.iter().position(|(s, _)| *s == shard);
        let at = known.unwrap_or_else(|| {
            self.shards.push((shard, Targets::default()));
            self.shards.len() - 1
        });
        self.shards[at].1.set_dropped(shortage, dropped);
    }
}

fn hand_to_hubs(
    node: &ServerContext,
    message: &Arc<Message>,
    matches: &Matches,
    local: &mut [(usize, LocalTargets)],
) {
    for (arbiter, targets) in local {
        if let Some(hub) = node.hubs().get(*arbiter) {
            let targets = std::mem::take(targets);
            if targets.len() >= full_hub::TARGETS_MIN && hub.bytes.is_exceeded() {
                full_hub::post(node, hub, message, matches, &targets);
            } else {
                hub.post(HubItem::Publish {
                    message: Arc::clone(message),
                    targets,
                });
            }
        } else if *arbiter == LIVE_ARBITER {
            node.deliver_live(message, None);
        }
    }
}

/// Sends to a peer. Returns false and counts the loss if the link is down or full.
fn send_to_node(
    node: &ServerContext,
    cluster: &Cluster,
    peer: NodeId,
    message: PeerMessage,
    sessions: Vec<u64>,
) -> bool {
    let sent = cluster.send_for(peer, message, sessions);
    if !sent {
        node.metrics.own.peer_messages_lost_total.inc();
    }
    sent
}

pub(crate) fn code_of(matches: &Matches) -> ReasonCode {
    if matches.any {
        ReasonCode::Success
    } else {
        ReasonCode::NoMatchingSubscribers
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actor::fixture::message;
    use crate::routing::ClientRoute;

    #[test]
    fn a_message_for_a_replicated_queue_never_goes_directly_to_the_connection() {
        for persistent in [false, true] {
            for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
                let state = RouteState {
                    connection: Some((1, 2, 3)),
                    persistent,
                };
                let route = Arc::new(ClientRoute::new("c".into(), 0, state));
                let found = ClientMatch {
                    route,
                    qos,
                    retain_as_published: false,
                    subscription_ids: SubscriptionIds::new(),
                };
                let published = Message {
                    qos: QoS::ExactlyOnce,
                    ..Message::clone(&message(1))
                };
                let is_stored = persistent && qos == QoS::AtLeastOnce;
                assert_eq!(is_stored_for(&published, &found), is_stored);
                assert_eq!(
                    unstored_connection(&published, &found),
                    (!is_stored).then_some(ConnectionRef::from_key((1, 2, 3)))
                );
            }
        }
    }
}
