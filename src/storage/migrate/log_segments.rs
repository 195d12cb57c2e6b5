//! Reads the files in `raft/segments/`, which hold the large entries of an `engine_log`. The
//! database has only their [`Location`].
//!
//! ```text
//! <group>-<number>   entries of one group, back to back
//! <group>.purged     a copy of the group's purge mark, written before segments are deleted
//! ```

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::engine::record::unseal;
use crate::interface::error::StorageError;

pub(crate) const DIRECTORY: &str = "segments";

/// The position and checksum of an entry. It is stored as four u64 BE.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Location {
    segment: u64,
    offset: u64,
    len: u64,
    checksum: u64,
}

impl Location {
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
