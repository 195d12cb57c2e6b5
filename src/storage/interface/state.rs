//! The interface to one group's stored state.

use std::sync::Arc;

use smallvec::SmallVec;

use super::error::StorageError;
use super::repair::{Checked, FromSummary, ScanVisitor, Scanned};

/// Makes a record's summary from its key, the start of its value, and the length of its value.
pub type Summarize = fn(&[u8], &[u8], usize) -> Option<Vec<u8>>;

/// Changed records as key and new value. `None` deletes the record.
pub type Changes = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// A record that the store does not have yet, and that is likely to be deleted unchanged.
#[derive(Debug, Clone)]
pub struct NewRecord {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    pub copy: Option<LogCopy>,
    /// What `StateStore::load_summaries` may give in place of the value. It is empty if there is
    /// none.
    pub summary: SmallVec<u8, 16>,
}

/// Bytes of a value that an entry of the group's log probably has too. The store compares them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogCopy {
    /// The offset and length in the value.
    pub at: usize,
    pub len: usize,
    /// The entry, and the distance from the start of the bytes to its end.
    pub index: u64,
    pub from_end: usize,
}

/// A record of a snapshot that holds a message.
#[derive(Debug, Clone)]
pub struct ReceivedMessage {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    /// The bytes at the start of the value that must not move to the log.
    pub head_bytes: usize,
    /// See `NewRecord::summary`.
    pub summary: SmallVec<u8, 16>,
}

/// Point and range reads of a state.
pub trait Reads: Send + Sync {
    /// The value of a record, or `None` if it does not exist. All earlier writes are visible. An
    /// unreadable record poisons the storage like a failed write, unless it is a message that a
    /// copy can repair.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError>;
    /// Some bytes of a value, or `None` if it does not have them. A checksum covers only a whole
    /// value, so the caller must verify them.
    fn get_unverified(
        &self,
        key: &[u8],
        bytes: std::ops::Range<usize>,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        Ok(self
            .get(key)?
            .and_then(|value| Some(value.get(bytes)?.to_vec())))
    }
    /// Visits the records in `first..=last` in key order until `visit` returns false. Visibility
    /// and errors are as for `get`. `visit` must not re-enter the store. Keys beyond the engine's
    /// length limit are ordered only among keys that differ in their last 8 bytes.
    fn range(
        &self,
        first: &[u8],
        last: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError>;
}

/// A handle to one group's state. Each group has one writer. Any method may block on the disk, but
/// `write` does so only if the engine falls behind.
///
/// Keys have 1 to 1,048,576 bytes and must neither start with eight 0xFF bytes nor end with 16. If
/// one `write` changes a key twice, the last change wins.
pub trait StateStore: Reads {
    /// Writes changed records and the opaque `applied` (log id and membership) in one atomic batch,
    /// without flushing.
    fn write(&self, changes: Changes, applied: Vec<u8>) -> Result<(), StorageError>;
    /// Whether `write_with_new` can refer to the log instead of storing a copy.
    fn refers_to_log(&self) -> bool {
        false
    }
    /// Like `write`, with records that neither the store nor `changes` has. Consecutive keys should
    /// be adjacent in `new`.
    fn write_with_new(
        &self,
        mut changes: Changes,
        new: Vec<NewRecord>,
        applied: Vec<u8>,
    ) -> Result<(), StorageError> {
        changes.extend(
            new.into_iter()
                .map(|record| (record.key, Some(record.value))),
        );
        self.write(changes, applied)
    }
    /// Like `load`, but a record that would have to be read from the log may come with its summary
    /// as the value.
    #[expect(
        clippy::type_complexity,
        reason = "a type alias for the visitor would be less clear"
    )]
    fn load_summaries(
        &self,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.load(visit)
    }
    /// Like `load`, or like `load_summaries` with `summaries`, but a repairable record is visited
    /// too.
    fn scan(&self, _summaries: bool, visit: &mut ScanVisitor<'_>) -> Result<(), StorageError> {
        self.load(&mut |key, value| visit(key, Scanned::Intact(value)))
    }
    /// Like `scan` with summaries. `summarize` is asked for those that are not stored.
    fn scan_summarizing(
        &self,
        _summarize: Summarize,
        visit: &mut ScanVisitor<'_>,
    ) -> Result<(), StorageError> {
        self.scan(true, visit)
    }
    /// Verifies about `bytes_max` of records, from the start if `from` is empty. Repairable damage
    /// goes to `damaged_keys`. Other damage is an error that does not poison the storage.
    fn check(&self, _from: &[u8], _bytes_max: u64) -> Result<Checked, StorageError> {
        Ok(Checked::default())
    }
    /// An upper bound for the number of `damaged_keys`. It does not block.
    fn damaged_count(&self) -> usize {
        0
    }
    /// The repairable records that reads have found, and that are still unreadable.
    fn damaged_keys(&self) -> Result<Vec<Vec<u8>>, StorageError> {
        Ok(Vec::new())
    }
    /// Repairs records from copies of their values. Returns for each whether it matched the
    /// record's checksum.
    fn repair(&self, copies: &[(Vec<u8>, Vec<u8>)]) -> Result<Vec<bool>, StorageError> {
        Ok(vec![false; copies.len()])
    }
    /// Gives a record the value that is made from its summary, and returns true, if it is still
    /// unreadable.
    fn replace_damaged(&self, _key: &[u8], _value: FromSummary) -> Result<bool, StorageError> {
        Ok(false)
    }
    /// The last written `applied`. After a crash it may be older, but never older than the last
    /// flush. If it is below the log's purge mark, the state must come from a peer.
    fn applied(&self) -> Result<Option<Vec<u8>>, StorageError>;
    /// Visits all records in key order, as of the time of the call.
    #[expect(
        clippy::type_complexity,
        reason = "a type alias for the visitor would be less clear"
    )]
    fn load(
        &self,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError>;
    /// Starts to receive a snapshot. This state stays readable and writable until the snapshot
    /// replaces it.
    fn receive(&self) -> Result<Box<dyn Incoming>, StorageError>;
    /// About the disk space that a snapshot of this state takes on its receiver. 0 if that is
    /// unknown.
    fn snapshot_bytes(&self) -> u64 {
        0
    }
    /// Flushes all earlier writes. The log may then be purged up to the `applied` that was read
    /// before this call.
    fn flush(&self) -> Result<(), StorageError>;
    /// Reclaims the space of deleted records if they are a large share of the state. This rewrites
    /// the other records and can be slow, so call it when idle.
    fn compact(&self) -> Result<(), StorageError> {
        Ok(())
    }
}

/// A snapshot that is being received. Only the records of one `write` are held in memory. Every
/// method blocks on the disk, and so does the drop, which deletes the unused snapshot or the
/// replaced state.
pub trait Incoming: Send {
    /// Writes more records, in any order, without flushing.
    fn write(&mut self, records: Vec<(Vec<u8>, Vec<u8>)>) -> Result<(), StorageError>;
    /// Like `write`, with `messages` that are stored as those of `StateStore::write_with_new` are.
    /// No key may come twice.
    fn write_with_messages(
        &mut self,
        mut records: Vec<(Vec<u8>, Vec<u8>)>,
        messages: Vec<ReceivedMessage>,
    ) -> Result<(), StorageError> {
        records.extend(
            messages
                .into_iter()
                .map(|message| (message.key, message.value)),
        );
        self.write(records)
    }
    /// A reader of the records written so far, valid until `make_current`.
    fn reads(&self) -> Arc<dyn Reads>;
    /// Visits all records written, in key order.
    #[expect(
        clippy::type_complexity,
        reason = "a type alias for the visitor would be less clear"
    )]
    fn load(
        &self,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError>;
    /// Flushes the records written so far, which shortens `make_current`.
    fn flush(&self) -> Result<(), StorageError>;
    /// Atomically makes this the group's state, with `applied`. Durable on return.
    fn make_current(&mut self, applied: Vec<u8>) -> Result<(), StorageError>;
}
