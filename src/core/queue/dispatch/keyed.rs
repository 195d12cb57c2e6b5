//! Dispatch that keeps the entries of each key in order, and with one member at a time.
//!
//! An entry waits for the member that its key belongs to, and entries of other keys pass it. A key
//! goes to a new member only once the previous one has finished its entries, or has left and so
//! returned them.

use std::collections::{BTreeMap, BTreeSet};

use super::key_order::{KeyOrder, Path, Stage};
use super::{Dispatched, Dispatcher, MemberKey};

impl Dispatcher {
    /// A dispatcher for `offer_keyed` and `dispatch_keyed`.
    pub fn keyed() -> Self {
        Self {
            keys: Some(Box::default()),
            ..Self::default()
        }
    }

    /// Adds an entry, ahead of all with a lower priority. It does not change `offered`.
    pub fn offer_keyed(&mut self, seq: u64, key: u64, bytes: usize, priority: u32) {
        if self
            .keys
            .as_mut()
            .is_some_and(|keys| keys.insert(seq, key, bytes, priority))
        {
            self.add(seq, bytes);
        }
    }

    /// Records that the queue has been read up to `seq`.
    pub fn set_offered(&mut self, seq: u64) {
        self.offered = self.offered.max(seq);
    }

    /// Dispatches waiting entries up to `through`.
    ///
    /// `choose` gets an entry and its key. If it returns no member, the entry is skipped, and each
    /// later call tries it again. If `path` returns nothing, the entry cannot be sent yet and ends
    /// its member's turn.
    pub fn dispatch_keyed(
        &mut self,
        through: u64,
        mut choose: impl FnMut(u64, u64) -> Option<MemberKey>,
        mut path: impl FnMut(u64, MemberKey) -> Option<Path>,
    ) -> Vec<Dispatched> {
        let mut dispatched = Vec::new();
        let Some(mut keys) = self.keys.take() else {
            return dispatched;
        };
        let has_member = |seq: &u64, _: &mut usize| {
            keys.key_of(*seq)
                .and_then(|key| choose(*seq, key))
                .is_some()
        };
        let readable: Vec<_> = self.skipped.extract_if(.., has_member).collect();
        for (seq, bytes) in readable {
            self.wait(seq, bytes);
            keys.set_stage(seq, Stage::Waiting);
        }
        self.choose_changed(&mut keys, &mut choose);
        let mut index = 0;
        while let Some(state) = self.members.get(index) {
            let member = state.key;
            let next = state
                .rank()
                .and_then(|_| keys.next_of(member))
                .filter(|(seq, _)| *seq <= through);
            let Some((seq, key, path)) =
                next.and_then(|(seq, key)| Some((seq, key, path(seq, member)?)))
            else {
                index += 1;
                continue;
            };
            if choose(seq, key) != Some(member) {
                // Permissions have changed. The new member may have had its turn.
                keys.set_stage(seq, Stage::Waiting);
                index = 0;
            } else if !keys.wait_for_other_path(key, path) {
                keys.set_stage(seq, Stage::InFlight(member, path));
                self.hand_to(index, seq);
                dispatched.push(Dispatched { seq, member });
            }
            self.choose_changed(&mut keys, &mut choose);
        }
        self.keys = Some(keys);
        dispatched
    }

    fn choose_changed(
        &mut self,
        keys: &mut KeyOrder,
        choose: &mut impl FnMut(u64, u64) -> Option<MemberKey>,
    ) {
        while self.members.iter().any(|member| member.window > 0)
            && let Some((seq, key)) = keys.pop_changed()
        {
            if let Some(member) = choose(seq, key) {
                keys.choose(key, member);
            } else {
                let bytes = self.take_waiting(seq);
                self.skipped.insert(seq, bytes);
                keys.set_stage(seq, Stage::Skipped);
            }
        }
    }

    fn hand_to(&mut self, index: usize, seq: u64) {
        let bytes = self.take_waiting(seq);
        if let Some(member) = self.members.get_mut(index) {
            member.held += 1;
            member.held_bytes += bytes;
            self.in_flight.insert(seq, (member.key, bytes));
        }
    }

    fn take_waiting(&mut self, seq: u64) -> usize {
        let bytes = self.waiting.remove(&seq).unwrap_or(0);
        self.waiting_bytes -= bytes;
        bytes
    }

    /// Records that an entry in flight moves to its member's own queue. Its key then waits until
    /// the entry is `done`, even if the member leaves. A dispatcher without keys ignores this.
    pub fn moved(&mut self, seq: u64) {
        if let Some(keys) = &mut self.keys {
            keys.set_stage(seq, Stage::Moved);
            self.take_back(seq);
        }
    }

    /// Whether a member has free capacity, but none of the waiting entries is for it.
    pub fn has_idle_member(&self) -> bool {
        self.keys
            .as_ref()
            .is_some_and(|keys| self.next_of_ready(keys).any(|next| next.is_none()))
    }

    /// Makes the next dispatch choose the member of each key anew.
    pub fn choose_again(&mut self) {
        if let Some(keys) = &mut self.keys {
            keys.forget_choices();
        }
    }

    /// The keys whose entries wait for one member.
    pub fn keys_of(&self, member: MemberKey) -> BTreeSet<u64> {
        let is_member = |key| self.index_of(key).is_some();
        self.keys
            .iter()
            .flat_map(|keys| keys.keys_of(member, is_member))
            .collect()
    }

    /// For each member, the keys that cannot be sent before it finishes an entry up to `last`.
    pub fn blocked_keys(&self, last: u64) -> BTreeMap<MemberKey, BTreeSet<u64>> {
        let mut blocked = BTreeMap::<_, BTreeSet<_>>::new();
        for (seq, (member, _)) in self.in_flight.range(..=last) {
            if let Some(keys) = &self.keys
                && let Some(key) = keys.key_of(*seq).filter(|key| keys.is_blocked(*key))
            {
                blocked.entry(*member).or_default().insert(key);
            }
        }
        blocked
    }

    /// Whether a key waits to move away from a member that could take its next entry.
    pub fn could_keep(&self, member: MemberKey, key: u64) -> bool {
        let state = self
            .index_of(member)
            .and_then(|index| self.members.get(index));
        state.is_some_and(|state| state.free() > 0)
            && self
                .keys
                .as_ref()
                .is_some_and(|keys| keys.leaves(key, member))
    }

    /// The number and the size of the waiting entries of these keys.
    pub fn size_of_keys(&self, keys: &BTreeSet<u64>) -> (usize, usize) {
        let keys = keys
            .iter()
            .filter_map(|key| self.keys.as_ref()?.waiting(*key));
        keys.fold((0, 0), |(count, total), (waiting, bytes)| {
            (count + waiting.len(), total + bytes)
        })
    }

    /// Those entries with their sizes, oldest first.
    pub fn entries_of_keys(&self, keys: &BTreeSet<u64>) -> Vec<(u64, usize)> {
        let keys = keys
            .iter()
            .filter_map(|key| self.keys.as_ref()?.waiting(*key));
        let mut places: Vec<_> = keys
            .flat_map(|(waiting, _)| waiting.iter().copied())
            .collect();
        places.sort_unstable();
        places
            .into_iter()
            .filter_map(|(_, seq)| Some((seq, *self.waiting.get(&seq)?)))
            .collect()
    }

    /// The `seq` that covers the next entry of each member with free capacity.
    pub(super) fn keyed_reach(&self, keys: &KeyOrder) -> u64 {
        let dispatched = self
            .waiting
            .first_key_value()
            .map_or(self.offered, |(seq, _)| seq.saturating_sub(1));
        let changed = (self.free_capacity() > 0)
            .then(|| keys.changed())
            .into_iter()
            .flatten();
        self.next_of_ready(keys)
            .flatten()
            .chain(changed)
            .fold(dispatched, u64::max)
    }

    fn next_of_ready(&self, keys: &KeyOrder) -> impl Iterator<Item = Option<u64>> {
        let ready = self
            .members
            .iter()
            .filter(|member| !member.refused && member.free() > 0);
        ready.map(move |member| keys.next_of(member.key).map(|(seq, _)| seq))
    }
}

#[cfg(test)]
#[path = "keyed_test.rs"]
mod tests;
