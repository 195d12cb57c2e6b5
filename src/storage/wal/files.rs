//! The segment files: their names, creation, reuse, deletion and open handles.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::page_cache;
use crate::engine::disk::{self, DiskReader, SECTOR_BYTES};
use crate::engine::folder;
use crate::interface::error::{StorageError, is_damage};

const SUFFIX: &str = ".seg";
/// The name of a new file until its header is durable.
const NEW: &str = "new";
/// Files that stay open for reading.
const HANDLES_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Files {
    pub(super) dir: PathBuf,
    /// By segment, least recently used first.
    handles: Mutex<VecDeque<(u64, Arc<File>)>>,
    /// The numbers and sizes of files that nothing refers to. Overwriting one changes no metadata,
    /// which halves the cost of a flush.
    spares: Mutex<Vec<(u64, u64)>>,
}

impl Files {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            handles: Mutex::default(),
            spares: Mutex::default(),
        }
    }

    pub(super) fn path(&self, segment: u64) -> PathBuf {
        self.dir.join(format!("{segment:010}{SUFFIX}"))
    }

    /// The size of each segment. A missing folder has none.
    pub(super) fn list(&self) -> io::Result<BTreeMap<u64, u64>> {
        let mut sizes = BTreeMap::new();
        let files = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(sizes),
            files => files?,
        };
        for file in files {
            let path = file?.path();
            let number = path
                .file_name()
                .and_then(|name| name.to_str()?.strip_suffix(SUFFIX)?.parse().ok());
            if let Some(number) =
                number.filter(|number| *number < u64::MAX && self.path(*number) == path)
            {
                sizes.insert(number, fs::metadata(&path)?.len());
            }
        }
        Ok(sizes)
    }

    /// Durably creates a segment that starts with `header`. Returns the file and its size.
    ///
    /// The file gets its name last, so every segment that a start reads has a whole header.
    pub(super) fn create(&self, segment: u64, header: &[u8]) -> io::Result<(File, u64)> {
        let spare = self.spares.lock().pop();
        let path = spare.map_or_else(|| self.dir.join(NEW), |(number, _)| self.path(number));
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(spare.is_none())
            .open(&path)?;
        page_cache::drop_from(&file, 0);
        file.write_all_at(header, 0)?;
        self.sync(&file)?;
        fs::rename(&path, self.path(segment))?;
        folder::flush(&self.dir)?;
        Ok((file, spare.map_or(0, |(_, bytes)| bytes)))
    }

    #[cfg_attr(
        not(test),
        expect(clippy::unused_self, reason = "tests observe the flushes of a folder")
    )]
    pub(super) fn sync(&self, file: &File) -> io::Result<()> {
        #[cfg(test)]
        crate::storage_test::power::before_sync(
            &self.dir,
            crate::storage_test::power::Synced::File(file),
        );
        file.sync_data()
    }

    /// Durably writes bytes at their offsets, and returns the size of the file.
    pub(super) fn overwrite(
        &self,
        segment: u64,
        parts: &[(u64, &[u8])],
    ) -> Result<u64, StorageError> {
        let path = self.path(segment);
        let written = self.rewrite_sectors(&path, parts);
        // A handle may be that of a deleted file.
        self.close_handles();
        written.map_err(|error| {
            if !is_damage(&error) {
                return StorageError::io(&path, error);
            }
            let offset = parts.first().map_or(0, |(offset, _)| *offset);
            self.damaged(segment, offset, &format!("its repair failed: {error}"))
        })
    }

    /// Writes whole sectors, which makes a disk replace a bad one. To change a part of a sector, the
    /// kernel would have to read it.
    fn rewrite_sectors(&self, path: &Path, parts: &[(u64, &[u8])]) -> io::Result<u64> {
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        let sectors = patched_sectors(path, parts)?;
        for (offset, sector) in &sectors {
            file.write_all_at(sector, *offset)?;
        }
        self.sync(&file)?;
        folder::flush(&self.dir)?;
        let mut stored = [0; SECTOR_BYTES];
        for (offset, sector) in &sectors {
            DiskReader::open(path, *offset)?.read_exact(&mut stored)?;
            if *sector != stored {
                return Err(io::Error::other("the disk returns other bytes"));
            }
        }
        Ok(file.metadata()?.len())
    }

    pub(super) fn close_handles(&self) {
        let handles = std::mem::take(&mut *self.handles.lock());
        drop(handles);
    }

    /// Calls `before_waiting` if the bytes are not in the page cache.
    pub(super) fn read(
        &self,
        segment: u64,
        offset: u64,
        into: &mut [u8],
        before_waiting: impl FnOnce(),
    ) -> Result<(), StorageError> {
        let read = |file: Arc<File>| page_cache::read(&file, offset, into, before_waiting);
        self.handle(segment)
            .and_then(read)
            // The cache fails a whole page for one bad sector, and a page can have many.
            .or_else(|_| DiskReader::open(&self.path(segment), offset)?.read_exact(into))
            .map_err(|error| self.error(segment, offset, error))
    }

    /// Starts to read bytes into the page cache. The later `read` reports any error.
    pub(super) fn prefetch(&self, segment: u64, offset: u64, len: u64) {
        if let Ok(file) = self.handle(segment) {
            page_cache::prefetch(&file, offset, len);
        }
    }

    pub(super) fn error(&self, segment: u64, offset: u64, error: io::Error) -> StorageError {
        let offset = if error.kind() == ErrorKind::NotFound {
            0
        } else {
            offset
        };
        StorageError::unreadable(&self.path(segment), format!("byte {offset}"), error)
    }

    pub(super) fn damaged(&self, segment: u64, offset: u64, what: &str) -> StorageError {
        StorageError::damaged(&self.path(segment), format!("byte {offset}"), what)
    }

    fn handle(&self, segment: u64) -> io::Result<Arc<File>> {
        let mut handles = self.handles.lock();
        let cached = handles
            .iter()
            .rposition(|(number, _)| *number == segment)
            .and_then(|at| handles.remove(at));
        let file = match cached {
            Some((_, file)) => file,
            None => Arc::new(File::open(self.path(segment))?),
        };
        if handles.len() == HANDLES_MAX {
            handles.pop_front();
        }
        handles.push_back((segment, Arc::clone(&file)));
        Ok(file)
    }

    /// Adds these numbers and sizes to the spare files, and deletes those beyond `spare_bytes_max`.
    ///
    /// The folder needs no flush. A file that returns after a power loss is retired and
    /// unreferenced again.
    pub(super) fn release(
        &self,
        segments: impl IntoIterator<Item = (u64, u64)>,
        spare_bytes_max: u64,
    ) {
        let mut spares = self.spares.lock();
        spares.extend(segments);
        let mut bytes = 0;
        let is_excess = |(_, size): &mut (u64, u64)| {
            bytes += *size;
            bytes > spare_bytes_max
        };
        let excess: Vec<(u64, u64)> = spares.extract_if(.., is_excess).collect();
        let released: Vec<u64> = spares
            .iter()
            .chain(&excess)
            .map(|(number, _)| *number)
            .collect();
        drop(spares);
        excess
            .into_iter()
            .for_each(|(number, _)| delete(&self.path(number)));
        // Closing a deleted file frees its blocks, which readers must not wait for.
        let handles = self.handles.lock().clone();
        self.handles
            .lock()
            .retain(|(number, _)| !released.contains(number));
        drop(handles);
    }

    pub(super) fn spare_bytes(&self) -> u64 {
        self.spares.lock().iter().map(|(_, bytes)| bytes).sum()
    }

    /// Deletes the folder with all segments.
    pub(super) fn remove_all(&self) -> io::Result<()> {
        self.handles.lock().clear();
        self.spares.lock().clear();
        folder::remove(&self.dir)
    }
}

/// The sectors that `parts` touch, by offset, with what is left of their other bytes.
fn patched_sectors(path: &Path, parts: &[(u64, &[u8])]) -> io::Result<BTreeMap<u64, Vec<u8>>> {
    let mut sectors = BTreeMap::new();
    for (mut offset, mut bytes) in parts.iter().copied() {
        while !bytes.is_empty() {
            let within = usize::try_from(offset % SECTOR_BYTES as u64).unwrap_or(0);
            let len = bytes.len().min(SECTOR_BYTES - within);
            let sector = match sectors.entry(offset - within as u64) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let mut sector = vec![0; SECTOR_BYTES];
                    if len < SECTOR_BYTES {
                        disk::salvage(path, *new.key(), &mut sector)?;
                    }
                    new.insert(sector)
                }
            };
            sector[within..within + len].copy_from_slice(&bytes[..len]);
            bytes = &bytes[len..];
            offset += len as u64;
        }
    }
    Ok(sectors)
}

fn delete(path: &Path) {
    if let Err(error) = fs::remove_file(path) {
        tracing::warn!(
            path = %path.display(),
            %error,
            "cannot delete an unused log segment; the next start will retry"
        );
    }
}
