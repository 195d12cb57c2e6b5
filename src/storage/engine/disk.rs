//! Reads files from the disk instead of the page cache, which can hide a bad sector for months.
//!
//! Direct I/O leaves the cache as it is, so a cached page can still repair its sector. Where the
//! file system has no direct I/O, these are ordinary reads.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::interface::error::is_damage;

/// The unit in which a disk fails, and the alignment of direct I/O.
pub(crate) const SECTOR_BYTES: usize = 4096;
/// A direct read can delay writes to its file, so it is short.
pub(crate) const READ_BYTES_MAX: usize = 256 * 1024;

pub(crate) struct DiskReader {
    file: File,
    offset: u64,
    buffer: Vec<u8>,
}

impl DiskReader {
    pub(crate) fn open(path: &Path, offset: u64) -> io::Result<Self> {
        let file = File::open(path)?;
        set_direct(&file, true);
        Ok(Self {
            file,
            offset,
            buffer: Vec::new(),
        })
    }

    /// Fills `into`, with zeros after the end of the file.
    fn read_padded(&mut self, offset: u64, mut into: &mut [u8]) -> io::Result<()> {
        self.offset = offset;
        while !into.is_empty() {
            match self.read(into)? {
                0 => break,
                len => into = &mut into[len..],
            }
        }
        into.fill(0);
        Ok(())
    }
}

impl Read for DiskReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let skipped = usize::try_from(self.offset % SECTOR_BYTES as u64).unwrap_or(0);
        let start = self.offset - skipped as u64;
        let len = (skipped + into.len())
            .next_multiple_of(SECTOR_BYTES)
            .min(READ_BYTES_MAX);
        if self.buffer.len() < len + SECTOR_BYTES {
            self.buffer = vec![0; len + SECTOR_BYTES];
        }
        let padding = self.buffer.as_ptr().addr().wrapping_neg() % SECTOR_BYTES;
        let aligned = &mut self.buffer[padding..padding + len];
        let read = match self.file.read_at(aligned, start) {
            // This file system needs another alignment.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                set_direct(&self.file, false);
                self.file.read_at(aligned, start)?
            }
            read => read?,
        };
        let len = read.saturating_sub(skipped).min(into.len());
        into[..len].copy_from_slice(&aligned[skipped..skipped + len]);
        self.offset += len as u64;
        Ok(len)
    }
}

#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
fn set_direct(file: &File, is_direct: bool) {
    #[cfg(target_os = "linux")]
    {
        let mut flags = rustix::fs::OFlags::empty();
        flags.set(rustix::fs::OFlags::DIRECT, is_direct);
        let _ = rustix::fs::fcntl_setfl(file, flags);
    }
}

/// Reads a small file.
pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(SECTOR_BYTES);
    DiskReader::open(path, 0)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Reads what is left of the bytes from `offset`, which is the start of a sector. Returns the
/// offsets of the unreadable sectors. Those come from the page cache, or else they are zeros, like
/// the bytes after the end of the file.
pub(crate) fn salvage(path: &Path, offset: u64, into: &mut [u8]) -> io::Result<Vec<u64>> {
    let mut reader = DiskReader::open(path, offset)?;
    let mut unreadable = Vec::new();
    if reader.read_padded(offset, into).is_ok() {
        return Ok(unreadable);
    }
    let cached = File::open(path)?;
    for (at, sector) in (offset..)
        .step_by(SECTOR_BYTES)
        .zip(into.chunks_mut(SECTOR_BYTES))
    {
        match reader.read_padded(at, sector) {
            Err(error) if is_damage(&error) => {
                unreadable.push(at);
                let len = cached.read_at(sector, at).unwrap_or(0);
                sector[len..].fill(0);
            }
            read => read?,
        }
    }
    Ok(unreadable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_need_no_alignment_and_end_with_the_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let written: Vec<u8> = (1..=251).cycle().take(READ_BYTES_MAX + 5000).collect();
        std::fs::write(file.path(), &written).unwrap();
        for offset in [0, 1, 4095, 4096, written.len() - 1, written.len()] {
            let mut bytes = Vec::new();
            let mut reader = DiskReader::open(file.path(), offset as u64).unwrap();
            reader.read_to_end(&mut bytes).unwrap();
            assert!(bytes == written[offset..], "from {offset}");
        }
        let mut padded = vec![9; written.len() + 10];
        assert!(salvage(file.path(), 0, &mut padded).unwrap().is_empty());
        assert!(padded == [written, vec![0; 10]].concat());
    }
}
