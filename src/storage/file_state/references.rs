//! What a group's records refer to: the bytes in each segment of the write-ahead log, and the
//! classes of keys that have runs. Both are stored under reserved keys, in the batch that changes
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use fjall::{Keyspace, OwnedWriteBatch};
use parking_lot::{Mutex, RwLock};

use super::write_chain::WriteChain;
use super::{RESERVED, put, run};
use crate::engine::record::unseal;
use crate::interface::error::StorageError;
use crate::wal::{Position, Wal};

const SEGMENT_PREFIX: &[u8] = b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFsegment";
const CLASS_PREFIX: &[u8] = b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFclass";
/// Holds `log_end` of the last byte that a write refers to, if no earlier write did (`roll_back`).
pub(super) const LOG_END_KEY: &[u8] = b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFlog end";

/// A key's first byte and length, modulo 256. Other keys are written and read without a search for
/// a run.
type Class = [u8; 2];

fn class_of(key: &[u8]) -> Option<Class> {
    (key.len() <= run::KEY_BYTES_MAX).then_some([*key.first()?, key.len().to_le_bytes()[0]])
}

/// A segment and an offset as one number, in their order.
pub(super) fn log_end(segment: u64, offset: u64) -> u64 {
    // A segment ends with the batch that exceeds its size, so it is far below 4 GiB.
    (segment << 32) | offset.min(u32::MAX.into())
}

/// The references to one segment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Referenced {
    /// Bytes that several records refer to count several times.
    pub(super) bytes: u64,
    /// No reference reaches beyond this offset.
    pub(super) end: u64,
}

/// The references of one version of a group's records.
#[derive(Debug, Clone, Default)]
pub(super) struct References {
    pub(super) segments: BTreeMap<u64, Referenced>,
    classes: BTreeSet<Class>,
    pub(super) writes: WriteChain,
}

impl References {
    /// Loads them, and fails if a replayed segment lacks what they refer to.
    pub(super) fn load(
        keyspace: &Keyspace,
        wal: &Wal,
        dir: &Path,
        place: &str,
    ) -> Result<Self, StorageError> {
        let damaged = |what: String| StorageError::damaged(dir, place, what);
        let mut loaded = Self::default();
        for record in keyspace.range(RESERVED..) {
            let (key, stored) = record
                .into_inner()
                .map_err(|error| StorageError::engine_read(dir, place, error))?;
            loaded.writes = loaded.writes.read(&key);
            let malformed = || damaged("a record of references is malformed".to_owned());
            if let Some(class) = key.strip_prefix(CLASS_PREFIX) {
                loaded
                    .classes
                    .insert(class.try_into().map_err(|_| malformed())?);
            } else if let Some(segment) = key.strip_prefix(SEGMENT_PREFIX) {
                let numbers = [segment, unseal(&key, &stored).map_err(damaged)?].concat();
                let (&[segment, bytes, end], []) = numbers.as_chunks::<8>() else {
                    return Err(malformed());
                };
                let [segment, bytes, end] = [segment, bytes, end].map(u64::from_be_bytes);
                wal.check_reaches(segment, end)?;
                loaded.segments.insert(segment, Referenced { bytes, end });
            }
        }
        Ok(loaded)
    }

    pub(super) fn may_be_in_run(&self, key: &[u8]) -> bool {
        class_of(key).is_some_and(|class| self.classes.contains(&class))
    }

    /// Whether this key of the engine is that of a run. In a group without such runs, any record
    /// can have it.
    pub(super) fn is_run(&self, stored_key: &[u8]) -> bool {
        stored_key
            .strip_suffix(run::SUFFIX)
            .is_some_and(|last| self.may_be_in_run(last))
    }

    /// The first bytes of all keys that may be in a run.
    pub(super) fn first_bytes(&self) -> BTreeSet<u8> {
        self.classes.iter().map(|[first, _]| *first).collect()
    }

    /// Takes over what a batch has stored.
    pub(super) fn update(&mut self, changed: Self) {
        for (segment, referenced) in changed.segments {
            if referenced.bytes == 0 {
                self.segments.remove(&segment);
            } else {
                self.segments.insert(segment, referenced);
            }
        }
        self.classes.extend(changed.classes);
    }
}

/// The changes of one batch to the references `before` it.
pub(super) struct Tally {
    pub(super) before: Arc<References>,
    changed: References,
}

impl Tally {
    pub(super) fn new(before: Arc<References>) -> Self {
        Self {
            before,
            changed: References::default(),
        }
    }

    fn of(&mut self, segment: u64) -> &mut Referenced {
        self.changed.segments.entry(segment).or_insert_with(|| {
            self.before
                .segments
                .get(&segment)
                .copied()
                .unwrap_or_default()
        })
    }

    pub(super) fn add(&mut self, position: Position) {
        let referenced = self.of(position.segment);
        *referenced = Referenced {
            bytes: referenced.bytes + u64::from(position.len),
            end: referenced.end.max(position.end()),
        };
    }

    pub(super) fn remove(&mut self, position: Position) {
        let referenced = self.of(position.segment);
        assert!(
            referenced.bytes >= u64::from(position.len),
            "every stored reference is counted"
        );
        referenced.bytes -= u64::from(position.len);
    }

    /// Notes that a run has this key.
    pub(super) fn add_class(&mut self, key: &[u8]) {
        self.changed
            .classes
            .extend(class_of(key).filter(|class| !self.before.classes.contains(class)));
    }

    /// Adds the changes to `batch`, and returns them for `References::update`.
    pub(super) fn store(self, batch: &mut OwnedWriteBatch, keyspace: &Keyspace) -> References {
        let mut new_end = None;
        for (segment, referenced) in &self.changed.segments {
            let key = [SEGMENT_PREFIX, &segment.to_be_bytes()].concat();
            if referenced.bytes == 0 {
                batch.remove(keyspace, key);
            } else {
                put(
                    batch,
                    keyspace,
                    &key,
                    [referenced.bytes, referenced.end]
                        .map(u64::to_be_bytes)
                        .as_flattened(),
                );
            }
            if self
                .before
                .segments
                .get(segment)
                .is_none_or(|before| before.end < referenced.end)
            {
                new_end = Some(log_end(*segment, referenced.end));
            }
        }
        self.changed
            .classes
            .iter()
            .for_each(|class| put(batch, keyspace, &[CLASS_PREFIX, class].concat(), &[]));
        if let Some(end) = new_end {
            put(batch, keyspace, LOG_END_KEY, &end.to_be_bytes());
        }
        self.changed
    }
}

/// A group's current references, and the earlier ones that readers still hold.
#[derive(Debug, Default)]
pub(super) struct Versions {
    /// Held from the first read of a write until its end.
    pub(super) writing: Mutex<()>,
    /// Write-locked while a batch is committed, and read-locked while a reader takes its snapshot.
    /// The engine can otherwise show a part of a batch, in which a run is deleted and not yet
    /// replaced.
    pub(super) current: RwLock<Arc<References>>,
    held: Mutex<Vec<Arc<References>>>,
}

impl Versions {
    pub(super) fn new(references: References) -> Self {
        Self {
            current: RwLock::new(Arc::new(references)),
            ..Self::default()
        }
    }

    /// Lets the caller change `current`, which it has locked. A reader keeps the version that it
    /// has.
    pub(super) fn edit<'a>(&self, current: &'a mut Arc<References>) -> &'a mut References {
        let mut held = self.held.lock();
        held.retain(|version| Arc::strong_count(version) > 1);
        if Arc::strong_count(current) > 1 {
            held.push(Arc::clone(current));
        }
        Arc::make_mut(current)
    }

    /// The segments of the earlier versions that readers hold.
    pub(super) fn segments_of_readers(&self) -> BTreeSet<u64> {
        let mut held = self.held.lock();
        held.retain(|version| Arc::strong_count(version) > 1);
        held.iter()
            .flat_map(|version| version.segments.keys().copied())
            .collect()
    }

    /// The segments that the records or a reader refer to. No later write refers to any other
    /// segment that was retired before this call.
    pub(super) fn segments_in_use(&self) -> BTreeSet<u64> {
        let _writing = self.writing.lock();
        let current = self.current.read();
        self.segments_of_readers()
            .into_iter()
            .chain(current.segments.keys().copied())
            .collect()
    }
}
