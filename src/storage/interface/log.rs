//! The interface to one group's Raft log. Indexes are contiguous from the purge mark to the last
//! entry.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;

use super::error::StorageError;

/// Called when appended entries are durable, or at once in `in-memory` mode. It must not block. A
/// truncate, purge or vote from inside it would deadlock the committer.
pub type Flushed = Box<dyn FnOnce(Result<(), StorageError>) + Send>;

/// The longest delay before entries from `LogStore::append_soon` are flushed. It exceeds the interval
/// at which the cluster writes their effects to the state, so that both share one flush of the log.
pub const SOON: Duration = Duration::from_secs(6);

/// A handle to one group's log. One committer collects the appends of all groups and flushes them
/// together.
///
/// `append` does not wait for the disk. `truncate_from`, `purge_through` and `save_vote` **block**
/// until they are durable, so async callers use `spawn_blocking`. All four take effect in call
/// order. Recent entries are read from memory, and older ones may be read from disk.
pub trait LogStore: Send + Sync {
    /// Appends contiguous `(index, bytes)` entries. They are readable on return, and `flushed` is
    /// called once they are durable. Entries that do not follow the last one are refused.
    fn append(&self, entries: Vec<(u64, Bytes)>, flushed: Flushed) -> Result<(), StorageError>;
    /// Like `append`, for entries that may be lost in a crash. They are flushed with the next
    /// append, or within `SOON`. The disk always holds a prefix of the appended entries.
    fn append_soon(&self, entries: Vec<(u64, Bytes)>) -> Result<(), StorageError>;
    /// **Blocks** until all appended entries are durable.
    fn flush(&self) -> Result<(), StorageError> {
        self.flush_through(u64::MAX)
    }
    /// Like `flush`, but it need not wait for the entries after this index.
    fn flush_through(&self, index: u64) -> Result<(), StorageError>;
    /// Removes entries with index >= `from`, durable on return.
    fn truncate_from(&self, from: u64) -> Result<(), StorageError>;
    /// Removes entries with index <= `through`. If that is beyond the last entry, the next append
    /// is `through + 1`. The opaque `marker` is then returned by `purged`. Durable on return.
    /// Purging less than before has no effect.
    fn purge_through(&self, through: u64, marker: Bytes) -> Result<(), StorageError>;
    /// The existing entries in `range`. A gap between the purge mark and the last entry is
    /// `Damaged`.
    fn read(&self, range: RangeInclusive<u64>) -> Result<Vec<(u64, Bytes)>, StorageError>;
    /// Index and bytes of the last entry.
    fn last(&self) -> Result<Option<(u64, Bytes)>, StorageError>;
    fn purged(&self) -> Result<Option<Bytes>, StorageError>;
    /// Durable on return.
    fn save_vote(&self, vote: Bytes) -> Result<(), StorageError>;
    fn vote(&self) -> Result<Option<Bytes>, StorageError>;
}
