//! Assigns the messages of a shared subscription to its members.
//!
//! The dispatcher runs on the leader of the group's shard. It takes entries from the replicated
//! queue in order and gives each to one connected member with free capacity. When a member is lost,
//! its in-flight entries go to other members at once.
//!
//! Entries are dispatched lowest first, so a returned entry is always lower than any entry not yet
//! dispatched. One ordered set therefore puts returned entries first. The exception is an entry that
//! `dispatch_if` skips: later entries overtake it, but only on their way to other members.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// Identifies a member by its connection: (node id, incarnation, connection number).
pub type MemberKey = (u64, u64, u64);

/// An entry handed to a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dispatched {
    pub seq: u64,
    pub member: MemberKey,
}

/// The dispatch state of one shared subscription.
#[derive(Debug, Default)]
pub struct Dispatcher {
    offered: u64,
    /// Entries that wait for a member, with their sizes.
    waiting: BTreeMap<u64, usize>,
    waiting_bytes: usize,
    /// Entries that no member with free capacity was allowed to take, with their sizes.
    skipped: BTreeMap<u64, usize>,
    in_flight: BTreeMap<u64, MemberKey>,
    members: BTreeMap<MemberKey, MemberState>,
    /// Members that can take an entry, the next one first.
    ready: BTreeSet<Rank>,
    /// Entries handed out so far.
    turn: u64,
}

#[derive(Debug, Default)]
struct MemberState {
    window: u32,
    /// Entries in flight, with their sizes.
    held: BTreeMap<u64, usize>,
    held_bytes: usize,
    /// The value of `Dispatcher::turn` when the member last got an entry.
    turn: u64,
    /// Estimated capacity. It is at most `window`, and drops when the member refuses an entry.
    limit: u32,
    /// Entries finished since `limit` changed.
    finished: u32,
    /// The member returned an entry and has not finished one since.
    refused: bool,
    /// The member's key in `ready`.
    rank: Option<Rank>,
}

/// Orders members by fewest entries in flight, then by longest wait.
type Rank = (usize, u64, MemberKey);

/// A member's limit grows by one after it has finished this many times its limit.
const GROW_AFTER_WINDOWS: u32 = 16;

impl Dispatcher {
    /// A member with this many bytes in flight gets no further entry.
    #[doc(hidden)]
    pub const MEMBER_BYTES_MAX: usize = 4 * 1024 * 1024;

    pub fn new() -> Self {
        Self::default()
    }

    /// Replaces the connected members and their send windows. Returns the entries of departed
    /// members, which are dispatched again before new ones.
    pub fn set_members(&mut self, members: &[(MemberKey, u32)]) -> Vec<u64> {
        let now: BTreeMap<MemberKey, u32> = members.iter().copied().collect();
        let mut freed = BTreeMap::new();
        for (key, gone) in self.members.extract_if(.., |key, _| !now.contains_key(key)) {
            if let Some(rank) = gone.rank {
                self.ready.remove(&rank);
            }
            debug_assert!(gone.held.keys().all(|seq| self.in_flight.get(seq) == Some(&key)));
            freed.extend(gone.held);
        }
        for (seq, bytes) in &freed {
            self.in_flight.remove(seq);
            self.wait(*seq, *bytes);
        }
        for (seq, bytes) in std::mem::take(&mut self.skipped) {
            self.wait(seq, bytes);
        }
        for (key, window) in now {
            let member = self.members.entry(key).or_insert_with(|| MemberState { limit: window, ..MemberState::default() });
            if member.window != window {
                (member.window, member.limit) = (window, window);
            }
            self.rank(key);
        }
        freed.into_keys().collect()
    }

    /// The highest `seq` offered so far. The caller reads the entries after it.
    pub fn offered(&self) -> u64 {
        self.offered
    }

    /// Adds new queue entries, in order. Entries up to `offered` are ignored.
    pub fn offer(&mut self, seqs: impl IntoIterator<Item = u64>) {
        seqs.into_iter().for_each(|seq| self.offer_sized(seq, 0));
    }

    /// Like `offer`, for one entry whose size counts against the limit of its member.
    #[doc(hidden)]
    pub fn offer_sized(&mut self, seq: u64, bytes: usize) {
        if seq > self.offered {
            self.offered = seq;
            self.wait(seq, bytes);
        }
    }

    fn wait(&mut self, seq: u64, bytes: usize) {
        self.waiting.insert(seq, bytes);
        self.waiting_bytes += bytes;
    }

    /// Dispatches waiting entries up to `through`. Each goes to the member with the fewest in
    /// flight, round robin among equals.
    ///
    /// A member that returned an entry is skipped until it finishes another or `retry` is called.
    pub fn dispatch(&mut self, through: u64) -> Vec<Dispatched> {
        self.dispatch_if(through, |_, _| true)
    }

    /// Like `dispatch`, but an entry goes only to a member that `may_take` accepts. If no such member
    /// has free capacity, the entry is skipped, and each later call tries it again.
    #[doc(hidden)]
    pub fn dispatch_if(&mut self, through: u64, mut may_take: impl FnMut(u64, MemberKey) -> bool) -> Vec<Dispatched> {
        let mut dispatched = Vec::new();
        let mut after = 0;
        while !self.ready.is_empty()
            && let Some((seq, bytes)) = self.next_entry(after)
            && seq <= through
        {
            after = seq;
            self.remove_undispatched(seq);
            let Some(key) = self.ready.iter().map(|rank| rank.2).find(|key| may_take(seq, *key)) else {
                self.skipped.insert(seq, bytes);
                continue;
            };
            let Some(member) = self.members.get_mut(&key) else {
                self.wait(seq, bytes);
                break;
            };
            self.turn += 1;
            member.turn = self.turn;
            member.held.insert(seq, bytes);
            member.held_bytes += bytes;
            self.in_flight.insert(seq, key);
            self.rank(key);
            dispatched.push(Dispatched { seq, member: key });
        }
        dispatched
    }

    /// The lowest entry that is waiting, or is skipped and above `after`, with its size.
    fn next_entry(&self, after: u64) -> Option<(u64, usize)> {
        let skipped = self.skipped.range((Bound::Excluded(after), Bound::Unbounded)).next();
        skipped.into_iter().chain(self.waiting.first_key_value()).map(|(seq, bytes)| (*seq, *bytes)).min()
    }

    fn remove_undispatched(&mut self, seq: u64) {
        self.waiting_bytes -= self.waiting.remove(&seq).unwrap_or(0);
        self.skipped.remove(&seq);
    }

    /// The skipped entries and their sizes, in order. They do not count as waiting.
    #[doc(hidden)]
    pub fn skipped(&self) -> impl DoubleEndedIterator<Item = (u64, usize)> + ExactSizeIterator {
        self.skipped.iter().map(|(seq, bytes)| (*seq, *bytes))
    }

    /// Removes an entry that a member finished, or that expired or was discarded from the queue.
    ///
    /// The entry may be waiting, for example if it was acknowledged just before its member left.
    /// Unknown entries are ignored.
    pub fn done(&mut self, seq: u64) {
        match self.take_back(seq) {
            Some((key, _)) => {
                if let Some(member) = self.members.get_mut(&key) {
                    member.finished();
                }
                self.rank(key);
            }
            None => self.remove_undispatched(seq),
        }
    }

    /// Returns an entry for redispatch without lowering the member's limit, for example because its
    /// connection was unreachable or an intermediate queue was full. Ignored unless the entry is in
    /// flight.
    pub fn give_back(&mut self, seq: u64) {
        self.returned(seq, false);
    }

    /// Returns an entry that a full member refused, and lowers that member's limit to what it now
    /// holds. Ignored unless the entry is in flight. Check `holder` first if the entry may have
    /// moved to another member.
    pub fn refuse(&mut self, seq: u64) {
        self.returned(seq, true);
    }

    fn returned(&mut self, seq: u64, is_full: bool) {
        let Some((key, bytes)) = self.take_back(seq) else { return };
        self.wait(seq, bytes);
        if let Some(member) = self.members.get_mut(&key) {
            member.refused = true;
            if is_full {
                member.finished = 0;
                member.limit = u32::try_from(member.held.len()).unwrap_or(u32::MAX).clamp(1, member.window.max(1));
            }
        }
        self.rank(key);
    }

    /// Makes members that returned an entry eligible again. Call it after a delay, so that the
    /// entry does not bounce in a tight loop.
    pub fn retry(&mut self) {
        let refused: Vec<MemberKey> = self.members.iter().filter(|(_, member)| member.refused).map(|(key, _)| *key).collect();
        for key in refused {
            if let Some(member) = self.members.get_mut(&key) {
                member.refused = false;
            }
            self.rank(key);
        }
    }

    /// The member that has an entry in flight.
    pub fn holder(&self, seq: u64) -> Option<MemberKey> {
        self.in_flight.get(&seq).copied()
    }

    /// Entries a member has in flight.
    pub fn in_flight_of(&self, member: MemberKey) -> u32 {
        self.members.get(&member).map_or(0, |member| u32::try_from(member.held.len()).unwrap_or(u32::MAX))
    }

    /// Number of entries that wait for a member.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The size of those entries.
    #[doc(hidden)]
    pub fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// The waiting entries after `after`, in order.
    pub fn waiting_after(&self, after: u64) -> impl Iterator<Item = u64> {
        self.waiting.range((Bound::Excluded(after), Bound::Unbounded)).map(|(seq, _)| *seq)
    }

    /// Estimated number of further entries that the members can take.
    pub fn free_capacity(&self) -> usize {
        self.members.values().map(MemberState::free).fold(0, usize::saturating_add)
    }

    /// The `seq` that covers the next `count` undispatched entries, including entries not yet
    /// queued. It is never below an entry that is in flight or skipped.
    pub fn reach(&self, count: usize) -> u64 {
        let held = self.in_flight.last_key_value().map_or(0, |(seq, _)| *seq);
        let held = held.max(self.skipped.last_key_value().map_or(0, |(seq, _)| *seq));
        let to_come = count.saturating_sub(self.waiting.len()) as u64;
        let last = match count.checked_sub(1) {
            _ if to_come > 0 => self.offered.saturating_add(to_come),
            Some(before) => self.waiting.keys().nth(before).copied().unwrap_or(self.offered),
            None => 0,
        };
        held.max(last)
    }

    pub fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// Whether no entry is waiting, skipped or in flight.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.skipped.is_empty() && self.in_flight.is_empty()
    }

    /// Removes an entry from the in-flight set. The caller must rank its member again.
    fn take_back(&mut self, seq: u64) -> Option<(MemberKey, usize)> {
        let key = self.in_flight.remove(&seq)?;
        let member = self.members.get_mut(&key)?;
        let bytes = member.held.remove(&seq).unwrap_or(0);
        member.held_bytes -= bytes;
        Some((key, bytes))
    }

    /// Updates the member's position in `ready`, or removes it if it cannot take an entry.
    fn rank(&mut self, key: MemberKey) {
        let Some(member) = self.members.get_mut(&key) else { return };
        if let Some(old) = member.rank.take() {
            self.ready.remove(&old);
        }
        let held = member.held.len();
        if !member.refused && member.free() > 0 {
            let rank = (held, member.turn, key);
            member.rank = Some(rank);
            self.ready.insert(rank);
        }
    }
}

impl MemberState {
    /// The number of further entries that the member can take.
    fn free(&self) -> usize {
        if self.held_bytes >= Dispatcher::MEMBER_BYTES_MAX {
            return 0;
        }
        (self.limit.min(self.window) as usize).saturating_sub(self.held.len())
    }

    /// Records a finished entry, and occasionally raises the limit by one.
    fn finished(&mut self) {
        self.refused = false;
        self.finished += 1;
        if self.limit < self.window && self.finished >= self.limit.saturating_mul(GROW_AFTER_WINDOWS) {
            self.limit += 1;
            self.finished = 0;
        }
    }
}

#[cfg(test)]
#[path = "dispatch_test.rs"]
mod tests;
