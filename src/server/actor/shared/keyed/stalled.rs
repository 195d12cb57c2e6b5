//! Gives the entries that wait for a member's acknowledgement the limits of a queue of their own.
//!
//! A member's *backlog* consists of the keys that cannot be sent before it finishes an earlier
//! entry. If the member hangs, those are all its keys. A backlog is exempt from the limits of the
//! group's queue. When it outgrows its own limits, the member keeps the keys that were to move. If
//! it cannot take them, the backlog overflows like the queue of any subscriber that hangs.

use std::collections::{BTreeMap, BTreeSet};

use super::ENTRY_BYTES;
use crate::actor::shared::SharedSubscription;
use crate::actor::shared::held::CHECK_INTERVAL;
use crate::queue::dispatch::MemberKey;
use crate::replica::command::QueueStep;
use crate::replica::session::Held;
use crate::replica::{QueueOwner, ShardId, State};
use crate::signal::DropReason;

/// The checks, at four a second, after which a member hangs and after which a backlog overflows.
/// Publishers stop waiting two seconds after the group's last acknowledgement. The exemption lets
/// the other members continue, so the overflow begins before that.
const HUNG_CHECKS: u32 = 3;
const OVERFLOW_CHECKS: u32 = 8;
/// Between checks, backlogs are trimmed whenever the waiting entries grow by one of this many parts
/// of a limit.
const TRIM_PARTS: usize = 8;
/// The most entries that one command drops.
const DROPPED_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Stalls {
    members: BTreeMap<MemberKey, Stall>,
    /// The entries up to this one have been in flight for a whole check.
    last_held: u64,
    /// The keys that stay with their previous member until it finishes its oldest entry.
    pub(super) kept: BTreeMap<u64, MemberKey>,
    /// The number and the size of the waiting entries at which backlogs are trimmed next.
    trim_at: Option<(usize, usize)>,
    /// The waiting entries that the last check exempted. They do not count towards the limit for
    /// reading ahead.
    pub(super) exempt_entries: usize,
}

#[derive(Debug, Clone, Copy)]
struct Stall {
    oldest: Oldest,
    /// The further checks that have found the same entry.
    checks: u32,
    /// Those of them since the member last finished any entry.
    idle_checks: u32,
    /// Only entries from this one on cause drops. So a backlog stops growing, but never shrinks.
    first_new: u64,
}

/// The oldest entry that a member has not finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Oldest {
    OfGroup(u64),
    OfSession(u64),
}

impl SharedSubscription {
    /// Finds the backlogs. Returns the part of them that is exempt from the queue's limits.
    pub(in crate::actor::shared) fn check_stalls(&mut self, last_held: u64) -> Held {
        if self.keyed.is_none() {
            return Held::default();
        }
        self.update_stalls(last_held);
        let backlogs = self.backlogs(HUNG_CHECKS);
        let (entries_max, bytes_max) = self.backlog_max(0, backlogs.len());
        let mut held = Held::default();
        for keys in backlogs.values() {
            let (entries, bytes) = self.dispatcher.size_of_keys(keys);
            let entries = u32::try_from(entries.min(entries_max)).unwrap_or(u32::MAX);
            held.entries = held.entries.saturating_add(entries);
            held.bytes += bytes.min(bytes_max) as u64;
        }
        if let Some(keyed) = &mut self.keyed {
            keyed.stalls.exempt_entries = held.entries as usize;
        }
        self.trim();
        held
    }

    fn update_stalls(&mut self, last_held: u64) {
        let read = |state: &State| Some(state.group(&self.group)?.queue_head.next_seq);
        let next_seq = self.cluster.read(self.shard, read).flatten();
        let in_flight = self.oldest_of_members(u64::MAX);
        let stall = |key: &MemberKey| {
            let oldest = in_flight
                .get(key)
                .map(|seq| Oldest::OfGroup(*seq))
                .or_else(|| self.oldest_of_session(*key))?;
            let stall = match self.stall_of(*key).filter(|known| known.oldest == oldest) {
                Some(known) => Stall {
                    checks: known.checks.saturating_add(1),
                    idle_checks: known.idle_checks.saturating_add(1),
                    ..known
                },
                None => Stall {
                    oldest,
                    checks: 0,
                    idle_checks: 0,
                    first_new: next_seq?,
                },
            };
            Some((*key, stall))
        };
        let holders = self.members.keys().chain(self.unsubscribed.keys());
        let members = holders.filter_map(stall).collect();
        let Some(stalls) = self.keyed.as_mut().map(|keyed| &mut keyed.stalls) else {
            return;
        };
        stalls.members = members;
        stalls.last_held = last_held;
        let kept = stalls.kept.len();
        stalls
            .kept
            .retain(|_, member| stalls.members.get(member).is_some_and(|it| it.checks > 0));
        if stalls.kept.len() < kept {
            self.dispatcher.choose_again();
        }
    }

    /// Records that members have finished these entries. A member with one long job does not hang.
    pub(in crate::actor::shared) fn note_progress(&mut self, seqs: &[u64]) {
        let Some(keyed) = self
            .keyed
            .as_mut()
            .filter(|keyed| !keyed.stalls.members.is_empty())
        else {
            return;
        };
        for seq in seqs {
            let member = self
                .dispatcher
                .holder(*seq)
                .or_else(|| Some(self.moving.get(seq)?.member));
            if let Some(stall) = member.and_then(|key| keyed.stalls.members.get_mut(&key)) {
                stall.idle_checks = 0;
            }
        }
    }

    pub(super) fn trim_if_grown(&mut self) {
        let is_reached = |(entries, bytes)| {
            self.dispatcher.waiting() > entries || self.dispatcher.waiting_bytes() > bytes
        };
        if self
            .keyed
            .as_ref()
            .and_then(|keyed| keyed.stalls.trim_at)
            .is_some_and(is_reached)
        {
            self.trim();
        }
    }

    fn trim(&mut self) {
        let backlogs = self.backlogs(OVERFLOW_CHECKS);
        // A burst of Wills or events exceeds the limits, and may all be for one member.
        let read = |state: &State| state.exempt_entries(&QueueOwner::Group(self.group.clone()));
        let burst = self.node.read(self.shard, read);
        let mut is_limited = false;
        for (member, keys) in &backlogs {
            let Some(stall) = self
                .stall_of(*member)
                .filter(|it| it.checks >= OVERFLOW_CHECKS)
            else {
                continue;
            };
            is_limited = true;
            let (entries, bytes) = self.backlog_max(stall.checks, backlogs.len());
            let limits = (entries + burst.unwrap_or(0) as usize, bytes);
            let size = self.dispatcher.size_of_keys(keys);
            // The grace period delays drops, but not the deliveries to a member that has capacity.
            // An unlimited queue, or one with `reject`, drops no message that it has accepted.
            let is_done = fits(size, self.queue_max())
                || self.keep_keys(*member, keys)
                || fits(size, limits)
                || self.node.resources().reject_when_full
                || self.node.read(self.shard, State::has_unlimited_queues) == Some(true)
                || self.shorten_backlog(keys, stall.first_new, limits);
            let stalls = self.keyed.as_mut().filter(|_| is_done);
            if let Some(stall) = stalls.and_then(|keyed| keyed.stalls.members.get_mut(member)) {
                stall.first_new = stall.first_new.max(self.dispatcher.offered() + 1);
            }
        }
        let (entries, bytes) = self.queue_max();
        let next = (
            self.dispatcher.waiting() + entries / TRIM_PARTS,
            self.dispatcher.waiting_bytes() + bytes / TRIM_PARTS,
        );
        if let Some(keyed) = &mut self.keyed {
            keyed.stalls.trim_at = is_limited.then_some(next);
        }
    }

    /// Lets a member with free capacity keep those of `keys` that wait to move away from it.
    /// Returns whether there are any.
    fn keep_keys(&mut self, member: MemberKey, keys: &BTreeSet<u64>) -> bool {
        let Some(keyed) = &mut self.keyed else {
            return false;
        };
        let mut is_any_new = false;
        for key in keys
            .iter()
            .filter(|key| self.dispatcher.could_keep(member, **key))
        {
            is_any_new |= keyed.stalls.kept.insert(*key, member).is_none();
        }
        if is_any_new {
            // The member may have finished nothing because it was sent nothing.
            keyed
                .stalls
                .members
                .entry(member)
                .and_modify(|stall| stall.idle_checks = 0);
            self.dispatcher.choose_again();
            self.schedule_turn();
        }
        is_any_new
    }

    /// Drops the oldest or the newest entries of a backlog until it fits, or until it is no larger
    /// than it was before `first_new`. Returns false if it must be tried again.
    fn shorten_backlog(
        &mut self,
        keys: &BTreeSet<u64>,
        first_new: u64,
        limits: (usize, usize),
    ) -> bool {
        let mut backlog = self.dispatcher.entries_of_keys(keys);
        if self.forget_removed(backlog.iter().map(|(seq, _)| *seq)) {
            return false;
        }
        let mut size = self.dispatcher.size_of_keys(keys);
        let earlier = backlog.iter().filter(|(seq, _)| *seq < first_new);
        let before = earlier.fold((0, 0), |(count, total), (_, bytes)| {
            (count + 1, total + bytes)
        });
        let limits = (limits.0.max(before.0), limits.1.max(before.1));
        if self.node.settings.queue.discard_oldest {
            backlog.reverse();
        } else {
            backlog.retain(|(seq, _)| *seq >= first_new);
        }
        let mut steps = Vec::new();
        while !fits(size, limits)
            && let Some((seq, bytes)) = backlog.pop()
        {
            size = (size.0 - 1, size.1 - bytes);
            self.forget(seq);
            steps.push((seq, QueueStep::Dropped(DropReason::ClientMessageQueueFull)));
        }
        steps.sort_unstable_by_key(|(seq, _)| *seq);
        steps
            .chunks(DROPPED_MAX)
            .for_each(|steps| self.submit_steps(steps.to_vec()));
        // These keys have no member until the next turn.
        if !steps.is_empty() {
            self.schedule_turn();
        }
        true
    }

    /// The keys of each backlog. A member hangs if it has finished nothing for `idle_checks`, and
    /// another member would gain from the room.
    fn backlogs(&self, idle_checks: u32) -> BTreeMap<MemberKey, BTreeSet<u64>> {
        let leads = self.node.leads(self.shard);
        let Some(keyed) = self.keyed.as_ref().filter(|_| leads) else {
            return BTreeMap::new();
        };
        let mut backlogs = self.dispatcher.blocked_keys(keyed.stalls.last_held);
        let hangs = |key: &&MemberKey| {
            self.stall_of(**key)
                .is_some_and(|it| it.idle_checks >= idle_checks)
        };
        if self.members.keys().any(|key| !hangs(&key)) {
            let hung = keyed.stalls.members.keys().filter(hangs);
            backlogs.extend(hung.map(|key| (*key, self.dispatcher.keys_of(*key))));
        }
        backlogs
    }

    /// A member's stall, unless it has finished its oldest entry since the last check.
    fn stall_of(&self, key: MemberKey) -> Option<Stall> {
        let stall = *self.keyed.as_ref()?.stalls.members.get(&key)?;
        let lasts = match stall.oldest {
            Oldest::OfGroup(seq) => self.dispatcher.holder(seq) == Some(key),
            Oldest::OfSession(_) => self.oldest_of_session(key) == Some(stall.oldest),
        };
        lasts.then_some(stall)
    }

    fn oldest_of_session(&self, key: MemberKey) -> Option<Oldest> {
        let route = &self.holder(key)?.route;
        let read = |state: &State| {
            Some(
                state
                    .stored_session(&route.client)?
                    .queue
                    .entries
                    .front()?
                    .seq(),
            )
        };
        self.node
            .read(ShardId(route.shard), read)?
            .map(Oldest::OfSession)
    }

    /// The limits of one of `count` backlogs after a stall of `checks`, in entries and bytes. In the
    /// grace period, only the dispatcher's memory limits the number of entries.
    fn backlog_max(&self, checks: u32, count: usize) -> (usize, usize) {
        let (entries, bytes) = self.queue_max();
        let grace_s = self.node.resources().grace_period_s;
        if (CHECK_INTERVAL * checks).as_secs() >= u64::from(grace_s) {
            return (entries, bytes);
        }
        (
            entries.max(self.offered_bytes_max() / ENTRY_BYTES / count.max(1)),
            bytes,
        )
    }

    fn queue_max(&self) -> (usize, usize) {
        let bytes = usize::try_from(self.node.resources().queue_max_bytes).unwrap_or(usize::MAX);
        (self.node.settings.queue.max_queue_size as usize, bytes)
    }
}

fn fits((entries, bytes): (usize, usize), (entries_max, bytes_max): (usize, usize)) -> bool {
    entries <= 1 || (entries <= entries_max && bytes <= bytes_max)
}
