//! Entries that members got from an earlier dispatcher.

use super::key_order::{Path, Stage};
use super::{Dispatcher, MemberKey, MemberState};

impl Dispatcher {
    /// Records that a member has an entry in flight, which need not have been offered yet. An
    /// unknown member is added with a window of 0. Returns false if the entry is finished or
    /// already in flight.
    pub fn recover(&mut self, seq: u64, member: MemberKey) -> bool {
        let bytes = self.waiting.get(&seq).or(self.skipped.get(&seq)).copied();
        if self.in_flight.contains_key(&seq) || (bytes.is_none() && seq <= self.offered) {
            return false;
        }
        self.remove_undispatched(seq);
        if self.index_of(member).is_none() {
            let state = MemberState {
                key: member,
                ..MemberState::default()
            };
            self.members.add(vec![state]);
        }
        if let Some(state) = self.member_mut(member) {
            state.held += 1;
            state.sending.may_have_unsent = true;
        }
        self.in_flight.insert(seq, (member, 0));
        self.unread.insert(seq);
        if let Some(bytes) = bytes {
            self.add(seq, bytes);
        }
        true
    }

    /// Adds an offered entry. It waits for a member unless it was recovered.
    pub(super) fn add(&mut self, seq: u64, bytes: usize) {
        let Some(member) = self.unread.take(&seq).and_then(|seq| self.holder(seq)) else {
            return self.wait(seq, bytes);
        };
        self.in_flight.insert(seq, (member, bytes));
        if let Some(state) = self.member_mut(member) {
            state.held_bytes += bytes;
        }
        if let Some(keys) = &mut self.keys {
            keys.set_stage(seq, Stage::InFlight(member, Path::Direct));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::Dispatched;

    const A: MemberKey = (1, 1, 1);
    const B: MemberKey = (1, 1, 2);

    fn seqs(handed: Vec<Dispatched>) -> Vec<u64> {
        handed.into_iter().map(|handed| handed.seq).collect()
    }

    #[test]
    fn recovered_entries_stay_with_their_member_until_it_leaves() {
        let mut dispatcher = Dispatcher::new();
        dispatcher.set_members(&[(B, 10)]);
        dispatcher.offer(1..=2);
        dispatcher.done(1);
        let recovered = [1, 2, 2, 3, 5].map(|seq| dispatcher.recover(seq, A));
        assert_eq!(recovered, [false, true, false, true, true]);
        (3..=4).for_each(|seq| dispatcher.offer_sized(seq, 10));
        assert_eq!(seqs(dispatcher.dispatch(u64::MAX)), [4]);
        dispatcher.set_members(&[(B, 10)]);
        assert_eq!(seqs(dispatcher.dispatch(u64::MAX)), [2, 3], "5 is unread");
        dispatcher.offer([5]);
        assert_eq!(seqs(dispatcher.dispatch(u64::MAX)), [5]);
    }

    #[test]
    fn a_key_waits_for_its_recovered_entry() {
        let mut dispatcher = Dispatcher::keyed();
        dispatcher.set_members(&[(B, 10)]);
        assert!(dispatcher.recover(1, A));
        for (seq, key) in [(1, 7), (2, 7), (3, 8)] {
            dispatcher.offer_keyed(seq, key, 10, 0);
        }
        let dispatch = |dispatcher: &mut Dispatcher| {
            seqs(dispatcher.dispatch_keyed(u64::MAX, |_, _| Some(B), |_, _| Some(Path::Direct)))
        };
        assert_eq!(dispatch(&mut dispatcher), [3]);
        assert_eq!(dispatcher.blocked_keys(1), [(A, [7].into())].into());
        dispatcher.done(1);
        assert_eq!(dispatch(&mut dispatcher), [2]);
    }
}
