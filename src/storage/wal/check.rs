//! Verifies the segments on the disk, while the log is in use.
//!
//! Messages are verified through the page cache, by the records that refer to them. So this check
//! makes sure that the cache shows what the disk holds. It also verifies the batches that a start
//! would replay.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::Ordering;

use super::format::{BLOCK_BYTES, Body};
use super::{Wal, page_cache};
use crate::engine::disk::{self, READ_BYTES_MAX, SECTOR_BYTES};
use crate::interface::error::{StorageError, is_damage};

/// A segment, and how far it is verified.
pub(crate) struct SegmentCheck {
    number: u64,
    offset: u64,
    end: u64,
}

impl Wal {
    pub(crate) fn segment_checks(&self) -> Vec<SegmentCheck> {
        let index = self.index.read();
        index
            .segments
            .iter()
            .map(|(number, segment)| SegmentCheck {
                number: *number,
                offset: 0,
                end: segment.end,
            })
            .collect()
    }

    /// Makes the next reads of all segments use the disk.
    pub(crate) fn drop_cached_pages(&self) {
        for number in self.files.list().unwrap_or_default().into_keys() {
            if let Ok(file) = File::open(self.files.path(number)) {
                page_cache::drop_from(&file, 0);
            }
        }
    }
}

impl SegmentCheck {
    /// Reads the next part. Returns its length, which is 0 at the end. `repaired` gets the damage
    /// that needs no peer.
    pub(crate) fn verify_next(
        &mut self,
        wal: &Wal,
        repaired: &mut Vec<StorageError>,
    ) -> Result<u64, StorageError> {
        let len = (self.end - self.offset).min(READ_BYTES_MAX as u64);
        if len == 0 {
            repaired.extend(self.retire_if_damaged(wal)?);
            return Ok(0);
        }
        // The file of a released segment is reused.
        let _rewriting = wal.rewriting.lock();
        if !wal.index.read().segments.contains_key(&self.number) {
            return Ok(0);
        }
        let sectors = match self.sectors_to_restore(wal, len) {
            Ok(sectors) => sectors,
            // A read through the cache fails too.
            Err(error) if is_damage(&error) => Vec::new(),
            Err(error) => return Err(wal.files.error(self.number, self.offset, error)),
        };
        if let Some((first, _)) = sectors.first() {
            let parts: Vec<_> = sectors
                .iter()
                .map(|(at, bytes)| (*at, &bytes[..]))
                .collect();
            wal.files.overwrite(self.number, &parts)?;
            let what = "the disk has lost a sector that was still in memory";
            repaired.push(wal.files.damaged(self.number, *first, what));
        }
        self.offset += len;
        Ok(len)
    }

    /// Compares the next `len` bytes on the disk with the cache. Returns the cached sectors that
    /// differ and that the checksums of their batches prove right. The cache forgets the others.
    fn sectors_to_restore(&self, wal: &Wal, len: u64) -> io::Result<Vec<(u64, Vec<u8>)>> {
        let path = wal.files.path(self.number);
        let file = File::open(&path)?;
        let mut stored = vec![0; usize::try_from(len).unwrap_or(0)];
        let mut cached = stored.clone();
        let unreadable = disk::salvage(&path, self.offset, &mut stored)?;
        file.read_exact_at(&mut cached, self.offset)
            .inspect_err(|_| page_cache::drop_from(&file, 0))?;
        if unreadable.is_empty() && stored == cached {
            return Ok(Vec::new());
        }
        let verified_end = self.end_of_whole_batches(wal)?;
        let (proven, unproven): (Vec<_>, Vec<_>) = (self.offset..)
            .step_by(SECTOR_BYTES)
            .zip(stored.chunks(SECTOR_BYTES).zip(cached.chunks(SECTOR_BYTES)))
            .filter(|(at, (stored, cached))| stored != cached || unreadable.contains(at))
            .map(|(at, (_, cached))| (at, cached.to_vec()))
            .partition(|(at, _)| *at < verified_end);
        if !unproven.is_empty() {
            page_cache::drop_from(&file, 0);
        }
        Ok(proven)
    }

    /// Has the logs purged if a start would meet damage in this segment, and returns that damage.
    fn retire_if_damaged(&self, wal: &Wal) -> Result<Option<StorageError>, StorageError> {
        let is_replayed = || self.number >= wal.index.read().replay_start;
        if !is_replayed() {
            return Ok(None);
        }
        let end = self
            .end_of_whole_batches(wal)
            .map_err(|error| wal.files.error(self.number, 0, error))?;
        if end == self.end || !is_replayed() {
            return Ok(None);
        }
        wal.needs_retirement.store(true, Ordering::Relaxed);
        wal.needs_purge.store(true, Ordering::Relaxed);
        Ok(Some(wal.files.damaged(
            self.number,
            end,
            "a batch is unreadable",
        )))
    }

    fn end_of_whole_batches(&self, wal: &Wal) -> io::Result<u64> {
        let mut at = 0;
        let mut read_batches = || {
            let file = File::open(wal.files.path(self.number))?;
            let invalid = io::ErrorKind::InvalidData;
            let mut number = self.number;
            let mut salt = 0;
            let mut frame = Vec::new();
            while at < self.end {
                frame.resize(BLOCK_BYTES, 0);
                file.read_exact_at(&mut frame, at)?;
                let len = Body::claimed_bytes(&frame).filter(|len| at + *len as u64 <= self.end);
                frame.resize(len.ok_or(invalid)?, 0);
                file.read_exact_at(&mut frame[BLOCK_BYTES..], at + BLOCK_BYTES as u64)?;
                let mut body = Body::of(&frame, number, salt).ok_or(invalid)?;
                if at == 0 {
                    let header = body.header().ok_or(invalid)?;
                    number = header.last_batch;
                    salt = header.salt;
                }
                number += 1;
                at += frame.len() as u64;
            }
            Ok::<_, io::Error>(())
        };
        match read_batches() {
            Err(error) if !is_damage(&error) => Err(error),
            _ => Ok(at),
        }
    }
}
