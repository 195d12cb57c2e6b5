//! The ended sessions whose last event has a time that the shard has not passed yet.
//!
//! Each event of a client is at least 1 ms later than its last, so the events of a very short
//! connection run ahead of the shard's time. The client's next session must begin after them.

use std::collections::BTreeMap;

use bytestring::ByteString;

use crate::replica::records::{DirtyRecords, Record, RecordKey, encode};

/// The time of each such client's last event. It is almost always empty, because an item stays for
/// only a few milliseconds.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct EndedAhead(pub BTreeMap<ByteString, u64>);

impl EndedAhead {
    pub(crate) fn get(&self, client: &str) -> Option<u64> {
        self.0.get(client).copied()
    }

    pub(crate) fn insert(&mut self, client: &str, at_ms: u64, dirty: &mut DirtyRecords) {
        // A copy, because the original may be a slice of a large entry.
        let client = ByteString::from(client);
        match self.0.insert(client.clone(), at_ms) {
            Some(_) => dirty.mark(RecordKey::EndedAhead(client)),
            None => dirty.created(RecordKey::EndedAhead(client)),
        }
    }

    pub(crate) fn expire(&mut self, now_ms: u64, dirty: &mut DirtyRecords) {
        for (client, _) in self.0.extract_if(.., |_, at_ms| *at_ms < now_ms) {
            dirty.gone(RecordKey::EndedAhead(client));
        }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        self.0.iter().map(|(client, at_ms)| {
            (
                RecordKey::EndedAhead(client.clone()).encode(),
                encode(at_ms),
            )
        })
    }
}
