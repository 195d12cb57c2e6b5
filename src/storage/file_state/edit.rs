//! Assembles one batch of a group's records: packs new records into runs, refers to the bytes that
//! the write-ahead log already has, and takes changed records out of their runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use fjall::{Keyspace, OwnedWriteBatch};
use parking_lot::MutexGuard;

use super::log_copy::{CopyFinder, Found};
use super::reclaim::{Deleted, Garbage};
use super::references::{Tally, Versions};
use super::run::{self, Item, Run};
use super::{Engine, Shared, long_key, place, put};
use crate::interface::error::{StorageError, closed};
use crate::interface::state::{Changes, NewRecord, ReceivedMessage};
use crate::wal::Position;

/// Each change of a run rewrites it, so it stays small, and out of the blob files.
const RUN_BYTES_MAX: usize = 3 * 1024;
/// A record that needs more than this in a run is stored alone.
const ITEM_BYTES_MAX: usize = 1000;
/// A reference to fewer bytes would save too little.
const REFERENCED_BYTES_MIN: usize = 48;

pub(super) struct Edit<'a> {
    shared: &'a Shared,
    group: u16,
    versions: &'a Versions,
    garbage: &'a Garbage,
    pub(super) keyspace: Keyspace,
    batch: OwnedWriteBatch,
    deleted: Deleted,
    tally: Tally,
    /// The runs to write or delete. A rewritten run can keep its key.
    runs: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    open: OpenRun,
    _writing: MutexGuard<'a, ()>,
    /// Declared after the engine's handles (`Handles::users`).
    _engine: Engine,
}

/// The run that is being filled.
#[derive(Default)]
struct OpenRun {
    last_key: Vec<u8>,
    value: Vec<u8>,
    /// If the run's only item is inline, its length.
    only_inline: Option<usize>,
}

impl<'a> Edit<'a> {
    pub(super) fn begin(shared: &'a Shared, group: u16) -> Result<Self, StorageError> {
        let at = usize::from(group);
        let (versions, garbage) = shared
            .references
            .get(at)
            .zip(shared.garbage.get(at))
            .ok_or_else(closed)?;
        Self::begin_in(shared, group, (versions, garbage), |engine| {
            Ok(engine.groups.get(at).ok_or_else(closed)?.keyspace.clone())
        })
    }

    /// Like `begin`, for any generation.
    pub(super) fn begin_in(
        shared: &'a Shared,
        group: u16,
        (versions, garbage): (&'a Versions, &'a Garbage),
        keyspace: impl FnOnce(&Engine) -> Result<Keyspace, StorageError>,
    ) -> Result<Self, StorageError> {
        let writing = versions.writing.lock();
        let engine = shared.engine()?;
        Ok(Self {
            shared,
            group,
            versions,
            garbage,
            keyspace: keyspace(&engine)?,
            batch: engine.db.batch(),
            deleted: Deleted::default(),
            tally: Tally::new(Arc::clone(&versions.current.read())),
            runs: BTreeMap::new(),
            open: OpenRun::default(),
            _writing: writing,
            _engine: engine,
        })
    }

    pub(super) fn is_run(&self, key: &[u8]) -> bool {
        self.tally.before.is_run(key)
    }

    /// Writes or deletes a record that is in no run.
    pub(super) fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        let stored = long_key::stored(key).0;
        self.garbage.measure(
            &self.keyspace,
            &stored,
            value.map(<[u8]>::len),
            &mut self.deleted,
        );
        match value {
            Some(value) => put(&mut self.batch, &self.keyspace, key, value),
            None => self.batch.remove(&self.keyspace, &*stored),
        }
    }

    /// Writes and deletes records that may exist. The changes must be sorted and unique.
    pub(super) fn change(&mut self, changes: &Changes) -> Result<(), StorageError> {
        for siblings in changes.chunk_by(|(one, _), (other, _)| run::are_siblings(one, other)) {
            let may_be_in_run = siblings
                .first()
                .is_some_and(|(key, _)| self.tally.before.may_be_in_run(key));
            let taken = if may_be_in_run {
                self.take_out(siblings, changes)?
            } else {
                Vec::new()
            };
            for (key, value) in siblings {
                if value.is_some() || key.last().is_none_or(|last| !taken.contains(last)) {
                    self.set(key, value.as_deref());
                }
            }
        }
        Ok(())
    }

    /// Rewrites the runs that hold one of the `siblings`, without any record that `changes` has.
    /// Returns the last bytes of those.
    fn take_out(
        &mut self,
        siblings: &[(Vec<u8>, Option<Vec<u8>>)],
        changes: &Changes,
    ) -> Result<Vec<u8>, StorageError> {
        let shared = self.shared;
        let group = self.group;
        let mut taken = Vec::new();
        let (Some((first, _)), Some((last, _))) = (siblings.first(), siblings.last()) else {
            return Ok(taken);
        };
        // A longer key can sort between two siblings, which are then met separately.
        let from = changes.partition_point(|(key, _)| key.as_slice() < &first[..first.len() - 1]);
        let bound = run::bound(last);
        let nearby = changes[from..].iter().map(|(key, _)| key);
        let changed = || {
            nearby
                .clone()
                .take_while(|key| **key < bound)
                .filter(|key| run::are_siblings(key, first))
        };
        let changed: Vec<u8> = changed().filter_map(|key| key.last().copied()).collect();
        for record in self.keyspace.range(first.as_slice()..=bound.as_slice()) {
            let is_sibling = |key: &[u8]| {
                key.strip_suffix(run::SUFFIX)
                    .is_some_and(|key| run::are_siblings(key, first))
            };
            let read = record.into_inner_if(|key| is_sibling(key));
            let (key, stored) =
                read.map_err(|error| shared.read_error(&place(group, "write"), error))?;
            if let Some(stored) = stored {
                let mut run = shared.run(group, &key, &stored)?;
                let count = taken.len();
                let is_rewritten = self.runs.contains_key(&*key);
                taken.extend(
                    run.items
                        .iter()
                        .map(|(byte, _)| *byte)
                        .filter(|byte| changed.contains(byte)),
                );
                if taken.len() > count && !is_rewritten {
                    self.remove_run(&key, &run);
                    run.items.retain(|(byte, _)| !changed.contains(byte));
                    self.add_run(&run);
                }
            }
            let plain = key.strip_suffix(run::SUFFIX).unwrap_or(&key);
            if run::are_siblings(plain, last) && plain >= last.as_slice() {
                break;
            }
        }
        Ok(taken)
    }

    pub(super) fn remove_run(&mut self, stored_key: &[u8], run: &Run<'_>) {
        run.items
            .iter()
            .filter_map(|(_, item)| item.position())
            .for_each(|position| self.tally.remove(position));
        self.runs.insert(stored_key.to_vec(), None);
        self.deleted.add_record();
    }

    pub(super) fn add_run(&mut self, run: &Run<'_>) {
        let mut key = [run.stem, &[0]].concat();
        for (byte, item) in &run.items {
            key[run.stem.len()] = *byte;
            self.push(&key, *item);
        }
        self.close_run();
    }

    /// Adds records that do not exist yet.
    pub(super) fn add(&mut self, records: &[NewRecord]) {
        let mut finder = CopyFinder::new(&self.shared.wal, self.group);
        for record in records {
            if record.key.len() <= run::KEY_BYTES_MAX {
                let reference = finder.find(record).and_then(|found| refer(record, &found));
                self.push(
                    &record.key,
                    reference.unwrap_or(Item::Inline(&record.value)),
                );
            } else {
                self.set(&record.key, Some(&record.value));
            }
        }
        self.close_run();
    }

    /// Adds records that do not exist yet, and appends their messages to the log.
    pub(super) fn add_received(
        &mut self,
        messages: &[ReceivedMessage],
    ) -> Result<(), StorageError> {
        let is_packed = |message: &&ReceivedMessage| message.key.len() <= run::KEY_BYTES_MAX;
        let (packed, alone): (Vec<_>, Vec<_>) = messages.iter().partition(is_packed);
        alone
            .iter()
            .for_each(|message| self.set(&message.key, Some(&message.value)));
        let bytes = packed
            .iter()
            .filter_map(|message| Some(split(message)?.1))
            .collect::<Vec<_>>()
            .concat();
        let (segment, mut offset) = if bytes.is_empty() {
            (0, 0)
        } else {
            self.shared.wal.append_messages(bytes)?
        };
        for message in packed {
            let item = split(message).map_or(Item::Inline(&message.value), |(head, bytes)| {
                let position = Position::of(bytes, segment, offset);
                offset = position.end();
                Item::InLog {
                    head,
                    position,
                    tail: &[],
                    summary: &message.summary,
                }
            });
            self.push(&message.key, item);
        }
        self.close_run();
        Ok(())
    }

    fn push(&mut self, key: &[u8], item: Item<'_>) {
        let last_key = &self.open.last_key;
        let follows = run::are_siblings(last_key, key)
            && key.last().and_then(|last| last.checked_sub(1)) == last_key.last().copied();
        if !follows || self.open.value.len() + ITEM_BYTES_MAX > RUN_BYTES_MAX {
            self.close_run();
        }
        let is_first = self.open.value.is_empty();
        self.open.only_inline = match item {
            Item::Inline(value) if value.len() > ITEM_BYTES_MAX => {
                return self.set(key, Some(value));
            }
            Item::Inline(value) => is_first.then_some(value.len()),
            Item::InLog { position, .. } => {
                self.tally.add(position);
                None
            }
        };
        item.encode(&mut self.open.value);
        key.clone_into(&mut self.open.last_key);
    }

    fn close_run(&mut self) {
        if self.open.value.is_empty() {
            return;
        }
        let OpenRun {
            mut last_key,
            value,
            only_inline,
        } = std::mem::take(&mut self.open);
        if let Some(len) = only_inline {
            return self.set(&last_key, value.get(value.len() - len..));
        }
        self.tally.add_class(&last_key);
        last_key.extend_from_slice(run::SUFFIX);
        self.runs.insert(last_key, Some(value));
    }

    pub(super) fn commit(mut self) -> Result<(), StorageError> {
        for (key, value) in self.runs {
            match value {
                Some(value) => put(&mut self.batch, &self.keyspace, &key, &value),
                None => self.batch.remove(&self.keyspace, key),
            }
        }
        let changed = self.tally.store(&mut self.batch, &self.keyspace);
        self.shared.commit(
            self.batch,
            &place(self.group, "write"),
            (&self.keyspace, self.versions),
            |references| references.update(changed),
        )?;
        self.garbage.add(&self.deleted);
        Ok(())
    }
}

/// The head of a value and its bytes for the log, if a reference is worth it.
fn split(message: &ReceivedMessage) -> Option<(&[u8], &[u8])> {
    let (head, bytes) = message.value.split_at_checked(message.head_bytes)?;
    (bytes.len() >= REFERENCED_BYTES_MIN && head.len() + message.summary.len() <= ITEM_BYTES_MAX)
        .then_some((head, bytes))
}

/// A reference to as much of a record's value as the log has around `record.copy`.
fn refer<'a>(record: &'a NewRecord, found: &Found<'_>) -> Option<Item<'a>> {
    let copy = record.copy?;
    let value = record.value.as_slice();
    let value_before = value.get(..copy.at)?;
    let value_after = value.get(copy.at + copy.len..)?;
    // A record without a summary keeps its whole head, from which a start makes one.
    let before = value_before
        .iter()
        .rev()
        .zip(found.before.iter().rev())
        .take_while(|(a, b)| a == b && !record.summary.is_empty())
        .count();
    let after = value_after
        .iter()
        .zip(found.after.iter())
        .take_while(|(a, b)| a == b)
        .count();
    let head = &value_before[..copy.at - before];
    let tail = &value_after[after..];
    let summary = record.summary.as_slice();
    let referenced = &value[head.len()..value.len() - tail.len()];
    let is_worth_it = referenced.len() >= REFERENCED_BYTES_MIN
        && head.len() + tail.len() + summary.len() <= ITEM_BYTES_MAX;
    is_worth_it.then(|| Item::InLog {
        head,
        position: Position::of(referenced, found.segment, found.offset - before as u64),
        tail,
        summary,
    })
}
