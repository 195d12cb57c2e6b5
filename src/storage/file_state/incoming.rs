//! Receives a snapshot into a new generation, next to the group's current one. Its messages go to
//! the write-ahead log, so it takes as much space as the state of its sender.
//!
//! Engine handles are not kept between calls, because one that outlived the storage would keep the
//! database open.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use fjall::PersistMode;

use super::edit::Edit;
use super::reclaim::Garbage;
use super::references::Versions;
use super::view::{Detail, View};
use super::{APPLIED_KEY, Engine, Generation, Shared, check_record, keyspace_name, place, put};
use crate::engine;
use crate::interface::error::{StorageError, closed};
use crate::interface::space::{SPARE_BYTES, fits};
use crate::interface::state::{Incoming, Reads, ReceivedMessage};

pub(super) struct FileIncoming {
    shared: Arc<Shared>,
    group: u16,
    number: u64,
    versions: Arc<Versions>,
    garbage: Garbage,
    /// The generation to delete on drop: this one, or the previous one once this one is current.
    obsolete: String,
}

impl FileIncoming {
    pub(super) fn begin(shared: Arc<Shared>, group: u16) -> Result<Self, StorageError> {
        let engine = shared.engine()?;
        let mut number = current(&engine, group)?.number + 1;
        let versions = Arc::<Versions>::default();
        let keyspace = {
            // The lock keeps two snapshots from choosing the same number.
            let mut receiving = shared.receiving.lock();
            while engine.db.keyspace_exists(&keyspace_name(group, number)) {
                number += 1;
            }
            receiving.retain(|versions| versions.strong_count() > 0);
            receiving.push(Arc::downgrade(&versions));
            engine::keyspace(
                &engine.db,
                &shared.dir,
                &keyspace_name(group, number),
                shared.sizes,
                true,
            )?
        };
        Ok(Self {
            shared,
            group,
            number,
            versions,
            garbage: Garbage::new(&keyspace),
            obsolete: keyspace_name(group, number),
        })
    }

    fn engine(&self) -> Result<(Engine, fjall::Keyspace), StorageError> {
        generation(&self.shared, self.group, self.number)
    }

    /// Fails if `bytes` of records do not fit on the disk. A failed write would stop the node, but
    /// a refused snapshot is sent again.
    fn check_space(&self, bytes: u64) -> Result<(), StorageError> {
        let has_space = || {
            let (engine, keyspace) = self.engine()?;
            let keyspaces = engine
                .groups
                .iter()
                .map(|group| &group.keyspace)
                .chain([&keyspace]);
            let unflushed: u64 = keyspaces
                .map(|keyspace| engine::usage(keyspace).memtable_bytes)
                .sum();
            Ok::<_, StorageError>(fits(&self.shared.dir, unflushed + 2 * bytes + SPARE_BYTES))
        };
        if !has_space()? {
            self.shared.reset_journal()?;
            if !has_space()? {
                return Err(StorageError::io(
                    &self.shared.dir,
                    std::io::ErrorKind::StorageFull.into(),
                ));
            }
        }
        Ok(())
    }
}

/// The records of one generation.
struct FileReads {
    shared: Arc<Shared>,
    group: u16,
    number: u64,
    /// Weak, because this reader may outlive the snapshot and must not keep its segments.
    versions: Weak<Versions>,
}

impl FileReads {
    fn view(&self) -> Result<View<'_>, StorageError> {
        view(
            &self.shared,
            self.group,
            self.number,
            &*self.versions.upgrade().ok_or_else(closed)?,
        )
    }
}

impl Reads for FileReads {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.view()?.get(key)
    }

    fn range(
        &self,
        first: &[u8],
        last: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        self.view()?.range(first, last, visit)
    }
}

fn view<'a>(
    shared: &'a Shared,
    group: u16,
    number: u64,
    versions: &Versions,
) -> Result<View<'a>, StorageError> {
    let references = versions.current.read();
    let mut view = View::incoming(shared, group, generation(shared, group, number)?);
    view.references = Arc::clone(&references);
    Ok(view)
}

impl Shared {
    /// The segments that snapshots on their way in refer to. Ask for these before those of the
    /// groups, which take them over.
    pub(super) fn segments_of_snapshots(&self) -> BTreeSet<u64> {
        let receiving: Vec<Arc<Versions>> = self
            .receiving
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .collect();
        receiving
            .iter()
            .flat_map(|versions| versions.segments_in_use())
            .collect()
    }
}

fn generation(
    shared: &Shared,
    group: u16,
    number: u64,
) -> Result<(Engine, fjall::Keyspace), StorageError> {
    let engine = shared.engine()?;
    let name = keyspace_name(group, number);
    let keyspace = engine::keyspace(&engine.db, &shared.dir, &name, shared.sizes, false)?;
    Ok((engine, keyspace))
}

impl Incoming for FileIncoming {
    fn write(&mut self, records: Vec<(Vec<u8>, Vec<u8>)>) -> Result<(), StorageError> {
        self.write_with_messages(records, Vec::new())
    }

    fn write_with_messages(
        &mut self,
        records: Vec<(Vec<u8>, Vec<u8>)>,
        messages: Vec<ReceivedMessage>,
    ) -> Result<(), StorageError> {
        let all = || {
            records
                .iter()
                .map(|(key, value)| (key, value))
                .chain(messages.iter().map(|it| (&it.key, &it.value)))
        };
        all().try_for_each(|(key, value)| check_record(key, value))?;
        self.check_space(
            all()
                .map(|(key, value)| (key.len() + value.len()) as u64)
                .sum(),
        )?;
        let shared = &self.shared;
        let name = keyspace_name(self.group, self.number);
        let keyspace =
            |engine: &Engine| engine::keyspace(&engine.db, &shared.dir, &name, shared.sizes, false);
        let mut edit = Edit::begin_in(
            shared,
            self.group,
            (&self.versions, &self.garbage),
            keyspace,
        )?;
        records
            .iter()
            .for_each(|(key, value)| edit.set(key, Some(value)));
        edit.add_received(&messages)?;
        edit.commit()?;
        let (engine, keyspace) = self.engine()?;
        engine::await_sealed(&engine.db, &keyspace)
            .map_err(|error| shared.engine_error("memtables", error))
    }

    fn reads(&self) -> Arc<dyn Reads> {
        let shared = Arc::clone(&self.shared);
        let versions = Arc::downgrade(&self.versions);
        Arc::new(FileReads {
            shared,
            group: self.group,
            number: self.number,
            versions,
        })
    }

    fn load(
        &self,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        view(&self.shared, self.group, self.number, &self.versions)?.load(
            Detail::Value,
            &mut |key, value| visit(key, value).map(|()| true),
            &mut Err,
        )
    }

    fn flush(&self) -> Result<(), StorageError> {
        self.shared.flush()
    }

    fn make_current(&mut self, applied: Vec<u8>) -> Result<(), StorageError> {
        let versions = self
            .shared
            .references
            .get(usize::from(self.group))
            .ok_or_else(closed)?;
        let _writing = versions.writing.lock();
        let (engine, keyspace) = self.engine()?;
        let old = current(&engine, self.group)?.keyspace.name().to_string();
        // The records are written before this batch and flushed with it.
        let mut batch = engine.db.batch().durability(Some(PersistMode::SyncAll));
        put(&mut batch, &keyspace, APPLIED_KEY, &applied);
        put(
            &mut batch,
            &engine.control,
            &self.group.to_be_bytes(),
            &self.number.to_be_bytes(),
        );
        self.shared.commit(
            batch,
            &place(self.group, "change of generation"),
            (&keyspace, &self.versions),
            |_| {},
        )?;
        self.shared
            .garbage
            .get(usize::from(self.group))
            .ok_or_else(closed)?
            .replaced(&keyspace);
        let mut references = versions.current.write();
        // Readers keep the segments of the replaced state.
        versions.edit(&mut references);
        *references = Arc::clone(&self.versions.current.read());
        let mut slot = self.shared.engine.write();
        let groups = Arc::make_mut(&mut slot.as_mut().ok_or_else(closed)?.groups);
        *groups.get_mut(usize::from(self.group)).ok_or_else(closed)? =
            Generation::new(self.number, keyspace);
        self.obsolete = old;
        Ok(())
    }
}

impl Drop for FileIncoming {
    fn drop(&mut self) {
        self.shared
            .dropped_before
            .fetch_max(self.shared.wal.end().0 + 1, Ordering::Relaxed);
        // If this fails, the next start deletes the generation.
        let deleted = self.shared.engine().and_then(|engine| {
            self.shared
                .delete_all(&engine, &[std::mem::take(&mut self.obsolete)])
        });
        if let Err(error) = deleted {
            tracing::debug!(
                group = self.group,
                %error,
                "cannot delete an obsolete generation; the next start will retry"
            );
        }
    }
}

fn current(engine: &Engine, group: u16) -> Result<&Generation, StorageError> {
    engine.groups.get(usize::from(group)).ok_or_else(closed)
}
