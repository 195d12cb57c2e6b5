//! Refuses a client's message before it is submitted, if the replicated queues cannot take it. The
//! checks read the local replicas, so messages that are on their way can exceed the limits.

use bytestring::ByteString;

use super::session_target;
use crate::actor::context::ServerContext;
use crate::mqtt::packet::PacketId;
use crate::mqtt::{Message, QoS};
use crate::replica::{ShardId, State};
use crate::routing::{ClientMatch, GroupMatch, Matches};

/// Whether a message must be refused, which is then counted.
///
/// Under the strategy `reject`, the shard normally refuses a message after the other receivers got
/// it. A publisher that cannot be told (`can_reject`) is disconnected and sends it again, so it is
/// refused here to spare the others a duplicate at each attempt.
pub(super) fn refuses(node: &ServerContext, message: &Message, matches: &Matches, can_reject: bool) -> bool {
    refusal(node, message, matches, !can_reject).inspect(|limit| limit.count(node)).is_some()
}

/// Like `refuses`, for a QoS 2 message of a persistent session. It is acknowledged before it reaches
/// any queue, so the strategy `reject` must refuse it here.
pub(super) fn refuses_qos2(
    node: &ServerContext,
    message: &Message,
    matches: &Matches,
    client: &ByteString,
    packet_id: PacketId,
) -> bool {
    let Some(limit) = refusal(node, message, matches, true) else { return false };
    // A resend of a message that was already accepted succeeds.
    let is_resend = |state: &State| state.session(client).is_some_and(|session| session.received.contains(&packet_id.get()));
    if holds(node, node.shard_of(client), is_resend) {
        return false;
    }
    limit.count(node);
    true
}

#[derive(Clone, Copy)]
enum Limit {
    AllQueues,
    OneQueue,
}

impl Limit {
    fn count(self, node: &ServerContext) {
        match self {
            Self::AllQueues => node.metrics.vitals.stored_limit_refusals_total.inc(),
            Self::OneQueue => node.metrics.vitals.queue_full_refusals_total.inc(),
        }
    }
}

/// The limit that the message would exceed, if any.
fn refusal(node: &ServerContext, message: &Message, matches: &Matches, checks_queues: bool) -> Option<Limit> {
    // An add-on message has no publisher to refuse.
    message.publisher()?;
    if is_total_full(node, message, matches) {
        return Some(Limit::AllQueues);
    }
    let is_full = checks_queues && node.resources().reject_when_full && is_any_queue_full(node, message, matches);
    is_full.then_some(Limit::OneQueue)
}

fn is_total_full(node: &ServerContext, message: &Message, matches: &Matches) -> bool {
    let (Some(bytes_max), Some(cluster)) = (node.resources().stored_max_bytes, node.cluster()) else { return false };
    let stored_bytes: u64 = cluster.local_shards().iter().map(|shard| shard.stored_bytes()).sum();
    stored_bytes + message.size_bytes() as u64 > bytes_max
        && (sessions(message, matches).next().is_some() || groups(message, matches).next().is_some())
}

fn is_any_queue_full(node: &ServerContext, message: &Message, matches: &Matches) -> bool {
    let session_is_full =
        |found: &ClientMatch| holds(node, ShardId(found.route.shard), |state| state.would_reject(&found.route.client, message));
    let group_is_full = |found: &GroupMatch| {
        holds(node, node.shard_of_group(&found.group), |state| state.group_would_reject(&found.group, message))
    };
    sessions(message, matches).any(session_is_full) || groups(message, matches).any(group_is_full)
}

/// The clients that get the message through a replicated queue.
fn sessions<'a>(message: &'a Message, matches: &'a Matches) -> impl Iterator<Item = &'a ClientMatch> {
    matches.clients.iter().filter(|found| session_target(message, found).is_some())
}

fn groups<'a>(message: &'a Message, matches: &'a Matches) -> impl Iterator<Item = &'a GroupMatch> {
    matches.groups.iter().filter(|found| message.qos.min(found.qos) != QoS::AtMostOnce)
}

fn holds(node: &ServerContext, shard: ShardId, condition: impl FnOnce(&State) -> bool) -> bool {
    node.cluster().and_then(|cluster| cluster.read(shard, condition)).unwrap_or(false)
}
