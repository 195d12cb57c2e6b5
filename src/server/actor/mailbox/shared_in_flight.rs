//! The entries of shared queues that this node has passed to its connections, for as long as they
//! are queued. A new dispatcher recovers its state from these records.

use std::collections::BTreeMap;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::seq_set::SeqSet;
use crate::replica::{ConnectionRef, Incarnation};

/// The record of one group.
#[derive(Debug, Default)]
pub(crate) struct SharedInFlight {
    /// The incarnation of this node that the record belongs to.
    incarnation: Incarnation,
    /// Each connection's client id and entries, including the finished ones.
    passed: BTreeMap<ConnectionRef, (ByteString, SeqSet)>,
    /// The report of these entries may have been lost with a leader or a link.
    finished: SeqSet,
}

/// A node's answer to a new dispatcher. Its JSON is part of node protocol 9.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct InFlightReport {
    pub(crate) members: Vec<MemberEntries>,
    pub(crate) finished: Vec<u64>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct MemberEntries {
    pub(crate) client: ByteString,
    pub(crate) connection: ConnectionRef,
    pub(crate) seqs: Vec<u64>,
}

impl SharedInFlight {
    /// Clears the record if it is from another incarnation.
    pub(crate) fn of(&mut self, incarnation: Incarnation) -> &mut Self {
        if self.incarnation != incarnation {
            *self = Self {
                incarnation,
                ..Self::default()
            };
        }
        self
    }

    pub(crate) fn pass(
        &mut self,
        to: ConnectionRef,
        client: &ByteString,
        seqs: impl IntoIterator<Item = u64>,
    ) {
        let (_, passed) = self
            .passed
            .entry(to)
            .or_insert_with(|| (client.clone(), SeqSet::default()));
        seqs.into_iter().for_each(|seq| passed.insert(seq));
    }

    pub(crate) fn refuse(&mut self, by: ConnectionRef, seq: u64) {
        if let Some((_, passed)) = self.passed.get_mut(&by) {
            passed.remove(seq);
        }
    }

    pub(crate) fn finish(&mut self, seqs: &[u64]) {
        seqs.iter().for_each(|seq| self.finished.insert(*seq));
    }

    pub(crate) fn is_finished(&self, seq: u64) -> bool {
        self.finished.contains(&seq)
    }

    pub(crate) fn retain_connections(&mut self, lasts: impl Fn(&str, ConnectionRef) -> bool) {
        self.passed
            .retain(|connection, (client, _)| lasts(client, *connection));
    }

    /// Lets `prune` remove the entries that have left the queue from each set.
    pub(crate) fn prune(&mut self, prune: impl Fn(&mut SeqSet)) {
        prune(&mut self.finished);
        self.passed.retain(|_, (_, seqs)| {
            prune(seqs);
            !seqs.is_empty()
        });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.passed.is_empty() && self.finished.is_empty()
    }

    pub(crate) fn report(&self) -> InFlightReport {
        let members = self
            .passed
            .iter()
            .map(|(connection, (client, seqs))| MemberEntries {
                client: client.clone(),
                connection: *connection,
                seqs: seqs.iter().filter(|seq| !self.is_finished(*seq)).collect(),
            });
        InFlightReport {
            members: members.filter(|member| !member.seqs.is_empty()).collect(),
            finished: self.finished.iter().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_has_the_open_and_the_finished_entries_and_its_encoding_never_changes() {
        const JSON: &str = r#"{"members":[{"client":"a","connection":{"node":1,"incarnation":2,"connection":3},"seqs":[3,5]}],"finished":[2]}"#;
        let connection = ConnectionRef::from_key((1, 2, 3));
        let mut record = SharedInFlight::default();
        record.pass(connection, &"a".into(), 1..=5);
        record.finish(&[2, 1]);
        record.refuse(connection, 4);
        record.prune(|seqs| seqs.remove_below(2));
        assert_eq!(serde_json::to_string(&record.report()).unwrap(), JSON);
        assert_eq!(serde_json::from_str(JSON).ok(), Some(record.report()));
        record.prune(|seqs| seqs.remove_below(6));
        assert!(record.is_empty());
    }
}
