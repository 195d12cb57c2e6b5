//! Reads entries from the local replica and offers them to the members.

use std::sync::Arc;

use actix::fut::ActorFutureExt;
use actix::{AsyncContext, Context, WrapFuture};

use crate::actor::memory::buffers::Share;
use crate::actor::worker::fetch;
use crate::queue::Dispatcher;
use crate::replica::{Fetch, Found, QueueRead};

use super::SharedSubscription;
use super::readers::SKIPPED_MAX;

/// Entries that are read from the replica and wait for a member.
pub(super) const AHEAD_MAX: usize = 512;
/// Approximate byte limit for those entries. A larger entry is read alone.
pub(super) const AHEAD_BYTES_MAX: usize = 1024 * 1024;

/// No further entries are read while this many wait, or while they have this size.
#[derive(Debug, Clone, Copy)]
pub(super) struct AheadLimit {
    pub(super) entries: usize,
    pub(super) bytes: usize,
}

impl AheadLimit {
    pub(super) const DEFAULT: Self = Self {
        entries: AHEAD_MAX,
        bytes: AHEAD_BYTES_MAX,
    };
}

impl SharedSubscription {
    /// Entries in flight count only against the memory budget, and only until they are unloaded, so
    /// that a member that keeps its entries does not stop the others.
    pub(super) fn may_read_ahead(&self) -> bool {
        self.dispatcher.waiting() < self.ahead_max.entries
            && self.dispatcher.waiting_bytes() < self.ahead_max.bytes
            && self.dispatcher.skipped().len() < SKIPPED_MAX
            && self.entries.bytes() < self.offered_bytes_max()
    }

    pub(super) fn offered_bytes_max(&self) -> usize {
        self.node
            .buffer_limit(Share::GroupEntries)
            .max(2 * Dispatcher::MEMBER_BYTES_MAX)
    }

    pub(super) fn read_ahead(&mut self, ctx: &mut Context<Self>) {
        if self.members.is_empty() || !self.may_read_ahead() {
            return;
        }
        let after = self.dispatcher.offered();
        let want = self.ahead_max.entries - self.dispatcher.waiting();

        let read = self.cluster.read(self.shard, |state| {
            (
                state.read_group_queue(&self.group, after, want),
                self.keyed
                    .as_ref()
                    .map(|_| state.returned_to_group(&self.group, after)),
            )
        });
        let (
            QueueRead {
                queue,
                found,
                fetch,
            },
            returned,
        ) = read.unwrap_or_default();
        while self
            .finished_unread
            .first()
            .is_some_and(|seq| *seq <= after)
        {
            self.finished_unread.pop_first();
        }
        let may_have_more = found.len() == want;
        let mut found = found.into_iter();
        while self.may_read_ahead()
            && let Some(Found { seq, entry, .. }) = found.next()
        {
            if self.finished_unread.contains(&seq) {
                self.dispatcher.set_offered(seq);
                continue;
            }
            let Some(entry) = entry.or_else(|| self.fetched.take(queue, seq)) else {
                // Later entries must not overtake one that is on disk.
                let last = found
                    .take_while(|found| found.entry.is_none())
                    .last()
                    .map_or(seq, |found| found.seq);
                if let Some(fetch) = fetch {
                    self.fetch((queue, seq), fetch.of(seq, last), ctx);
                }
                return;
            };
            if entry
                .message
                .as_ref()
                .is_some_and(|message| message.expires_at_ms().is_some())
            {
                self.prefetch.saw_expiry();
            }
            match &returned {
                None => self
                    .dispatcher
                    .offer_sized(seq, self.entries.insert(seq, entry.message)),
                Some(returned) => self.offer_keyed(
                    seq,
                    entry.message,
                    returned.binary_search_by_key(&seq, |it| it.seq).is_ok(),
                ),
            }
        }
        if may_have_more && self.may_read_ahead() {
            // Members already had some of these entries.
            self.schedule_turn();
        }
    }

    /// Reads entries from disk, then resumes dispatch.
    pub(super) fn fetch(
        &mut self,
        (queue, first): (u64, u64),
        fetch: Fetch,
        ctx: &mut Context<Self>,
    ) {
        if !self.fetched.begin(queue, first) {
            return;
        }
        let reading = fetch::run(Arc::clone(&self.node.limits.fetches), fetch).into_actor(self);
        ctx.spawn(reading.map(|read, actor, ctx| {
            if actor.fetched.end(read) {
                actor.advance(ctx);
            } else {
                actor.fetched.stop_where_missing(&actor.node);
                ctx.run_later(fetch::RETRY, |actor, ctx| {
                    actor.fetched.resume();
                    actor.advance(ctx);
                });
            }
        }));
    }
}
