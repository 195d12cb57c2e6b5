//! A sample of the entries that a replica has applied, by which two replicas can tell that their
//! histories have diverged. It outlasts the log.
//!
//! Raft rules that out unless a majority forgets committed entries. The two histories then differ
//! in where a leader's entries begin or end. If both elected the same leader in the same term and at
//! the same index, they differ in the time of that leader's first proposal.

use serde::{Deserialize, Serialize};

use super::control::LeaderId;

/// Three for each of the last 32 leaders.
const SAMPLES_MAX: usize = 96;

/// One committed entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub index: u64,
    pub leader: LeaderId,
    /// The time of a shard's proposal. `None` for other entries, or if it is not known.
    pub at_ms: Option<u64>,
}

impl Sample {
    /// Whether no log can hold both entries. Leader ids never decrease along a log.
    fn contradicts(&self, other: &Self) -> bool {
        let by_leader = self.leader.cmp(&other.leader);
        if by_leader.is_ne() {
            return by_leader != self.index.cmp(&other.index);
        }
        self.index == other.index
            && self
                .at_ms
                .zip(other.at_ms)
                .is_some_and(|(own, other)| own != other)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    /// Each leader's first entry, first proposal and last entry, as far as this replica saw them.
    samples: Vec<Sample>,
    last: Option<Sample>,
}

impl History {
    /// Notes an applied entry, or the last entry of a snapshot.
    pub(crate) fn record(&mut self, entry: Sample) {
        let previous = self.last.replace(entry);
        match self.samples.last().copied() {
            Some(kept) if kept.leader != entry.leader => {
                self.samples
                    .extend(previous.filter(|previous| previous.index > kept.index));
            }
            Some(kept) if kept.at_ms.is_some() || entry.at_ms.is_none() => return,
            _ => {}
        }
        self.samples.push(entry);
        self.samples
            .drain(..self.samples.len().saturating_sub(SAMPLES_MAX));
    }

    /// Forgets the entries after `applied`.
    pub(crate) fn truncate_after(&mut self, applied: Option<u64>) {
        self.samples.retain(|sample| Some(sample.index) <= applied);
        self.last.take_if(|last| Some(last.index) > applied);
    }

    /// Puts the history of an earlier process before this one.
    pub(crate) fn prepend(&mut self, earlier: Self) {
        for entry in std::mem::replace(self, earlier).entries() {
            self.record(*entry);
        }
    }

    /// Changes with each new sample, and not with each entry.
    pub(crate) fn revision(&self) -> Option<u64> {
        self.samples.last().map(|sample| sample.index)
    }

    /// Whether each replica has provably applied an entry that the other lacks.
    pub(crate) fn contradicts(&self, other: &Self) -> bool {
        self.entries()
            .any(|own| other.entries().any(|other| own.contradicts(other)))
    }

    fn entries(&self) -> impl Iterator<Item = &Sample> {
        self.samples.iter().chain(&self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::codec::encode;
    use crate::protocol::control::Control;

    /// A log with entries of these terms. Each leader begins with a blank entry.
    fn log(terms: &[u64], at_ms: u64) -> Vec<Sample> {
        let entry = |(index, term): (usize, &u64)| Sample {
            index: index as u64,
            leader: LeaderId {
                term: *term,
                node: 7,
            },
            at_ms: terms[..index].contains(term).then_some(at_ms),
        };
        terms.iter().enumerate().map(entry).collect()
    }

    fn history<'a>(entries: impl IntoIterator<Item = &'a Sample>) -> History {
        let mut history = History::default();
        entries.into_iter().for_each(|entry| history.record(*entry));
        history
    }

    #[test]
    fn replicas_of_one_log_agree_whichever_entries_they_saw() {
        let log = log(&[1, 1, 1, 2, 4, 4, 4], 9);
        let parts: Vec<History> = (0..1_u64 << log.len())
            .map(|seen| history(log.iter().filter(|entry| (seen >> entry.index) & 1 == 1)))
            .collect();
        for part in &parts {
            assert!(
                !parts.iter().any(|other| part.contradicts(other)),
                "{part:?}"
            );
        }
    }

    #[test]
    fn diverged_histories_contradict_each_other_however_far_one_has_gone_on() {
        let cluster = [&[1, 1, 1, 2, 2, 2][..], &[5; 100]].concat();
        for (terms, at_ms, case) in [
            (&[1, 1, 1, 1][..], 9, "the old leader went on"),
            (&[1, 1, 1, 3], 9, "a later leader"),
            (&[1, 1, 1, 1, 2, 2], 9, "the same leader at a later index"),
            (&[1, 1, 1, 2, 2, 2], 8, "the same leader at another time"),
        ] {
            let cluster = history(&log(&cluster, 9)[2..]);
            let other = history(&log(terms, at_ms));
            assert!(
                cluster.contradicts(&other) && other.contradicts(&cluster),
                "{case}"
            );
        }
    }

    #[test]
    fn a_restart_keeps_the_samples_up_to_the_stored_state() {
        let log = log(&[1, 1, 1, 2, 2, 2, 3], 9);
        for applied in 0..log.len() {
            let mut stored = history(&log);
            stored.truncate_after(Some(applied as u64));
            assert!(stored.entries().all(|entry| entry.index <= applied as u64));
            let mut restarted = history(&log[applied..]);
            restarted.prepend(stored);
            assert_eq!(restarted, history(&log), "{applied}");
        }
    }

    #[test]
    fn only_the_newest_samples_are_kept() {
        let history = history(&log(&(0..200).collect::<Vec<_>>(), 9));
        assert_eq!(
            (history.samples.len(), history.revision()),
            (SAMPLES_MAX, Some(199))
        );
    }

    #[test]
    fn histories_keep_their_bytes_on_disk_and_between_nodes() {
        let histories = vec![history(&log(&[3, 3, 3], 9))];
        let bytes = b"\x01\x02\x00\x03\x07\x00\x01\x03\x07\x01\x09\x01\x02\x03\x07\x01\x09";
        assert_eq!(encode(&histories).unwrap(), [&[1][..], bytes].concat());
        assert_eq!(
            encode(&Control::Histories(histories)).unwrap(),
            [&[1, 29][..], bytes].concat()
        );
    }
}
