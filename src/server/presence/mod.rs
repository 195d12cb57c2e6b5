//! `$presence/<client id>`: who is connected, as a state and then as changes.
//!
//! These messages are not routed. Each subscriber has a [`Feed`], which reads the local replicas at
//! that subscriber's pace. A connection's queue actor and an HTTP stream own theirs, and `queues`
//! fills the replicated queues.

mod feed;
mod queues;
mod render;
mod watchers;

use std::sync::Arc;

pub use feed::{Feed, Page, Update};
pub(crate) use render::is_presence_message;
pub use render::{message, sync_message};
pub(crate) use watchers::Watchers;

use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::actor::memory::buffers::Share;
use crate::mqtt::Message;
use crate::replica::ShardId;
use crate::replica::ids::limit_factor;
use crate::replica::presence_read::Status;
use crate::signal::presence_topic::{Clients, clients_of};

/// The limit for one shard. A subscriber that was away gets all of them.
const ENDED_BYTES_MAX: usize = 16 << 20;

/// See `Hooks::presence_bytes`. A node that may have missed a subscription assumes that there is
/// one.
pub(crate) fn ended_bytes_max(node: &ServerContext) -> Option<usize> {
    let is_read = node.presence.is_enabled
        && (node.routing.has_presence_filters() || !node.knows_subscriptions());
    is_read.then(|| {
        let shards = node.shard_count();
        let share = node.resources().share(Share::EndedSessions) / usize::from(shards.max(1));
        share.min(ENDED_BYTES_MAX * usize::from(limit_factor(shards)))
    })
}

/// The clients that a filter selects, if this node serves presence.
pub fn selected(node: &ServerContext, filter: &str) -> Option<Clients> {
    node.presence
        .is_enabled
        .then(|| clients_of(filter))
        .flatten()
}

/// The message for a topic's client, if that has a session.
pub fn current(node: &ServerContext, topic: &str) -> Option<Arc<Message>> {
    let Clients::One(client) = selected(node, topic)? else {
        return None;
    };
    let presence = node.read(node.shard_of(&client), |state| state.presence_of(&client))??;
    (presence.status != Status::Ended).then(|| message(node, &presence, true, clock::wall_ms()))?
}

/// Feeds the queues of durable consumers and shared subscriptions, in the shards that this node
/// leads.
pub async fn feed_queues(node: Arc<ServerContext>) {
    let shards = node
        .cluster()
        .filter(|_| node.presence.is_enabled)
        .map_or(0, |cluster| cluster.shards());
    futures_util::future::join_all((0..shards).map(|shard| queues::run(&node, ShardId(shard))))
        .await;
}
