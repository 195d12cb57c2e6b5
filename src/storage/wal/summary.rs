//! The file `log-summary`: where each group's log ended after one batch, and its vote then.
//!
//! It tells what the batches up to that one held, so that a start can do without them if they are
//! damaged (`rebuild`). It is rewritten in place and never flushed. An old or unreadable one only
//! prevents such a rebuild.
//!
//! ```text
//! file:    a sealed record (`engine::record`) of: batch u64 | one part per group
//! part:    index after the last entry u64 | length of the vote u32 | vote
//! ```

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use bytes::{Buf, Bytes};

use super::Wal;
use super::index::{GroupLog, Index};
use crate::engine::disk;
use crate::engine::record::{seal, unseal};
use crate::interface::error::StorageError;

pub(crate) const FILE_NAME: &str = "log-summary";

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Summary {
    pub(super) batch: u64,
    pub(super) groups: Vec<GroupSummary>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct GroupSummary {
    /// The index after the last entry, purged or not.
    pub(super) next_index: u64,
    pub(super) vote: Option<Bytes>,
}

impl Summary {
    pub(super) fn of(index: &Index) -> Self {
        let of_group = |log: &GroupLog| GroupSummary {
            next_index: log.next_index(),
            vote: log.vote.clone(),
        };
        Self {
            batch: index.last_batch,
            groups: index.groups.iter().map(of_group).collect(),
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = self.batch.to_be_bytes().to_vec();
        for GroupSummary { next_index, vote } in &self.groups {
            let vote = vote.as_deref().unwrap_or_default();
            bytes.extend_from_slice(&next_index.to_be_bytes());
            bytes.extend_from_slice(&u32::try_from(vote.len()).unwrap_or(u32::MAX).to_be_bytes());
            bytes.extend_from_slice(vote);
        }
        seal(FILE_NAME.as_bytes(), &bytes)
    }

    fn decode(stored: &[u8]) -> Option<Self> {
        let mut rest = unseal(FILE_NAME.as_bytes(), stored).ok()?;
        let mut summary = Self {
            batch: rest.try_get_u64().ok()?,
            groups: Vec::new(),
        };
        while !rest.is_empty() {
            let next_index = rest.try_get_u64().ok()?;
            let len = rest.try_get_u32().ok()?;
            let vote = rest.split_off(..len as usize)?;
            summary.groups.push(GroupSummary {
                next_index,
                vote: (len > 0).then(|| Bytes::copy_from_slice(vote)),
            });
        }
        Some(summary)
    }
}

impl Wal {
    /// Rewrites the summary if the log has changed.
    pub(crate) fn write_summary(&self) {
        let mut summarized = self.summarized.lock();
        if *summarized == Some(self.last_batch()) {
            return;
        }
        let summary = Summary::of(&self.index.read());
        match self.store_summary(&summary.encode()) {
            Ok(()) => *summarized = Some(summary.batch),
            Err(error) => tracing::debug!(%error, "cannot write the summary of the log"),
        }
    }

    /// Replaces the summary if it is damaged on the disk, and returns that damage.
    pub(crate) fn repair_summary(&self) -> Option<StorageError> {
        let mut summarized = self.summarized.lock();
        let path = self.summary_path();
        let error = match disk::read(&path) {
            Ok(stored) if Summary::decode(&stored).is_some() => return None,
            Ok(_) => StorageError::damaged(&path, "byte 0", "the checksum does not match"),
            Err(error) => StorageError::unreadable(&path, "byte 0", error),
        };
        // A write in place fails on a bad sector.
        let _ = fs::remove_file(&path);
        let was_written = summarized.take().is_some();
        drop(summarized);
        self.write_summary();
        (was_written && error.is_damage()).then_some(error)
    }

    fn store_summary(&self, bytes: &[u8]) -> io::Result<()> {
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(self.summary_path())?;
        file.write_all_at(bytes, 0)?;
        if file.metadata()?.len() == bytes.len() as u64 {
            Ok(())
        } else {
            file.set_len(bytes.len() as u64)
        }
    }

    pub(super) fn summary_path(&self) -> PathBuf {
        self.dir().with_file_name(FILE_NAME)
    }

    pub(super) fn read_summary(&self) -> Option<Summary> {
        Summary::decode(&fs::read(self.summary_path()).ok()?)
    }
}

/// Checks that a summary with this content survives a round trip.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn fuzz_summary(content: &[u8]) {
    let stored = seal(FILE_NAME.as_bytes(), content);
    assert!(Summary::decode(&stored).is_none_or(|summary| summary.encode() == stored));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_the_stored_one() {
        let groups = vec![
            GroupSummary {
                next_index: 9,
                vote: Some("v".into()),
            },
            GroupSummary {
                next_index: 0,
                vote: None,
            },
        ];
        let summary = Summary { batch: 7, groups };
        let stored = summary.encode();
        let value = b"\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x09\0\0\0\x01v\0\0\0\0\0\0\0\0\0\0\0\0";
        assert_eq!(stored, seal(b"log-summary", value));
        assert_eq!(Summary::decode(&stored), Some(summary));
        assert!((0..stored.len()).all(|len| Summary::decode(&stored[..len]).is_none()));
    }
}
