//! Makes the Will of an ended connection take effect before the client's next connection publishes.
//!
//! A Will travels through the outbox of the client's shard, while a PUBLISH goes to its receivers
//! directly and would overtake it. So the first PUBLISH of a connection waits if the client id has a
//! recent Will:
//!
//! - until each shard that retains or queues the Will has consumed it from the outbox, and
//! - until all nodes have applied the log entry. A node hands the Will to its own subscribers while it
//!   applies that entry, and a lagging node does so also for subscriptions that were made meanwhile.
//!
//! The second condition is waived while a peer that may still serve is disconnected, so that a crashed node's
//! clients do not wait for its lease. It is kept if another node has a subscriber without a replicated
//! queue. CONNACK never waits for any of this.

use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::{sleep, timeout};
use bytestring::ByteString;

use crate::actor::context::ServerContext;
use crate::actor::context::recent_wills::RecentWill;
use crate::actor::context::signal_bus::BusItem;
use crate::actor::mailbox::messages::Identity;
use crate::actor::publish;
use crate::cluster::Cluster;
use crate::mqtt::QoS;
use crate::replica::{Command, ConnectionRef, OutboxEvent, Position, ShardId, State};

/// A PUBLISH that has waited this long fails, like one whose shard has no leader.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The interval between checks starts short and doubles, because many clients may be waiting.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// Handles an event that this node's replica has appended to an outbox.
pub(crate) fn on_outbox_event(node: &ServerContext, shard: ShardId, position: Position, event: &Arc<OutboxEvent>) {
    match &**event {
        // QoS 2 messages take the same path, so that a Will does not overtake its own connection's.
        OutboxEvent::Publish { message, .. } if message.publisher().is_some() => {
            if event.is_will() {
                forget_old(node);
                node.wills.record(shard, position, message);
            }
            publish::deliver_local(node, message);
        }
        _ => node.signals.post(BusItem::Outbox { event: Arc::clone(event) }),
    }
}

/// Records the Wills in an outbox that was loaded from disk or from a snapshot.
pub(crate) fn on_shard_loaded(node: &ServerContext, shard: ShardId, state: &State) {
    for (position, event) in state.outbox_after(Position::default(), usize::MAX) {
        if let OutboxEvent::Publish { message, .. } = &*event
            && event.is_will()
        {
            node.wills.record(shard, position, message);
        }
    }
}

fn forget_old(node: &ServerContext) {
    let Some(cluster) = node.cluster() else { return };
    let trimmed = |shard| cluster.read(ShardId(shard), |state| state.outbox_bounds().1).unwrap_or_default();
    node.wills.forget_old(|| (0..cluster.shards()).map(trimmed).collect());
}

/// The conditions under which a client's earlier Wills have taken effect.
pub(super) struct EarlierWills {
    client: ByteString,
    source: ShardId,
    wills: Vec<RecentWill>,
    /// Shards that have yet to consume the outbox of `source` up to a position.
    shards: Vec<(ShardId, Position)>,
    /// Whether another node may have yet to deliver one of the Wills to its own connections.
    awaits_peers: bool,
}

impl EarlierWills {
    /// Returns `None` if the client may publish at once.
    pub(super) fn pending(node: &ServerContext, identity: &Identity) -> Option<Self> {
        forget_old(node);
        let (cluster, wills) = (node.cluster()?, node.wills.of(identity.client()));
        if wills.is_empty() {
            return None;
        }
        let (client, source) = (identity.client().clone(), identity.shard);
        let awaits_peers = !cluster.awaits_disconnected_peer();
        let mut earlier = Self { client, source, wills: Vec::new(), shards: Vec::new(), awaits_peers };
        wills.into_iter().for_each(|will| earlier.add(node, will));
        earlier.awaits_peers &= !earlier.wills.iter().all(|will| cluster.is_applied_everywhere(source, will.position.index));
        (!earlier.are_consumed(cluster) || earlier.awaits_peers).then_some(earlier)
    }

    /// Adds the receivers of a Will. Other shards are left out, because a shard that matches nothing
    /// stores its position only once a second.
    fn add(&mut self, node: &ServerContext, will: RecentWill) {
        let matches = node.routing.matches(&will.topic, Some(&self.client));
        let mut shards: Vec<ShardId> = matches.groups.iter().map(|found| node.shard_of_group(&found.group)).collect();
        shards.extend(will.retain.then(|| node.shard_of(&will.topic)));
        for found in &matches.clients {
            let state = found.route.state();
            if state.persistent && will.qos.min(found.qos) != QoS::AtMostOnce {
                shards.push(ShardId(found.route.shard));
            } else {
                self.awaits_peers |= state.connection.is_some_and(|connection| !node.is_local(connection));
            }
        }
        shards.sort_unstable();
        shards.dedup();
        self.shards.extend(shards.into_iter().map(|shard| (shard, will.position)));
        self.wills.push(will);
    }

    fn are_consumed(&mut self, cluster: &Cluster) -> bool {
        let source = self.source;
        self.shards.retain(|(shard, position)| cluster.read(*shard, |state| state.taken(source) < *position).unwrap_or(true));
        self.shards.is_empty()
    }

    /// Resolves to true when the Wills have taken effect, and to false if that takes too long.
    pub(super) async fn wait(mut self, node: Arc<ServerContext>, connection: ConnectionRef) -> bool {
        let Some(cluster) = node.cluster() else { return false };
        let waited = async {
            if self.awaits_peers {
                // A no-op that follows the Wills in the log, and whose application all nodes report.
                let barrier = Command::Unsubscribe { client: self.client.clone(), connection, filters: Vec::new() };
                if cluster.submit_everywhere(self.source, barrier).await.is_err() {
                    return false;
                }
            }
            let mut interval = POLL_INTERVAL_MIN;
            while !self.are_consumed(cluster) {
                sleep(interval).await;
                interval = (interval * 2).min(POLL_INTERVAL_MAX);
            }
            node.wills.forget(&self.client, &self.wills);
            true
        };
        timeout(WAIT_MAX, waited).await.unwrap_or(false)
    }
}
