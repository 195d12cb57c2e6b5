//! Removes the queue of a group that has no members, is not declared, waits for no member and has no
//! entry in flight. A queue that holds messages when its last member leaves waits first.

use std::time::Duration;

use actix::fut::ActorFutureExt;
use actix::{AsyncContext, Context, WrapFuture};
use futures_util::future::join_all;

use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::mqtt::GroupId;
use crate::replica::{Command, Position, ShardId, State};
use crate::telemetry::RateLimited;

use super::{RETRY, SharedSubscription, in_flight};

/// The next step waits while the shard's outbox holds this much. So reports go at the pace of the
/// outbox consumers, and never pause clients.
const OUTBOX_EVENTS_MAX: usize = 16_384;
const OUTBOX_BYTES_MAX: usize = 2 * 1024 * 1024;

const REMEDY: &str = "To keep its messages while it has no members, declare it in declared-shared-subscriptions.xml.";

/// Limits the warnings about removed queues that clients can cause.
static ABANDONED: RateLimited = RateLimited::new(Duration::from_secs(1));

/// What a removal waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Removing {
    /// The command that starts the wait for a backlog.
    Review,
    Barriers,
    /// The command that drops entries.
    Step,
}

/// The command that follows a local member's UNSUBSCRIBE, if one is needed. It names the entries
/// whose acknowledgements are still on their way to the shard, so that a group without a backlog
/// ends before the UNSUBACK.
pub(crate) fn review_backlog(node: &ServerContext, group: GroupId) -> Option<(ShardId, Command)> {
    let shard = node.shard_of_group(&group);
    let finished = in_flight::report(node, &group).finished;
    // The local replica may lack the newest entries, so an empty queue proves nothing.
    let may_have_entries = |state: &State| state.group(&group).is_some() || !finished.is_empty();
    node.read(shard, |state| {
        state.keeps_backlogs() && may_have_entries(state)
    })?
    .then(|| (shard, Command::ReviewBacklog { group, finished }))
}

impl SharedSubscription {
    /// Decides whether the group waits, once its last member is done with its entries. The member's
    /// shard cannot, unless it has the queue too.
    pub(super) fn await_backlog(&mut self, ctx: &mut Context<Self>) {
        if self.removing.is_some() {
            return;
        }
        let is_due = |state: &State| {
            state.has_backlog_to_review(&self.group) && !state.waits_for_member(&self.group)
        };
        self.owes_wait = false;
        if self.cluster.read(self.shard, is_due) != Some(true) {
            return;
        }
        let review = Command::ReviewBacklog {
            group: self.group.clone(),
            finished: Vec::new(),
        };
        self.removing = Some(Removing::Review);
        let submitted = self.cluster.submit(self.shard, review);
        ctx.spawn(submitted.into_actor(self).map(|outcome, actor, ctx| {
            actor.removing = None;
            if outcome.is_ok() {
                actor.advance(ctx);
            } else {
                actor.owes_wait = true;
                actor.retry_after(RETRY, ctx);
            }
        }));
    }

    /// Does the next step of removing the queue. The routing table may lag for another shard that
    /// has a member, so this first catches up with all shards. A queue from a backup may have to
    /// wait for its members.
    pub(super) fn remove_queue(&mut self, ctx: &mut Context<Self>) {
        if self.removing.is_some() {
            return;
        }
        let queue = |state: &State| {
            let group = state
                .group(&self.group)
                .filter(|_| !state.waits_for_member(&self.group))?;
            let is_busy = state.outbox_bytes() >= OUTBOX_BYTES_MAX
                || state.outbox_len_after(Position::default()) >= OUTBOX_EVENTS_MAX;
            Some((group.queue_head.next_seq, is_busy))
        };
        let Some((next_seq, is_busy)) = self.cluster.read(self.shard, queue).flatten() else {
            return;
        };
        if is_busy && self.has_logged_removal {
            return self.retry_after(RETRY, ctx);
        }
        let barriers: Vec<_> = (0..self.cluster.shards())
            .map(|shard| self.cluster.submit(ShardId(shard), Command::no_op()))
            .collect();
        self.removing = Some(Removing::Barriers);
        ctx.spawn(
            join_all(barriers)
                .into_actor(self)
                .map(move |reached, actor, ctx| {
                    actor.removing = None;
                    if actor.owes_wait {
                        return actor.advance(ctx);
                    }
                    // Otherwise the timer checks again.
                    if !actor.node.routing.group_exists(&actor.group)
                        && !actor.dispatcher.has_members()
                        && reached.iter().all(Result::is_ok)
                    {
                        actor.submit_removal(next_seq, ctx);
                    }
                }),
        );
    }

    /// The messages are read only if `$dropped` may have a subscriber. Otherwise one step removes
    /// them all.
    fn submit_removal(&mut self, next_seq: u64, ctx: &mut Context<Self>) {
        if !self.cluster.leads(self.shard) {
            return;
        }
        let count = |state: &State| Some(state.group(&self.group)?.queue.entries.len());
        let messages = self.cluster.read(self.shard, count).flatten().unwrap_or(0);
        if messages > 0 && !std::mem::replace(&mut self.has_logged_removal, true) {
            self.log_removal(messages);
        }
        // A member that joins between two steps must not be offered the entries that are gone.
        self.forget_offers();
        let has_subscribers = messages > 0 && self.node.routing.has_dollar_filters();
        let group = self.group.clone();
        let command = match has_subscribers
            .then(|| self.node.renderer.annotate_ended(&group, clock::wall_ms()))
            .flatten()
        {
            Some(annotation) => Command::EndGroup {
                group,
                next_seq,
                annotation: Box::new(annotation),
            },
            None => Command::RemoveGroup { group, next_seq },
        };
        self.removing = Some(Removing::Step);
        ctx.spawn(
            self.cluster
                .submit(self.shard, command)
                .into_actor(self)
                .map(|outcome, actor, ctx| {
                    actor.removing = None;
                    if outcome.is_ok() {
                        actor.advance(ctx)
                    } else {
                        actor.retry_after(RETRY, ctx)
                    }
                }),
        );
    }

    fn log_removal(&self, messages: usize) {
        let group = self.group.full();
        if self.was_undeclared {
            crate::warn_limited!(
                ABANDONED,
                ?group,
                messages,
                "a shared subscription lost its last member; removing its queue. {REMEDY}"
            );
        } else {
            tracing::warn!(
                ?group,
                messages,
                "a shared subscription is not declared and has no members; removing its queue. {REMEDY}"
            );
        }
    }
}
