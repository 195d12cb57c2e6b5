//! Keeps the entries that members hold for long from using up the room of the other members: in the
//! replicated queue, and in the dispatcher's memory.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::{AsyncContext, Context};

use crate::queue::dispatch::MemberKey;
use crate::replica::session::Held;
use crate::replica::{Command, QueueRead, State};

use super::read_ahead::{AHEAD_BYTES_MAX, AHEAD_MAX};
use super::{BUSY_RETRY, SharedSubscription};

/// An entry is held for long if it stays in flight from one check to the next, and so does its
/// member's oldest. A member that is only slow therefore gets no extra room. Two intervals are well
/// below the time after which publishers stop waiting for a receiver.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl SharedSubscription {
    /// Schedules a check, while entries are in flight or wait for one member.
    pub(super) fn watch_held(&mut self, ctx: &mut Context<Self>) {
        let has_backlog =
            || self.keyed.is_some() && self.dispatcher.waiting() > 0 && !self.members.is_empty();
        let last = self
            .dispatcher
            .last_in_flight()
            .or_else(|| (self.has_assigned || has_backlog()).then_some(0));
        let Some(last) = last.filter(|_| !self.watches_held) else {
            return;
        };
        self.watches_held = true;
        self.dispatcher.begin_interval();
        let oldest = self.oldest_of_members(last);
        ctx.run_later(CHECK_INTERVAL, move |actor, ctx| {
            actor.watches_held = false;
            actor.set_aside(last, &oldest);
            actor.recall_unsent(ctx);
            actor.has_assigned = actor.recall_assigned(ctx);
            actor.advance(ctx);
        });
    }

    /// The oldest entry up to `last` that each member has in flight.
    pub(super) fn oldest_of_members(&self, last: u64) -> BTreeMap<MemberKey, u64> {
        let mut oldest = BTreeMap::new();
        for (member, seq) in self
            .dispatcher
            .in_flight_through(last)
            .filter_map(|(seq, _)| Some((self.dispatcher.holder(seq)?, seq)))
        {
            oldest.entry(member).or_insert(seq);
        }
        oldest
    }

    /// Exempts the entries up to `last` from the queue's limits, if their member still has its
    /// `oldest`. If memory is short, it also unloads the messages of all that are still in flight.
    fn set_aside(&mut self, last: u64, oldest: &BTreeMap<MemberKey, u64>) {
        let mut held = self.check_stalls(last);
        if !self.cluster.leads(self.shard) {
            return;
        }
        let must_unload = self.entries.bytes() >= self.offered_bytes_max() / 2;
        // A QoS 2 entry that is moving to its member has left the queue.
        for (seq, bytes) in self
            .dispatcher
            .in_flight_through(last)
            .filter(|(seq, _)| !self.moving.contains_key(seq))
        {
            let hangs = |member| {
                oldest
                    .get(&member)
                    .is_some_and(|oldest| self.dispatcher.holder(*oldest) == Some(member))
            };
            if self.dispatcher.holder(seq).is_some_and(hangs) {
                held = Held {
                    entries: held.entries.saturating_add(1),
                    bytes: held.bytes + bytes as u64,
                };
            }
            if must_unload {
                self.entries.unload(seq);
            }
        }
        let is_more = |state: &State| state.is_more_held(&self.group, held);
        if self.cluster.read(self.shard, is_more) == Some(true) {
            // If this fails, the next check repeats it.
            let _ = self.cluster.submit_nowait(
                self.shard,
                Command::ExemptHeld {
                    group: self.group.clone(),
                    held,
                },
            );
        }
    }

    /// Reads the messages of unloaded entries that wait for a member again, as far as entries are
    /// read ahead. Returns the position up to which entries may be dispatched.
    pub(super) fn reload(&mut self, ctx: &mut Context<Self>) -> u64 {
        if !self.entries.has_unloaded() {
            return u64::MAX;
        }
        let mut after = 0;
        let mut count = 0;
        let mut bytes = 0;
        loop {
            let Some(seq) = self.dispatcher.waiting_after(after).next() else {
                return u64::MAX;
            };
            if count >= AHEAD_MAX || bytes >= AHEAD_BYTES_MAX {
                if self.dispatcher.free_capacity() > count {
                    // The members can take more than this turn gives them.
                    self.retry_after(BUSY_RETRY, ctx);
                }
                return after;
            }
            if self.entries.unloaded(seq).is_some() {
                let read = |state: &State| state.read_group_queue(&self.group, seq - 1, 1);
                let read = self.node.read(self.shard, read);
                let Some(QueueRead {
                    queue,
                    mut found,
                    fetch,
                }) = read
                else {
                    return after;
                };
                let Some(found) = found.pop().filter(|found| found.seq == seq) else {
                    self.forget(seq);
                    continue;
                };
                let Some(entry) = found.entry.or_else(|| self.fetched.take(queue, seq)) else {
                    if let Some(fetch) = fetch {
                        self.fetch((queue, seq), fetch, ctx);
                    }
                    return after;
                };
                self.entries.insert(seq, entry.message);
            }
            after = seq;
            count += 1;
            bytes += self
                .entries
                .message(seq)
                .map_or(0, |message| message.memory_bytes());
        }
    }
}
