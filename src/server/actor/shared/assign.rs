//! Moves QoS 2 messages from a group's queue to the chosen member's own queue.
//!
//! An entry counts against its member's window until it arrives there. Otherwise one member would
//! get far more than its window, and the others less.

use actix::fut::ActorFutureExt;
use actix::{AsyncContext, Context, WrapFuture};
use bytestring::ByteString;

use crate::queue::Dispatcher;
use crate::queue::dispatch::MemberKey;
use crate::replica::command::Assignment;
use crate::replica::{Command, OutboxEvent, ShardId, State};
use crate::routing::Member;

use super::{MEMBER_WINDOW, RETRY, SharedSubscription};

/// Outbox events that are searched for pending entries. An entry beyond them counts as arrived, so
/// a member may get a few more than its window.
const UNDER_WAY_MAX: usize = 1024;

/// An entry that was assigned to a member.
#[derive(Debug)]
pub(super) struct Moving {
    pub(super) member: MemberKey,
    pub(super) client: ByteString,
    /// The member's shard.
    pub(super) shard: ShardId,
    /// The entry has left the group's queue and is in the outbox.
    pub(super) is_stored: bool,
}

impl SharedSubscription {
    /// Whether a member's queued and moving entries fill its window.
    pub(super) fn is_busy(&self, key: MemberKey, member: &Member) -> bool {
        let client = &member.route.client;
        let queue = |state: &State| {
            let session = state.stored_session(client)?;
            Some((
                session.queue.len(),
                session.queue_head.limit as usize,
                session.queue.bytes(),
            ))
        };
        let read = self.node.read(ShardId(member.route.shard), queue).flatten();
        let Some((queued, limit, bytes)) = read else {
            return false;
        };
        let window = self
            .windows
            .get(&key)
            .copied()
            .unwrap_or(MEMBER_WINDOW)
            .min(self.window_max) as usize;
        let moving = self
            .moving
            .values()
            .filter(|moving| moving.client == *client)
            .count();
        // These entries are exempt from the byte limit of the member's queue.
        let is_large =
            queued >= MEMBER_WINDOW as usize && bytes >= Dispatcher::MEMBER_BYTES_MAX as u64;
        queued + moving >= limit.min(window).max(1) || moving >= MEMBER_WINDOW as usize || is_large
    }

    /// Moves entries to their members' queues.
    pub(super) fn assign(&mut self, assignments: Vec<Assignment>, ctx: &mut Context<Self>) {
        if assignments.is_empty() {
            return;
        }
        let seqs: Vec<u64> = assignments
            .iter()
            .map(|assignment| assignment.seq)
            .collect();
        let group = self.group.clone();
        let submitted = self
            .cluster
            .submit(self.shard, Command::AssignSharedFrom { group, assignments });
        ctx.spawn(submitted.into_actor(self).map(move |outcome, actor, ctx| {
            if outcome.is_err() {
                // The entries may or may not have left the queue, so read it again from the start.
                actor.restart();
                actor.retry_after(RETRY, ctx);
                return;
            }
            for seq in seqs {
                if let Some(moving) = actor.moving.get_mut(&seq) {
                    moving.is_stored = true;
                }
            }
            actor.advance(ctx);
        }));
    }

    /// Forgets entries that have arrived in their members' queues.
    pub(super) fn forget_moved(&mut self) {
        if self.moving.is_empty() {
            return;
        }
        let mut under_way: Vec<(&ByteString, bool)> = Vec::new();
        let mut arrived = Vec::new();
        for (seq, Moving { client, shard, .. }) in
            self.moving.iter().filter(|(_, moving)| moving.is_stored)
        {
            let is_under_way = match under_way.iter().find(|(known, _)| *known == client) {
                Some((_, is_under_way)) => *is_under_way,
                None => {
                    let taken = self
                        .cluster
                        .read(*shard, |state| state.taken(self.shard))
                        .unwrap_or_default();
                    let events = self
                        .cluster
                        .read(self.shard, |state| state.outbox_after(taken, UNDER_WAY_MAX))
                        .unwrap_or_default();
                    let found = events.iter().any(|(_, event)| is_for(event, client));
                    under_way.push((client, found));
                    found
                }
            };
            if !is_under_way {
                arrived.push(*seq);
            }
        }
        if !arrived.is_empty() {
            self.finished += 1;
            self.prefetch.finished();
        }
        for seq in arrived {
            self.moving.remove(&seq);
            self.dispatcher.done(seq);
        }
    }
}

fn is_for(event: &OutboxEvent, member: &ByteString) -> bool {
    matches!(event, OutboxEvent::Assigned { client, .. } | OutboxEvent::AssignedFrom { client, .. } if client == member)
}
