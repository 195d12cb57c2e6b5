//! Removes the queue of a group that has no members and is not declared.

use std::time::Duration;

use actix::fut::ActorFutureExt;
use actix::{AsyncContext, Context, WrapFuture};
use futures_util::future::join_all;

use crate::replica::{Command, ShardId, State};
use crate::telemetry::RateLimited;

use super::{SharedSubscription, barrier};

/// Limits the warnings about removed queues that clients can cause.
static ABANDONED: RateLimited = RateLimited::new(Duration::from_secs(1));

impl SharedSubscription {
    /// Removes the queue after its last member has left, as HiveMQ does. The routing table may lag
    /// for another shard that has a member, so this first catches up with all shards. A queue from a
    /// backup may have to wait for its members.
    pub(super) fn remove_queue(&mut self, ctx: &mut Context<Self>) {
        let Some(cluster) = self.node.cluster().filter(|_| !self.removing) else { return };
        let queue = |state: &State| {
            let group = state.group(&self.group).filter(|_| !state.waits_for_member(&self.group))?;
            Some((group.queue_head.next_seq, group.queue.entries.len()))
        };
        let Some((next_seq, messages)) = cluster.read(self.shard, queue).flatten() else { return };
        let barriers: Vec<_> = (0..cluster.shards()).map(|shard| cluster.submit(ShardId(shard), barrier())).collect();
        self.removing = true;
        ctx.spawn(join_all(barriers).into_actor(self).map(move |reached, actor, _| {
            actor.removing = false;
            let routing = &actor.node.routing;
            let is_unused = routing.members(&actor.group).is_empty() && !routing.is_declared(&actor.group);
            if !is_unused || reached.iter().any(Result::is_err) {
                return; // the timer checks again
            }
            let group = actor.group.full();
            if messages > 0 && actor.was_undeclared {
                crate::warn_limited!(
                    ABANDONED,
                    ?group,
                    messages,
                    "a shared subscription lost its last member; removing its queue"
                );
            } else if messages > 0 {
                tracing::warn!(?group, messages, "a shared subscription is not declared and has no members; removing its queue");
            }
            let command = Command::RemoveGroup { group: actor.group.clone(), next_seq };
            if actor.node.cluster().is_none_or(|cluster| cluster.submit_nowait(actor.shard, command).is_err()) {
                tracing::debug!(%group, "postponed removing the queue: the shard is overloaded");
            }
        }));
    }
}
