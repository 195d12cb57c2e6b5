//! A dispatcher's members, with an index of those that can take an entry.
//!
//! A member leaves the index when it is borrowed for a change, and `ready` adds it again. So a turn
//! visits only the members that have changed or get an entry.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Deref;

use super::{MemberState, Rank};

#[derive(Debug, Default)]
pub(super) struct Members {
    /// Sorted by key.
    all: Vec<MemberState>,
    /// The members that the following fields leave out.
    changed: Vec<usize>,
    /// Each rank follows whether its member is blocked.
    ready: BTreeSet<(bool, Rank)>,
    free: u64,
    available: usize,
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
            if let Some(rank) = member.rank(index) {
                self.ready.remove(&(member.sending.is_blocked, rank));
            }
            self.free -= member.free() as u64;
            self.available -= usize::from(member.is_available());
        }
        Some(member)
    }

    /// Changes, adds or removes any members. The next turn indexes all of them.
    pub(super) fn edit<T>(&mut self, change: impl FnOnce(&mut Vec<MemberState>) -> T) -> T {
        let result = change(&mut self.all);
        self.all.iter_mut().for_each(|it| it.is_indexed = false);
        self.changed.clear();
        self.changed.extend(0..self.all.len());
        self.ready.clear();
        self.free = 0;
        self.available = 0;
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
        let free = self.free + changed.map(|it| it.free() as u64).sum::<u64>();
        usize::try_from(free).unwrap_or(usize::MAX)
    }

    /// At least the next `count` members that can take an entry, in order. Blocked members are
    /// included if they are wanted, or if no member is available.
    pub(super) fn ready(&mut self, count: usize, wants_blocked: bool) -> VecDeque<Rank> {
        for index in self.changed.drain(..) {
            let Some(member) = self.all.get_mut(index) else {
                continue;
            };
            member.is_indexed = true;
            let rank = member.rank(index);
            self.ready
                .extend(rank.map(|rank| (member.sending.is_blocked, rank)));
            self.free += member.free() as u64;
            self.available += usize::from(member.is_available());
        }
        let first_blocked = (true, Rank::default());
        let mut ready = Vec::with_capacity(count.min(self.ready.len()));
        ready.extend(self.ready.range(..first_blocked).take(count).map(|it| it.1));
        if wants_blocked || self.available == 0 {
            ready.extend(self.ready.range(first_blocked..).take(count).map(|it| it.1));
            ready.sort_unstable();
        }
        ready.into()
    }
}

#[cfg(test)]
mod tests {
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
}
