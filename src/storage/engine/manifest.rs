//! Verifies a keyspace's manifest, which is the engine's list of its tables and blob files, and the
//! files in that list.
//!
//! The engine stores the manifest's checksum, but does not compare it. A wrong sequence number in a
//! manifest would make old records win over newer ones, and their own checksums would still match.
//!
//! The file `current` names the manifest `v<id>`. All numbers are in little endian.
//!
//! ```text
//! current:    id u64 | xxh3 of the manifest u128 | kind of checksum u8
//! manifest:   sections | contents | trailer, which ends with: offset of the contents u64 | length u64
//! contents:   "TOC!" | count u32 | for each section: offset u64 | length u64 | name length u16 | name
//! tables:     levels u8 | for each: runs u8 | for each: count u32 | for each: file | seqno u64
//! blob_files: count u32 | for each: file
//! file:       id u64 | kind of checksum u8 | xxh3 of the whole file u128
//! ```

use std::io::Read;
use std::path::{Path, PathBuf};

use bytes::Buf;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::disk::{self, DiskReader, READ_BYTES_MAX};
use crate::interface::error::StorageError;

pub(super) const CURRENT: &str = "current";
/// The position of the checksum in `current`.
pub(super) const CHECKSUM_AT: usize = 8;

/// The current manifest of a keyspace.
pub(super) struct Manifest {
    pub(super) path: PathBuf,
    pub(super) bytes: Vec<u8>,
    /// As stored in `current`.
    pub(super) checksum: u128,
}

impl Manifest {
    pub(super) fn read(keyspace: &Path) -> Result<Self, StorageError> {
        let current = keyspace.join(CURRENT);
        let (id, checksum) = parse_current(&read(&current)?)
            .ok_or_else(|| StorageError::damaged(&current, "byte 0", "it is too short"))?;
        let path = keyspace.join(format!("v{id}"));
        Ok(Self {
            bytes: read(&path)?,
            path,
            checksum,
        })
    }

    pub(super) fn verify(&self) -> Result<(), StorageError> {
        if xxh3_128(&self.bytes) == self.checksum {
            return Ok(());
        }
        Err(StorageError::damaged(
            &self.path,
            "byte 0",
            "it does not match the checksum in the file `current`",
        ))
    }

    fn section(&self, wanted: &[u8]) -> Option<&[u8]> {
        let from = |offset: u64| self.bytes.get(usize::try_from(offset).ok()?..);
        let offset = u64::from_le_bytes(*self.bytes.last_chunk::<16>()?.first_chunk()?);
        let mut contents = from(offset)?.strip_prefix(b"TOC!")?;
        for _ in 0..contents.try_get_u32_le().ok()? {
            let offset = contents.try_get_u64_le().ok()?;
            let len = usize::try_from(contents.try_get_u64_le().ok()?).ok()?;
            let name_len = usize::from(contents.try_get_u16_le().ok()?);
            if contents.split_off(..name_len)? == wanted {
                return from(offset)?.get(..len);
            }
        }
        None
    }

    fn files(&self) -> Option<Vec<ListedFile>> {
        let file = |folder: &str, bytes: &mut &[u8]| {
            let id = bytes.try_get_u64_le().ok()?;
            bytes.try_get_u8().ok()?;
            Some(ListedFile {
                path: self.path.with_file_name(folder).join(id.to_string()),
                checksum: bytes.try_get_u128_le().ok()?,
                offset: 0,
                hasher: None,
            })
        };
        let mut files = Vec::new();
        let mut tables = self.section(b"tables")?;
        for _level in 0..tables.try_get_u8().ok()? {
            for _run in 0..tables.try_get_u8().ok()? {
                for _ in 0..tables.try_get_u32_le().ok()? {
                    files.push(file("tables", &mut tables)?);
                    tables.try_get_u64_le().ok()?;
                }
            }
        }
        let mut blobs = self.section(b"blob_files")?;
        for _ in 0..blobs.try_get_u32_le().ok()? {
            files.push(file("blobs", &mut blobs)?);
        }
        Some(files)
    }
}

/// Verifies the manifest of a keyspace, which may be open, and returns the files that it lists.
pub(crate) fn listed_files(keyspace: &Path) -> Result<Vec<ListedFile>, StorageError> {
    let current = || disk::read(&keyspace.join(CURRENT)).ok();
    let manifest = loop {
        let before = current();
        match Manifest::read(keyspace) {
            // The engine has replaced the manifest meanwhile.
            Err(_) if current() != before => {}
            read => break read?,
        }
    };
    manifest.verify()?;
    manifest.files().ok_or_else(|| {
        StorageError::Engine(format!("{} has an unknown layout", manifest.path.display()))
    })
}

/// A table or blob file, and how far it is verified.
pub(crate) struct ListedFile {
    pub(crate) path: PathBuf,
    checksum: u128,
    offset: u64,
    hasher: Option<Box<Xxh3>>,
}

impl ListedFile {
    /// Reads the next part from the disk. Returns its length, which is 0 once the file is verified.
    pub(crate) fn verify_next(&mut self) -> Result<u64, StorageError> {
        let mut bytes = vec![0; READ_BYTES_MAX];
        let len = DiskReader::open(&self.path, self.offset)
            .and_then(|mut reader| reader.read(&mut bytes))
            .map_err(|error| {
                StorageError::unreadable(&self.path, format!("byte {}", self.offset), error)
            })?;
        let hasher = self.hasher.get_or_insert_default();
        hasher.update(&bytes[..len]);
        self.offset += len as u64;
        if len == 0 && hasher.digest128() != self.checksum {
            return Err(StorageError::damaged(
                &self.path,
                "an unknown byte",
                "it does not match the checksum in its manifest",
            ));
        }
        Ok(len as u64)
    }

    pub(crate) fn verify(mut self) -> Result<(), StorageError> {
        while self.verify_next()? > 0 {}
        Ok(())
    }
}

fn parse_current(bytes: &[u8]) -> Option<(u64, u128)> {
    let (id, rest) = bytes.split_first_chunk::<CHECKSUM_AT>()?;
    Some((
        u64::from_le_bytes(*id),
        u128::from_le_bytes(*rest.first_chunk()?),
    ))
}

fn read(path: &Path) -> Result<Vec<u8>, StorageError> {
    disk::read(path).map_err(|error| StorageError::unreadable(path, "byte 0", error))
}

/// Reads `data` as `current` and as a manifest, without its checksum.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn fuzz_manifest(data: &[u8]) {
    let _ = parse_current(data);
    let manifest = Manifest {
        path: PathBuf::from("keyspace/v1"),
        bytes: data.to_vec(),
        checksum: 0,
    };
    assert!(
        manifest
            .files()
            .is_none_or(|files| files.len() < data.len())
    );
}
