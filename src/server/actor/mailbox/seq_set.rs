//! A set of positions in a queue.

use std::collections::VecDeque;

/// Sorted sequence numbers. They nearly always arrive and finish in order, which touches only the
/// ends.
#[derive(Debug, Default)]
pub(crate) struct SeqSet(VecDeque<u64>);

impl SeqSet {
    pub(crate) const EMPTY: Self = Self(VecDeque::new());

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u64> {
        self.0.iter().copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn contains(&self, seq: &u64) -> bool {
        self.find(*seq).is_ok()
    }

    fn find(&self, seq: u64) -> Result<usize, usize> {
        if self.0.back().is_none_or(|last| *last < seq) {
            Err(self.0.len())
        } else if self.0.front() == Some(&seq) {
            Ok(0)
        } else {
            self.0.binary_search(&seq)
        }
    }

    pub(crate) fn insert(&mut self, seq: u64) {
        if let Err(index) = self.find(seq) {
            self.0.insert(index, seq);
        }
    }

    pub(crate) fn remove(&mut self, seq: u64) {
        if let Ok(index) = self.find(seq) {
            self.0.remove(index);
        }
    }

    pub(crate) fn remove_below(&mut self, first: u64) {
        self.0.drain(..self.0.partition_point(|seq| *seq < first));
    }

    /// Removes `subset`, which is in the order of `iter`.
    pub(crate) fn remove_sorted(&mut self, subset: &[u64]) {
        let mut subset = subset.iter().peekable();
        self.0
            .retain(|seq| subset.next_if(|next| *next == seq).is_none());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_may_arrive_twice_and_finish_in_any_order() {
        let mut held = SeqSet::default();
        [5, 9, 2, 7, 5, 9, 2]
            .into_iter()
            .for_each(|seq| held.insert(seq));
        [7, 1, 8, 10].into_iter().for_each(|seq| held.remove(seq));
        assert_eq!(
            (
                (1..=10)
                    .filter(|seq| held.contains(seq))
                    .collect::<Vec<_>>(),
                held.len()
            ),
            (vec![2, 5, 9], 3)
        );
    }
}
