//! Detects lost, duplicated and reordered messages from their sequence numbers.

use std::collections::BTreeSet;

/// Maximum gaps remembered per stream. Beyond that, the messages of the oldest gap count as lost,
/// and as duplicates if they still arrive.
const GAPS_MAX: usize = 65_536;
/// Sequence numbers this far beyond the bitmap are ignored, which bounds its growth.
const AHEAD_MAX: u64 = 1 << 24;

/// Verifies one ordered stream at one subscriber. It remembers gaps until they are filled.
#[derive(Debug, Default, Clone)]
pub(crate) struct OrderedVerifier {
    /// The next expected sequence number.
    next: u64,
    /// Missing sequence numbers, as ascending half-open ranges.
    gaps: Vec<(u64, u64)>,
    given_up: u64,
    pub(crate) duplicates: u64,
    pub(crate) out_of_order: u64,
}

impl OrderedVerifier {
    /// Records a message. Returns false for a duplicate.
    #[inline]
    pub(crate) fn take(&mut self, sequence: u64) -> bool {
        if sequence == self.next {
            self.next += 1;
            return true;
        }
        self.take_unexpected(sequence)
    }

    #[cold]
    fn take_unexpected(&mut self, sequence: u64) -> bool {
        if sequence > self.next {
            if self.gaps.len() == GAPS_MAX {
                let (from, to) = self.gaps.remove(0);
                self.given_up += to - from;
            }
            self.gaps.push((self.next, sequence));
            self.next = sequence.saturating_add(1);
            return true;
        }
        let found = self.gaps.partition_point(|(_, to)| *to <= sequence);
        match self
            .gaps
            .get(found)
            .copied()
            .filter(|(from, _)| *from <= sequence)
        {
            None => {
                self.duplicates += 1;
                false
            }
            Some((from, to)) => {
                self.out_of_order += 1;
                let rest = [(from, sequence), (sequence + 1, to)];
                self.gaps.splice(
                    found..=found,
                    rest.into_iter().filter(|(from, to)| from < to),
                );
                true
            }
        }
    }

    /// Counts the missing messages among the first `sent`, except those in `uncertain`.
    pub(crate) fn lost(&self, sent: u64, uncertain: &BTreeSet<u64>) -> u64 {
        let behind = (self.next < sent).then_some((self.next, sent));
        let missing = self.gaps.iter().copied().chain(behind);
        let counted =
            missing.map(|(from, to)| (to - from) - uncertain.range(from..to).count() as u64);
        counted.sum::<u64>() + self.given_up
    }

    /// Counts those of [`Self::lost`] after which no later message has arrived.
    pub(crate) fn behind(&self, sent: u64, uncertain: &BTreeSet<u64>) -> u64 {
        let from = self.next.min(sent);
        (sent - from) - uncertain.range(from..sent).count() as u64
    }
}

/// Verifies one stream regardless of order or receiver, with one bit per message.
#[derive(Debug, Default, Clone)]
pub(crate) struct UnorderedVerifier {
    words: Vec<u64>,
    pub(crate) duplicates: u64,
}

impl UnorderedVerifier {
    /// Records a message. Returns false for a duplicate or an implausible sequence number.
    pub(crate) fn take(&mut self, sequence: u64) -> bool {
        if sequence > self.words.len() as u64 * 64 + AHEAD_MAX {
            return false;
        }
        let Ok(word) = usize::try_from(sequence / 64) else {
            return false;
        };
        if word >= self.words.len() {
            self.words.resize((word + 1).next_power_of_two(), 0);
        }
        let (bit, Some(word)) = (1 << (sequence % 64), self.words.get_mut(word)) else {
            return false;
        };
        let is_new = *word & bit == 0;
        *word |= bit;
        self.duplicates += u64::from(!is_new);
        is_new
    }

    /// Adds the messages that other members of a shared subscription received.
    pub(crate) fn merge(&mut self, other: &Self) {
        if self.words.len() < other.words.len() {
            self.words.resize(other.words.len(), 0);
        }
        self.duplicates += other.duplicates;
        for (ours, theirs) in self.words.iter_mut().zip(&other.words) {
            self.duplicates += u64::from((*ours & theirs).count_ones());
            *ours |= theirs;
        }
    }

    pub(crate) fn lost(&self, sent: u64, uncertain: &BTreeSet<u64>) -> u64 {
        let came = |sequence: u64| {
            let word = usize::try_from(sequence / 64)
                .ok()
                .and_then(|word| self.words.get(word));
            word.is_some_and(|word| word & (1 << (sequence % 64)) != 0)
        };
        (0..sent)
            .filter(|sequence| !came(*sequence) && !uncertain.contains(sequence))
            .count() as u64
    }
}

/// A publisher's record of one stream at the end of a run.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Sent {
    pub(crate) count: u64,
    /// Messages that were refused or never acknowledged, which the server need not deliver.
    pub(crate) uncertain: BTreeSet<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns (lost, duplicated, out of order) for ten messages, of which number 9 is
    /// unacknowledged.
    fn verified(came: &[u64]) -> (u64, u64, u64) {
        let mut verifier = OrderedVerifier::default();
        came.iter()
            .for_each(|sequence| _ = verifier.take(*sequence));
        (
            verifier.lost(10, &BTreeSet::from([9])),
            verifier.duplicates,
            verifier.out_of_order,
        )
    }

    #[test]
    fn each_fault_is_distinguished_from_the_others() {
        let table: [(&[u64], _); 8] = [
            (&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9], (0, 0, 0)),
            (&[0, 1, 2, 3, 4, 5, 6, 7, 8], (0, 0, 0)),
            (&[0, 1, 2, 3, 4, 5, 6, 7], (1, 0, 0)),
            (&[], (9, 0, 0)),
            (&[0, 3, 4, 5, 6, 7, 8], (2, 0, 0)),
            (&[0, 3, 1, 4, 5, 2, 6, 7, 8], (0, 0, 2)),
            (&[0, 1, 1, 0, 2, 3, 4, 5, 6, 7, 8], (0, 2, 0)),
            (&[4, 1, 1, 0, 5, 9], (5, 1, 2)),
        ];
        for (came, expected) in table {
            assert_eq!(verified(came), expected, "{came:?}");
        }
    }

    #[test]
    fn gaps_that_are_too_many_to_remember_stay_lost() {
        let mut verifier = OrderedVerifier::default();
        let numbers = 2 * (GAPS_MAX as u64 + 10);
        (0..numbers)
            .filter(|n| n % 2 == 1)
            .for_each(|n| assert!(verifier.take(n)));
        assert_eq!(verifier.gaps.len(), GAPS_MAX);
        assert_eq!(verifier.lost(numbers, &BTreeSet::new()), numbers / 2);
        assert!(!verifier.take(0) && verifier.take(numbers - 2));
        assert_eq!(verifier.lost(numbers, &BTreeSet::new()), numbers / 2 - 1);
    }

    #[test]
    fn a_group_loses_and_doubles_as_a_whole() {
        let mut one = UnorderedVerifier::default();
        let mut other = UnorderedVerifier::default();
        [0, 2, 4, 200].iter().for_each(|n| assert!(one.take(*n)));
        [1, 3, 4].iter().for_each(|n| assert!(other.take(*n)));
        assert!(!one.take(2));
        one.merge(&other);
        assert_eq!(one.duplicates, 2);
        assert_eq!(one.lost(7, &BTreeSet::from([6])), 1);
        assert_eq!(one.lost(201, &BTreeSet::new()), 195);
        assert!(!one.take(u64::MAX));
    }
}
