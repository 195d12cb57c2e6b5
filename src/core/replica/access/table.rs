//! The records of the access table, and the import that changes many of them at once.
//!
//! An import stages its records beside the others. From its commit on, a staged record takes
//! precedence. Later commands merge them in small steps, so no command holds the shard's lock for
//! long.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::AccessCommand;
use crate::replica::records::{AccessRecord, DirtyRecords, RecordError, RecordKey, decode, encode};

/// An import that gets no command for this long is aborted, because its node may have stopped.
const ABANDONED_MS: u64 = 60_000;
pub(super) const SETTLED_PER_STEP: usize = 512;
/// The approximate memory of a record beyond its key and text.
const RECORD_BYTES: usize = 112;
/// More changed keys are reported as a change of everything.
const CHANGED_MAX: usize = 1024;

type Records = BTreeMap<Arc<str>, Arc<str>>;

/// The last import. The order of fields and variants is part of the data format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Import {
    number: u64,
    phase: Phase,
    /// The shard's time at its last command.
    touched_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    Staging,
    Committed,
    Aborted,
}

impl Import {
    pub(crate) fn is_committed(&self) -> bool {
        self.phase == Phase::Committed
    }
}

/// The records whose effective text has changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AccessChanges {
    pub keys: Vec<Arc<str>>,
    /// Any record may have changed.
    pub is_everything: bool,
}

#[derive(Debug, Default)]
pub struct AccessTable {
    merged: Records,
    staged: Records,
    import: Option<Import>,
    bytes: usize,
    changes: AccessChanges,
}

impl AccessTable {
    pub fn get(&self, key: &str) -> Option<&Arc<str>> {
        self.committed()
            .and_then(|staged| staged.get(key))
            .or_else(|| self.merged.get(key))
    }

    /// The records whose keys follow `after`, in order.
    pub fn after<'a>(
        &'a self,
        after: &str,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Arc<str>)> + use<'a> {
        let range = |records: &'a Records| {
            records.range::<str, _>((Bound::Excluded(after), Bound::Unbounded))
        };
        let mut merged = range(&self.merged).peekable();
        let mut staged = self.committed().map(range).into_iter().flatten().peekable();
        std::iter::from_fn(move || {
            let Some(&(next_staged, _)) = staged.peek() else {
                return merged.next();
            };
            merged.next_if(|(key, _)| *key < next_staged).or_else(|| {
                merged.next_if(|(key, _)| *key == next_staged);
                staged.next()
            })
        })
    }

    /// The approximate memory of all records.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The approximate memory of a record whose key and text have this many bytes.
    pub const fn bytes_of_record(bytes: usize) -> usize {
        RECORD_BYTES + bytes
    }

    /// Whether an import has begun, and is neither committed nor aborted.
    pub fn is_staging(&self) -> bool {
        self.import
            .is_some_and(|import| import.phase == Phase::Staging)
    }

    /// Whether an import has staged a text for the key, which no later change has removed.
    pub fn is_staged(&self, key: &str) -> bool {
        self.staged.contains_key(key)
    }

    /// Whether `AccessCommand::Settle` has records to merge or discard.
    pub fn is_unsettled(&self) -> bool {
        !self.is_staging() && !self.staged.is_empty()
    }

    fn committed(&self) -> Option<&Records> {
        self.import
            .is_some_and(|import| import.is_committed())
            .then_some(&self.staged)
    }

    pub(crate) fn take_changes(&mut self) -> Option<AccessChanges> {
        (self.changes.is_everything || !self.changes.keys.is_empty())
            .then(|| std::mem::take(&mut self.changes))
    }

    /// Returns false if the command had no effect.
    pub(crate) fn apply(
        &mut self,
        command: &AccessCommand,
        now_ms: u64,
        dirty: &mut DirtyRecords,
    ) -> bool {
        match command {
            AccessCommand::Replace {
                key,
                expected,
                text,
            } => {
                let [expected, text] =
                    [expected, text].map(|it| it.as_deref().filter(|it| !it.is_empty()));
                let is_expected = self.get(key).map(|present| &**present) == expected;
                if is_expected {
                    self.replace(key, text, dirty);
                }
                is_expected
            }
            AccessCommand::Insert(records) => {
                for (key, text) in records {
                    if self.get(key).is_none() {
                        self.replace(key, Some(&**text), dirty);
                    }
                }
                true
            }
            AccessCommand::Begin { import } if !self.is_staging() && self.staged.is_empty() => {
                self.set_import(*import, Phase::Staging, now_ms, dirty);
                true
            }
            AccessCommand::Begin { import } => self.advance(*import, Phase::Staging, now_ms, dirty),
            AccessCommand::Stage { import, records } => {
                let is_open = self.advance(*import, Phase::Staging, now_ms, dirty);
                for (key, text) in records.iter().filter(|_| is_open) {
                    self.set(
                        AccessRecord::Staged(Arc::from(&**key)),
                        Some(Arc::from(&**text)),
                        dirty,
                    );
                }
                is_open
            }
            AccessCommand::CommitWhole { records, .. }
                if self.is_staging() && self.staged.len() != *records =>
            {
                false
            }
            AccessCommand::Commit { import } | AccessCommand::CommitWhole { import, .. } => {
                let is_committed = self.advance(*import, Phase::Committed, now_ms, dirty);
                self.changes.is_everything |= is_committed;
                is_committed
            }
            AccessCommand::Abort { import } => self.advance(*import, Phase::Aborted, now_ms, dirty),
            AccessCommand::Settle => {
                self.settle(now_ms, dirty);
                true
            }
        }
    }

    /// The change is later than the record that an import has staged for the key, so it replaces
    /// that too.
    fn replace(&mut self, key: &str, text: Option<&str>, dirty: &mut DirtyRecords) {
        let key = Arc::<str>::from(key);
        self.set(AccessRecord::Staged(Arc::clone(&key)), None, dirty);
        self.set(
            AccessRecord::Merged(Arc::clone(&key)),
            text.map(Arc::from),
            dirty,
        );
        if self.changes.keys.len() < CHANGED_MAX {
            self.changes.keys.push(key);
        } else {
            self.changes.is_everything = true;
        }
    }

    /// Moves a staging import to a phase. Returns whether it is in that phase now.
    fn advance(
        &mut self,
        number: u64,
        phase: Phase,
        now_ms: u64,
        dirty: &mut DirtyRecords,
    ) -> bool {
        let Some(import) = self.import.filter(|import| import.number == number) else {
            return false;
        };
        if import.phase == Phase::Staging {
            self.set_import(number, phase, now_ms, dirty);
        }
        import.phase == Phase::Staging || import.phase == phase
    }

    fn set_import(&mut self, number: u64, phase: Phase, touched_ms: u64, dirty: &mut DirtyRecords) {
        self.import = Some(Import {
            number,
            phase,
            touched_ms,
        });
        dirty.mark(RecordKey::Access(AccessRecord::Import));
    }

    fn settle(&mut self, now_ms: u64, dirty: &mut DirtyRecords) {
        if let Some(import) = self
            .import
            .filter(|import| now_ms.saturating_sub(import.touched_ms) >= ABANDONED_MS)
        {
            self.advance(import.number, Phase::Aborted, now_ms, dirty);
        }
        for _ in 0..SETTLED_PER_STEP {
            let Some((key, text)) = self.staged.first_key_value().filter(|_| !self.is_staging())
            else {
                break;
            };
            let key = Arc::clone(key);
            let text = Arc::clone(text);
            self.set(AccessRecord::Staged(Arc::clone(&key)), None, dirty);
            if self.committed().is_some() {
                self.set(AccessRecord::Merged(key), Some(text), dirty);
            }
        }
    }

    fn set(&mut self, record: AccessRecord, text: Option<Arc<str>>, dirty: &mut DirtyRecords) {
        let is_set = text.is_some();
        match (self.store(&record, text), is_set) {
            (true, true) => dirty.mark(RecordKey::Access(record)),
            (true, false) => dirty.gone(RecordKey::Access(record)),
            (false, true) => dirty.created(RecordKey::Access(record)),
            (false, false) => {}
        }
    }

    /// Returns whether the record existed.
    fn store(&mut self, record: &AccessRecord, text: Option<Arc<str>>) -> bool {
        let (records, key) = match record {
            AccessRecord::Staged(key) => (&mut self.staged, key),
            AccessRecord::Merged(key) => (&mut self.merged, key),
            AccessRecord::Import => return false,
        };
        let bytes = |text: Option<&Arc<str>>| {
            text.map_or(0, |text| Self::bytes_of_record(key.len() + text.len()))
        };
        self.bytes += bytes(text.as_ref());
        let former = match text {
            Some(text) => records.insert(Arc::clone(key), text),
            None => records.remove(key),
        };
        self.bytes -= bytes(former.as_ref());
        former.is_some()
    }

    /// The value of a stored record.
    pub(crate) fn value(&self, record: &AccessRecord) -> Option<Vec<u8>> {
        match record {
            AccessRecord::Import => self.import.as_ref().map(encode),
            AccessRecord::Staged(key) => self.staged.get(key).map(encode),
            AccessRecord::Merged(key) => self.merged.get(key).map(encode),
        }
    }

    /// All stored records, in key order.
    pub(crate) fn records(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        let staged = self.staged.keys().cloned().map(AccessRecord::Staged);
        let all = [AccessRecord::Import]
            .into_iter()
            .chain(staged)
            .chain(self.merged.keys().cloned().map(AccessRecord::Merged));
        all.filter_map(|record| {
            self.value(&record)
                .map(|value| (RecordKey::Access(record).encode(), value))
        })
    }

    pub(crate) fn load(
        &mut self,
        record: &AccessRecord,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), RecordError> {
        if *record == AccessRecord::Import {
            self.import = Some(decode(key, value)?);
        } else {
            self.store(record, Some(decode(key, value)?));
        }
        Ok(())
    }
}
