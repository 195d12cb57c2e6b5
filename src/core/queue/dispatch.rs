//! Assigns the messages of a shared subscription to its members.
//!
//! The dispatcher runs on the leader of the group's shard. It takes entries from the replicated
//! queue in order and gives each to one connected member with free capacity. When a member is lost,
//! its in-flight entries go to other members at once.
//!
//! Entries are dispatched lowest first, so a returned entry is always lower than any entry not yet
//! dispatched. One ordered set therefore puts returned entries first.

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
    waiting: BTreeSet<u64>,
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
    held: BTreeSet<u64>,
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
    pub fn new() -> Self {
        Self::default()
    }

    /// Replaces the connected members and their send windows. Returns the entries of departed
    /// members, which are dispatched again before new ones.
    pub fn set_members(&mut self, members: &[(MemberKey, u32)]) -> Vec<u64> {
        let now: BTreeMap<MemberKey, u32> = members.iter().copied().collect();
        let mut freed = BTreeSet::new();
        for (key, gone) in self.members.extract_if(.., |key, _| !now.contains_key(key)) {
            if let Some(rank) = gone.rank {
                self.ready.remove(&rank);
            }
            debug_assert!(gone.held.iter().all(|seq| self.in_flight.get(seq) == Some(&key)));
            freed.extend(gone.held);
        }
        for seq in &freed {
            self.in_flight.remove(seq);
            self.waiting.insert(*seq);
        }
        for (key, window) in now {
            let member = self.members.entry(key).or_insert_with(|| MemberState { limit: window, ..MemberState::default() });
            if member.window != window {
                (member.window, member.limit) = (window, window);
            }
            self.rank(key);
        }
        freed.into_iter().collect()
    }

    /// The highest `seq` offered so far. The caller reads the entries after it.
    pub fn offered(&self) -> u64 {
        self.offered
    }

    /// Adds new queue entries, in order. Entries up to `offered` are ignored.
    pub fn offer(&mut self, seqs: impl IntoIterator<Item = u64>) {
        for seq in seqs {
            if seq > self.offered {
                self.offered = seq;
                self.waiting.insert(seq);
            }
        }
    }

    /// Dispatches waiting entries up to `through`. Each goes to the member with the fewest in
    /// flight, round robin among equals.
    ///
    /// A member that returned an entry is skipped until it finishes another or `retry` is called.
    pub fn dispatch(&mut self, through: u64) -> Vec<Dispatched> {
        let mut dispatched = Vec::new();
        while let Some(&seq) = self.waiting.first()
            && seq <= through
            && let Some(&(.., key)) = self.ready.first()
        {
            let Some(member) = self.members.get_mut(&key) else { break };
            self.waiting.pop_first();
            self.turn += 1;
            member.turn = self.turn;
            member.held.insert(seq);
            self.in_flight.insert(seq, key);
            self.rank(key);
            dispatched.push(Dispatched { seq, member: key });
        }
        dispatched
    }

    /// Removes an entry that a member finished, or that expired or was discarded from the queue.
    ///
    /// The entry may be waiting, for example if it was acknowledged just before its member left.
    /// Unknown entries are ignored.
    pub fn done(&mut self, seq: u64) {
        match self.take_back(seq) {
            Some(key) => {
                if let Some(member) = self.members.get_mut(&key) {
                    member.finished();
                }
                self.rank(key);
            }
            None => {
                self.waiting.remove(&seq);
            }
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
        let Some(key) = self.take_back(seq) else { return };
        self.waiting.insert(seq);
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

    /// The waiting entries after `after`, in order.
    pub fn waiting_after(&self, after: u64) -> impl Iterator<Item = u64> {
        self.waiting.range((Bound::Excluded(after), Bound::Unbounded)).copied()
    }

    /// Estimated number of further entries that the members can take.
    pub fn free_capacity(&self) -> usize {
        let free = |member: &MemberState| (member.limit.min(member.window) as usize).saturating_sub(member.held.len());
        self.members.values().map(free).fold(0, usize::saturating_add)
    }

    /// The `seq` that covers the next `count` undispatched entries, including entries not yet
    /// queued. It is never below an in-flight entry.
    pub fn reach(&self, count: usize) -> u64 {
        let held = self.in_flight.last_key_value().map_or(0, |(seq, _)| *seq);
        let to_come = count.saturating_sub(self.waiting.len()) as u64;
        let last = match count.checked_sub(1) {
            _ if to_come > 0 => self.offered.saturating_add(to_come),
            Some(before) => self.waiting.iter().nth(before).copied().unwrap_or(self.offered),
            None => 0,
        };
        held.max(last)
    }

    pub fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// Whether no entry is waiting or in flight.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.in_flight.is_empty()
    }

    /// Removes an entry from the in-flight set. The caller must rank its member again.
    fn take_back(&mut self, seq: u64) -> Option<MemberKey> {
        let key = self.in_flight.remove(&seq)?;
        if let Some(member) = self.members.get_mut(&key) {
            member.held.remove(&seq);
        }
        Some(key)
    }

    /// Updates the member's position in `ready`, or removes it if it cannot take an entry.
    fn rank(&mut self, key: MemberKey) {
        let Some(member) = self.members.get_mut(&key) else { return };
        if let Some(old) = member.rank.take() {
            self.ready.remove(&old);
        }
        let held = member.held.len();
        if !member.refused && held < member.limit.min(member.window) as usize {
            let rank = (held, member.turn, key);
            member.rank = Some(rank);
            self.ready.insert(rank);
        }
    }
}

impl MemberState {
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
