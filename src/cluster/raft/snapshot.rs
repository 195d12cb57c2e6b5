//! Snapshots. The stored state is the snapshot, so building one only flushes it.
//!
//! A peer that is too far behind gets the records in chunks, read from a fixed view of the store
//! while the state keeps changing. The receiver writes each chunk to disk next to its current state
//! before it acknowledges it (`transfers`). After the last chunk, it loads the records and replaces
//! its state atomically. An interrupted transfer starts again. A receiver without room for
//! both first drops its own copy (`group::dropped_copy`).

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::RaftSnapshotBuilder;
use openraft::type_config::alias::SnapshotOf;
use tokio::sync::mpsc;

use crate::env::blocking::blocking;
use crate::fault_injection::{InjectedFault, is_injected};
use crate::replica::repair::describe;
use crate::replica::state::Record;
use crate::storage::repair::Scanned;
use crate::storage::state::Incoming;
use crate::storage::{StateStore, StorageError};

use super::log_hold::HoldGuard;
use super::type_config::{SnapshotMeta, TypeConfig};

/// Record bytes per chunk. A larger record is sent alone.
///
/// Heartbeats queue behind a chunk on the same link, for 0.1 s at 20 Mbit/s.
pub(crate) const CHUNK_BYTES: usize = 256 * 1024;
/// Chunks read ahead of what is sent.
const CHUNKS_AHEAD: usize = 2;

/// How often a backup looks whether a damaged message has been repaired, and how long it waits for
/// that.
const REPAIR_POLL: Duration = Duration::from_millis(20);
const REPAIR_POLLS_MAX: u32 = 1500;

/// What a reader does at a damaged message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OnDamage {
    /// A snapshot needs every record as it was. It is sent again after the repair.
    Fail,
    /// Waits until the message is repaired or removed. A removed one has an empty value.
    Wait,
}

/// A chunk, or `None` after the last. A reader that ends without `None` has failed.
type Part = io::Result<Option<Vec<Record>>>;

/// The data of a snapshot.
#[derive(Debug)]
pub(crate) enum SnapshotData {
    /// No data: openraft only needs the snapshot's position.
    MetaOnly,
    /// Fully received, and stored next to the current state.
    Received(Received),
    /// Being read for sending.
    Reading(ChunkReader),
}

/// A snapshot that `transfers` has received.
pub(crate) struct Received(Box<dyn Incoming>);

impl Received {
    pub(crate) fn new(incoming: Box<dyn Incoming>) -> Self {
        Self(incoming)
    }

    pub(crate) fn incoming(&mut self) -> &mut dyn Incoming {
        &mut *self.0
    }
}

impl fmt::Debug for Received {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Received")
    }
}

/// Reads the records of a state as of one moment.
#[derive(Debug)]
pub struct ChunkReader {
    first: Option<Part>,
    rest: mpsc::Receiver<Part>,
    hold: Option<HoldGuard>,
}

impl ChunkReader {
    /// Starts reading. Writes to the store after this returns are not seen.
    pub(crate) async fn open(store: Arc<dyn StateStore>) -> Self {
        Self::open_with(store, OnDamage::Fail).await
    }

    /// Like `open`, for a backup.
    pub(crate) async fn open_for_backup(store: Arc<dyn StateStore>) -> Self {
        Self::open_with(store, OnDamage::Wait).await
    }

    async fn open_with(store: Arc<dyn StateStore>, on_damage: OnDamage) -> Self {
        let (parts, mut rest) = mpsc::channel(CHUNKS_AHEAD);
        #[cfg(feature = "sim")]
        if crate::env::simulated::is_on() {
            return Self::read_at_once(store.as_ref());
        }
        tokio::task::spawn_blocking(move || {
            let last = match read_chunks(store.as_ref(), on_damage, |chunk| {
                parts.blocking_send(Ok(Some(chunk))).is_ok()
            }) {
                Ok(()) => Ok(None),
                Err(error) => Err(io::Error::other(error)),
            };
            // If the receiver is gone, the transfer was abandoned.
            let _ = parts.blocking_send(last);
        });
        // Once the first part arrives, the reader's view of the store is fixed.
        let first = rest.recv().await;
        Self {
            first,
            rest,
            hold: None,
        }
    }

    /// Holds the log for as long as this reader exists.
    pub(crate) fn holding(mut self, hold: HoldGuard) -> Self {
        self.hold = Some(hold);
        self
    }

    /// A simulated node has no second thread, so it reads everything at once.
    #[cfg(feature = "sim")]
    fn read_at_once(store: &dyn StateStore) -> Self {
        let mut chunks = std::collections::VecDeque::new();
        let read = read_chunks(store, OnDamage::Fail, |chunk| {
            chunks.push_back(Ok(Some(chunk)));
            true
        });
        chunks.push_back(read.map(|()| None).map_err(io::Error::other));
        let first = chunks.pop_front();
        let (parts, rest) = mpsc::channel(chunks.len().max(1));
        chunks
            .into_iter()
            .for_each(|part| drop(parts.try_send(part)));
        Self {
            first,
            rest,
            hold: None,
        }
    }

    /// The next chunk, or `None` after the last.
    pub async fn next(&mut self) -> Part {
        let part = match self.first.take() {
            Some(first) => Some(first),
            None => self.rest.recv().await,
        };
        part.unwrap_or_else(|| Err(io::Error::other("the snapshot reader ended early")))
    }
}

/// Reads all records in chunks, until `take` returns false.
fn read_chunks(
    store: &dyn StateStore,
    on_damage: OnDamage,
    mut take: impl FnMut(Vec<Record>) -> bool,
) -> Result<(), StorageError> {
    let mut chunk = Vec::new();
    let mut bytes = 0;
    let mut add = |key: &[u8], scanned: Scanned<'_>| {
        if is_injected(InjectedFault::SnapshotWithoutQueues) && crate::replica::is_queue_entry(key)
        {
            return Ok(());
        }
        let (Scanned::Intact(value) | Scanned::Damaged(value, _)) = scanned;
        let size = key.len() + value.len() + 16;
        let is_damaged = matches!(scanned, Scanned::Damaged(..));
        // The replica is paused until the first chunk is taken, and a repair may need it.
        if is_damaged || (!chunk.is_empty() && bytes + size > CHUNK_BYTES) {
            bytes = 0;
            if !take(std::mem::take(&mut chunk)) {
                return Err(StorageError::Engine(
                    "the snapshot transfer was abandoned".to_owned(),
                ));
            }
        }
        bytes += size;
        chunk.push((
            key.to_vec(),
            if is_damaged {
                after_repair(store, key)?
            } else {
                value.to_vec()
            },
        ));
        Ok(())
    };
    match on_damage {
        OnDamage::Fail => store.load(&mut |key, value| add(key, Scanned::Intact(value)))?,
        OnDamage::Wait => store.scan(false, &mut add)?,
    }
    if !chunk.is_empty() {
        take(chunk);
    }
    Ok(())
}

/// The value of a damaged record once it is readable. It is empty if the record is gone.
#[expect(
    clippy::disallowed_methods,
    reason = "a blocking thread polls the store"
)]
fn after_repair(store: &dyn StateStore, key: &[u8]) -> Result<Vec<u8>, StorageError> {
    for _ in 0..REPAIR_POLLS_MAX {
        match store.get(key) {
            Err(error) if error.is_repairable() => std::thread::sleep(REPAIR_POLL),
            read => return read.map(Option::unwrap_or_default),
        }
    }
    Err(StorageError::Engine(format!(
        "{} is damaged, and waits for a good copy from a node that does not answer",
        describe(key)
    )))
}

/// Flushes the state applied so far, so that the log before it can be purged.
pub(crate) struct SnapshotBuilder {
    pub store: Arc<dyn StateStore>,
    /// The position written to the store when the builder was created. Taken once.
    pub written: Option<io::Result<SnapshotMeta>>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotData>, io::Error> {
        let meta = self
            .written
            .take()
            .unwrap_or_else(|| Err(io::Error::other("the snapshot was already built")))?;
        let store = Arc::clone(&self.store);
        blocking(move || store.flush())
            .await?
            .map_err(io::Error::other)?;
        Ok(openraft::Snapshot {
            meta,
            snapshot: SnapshotData::MetaOnly,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::{Mode, Storage};

    fn store(records: &[(u8, usize)]) -> Arc<dyn StateStore> {
        let storage = Storage::open(std::path::Path::new(""), Mode::InMemory, "a", 1, 0).unwrap();
        let store = storage.state(0).unwrap();
        let changes = records
            .iter()
            .map(|(key, size)| (vec![*key], Some(vec![0; *size])))
            .collect();
        store.write(changes, Vec::new()).unwrap();
        store
    }

    async fn chunks(reader: &mut ChunkReader) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        while let Some(chunk) = reader.next().await.unwrap() {
            keys.push(chunk.iter().map(|(key, _)| key[0]).collect());
        }
        keys
    }

    #[tokio::test]
    async fn chunks_are_bounded_and_a_larger_record_goes_alone() {
        let store = store(&[(1, 1000), (2, CHUNK_BYTES * 2), (3, 1000), (4, 1000)]);
        let mut reader = ChunkReader::open(store).await;
        assert_eq!(chunks(&mut reader).await, [vec![1], vec![2], vec![3, 4]]);
        assert!(reader.next().await.is_err());
    }

    #[tokio::test]
    async fn a_reader_does_not_see_later_writes() {
        let records: Vec<_> = (0..20).map(|key| (key, CHUNK_BYTES / 2)).collect();
        let store = store(&records);
        let mut reader = ChunkReader::open(Arc::clone(&store)).await;
        store
            .write(
                vec![(vec![19], None), (vec![20], Some(vec![0]))],
                Vec::new(),
            )
            .unwrap();
        assert_eq!(
            chunks(&mut reader).await.concat(),
            (0..20).collect::<Vec<u8>>()
        );
    }

    #[tokio::test]
    async fn an_empty_state_has_no_chunks() {
        let mut reader = ChunkReader::open(store(&[])).await;
        assert_eq!(chunks(&mut reader).await.len(), 0);
    }
}
