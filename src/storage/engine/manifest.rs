//! Verifies a keyspace's manifest, which is the engine's list of its tables.
//!
//! The engine stores the manifest's checksum, but does not compare it. A wrong sequence number in a
//! manifest would make old records win over newer ones, and their own checksums would still match.
//!
//! The file `current` names the manifest `v<id>`, in little endian:
//!
//! ```text
//! id u64 | xxh3 of the manifest u128 | kind of checksum u8
//! ```

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_128;

use crate::interface::error::StorageError;

pub(super) const CURRENT: &str = "current";
/// The position of the checksum in `current`.
pub(super) const CHECKSUM_AT: usize = 8;

/// The current manifest of a closed keyspace.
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
}

fn parse_current(bytes: &[u8]) -> Option<(u64, u128)> {
    let (id, rest) = bytes.split_first_chunk::<CHECKSUM_AT>()?;
    Some((
        u64::from_le_bytes(*id),
        u128::from_le_bytes(*rest.first_chunk()?),
    ))
}

fn read(path: &Path) -> Result<Vec<u8>, StorageError> {
    fs::read(path).map_err(|error| match error.kind() {
        ErrorKind::NotFound => StorageError::damaged(path, "byte 0", "it is missing"),
        _ => StorageError::io(path, error),
    })
}
