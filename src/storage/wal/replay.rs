//! Reads the segments at a start, and tells a torn write from damage.

use std::fs::{self, File};

use super::files::Files;
use super::format::{BLOCK_BYTES, Body, Header};
use super::index::{Index, Segment};
use super::{Wal, page_cache};
use crate::engine::folder;
use crate::interface::error::StorageError;

impl Wal {
    /// Loads the logs. Returns false if there is no complete log in this format. Changes no file.
    pub(crate) fn load(&self) -> Result<bool, StorageError> {
        let files = &self.files;
        let mut index = self.index.write();
        let sizes = files
            .list()
            .map_err(|error| StorageError::unreadable(&files.dir, "its list of files", error))?;
        let unread = |(number, bytes)| {
            (
                number,
                Segment {
                    file_bytes: bytes,
                    end: bytes,
                    entry_bytes: 0,
                },
            )
        };
        index.segments = sizes.into_iter().map(unread).collect();
        if index.segments.is_empty() {
            return Ok(false);
        }
        let last = index.last_segment();
        // A killed process may have left its last batch or file name unflushed, and the node now
        // relies on them. After a failed flush, the cache can hold a batch that the disk lacks.
        let file = File::open(files.path(last)).map_err(|error| files.error(last, 0, error))?;
        files
            .sync(&file)
            .map(|()| page_cache::drop_from(&file, 0))
            .and_then(|()| folder::flush(&files.dir))
            .map_err(|error| StorageError::io(&files.dir, error))?;
        let newest = read(files, last)?;
        let (header, _) = header_of(files, last, &newest)?;
        if !header.is_complete {
            return Ok(false);
        }
        index.replay_start = header.replay_start;
        for number in header.replay_start..last {
            replay(files, &mut index, number, &read(files, number)?)?;
        }
        let end = replay(files, &mut index, last, &newest)?;
        if let Some((later, ..)) = later_batch(&newest, end, index.last_batch, header.salt) {
            let what = format!(
                "a batch is unreadable, although the batch at byte {later} proves that it had been flushed"
            );
            return Err(files.damaged(last, end as u64, &what));
        }
        Ok(true)
    }
}

pub(super) fn read(files: &Files, number: u64) -> Result<Vec<u8>, StorageError> {
    fs::read(files.path(number)).map_err(|error| files.error(number, 0, error))
}

pub(super) fn header_of<'a>(
    files: &Files,
    number: u64,
    bytes: &'a [u8],
) -> Result<(Header, Body<'a>), StorageError> {
    let read = || {
        let mut body = Body::of(bytes, number, 0)?;
        Some((
            body.header()
                .filter(|header| header.replay_start <= number)?,
            body,
        ))
    };
    read().ok_or_else(|| files.damaged(number, 0, "the header is unreadable"))
}

/// Applies the whole batches of a segment, and returns their end.
fn replay(
    files: &Files,
    index: &mut Index,
    number: u64,
    bytes: &[u8],
) -> Result<usize, StorageError> {
    let (header, mut body) = header_of(files, number, bytes)?;
    if number > index.replay_start && header.last_batch != index.last_batch {
        let end = index
            .segments
            .get(&(number - 1))
            .map_or(0, |before| before.end);
        return Err(files.damaged(
            number - 1,
            end,
            "a batch is unreadable, although the whole segment had been flushed",
        ));
    }
    index.last_batch = header.last_batch;
    let mut at = 0;
    loop {
        index
            .apply(number, at as u64, body)
            .ok_or_else(|| files.damaged(number, at as u64, "a record is malformed"))?;
        at += body.frame_bytes();
        let next = index.last_batch.wrapping_add(1);
        let Some(batch) = bytes
            .get(at..)
            .and_then(|rest| Body::of(rest, next, header.salt))
        else {
            return Ok(at);
        };
        body = batch;
        index.last_batch = next;
    }
}

/// The offset, number and body of the first whole batch from `end` on that is newer than
/// `last_batch`. Each batch is flushed before the next is written, so there is none after a torn
/// write.
pub(super) fn later_batch(
    bytes: &[u8],
    end: usize,
    last_batch: u64,
    salt: u64,
) -> Option<(usize, u64, Body<'_>)> {
    let possible = last_batch.saturating_add(1)
        ..=last_batch.saturating_add((bytes.len() / BLOCK_BYTES) as u64);
    (end..bytes.len()).step_by(BLOCK_BYTES).find_map(|at| {
        let number =
            Body::claimed_number(&bytes[at..]).filter(|number| possible.contains(number))?;
        Some((at, number, Body::of(&bytes[at..], number, salt)?))
    })
}
