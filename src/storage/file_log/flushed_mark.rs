//! The file `flushed`, which stores the number of the last flushed log batch outside the log.
//!
//! After a crash, a log can end early for two reasons. A power loss may have torn an unacknowledged
//! write, which can safely be truncated. Or acknowledged entries were lost, and then the node must
//! not vote as if its log were complete. This number distinguishes the two. It is written after a
//! batch is flushed and before the batch is acknowledged.
//!
//! The file itself is synced only once per second. So it is exact after a process crash. After a
//! power loss it may lag by a second, but it is never ahead.

use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::engine::{disk, folder};
use crate::interface::error::StorageError;

pub(crate) const FILE_NAME: &str = "flushed";
const MAGIC: &str = "troupemq-flushed 1";
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// The open file. It holds one fixed-length line that is smaller than a sector, so a power loss
/// leaves either the old or the new line.
#[derive(Debug)]
pub(crate) struct FlushedMark {
    path: PathBuf,
    file: File,
    /// The number in the file.
    number: u64,
    synced: Instant,
    /// The file was written after `synced`.
    unsynced: bool,
}

impl FlushedMark {
    /// The stored number; `None` if there is no such file.
    pub(crate) fn read(dir: &Path) -> Result<Option<u64>, StorageError> {
        let path = dir.join(FILE_NAME);
        match disk::read(&path) {
            Ok(bytes) => parse(&bytes)
                .map(Some)
                .ok_or_else(|| StorageError::damaged(&path, "byte 0", "it does not hold a number")),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(StorageError::unreadable(&path, "byte 0", error)),
        }
    }

    /// Opens or creates the file and durably writes `number`.
    pub(crate) fn create(dir: &Path, number: u64) -> Result<Self, StorageError> {
        let path = dir.join(FILE_NAME);
        let create = || {
            let file = OpenOptions::new()
                .create(true)
                .truncate(false)
                .write(true)
                .open(&path)?;
            file.write_all_at(line(number).as_bytes(), 0)?;
            file.sync_all()?;
            folder::flush(dir)?;
            Ok(file)
        };
        let file = create().map_err(|error| StorageError::io(&path, error))?;
        Ok(Self {
            path,
            file,
            number,
            synced: Instant::now(),
            unsynced: false,
        })
    }

    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Records that batch `number` is flushed. The write reaches the kernel at once, and the disk
    /// within a second: through a later call, or through `sync` when `sync_due_in` says so.
    pub(crate) fn advance(&mut self, number: u64) -> Result<(), StorageError> {
        assert_eq!(
            number,
            self.number + 1,
            "log batches are numbered without gaps"
        );
        self.number = number;
        self.file
            .write_all_at(line(number).as_bytes(), 0)
            .map_err(|error| StorageError::io(&self.path, error))?;
        self.unsynced = true;
        if self.synced.elapsed() >= SYNC_INTERVAL {
            self.sync()
        } else {
            Ok(())
        }
    }

    /// The time until `sync` is due, or `None` if the file is synced.
    pub(crate) fn sync_due_in(&self) -> Option<Duration> {
        self.unsynced
            .then(|| SYNC_INTERVAL.saturating_sub(self.synced.elapsed()))
    }

    pub(crate) fn sync(&mut self) -> Result<(), StorageError> {
        self.file
            .sync_data()
            .map_err(|error| StorageError::io(&self.path, error))?;
        self.synced = Instant::now();
        self.unsynced = false;
        Ok(())
    }
}

fn line(number: u64) -> String {
    let digits = format!("{number:016x}");
    format!(
        "{MAGIC} {digits} {:08x}\n",
        crc32fast::hash(digits.as_bytes())
    )
}

fn parse(bytes: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(bytes).ok()?;
    let number = u64::from_str_radix(text.strip_prefix(MAGIC)?.get(1..17)?, 16).ok()?;
    (text == line(number)).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_written_mark_is_due_for_sync_within_a_second() {
        let dir = tempfile::tempdir().unwrap();
        let mut mark = FlushedMark::create(dir.path(), 7).unwrap();
        assert_eq!(mark.sync_due_in(), None);
        mark.advance(8).unwrap();
        // On a slow machine, `advance` may already have synced.
        if let Some(due) = mark.sync_due_in() {
            assert!(due <= SYNC_INTERVAL);
            mark.sync().unwrap();
        }
        assert_eq!(mark.sync_due_in(), None);
    }

    #[test]
    fn the_last_number_is_read_back_and_any_flipped_bit_or_cut_is_found() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(FlushedMark::read(dir.path()).unwrap(), None);
        let mut mark = FlushedMark::create(dir.path(), 0x1233).unwrap();
        mark.advance(0x1234).unwrap();
        assert_eq!(FlushedMark::read(dir.path()).unwrap(), Some(0x1234));
        let path = dir.path().join(FILE_NAME);
        let good = std::fs::read(&path).unwrap();
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(&path, bad).unwrap();
            assert!(FlushedMark::read(dir.path()).is_err(), "bit {bit}");
        }
        for len in 0..good.len() {
            std::fs::write(&path, &good[..len]).unwrap();
            assert!(FlushedMark::read(dir.path()).is_err(), "len {len}");
        }
    }
}
