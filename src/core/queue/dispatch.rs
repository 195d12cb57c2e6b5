//! Assigns the messages of a shared subscription to its members.
//!
//! The dispatcher runs on the leader of the group's shard. It takes entries from the replicated
//! queue in order and gives each to one connected member with free capacity. When a member is lost,
//! its in-flight entries go to other members at once.
//!
//! Entries are dispatched lowest first, so a returned entry is always lower than any entry not yet
//! dispatched. One ordered set therefore puts returned entries first. The exception is an entry
//! that `dispatch_if` skips: later entries overtake it, but only on their way to other members.
//!
//! A member that finishes entries in batches gets consecutive entries, a *run*. Its next batch then
//! leaves the queue in one piece, and completes the messages of few publishers instead of a few
//! messages of each.
//!
//! The module is pure. `actor::shared` in the server crate drives it, and defines the terms.
//!
//! | File | Contents |
//! | --- | --- |
//! | `members.rs` | The members that can take an entry, in the order of their turns |
//! | `recall.rs` | Takes entries back from a member that cannot send them |
//! | `recovery.rs` | Entries that members got from an earlier dispatcher |
//! | `keyed.rs`, `key_order.rs` | The other way to choose, which keeps related entries with one member |

mod key_order;
mod keyed;
mod member_properties;
mod members;
mod recall;
mod recovery;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

pub use key_order::Path;
use key_order::{KeyOrder, Stage};
pub use member_properties::MemberProperties;
use members::Members;
use recall::Sending;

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
    /// Entries in flight, with their members and sizes.
    in_flight: BTreeMap<u64, (MemberKey, usize)>,
    /// Those of them that were recovered and have not been offered. Their size counts as 0.
    unread: BTreeSet<u64>,
    /// For each entry that a member has left with, the number of such members.
    abandoned: BTreeMap<u64, u32>,
    /// A member has returned a recalled entry in this interval.
    has_recalled: bool,
    members: Members,
    /// Calls of `done_together` so far.
    batches: u64,
    /// Entries handed out so far.
    turn: u64,
    /// Set if entries are dispatched by key.
    keys: Option<Box<KeyOrder>>,
}

#[derive(Debug, Default)]
struct MemberState {
    key: MemberKey,
    window: u32,
    /// The number and size of its entries in flight.
    held: u32,
    held_bytes: usize,
    /// The value of `Dispatcher::turn` when the member last got an entry.
    turn: u64,
    /// Estimated capacity. It is at most `window`, and drops when the member refuses an entry.
    limit: u32,
    /// Entries finished since `limit` changed.
    finished: u32,
    /// The member returned an entry and has not finished one since.
    refused: bool,
    /// The last batch in which the member finished entries, and how many.
    batch: u64,
    batch_len: usize,
    sending: Sending,
    is_indexed: bool,
}

/// Orders members by fewest entries in flight, then by longest wait.
type Rank = (u32, u64, MemberKey);

/// A member's limit grows by one after it has finished this many times its limit.
const GROW_AFTER_WINDOWS: u32 = 16;

impl Dispatcher {
    /// A member with this many bytes in flight gets no further entry.
    pub const MEMBER_BYTES_MAX: usize = 4 * 1024 * 1024;

    pub fn new() -> Self {
        Self::default()
    }

    /// Replaces the connected members and their send windows.
    #[cfg(test)]
    pub(crate) fn set_members(&mut self, members: &[(MemberKey, u32)]) -> Vec<u64> {
        let gone = self.members.iter().map(|member| (member.key, None));
        let listed = members.iter().map(|(key, window)| (*key, Some(*window)));
        let mut changes = BTreeMap::from_iter(gone);
        changes.extend(listed);
        self.change_members(&changes)
    }

    /// Adds members or sets their send windows, and removes those with `None`. Returns the entries
    /// of departed members, which are dispatched again before new ones. A member with a window of 0
    /// keeps its entries and gets no more.
    pub fn change_members(&mut self, changes: &BTreeMap<MemberKey, Option<u32>>) -> Vec<u64> {
        let mut joined = Vec::new();
        let mut gone = Vec::new();
        let mut has_left_entries = false;
        for (&key, &window) in changes {
            match (self.member_mut(key), window) {
                (Some(member), Some(window)) if member.window != window => {
                    member.window = window;
                    member.limit = window;
                }
                (Some(member), None) => {
                    has_left_entries |= member.held > 0;
                    gone.push(key);
                }
                (None, Some(window)) => joined.push(MemberState {
                    key,
                    window,
                    limit: window,
                    ..MemberState::default()
                }),
                (Some(_), Some(_)) | (None, None) => {}
            }
        }
        self.members.remove(&gone);
        self.members.add(joined);
        let mut freed = Vec::new();
        if has_left_entries {
            freed.extend(
                self.in_flight
                    .extract_if(.., |_, (key, _)| gone.binary_search(key).is_ok()),
            );
        }
        for (seq, (_, bytes)) in &freed {
            let members = self.abandoned.entry(*seq).or_default();
            *members = members.saturating_add(1);
            self.wait(*seq, *bytes);
        }
        for (seq, bytes) in std::mem::take(&mut self.skipped) {
            self.wait(seq, bytes);
        }
        self.choose_again();
        freed.into_iter().map(|(seq, _)| seq).collect()
    }

    /// The highest `seq` offered so far. The caller reads the entries after it.
    pub fn offered(&self) -> u64 {
        self.offered
    }

    /// Adds new queue entries, in order. Entries up to `offered` are ignored.
    #[cfg(test)]
    pub(crate) fn offer(&mut self, seqs: impl IntoIterator<Item = u64>) {
        seqs.into_iter().for_each(|seq| self.offer_sized(seq, 0));
    }

    /// Like `offer`, for one entry whose size counts against the limit of its member.
    pub fn offer_sized(&mut self, seq: u64, bytes: usize) {
        if seq > self.offered {
            self.offered = seq;
            self.add(seq, bytes);
        }
    }

    /// Adds an entry up to `offered` that was removed with `done`, but is still in the queue.
    pub fn offer_again(&mut self, seq: u64, bytes: usize) {
        self.wait(seq, bytes);
    }

    fn wait(&mut self, seq: u64, bytes: usize) {
        if self.unread.remove(&seq) {
            return; // it waits once it is offered
        }
        self.waiting.insert(seq, bytes);
        self.waiting_bytes += bytes;
        if let Some(keys) = &mut self.keys {
            keys.set_stage(seq, Stage::Waiting);
        }
    }

    /// Dispatches waiting entries up to `through`. Each goes to the member with the fewest in
    /// flight, round robin among equals. A member's turn lasts for as many entries as it last
    /// finished together, but for no more than an equal share of the waiting entries.
    ///
    /// A member that returned an entry is skipped until it finishes another or `retry` is called.
    pub fn dispatch(&mut self, through: u64) -> Vec<Dispatched> {
        // Each entry needs at most one more member.
        let members_max = self.waiting.len() + self.skipped.len();
        self.dispatch_among(members_max, through, |_, _| true)
    }

    /// Like `dispatch`, but an entry goes only to a member that `may_take` accepts. If no such
    /// member has free capacity, the entry is skipped, and each later call tries it again.
    pub fn dispatch_if(
        &mut self,
        through: u64,
        may_take: impl FnMut(u64, MemberKey) -> bool,
    ) -> Vec<Dispatched> {
        self.dispatch_among(usize::MAX, through, may_take)
    }

    fn dispatch_among(
        &mut self,
        members_max: usize,
        through: u64,
        mut may_take: impl FnMut(u64, MemberKey) -> bool,
    ) -> Vec<Dispatched> {
        let mut dispatched = Vec::new();
        let Some((first, _)) = self.next_entry(0).filter(|(seq, _)| *seq <= through) else {
            return dispatched;
        };
        // A skipped entry may be for a blocked member alone.
        let mut ready = self.members.ready(members_max, !self.skipped.is_empty());
        let reserved = usize::try_from(through - first)
            .unwrap_or(usize::MAX)
            .saturating_add(1);
        let count = self.waiting.len().min(reserved);
        dispatched.reserve_exact(count.min(self.free_capacity()));
        // The length of the run of the first ready member, which keeps its place until the run
        // ends.
        let mut after = 0;
        let mut run = 0;
        // A round has as many turns as there are ready members. Each may take an equal share of
        // what is left.
        let mut turns_left = 0;
        let mut run_max = 0;
        while !ready.is_empty()
            && let Some((seq, bytes)) = self.next_entry(after)
            && seq <= through
        {
            after = seq;
            self.remove_undispatched(seq);
            let Some((place, &(.., key))) = ready
                .iter()
                .enumerate()
                .find(|(_, rank)| may_take(seq, rank.2))
            else {
                self.skipped.insert(seq, bytes);
                continue;
            };
            let index = self.index_of(key);
            let Some(member) = index.and_then(|index| self.members.get_mut(index)) else {
                self.wait(seq, bytes);
                break;
            };
            self.turn += 1;
            member.turn = self.turn;
            member.sending.may_have_unsent = true;
            member.held += 1;
            member.held_bytes += bytes;
            self.in_flight.insert(seq, (member.key, bytes));
            dispatched.push(Dispatched {
                seq,
                member: member.key,
            });
            let rank = member.rank();
            if place == 0 {
                if turns_left == 0 {
                    turns_left = ready.len();
                    run_max = count.saturating_sub(dispatched.len() - 1) / turns_left;
                }
                run += 1;
                if rank.is_some() && run < member.batch_len.min(run_max) {
                    continue;
                }
                run = 0;
                turns_left -= 1;
            }
            ready.remove(place);
            if let Some(rank) = rank {
                ready.insert(ready.partition_point(|other| *other < rank), rank);
            }
        }
        dispatched
    }

    /// The lowest entry that is waiting, or is skipped and above `after`, with its size.
    fn next_entry(&self, after: u64) -> Option<(u64, usize)> {
        let waiting = self
            .waiting
            .first_key_value()
            .map(|(seq, bytes)| (*seq, *bytes));
        if self.skipped.is_empty() {
            return waiting;
        }
        let skipped = self
            .skipped
            .range((Bound::Excluded(after), Bound::Unbounded))
            .next();
        skipped
            .map(|(seq, bytes)| (*seq, *bytes))
            .into_iter()
            .chain(waiting)
            .min()
    }

    fn remove_undispatched(&mut self, seq: u64) {
        self.waiting_bytes -= self.waiting.remove(&seq).unwrap_or(0);
        self.skipped.remove(&seq);
    }

    /// The skipped entries and their sizes, in order. They do not count as waiting.
    pub fn skipped(&self) -> impl DoubleEndedIterator<Item = (u64, usize)> + ExactSizeIterator {
        self.skipped.iter().map(|(seq, bytes)| (*seq, *bytes))
    }

    /// Removes an entry that a member finished, or that expired or was discarded from the queue.
    ///
    /// The entry may be waiting, for example if it was acknowledged just before its member left.
    /// Unknown entries are ignored.
    pub fn done(&mut self, seq: u64) {
        if let Some(keys) = &mut self.keys {
            keys.remove(seq);
        }
        self.unread.remove(&seq);
        self.abandoned.remove(&seq);
        match self.take_back(seq) {
            Some((member, _)) => member.finished(),
            None => self.remove_undispatched(seq),
        }
    }

    /// Like `done`, for entries that members reported at one time. Their number sets the length of
    /// each member's runs. Returns whether all of them were in flight.
    pub fn done_together(&mut self, seqs: &[u64]) -> bool {
        if let Some(keys) = &mut self.keys {
            seqs.iter().for_each(|seq| keys.remove(*seq));
        }
        self.batches += 1;
        let batch = self.batches;
        let mut were_in_flight = true;
        for seq in seqs {
            self.unread.remove(seq);
            self.abandoned.remove(seq);
            let Some((member, _)) = self.take_back(*seq) else {
                self.remove_undispatched(*seq);
                were_in_flight = false;
                continue;
            };
            member.finished();
            member.batch_len = if member.batch == batch {
                member.batch_len + 1
            } else {
                1
            };
            member.batch = batch;
        }
        were_in_flight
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
    pub(crate) fn refuse(&mut self, seq: u64) {
        self.returned(seq, true);
    }

    fn returned(&mut self, seq: u64, is_full: bool) {
        let Some((member, bytes)) = self.take_back(seq) else {
            return;
        };
        member.refused = true;
        if is_full {
            member.finished = 0;
            member.limit = member.held.clamp(1, member.window.max(1));
        }
        self.wait(seq, bytes);
    }

    /// Treats the members on the chosen nodes as if they had returned an entry. They keep the
    /// entries that they have. Returns whether there are any such members.
    pub fn skip_nodes(&mut self, mut is_skipped: impl FnMut(u64) -> bool) -> bool {
        let mut any = false;
        let mut start = 0;
        while let Some(node) = self.members.get(start).map(|member| member.key.0) {
            let end = self.members.partition_point(|member| member.key.0 <= node);
            if is_skipped(node) {
                self.members.set_refused(start..end, true);
                any = true;
            }
            start = end;
        }
        any
    }

    /// Makes members that returned an entry eligible again. Call it after a delay, so that the
    /// entry does not bounce in a tight loop.
    pub fn retry(&mut self) {
        self.members.set_refused(0..self.members.len(), false);
    }

    /// The member that has an entry in flight.
    pub fn holder(&self, seq: u64) -> Option<MemberKey> {
        self.in_flight.get(&seq).map(|(key, _)| *key)
    }

    /// The number of members that have left with an entry in flight. One that returned it unsent
    /// does not count.
    pub fn earlier_deliveries(&self, seq: u64) -> u32 {
        self.abandoned.get(&seq).copied().unwrap_or(0)
    }

    /// The highest entry in flight.
    pub fn last_in_flight(&self) -> Option<u64> {
        self.in_flight.last_key_value().map(|(seq, _)| *seq)
    }

    /// The entries in flight up to `last`, with their sizes.
    pub fn in_flight_through(&self, last: u64) -> impl Iterator<Item = (u64, usize)> {
        self.in_flight
            .range(..=last)
            .map(|(seq, (_, bytes))| (*seq, *bytes))
    }

    /// Entries a member has in flight.
    pub fn in_flight_of(&self, member: MemberKey) -> u32 {
        self.index_of(member)
            .and_then(|index| self.members.get(index))
            .map_or(0, |member| member.held)
    }

    /// Number of entries that wait for a member.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The size of those entries.
    pub fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// The waiting entries after `after`, in order.
    pub fn waiting_after(&self, after: u64) -> impl Iterator<Item = u64> {
        self.waiting
            .range((Bound::Excluded(after), Bound::Unbounded))
            .map(|(seq, _)| *seq)
    }

    /// Estimated number of further entries that the members can take.
    pub fn free_capacity(&self) -> usize {
        self.members.free_capacity()
    }

    /// The `seq` that covers the next `count` undispatched entries, including entries not yet
    /// queued. It is never below an entry that is in flight or skipped.
    pub(crate) fn reach(&self, count: usize) -> u64 {
        let held = self.in_flight.last_key_value().map_or(0, |(seq, _)| *seq);
        let held = held.max(self.skipped.last_key_value().map_or(0, |(seq, _)| *seq));
        if let Some(keys) = &self.keys {
            return held
                .max(self.keyed_reach(keys))
                .saturating_add(count as u64);
        }
        let to_come = count.saturating_sub(self.waiting.len()) as u64;
        let last = match count.checked_sub(1) {
            _ if to_come > 0 => self.offered.saturating_add(to_come),
            Some(before) => self
                .waiting
                .keys()
                .nth(before)
                .copied()
                .unwrap_or(self.offered),
            None => 0,
        };
        held.max(last)
    }

    pub fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// Whether no entry is waiting, skipped or in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.skipped.is_empty() && self.in_flight.is_empty()
    }

    /// Removes an entry from the in-flight set. Returns its member and its size.
    fn take_back(&mut self, seq: u64) -> Option<(&mut MemberState, usize)> {
        let (key, bytes) = self.in_flight.remove(&seq)?;
        let member = self.member_mut(key)?;
        member.held -= 1;
        member.held_bytes -= bytes;
        Some((member, bytes))
    }

    fn member_mut(&mut self, key: MemberKey) -> Option<&mut MemberState> {
        let index = self.index_of(key)?;
        self.members.get_mut(index)
    }

    fn index_of(&self, key: MemberKey) -> Option<usize> {
        self.members
            .binary_search_by(|member| member.key.cmp(&key))
            .ok()
    }
}

impl MemberState {
    /// `None` if the member cannot take an entry.
    fn rank(&self) -> Option<Rank> {
        (!self.refused && self.free() > 0).then_some((self.held, self.turn, self.key))
    }

    /// The number of further entries that the member can take.
    fn free(&self) -> usize {
        if self.held_bytes >= Dispatcher::MEMBER_BYTES_MAX {
            return 0;
        }
        self.limit.min(self.window).saturating_sub(self.held) as usize
    }

    /// Records a finished entry, and occasionally raises the limit by one.
    fn finished(&mut self) {
        self.refused = false;
        self.sending = Sending::default();
        self.sending.may_have_unsent = self.held > 0;
        self.finished += 1;
        if self.limit < self.window
            && self.finished >= self.limit.saturating_mul(GROW_AFTER_WINDOWS)
        {
            self.limit += 1;
            self.finished = 0;
        }
    }
}

#[cfg(test)]
#[path = "dispatch_test.rs"]
mod tests;
