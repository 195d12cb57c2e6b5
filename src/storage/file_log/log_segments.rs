//! Files for large log entries, in `raft/segments/`.
//!
//! The engine would write such an entry to its journal, then to a table, and again in compactions.
//! A segment holds it once, and the engine stores only its [`Location`]. A segment is flushed
//! before the batch that refers to it, and deleted when all its entries are purged.
//!
//! ```text
//! <group>-<number>   entries of one group, back to back
//! <group>.purged     a copy of the group's purge mark, written before segments are deleted
//! ```

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::engine::folder;
use crate::engine::record::{seal, unseal};
use crate::interface::error::StorageError;

pub(crate) const DIRECTORY: &str = "segments";
/// Smaller entries stay in the engine, because a segment costs a second flush.
pub(crate) const ENTRY_BYTES_MIN: usize = 96 * 1024;
/// A segment is closed once it has this size.
const SEGMENT_BYTES: u64 = 4 * 1024 * 1024;

/// The position and checksum of an entry. It is stored as four u64 BE.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Location {
    segment: u64,
    offset: u64,
    len: u64,
    checksum: u64,
}

impl Location {
    pub(crate) fn encode(self) -> Vec<u8> {
        [self.segment, self.offset, self.len, self.checksum]
            .map(u64::to_be_bytes)
            .concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (&[segment, offset, len, checksum], []) = bytes.as_chunks::<8>() else {
            return None;
        };
        let [segment, offset, len, checksum] =
            [segment, offset, len, checksum].map(u64::from_be_bytes);
        Some(Self {
            segment,
            offset,
            len,
            checksum,
        })
    }

    /// Reads the entry from the database at `dir`. `place` names it in errors.
    pub(crate) fn read(self, dir: &Path, group: u16, place: &str) -> Result<Bytes, StorageError> {
        let path = segment_path(&dir.join(DIRECTORY), group, self.segment);
        let damaged = |what: &str| {
            StorageError::damaged(&path, format!("byte {} ({place})", self.offset), what)
        };
        let mut entry =
            vec![0; usize::try_from(self.len).map_err(|_| damaged("the entry is too long"))?];
        match File::open(&path).and_then(|file| file.read_exact_at(&mut entry, self.offset)) {
            Ok(()) if xxhash_rust::xxh3::xxh3_64(&entry) == self.checksum => Ok(entry.into()),
            Ok(()) => Err(damaged("the checksum does not match")),
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) =>
            {
                Err(damaged("the entry is missing"))
            }
            Err(error) => Err(StorageError::unreadable(&path, place, error)),
        }
    }
}

/// The segments of all groups. Only the committer uses this.
#[derive(Debug)]
pub(crate) struct Segments {
    folder: PathBuf,
    /// By group and number.
    all: BTreeMap<(u16, u64), Segment>,
    /// The segment that each group appends to. After a start it is always a new one.
    open: BTreeMap<u16, OpenSegment>,
    next_number: u64,
    has_new_files: bool,
}

#[derive(Debug)]
struct Segment {
    len: u64,
    /// No live entry in the segment has a higher index.
    last_index: u64,
}

#[derive(Debug)]
struct OpenSegment {
    number: u64,
    file: File,
    is_flushed: bool,
}

impl Segments {
    /// Lists the segments of the database at `dir`, and deletes those of empty logs. `last_index`
    /// returns the index of a group's last entry.
    pub(crate) fn load(dir: &Path, last_index: impl Fn(u16) -> Option<u64>) -> io::Result<Self> {
        let folder = dir.join(DIRECTORY);
        let mut segments = Self {
            folder,
            all: BTreeMap::new(),
            open: BTreeMap::new(),
            next_number: 0,
            has_new_files: false,
        };
        let files = match fs::read_dir(&segments.folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(segments),
            files => files?,
        };
        for file in files {
            let file = file?;
            let Some((group, number)) = file.file_name().to_str().and_then(parse_name) else {
                continue;
            };
            segments.next_number = segments.next_number.max(number.saturating_add(1));
            match last_index(group) {
                Some(last_index) => {
                    _ = segments.all.insert(
                        (group, number),
                        Segment {
                            len: file.metadata()?.len(),
                            last_index,
                        },
                    )
                }
                None => fs::remove_file(file.path())?,
            }
        }
        Ok(segments)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.all.values().map(|segment| segment.len).sum()
    }

    /// Writes an entry. It is durable after `flush`.
    pub(crate) fn append(&mut self, group: u16, index: u64, entry: &[u8]) -> io::Result<Location> {
        let mut open = match self.open.remove(&group) {
            Some(open) => open,
            None => self.create(group)?,
        };
        open.file.write_all(entry)?;
        open.is_flushed = false;
        let segment = self.all.entry((group, open.number)).or_insert(Segment {
            len: 0,
            last_index: index,
        });
        let len = entry.len() as u64;
        let checksum = xxhash_rust::xxh3::xxh3_64(entry);
        let location = Location {
            segment: open.number,
            offset: segment.len,
            len,
            checksum,
        };
        *segment = Segment {
            len: segment.len + len,
            last_index: segment.last_index.max(index),
        };
        if segment.len < SEGMENT_BYTES {
            self.open.insert(group, open);
        } else {
            open.file.sync_data()?;
        }
        Ok(location)
    }

    fn create(&mut self, group: u16) -> io::Result<OpenSegment> {
        if !self.folder.is_dir() {
            fs::create_dir(&self.folder)?;
            self.folder
                .parent()
                .into_iter()
                .try_for_each(folder::flush)?;
        }
        let number = self.next_number;
        self.next_number += 1;
        self.has_new_files = true;
        Ok(OpenSegment {
            number,
            file: File::create_new(segment_path(&self.folder, group, number))?,
            is_flushed: true,
        })
    }

    pub(crate) fn flush(&mut self) -> io::Result<()> {
        for open in self.open.values_mut().filter(|open| !open.is_flushed) {
            open.file.sync_data()?;
            open.is_flushed = true;
        }
        if std::mem::take(&mut self.has_new_files) {
            folder::flush(&self.folder)?;
        }
        Ok(())
    }

    /// Whether all entries and the names of their files are durable.
    pub(crate) fn is_flushed(&self) -> bool {
        !self.has_new_files && self.open.values().all(|open| open.is_flushed)
    }

    /// Records that the group's entries from `from` on are removed.
    pub(crate) fn truncate(&mut self, group: u16, from: u64) {
        for (_, segment) in self.all.range_mut((group, 0)..=(group, u64::MAX)) {
            segment.last_index = segment.last_index.min(from.saturating_sub(1));
        }
    }

    /// Deletes the segments with no entry after `through`. The purge `mark` must be durable.
    pub(crate) fn purge(&mut self, group: u16, through: u64, mark: &[u8]) {
        assert!(
            self.is_flushed(),
            "segments are deleted only between flushed batches"
        );
        let of_group = self.all.range((group, 0)..=(group, u64::MAX));
        let purged: Vec<u64> = of_group
            .filter(|(_, segment)| segment.last_index <= through)
            .map(|(key, _)| key.1)
            .collect();
        if purged.is_empty() {
            return;
        }
        // The copy is needed only after damage, so a full disk must not prevent the deletion.
        let _ = fs::write(
            mark_path(&self.folder, group),
            seal(&group.to_be_bytes(), mark),
        );
        self.open.retain(|_, open| !purged.contains(&open.number));
        for number in purged {
            let path = segment_path(&self.folder, group, number);
            match fs::remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    tracing::warn!(
                        path = %path.display(),
                        %error,
                        "cannot delete a purged log segment"
                    );
                }
                _ => _ = self.all.remove(&(group, number)),
            }
        }
    }
}

/// The copy of a group's purge mark, if it is intact. If the log loses its tail and the mark with
/// it, the copy keeps entries from reappearing without their segments.
pub(crate) fn purge_mark(dir: &Path, group: u16) -> Option<Bytes> {
    let stored = fs::read(mark_path(&dir.join(DIRECTORY), group)).ok()?;
    unseal(&group.to_be_bytes(), &stored)
        .ok()
        .map(Bytes::copy_from_slice)
}

fn segment_path(folder: &Path, group: u16, number: u64) -> PathBuf {
    folder.join(format!("{group}-{number}"))
}

fn mark_path(folder: &Path, group: u16) -> PathBuf {
    folder.join(format!("{group}.purged"))
}

fn parse_name(name: &str) -> Option<(u16, u64)> {
    let (group, number) = name.split_once('-')?;
    Some((group.parse().ok()?, number.parse().ok()?))
}
