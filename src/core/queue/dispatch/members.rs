//! A dispatcher's members, with an index of those that can take an entry.
//!
//! A member leaves the index when it is borrowed for a change, and `ready` adds it again. So a turn
//! visits only the members that have changed or get an entry.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Deref;

use super::{MemberKey, MemberState, Rank};

#[derive(Debug, Default)]
pub(super) struct Members {
    /// Sorted by key.
    all: Vec<MemberState>,
    /// The positions of the members that `index` leaves out.
    changed: Vec<usize>,
    index: Index,
}

#[derive(Debug, Default)]
struct Index {
    /// Each rank follows whether its member is blocked.
    ready: BTreeSet<(bool, Rank)>,
    free: u64,
    available: usize,
}

impl Index {
    fn add(&mut self, member: &mut MemberState) {
        member.is_indexed = true;
        let rank = member.rank();
        self.ready
            .extend(rank.map(|rank| (member.sending.is_blocked, rank)));
        self.free += member.free() as u64;
        self.available += usize::from(member.is_available());
    }

    fn remove(&mut self, member: &MemberState) {
        if let Some(rank) = member.rank() {
            self.ready.remove(&(member.sending.is_blocked, rank));
        }
        self.free -= member.free() as u64;
        self.available -= usize::from(member.is_available());
    }
}

impl Deref for Members {
    type Target = [MemberState];

    fn deref(&self) -> &[MemberState] {
        &self.all
    }
}

impl Members {
    pub(super) fn get_mut(&mut self, index: usize) -> Option<&mut MemberState> {
        let member = self.all.get_mut(index)?;
        if std::mem::take(&mut member.is_indexed) {
            self.changed.push(index);
            self.index.remove(member);
        }
        Some(member)
    }

    /// Adds new members, which must be sorted. The others stay in the index.
    pub(super) fn add(&mut self, mut members: Vec<MemberState>) {
        let Some(first) = members.first() else {
            return;
        };
        let from = self.all.partition_point(|it| it.key < first.key);
        self.index_changed();
        members.iter_mut().for_each(|member| self.index.add(member));
        self.all.append(&mut members);
        self.all[from..].sort_by_key(|member| member.key);
    }

    /// Removes the members with these keys, which must be sorted. The others stay in the index.
    pub(super) fn remove(&mut self, keys: &[MemberKey]) {
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else {
            return;
        };
        let from = self.all.partition_point(|it| it.key < *first);
        let to = self.all.partition_point(|it| it.key <= *last);
        self.index_changed();
        self.all
            .extract_if(from..to, |it| keys.binary_search(&it.key).is_ok())
            .for_each(|member| self.index.remove(&member));
        self.all.shrink_to(2 * self.all.len());
    }

    /// Changes any members, but not their keys. The next turn indexes all of them.
    pub(super) fn edit<T>(&mut self, change: impl FnOnce(&mut [MemberState]) -> T) -> T {
        let result = change(&mut self.all);
        self.all.iter_mut().for_each(|it| it.is_indexed = false);
        self.changed.clear();
        self.changed.extend(0..self.all.len());
        self.index = Index::default();
        result
    }

    pub(super) fn set_refused(&mut self, indexes: std::ops::Range<usize>, refused: bool) {
        for index in indexes {
            if self.all.get(index).is_some_and(|it| it.refused != refused)
                && let Some(member) = self.get_mut(index)
            {
                member.refused = refused;
            }
        }
    }

    pub(super) fn free_capacity(&self) -> usize {
        let changed = self.changed.iter().filter_map(|index| self.all.get(*index));
        let free = self.index.free + changed.map(|it| it.free() as u64).sum::<u64>();
        usize::try_from(free).unwrap_or(usize::MAX)
    }

    /// At least the next `count` members that can take an entry, in order. Blocked members are
    /// included if they are wanted, or if no member is available.
    pub(super) fn ready(&mut self, count: usize, wants_blocked: bool) -> VecDeque<Rank> {
        self.index_changed();
        let ranks = &self.index.ready;
        let first_blocked = (true, Rank::default());
        let mut ready = Vec::with_capacity(count.min(ranks.len()));
        ready.extend(ranks.range(..first_blocked).take(count).map(|it| it.1));
        if wants_blocked || self.index.available == 0 {
            ready.extend(ranks.range(first_blocked..).take(count).map(|it| it.1));
            ready.sort_unstable();
        }
        ready.into()
    }

    fn index_changed(&mut self) {
        for index in self.changed.drain(..) {
            if let Some(member) = self.all.get_mut(index) {
                self.index.add(member);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::queue::Dispatcher;

    #[test]
    fn one_entry_changes_one_of_many_members_and_they_take_turns() {
        let members: Vec<_> = (0..1_000).map(|number| ((1, 1, number), 10)).collect();
        let mut dispatcher = Dispatcher::new();
        dispatcher.set_members(&members);
        for seq in 1..=2_000 {
            dispatcher.offer([seq]);
            let member = dispatcher.dispatch(u64::MAX)[0].member;
            assert_eq!(member.2, (seq - 1) % 1_000);
            assert_eq!(dispatcher.free_capacity(), 9_999);
            dispatcher.done_together(&[seq]);
            dispatcher.retry();
            assert_eq!(dispatcher.members.changed.len(), 1);
        }
        assert_eq!(dispatcher.members.ready(1, false).len(), 1);
    }

    #[test]
    fn a_member_that_joins_or_leaves_keeps_the_others_in_the_index() {
        let members: Vec<_> = (0..1_000).map(|number| ((1, 1, 2 * number), 10)).collect();
        let mut dispatcher = Dispatcher::new();
        dispatcher.set_members(&members);
        for (window, count) in [(Some(10), 1_001), (None, 1_000)] {
            dispatcher.change_members(&[((1, 1, 501), window)].into());
            assert_eq!(dispatcher.members.changed.len(), 0);
            assert_eq!(dispatcher.members.index.ready.len(), count);
            assert_eq!(dispatcher.free_capacity(), 10 * count);
        }
    }

    proptest! {
        #[test]
        fn changes_keep_the_index_exact_and_return_only_the_entries_of_those_that_left(
            steps in prop::collection::vec(
                (prop::collection::btree_map(0..12_u64, prop::option::of(0..4_u32), 0..5), 0..6_u64, 0..4_usize),
                1..40,
            ),
        ) {
            let mut dispatcher = Dispatcher::new();
            let mut windows = BTreeMap::new();
            let mut holders = BTreeMap::new();
            for (changes, offered, finished) in steps {
                let changes = changes.into_iter().map(|(number, it)| ((number % 3, 1, number), it));
                let changes = BTreeMap::from_iter(changes);
                for (key, window) in &changes {
                    match window {
                        Some(window) => windows.insert(*key, *window),
                        None => windows.remove(key),
                    };
                }
                let orphans = holders.extract_if(.., |_, key| !windows.contains_key(&*key));
                let orphans: Vec<u64> = orphans.map(|(seq, _)| seq).collect();
                prop_assert_eq!(dispatcher.change_members(&changes), orphans);

                let members = &mut dispatcher.members;
                prop_assert!(members.iter().map(|it| (it.key, it.window)).eq(windows.clone()));
                let ranks = BTreeSet::from_iter(members.iter().filter_map(MemberState::rank));
                let free: usize = members.iter().map(MemberState::free).sum();
                prop_assert_eq!(members.free_capacity(), free);
                prop_assert!(members.ready(usize::MAX, true).into_iter().eq(ranks));
                let available = members.iter().filter(|it| it.is_available()).count();
                prop_assert_eq!(members.index.available, available);

                let first = dispatcher.offered() + 1;
                dispatcher.offer(first..first + offered);
                let handed = dispatcher.dispatch(u64::MAX);
                holders.extend(handed.iter().map(|it| (it.seq, it.member)));
                for (seq, _) in std::iter::from_fn(|| holders.pop_first()).take(finished) {
                    dispatcher.done(seq);
                }
            }
        }
    }
}
