//! A scratch copy of a data directory.
//!
//! The engine writes to any directory that it opens, so data that must not change is opened as a
//! copy. Tables, blob files and log segments are never modified by that, and are linked. All other
//! files are copied.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, symlink};
use std::path::{Path, PathBuf};

use crate::engine::{disk, journal_reset};
use crate::file_log;
use crate::interface::error::StorageError;
use crate::interface::space::fits;
use crate::migrate::log_segments;
use crate::wal;

/// Space for the files of the scratch copy other than the journals.
const SCRATCH_EXTRA_BYTES: u64 = 2 * 1024 * 1024;
const COPY_BYTES: usize = 64 * 1024;

/// The scratch copy, which is removed on drop.
pub(crate) struct ScratchCopy {
    pub(crate) path: PathBuf,
    /// The bad sectors of the copied files, each with its offset.
    pub(crate) unreadable: Vec<(PathBuf, u64)>,
}

impl ScratchCopy {
    /// Creates the folder `name` in the first of `candidates` that has space for it.
    pub(crate) fn make(
        of: &Path,
        candidates: &[PathBuf],
        name: &str,
    ) -> Result<Self, StorageError> {
        let mut parts = vec![file_log::DIRECTORY, wal::DIRECTORY];
        parts.retain(|part| of.join(part).exists());
        parts.push("state");
        let journal_bytes: u64 = parts
            .iter()
            .map(|part| journal_reset::journal_bytes(&of.join(part)))
            .sum();
        let needed_bytes = journal_bytes + SCRATCH_EXTRA_BYTES;
        let original = std::path::absolute(of).map_err(|error| StorageError::io(of, error))?;
        let copy_to = |place: &Path| {
            if !fits(place, needed_bytes) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            DirBuilder::new().mode(0o700).create(place.join(name))?;
            let mut copy = Self {
                path: place.join(name),
                unreadable: Vec::new(),
            };
            for part in &parts {
                let unreadable = copy_folder(&original.join(part), &copy.path.join(part), true)?;
                copy.unreadable.extend(unreadable);
            }
            // A missing summary only makes damage in the log more serious.
            let _ = fs::copy(
                original.join(wal::SUMMARY_FILE),
                copy.path.join(wal::SUMMARY_FILE),
            );
            Ok::<_, io::Error>(copy)
        };
        let mut failures = String::new();
        for place in candidates {
            match copy_to(place) {
                Ok(copy) => return Ok(copy),
                Err(error) => failures.push_str(&format!("{}: {error}; ", place.display())),
            }
        }
        let needed_mib = needed_bytes.div_ceil(1024 * 1024) + 1;
        Err(StorageError::Engine(format!(
            "cannot make a scratch copy of the journals: {failures}set TMPDIR to a directory with {needed_mib} MiB free"
        )))
    }
}

impl Drop for ScratchCopy {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            tracing::warn!(
                path = %self.path.display(),
                %error,
                "cannot remove the scratch copy of the data directory"
            );
        }
    }
}

/// Copies a folder, and links its immutable files if `may_link`. A missing source is left for the
/// check to report. Returns `ScratchCopy::unreadable`.
pub(crate) fn copy_folder(
    from: &Path,
    to: &Path,
    may_link: bool,
) -> io::Result<Vec<(PathBuf, u64)>> {
    let mut unreadable = Vec::new();
    fs::create_dir(to)?;
    let entries = match fs::read_dir(from) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(unreadable),
        Err(error) => return Err(error),
    };
    let links = may_link
        && ["tables", "blobs", log_segments::DIRECTORY, wal::DIRECTORY]
            .iter()
            .any(|name| from.ends_with(name));
    for entry in entries {
        let entry = entry?;
        let from = entry.path();
        let to = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            unreadable.extend(copy_folder(&from, &to, may_link)?);
        } else if !links || symlink(&from, &to).is_err() {
            unreadable.extend(
                copy_sparse(&from, &to)?
                    .into_iter()
                    .map(|at| (to.clone(), at)),
            );
        }
    }
    Ok(unreadable)
}

/// Copies a file without writing runs of zeros, which make up most of a preallocated journal.
/// Returns the offsets of its bad sectors.
fn copy_sparse(from: &Path, to: &Path) -> io::Result<Vec<u64>> {
    static ZEROS: [u8; COPY_BYTES] = [0; COPY_BYTES];
    let len = from.metadata()?.len();
    let to = File::create_new(to)?;
    let mut buffer = vec![0; COPY_BYTES];
    let mut unreadable = Vec::new();
    for offset in (0..len).step_by(COPY_BYTES) {
        let rest = usize::try_from(len - offset).unwrap_or(COPY_BYTES);
        let chunk = &mut buffer[..rest.min(COPY_BYTES)];
        unreadable.extend(disk::salvage(from, offset, chunk)?);
        if *chunk != ZEROS[..chunk.len()] {
            to.write_all_at(chunk, offset)?;
        }
    }
    to.set_len(len)?;
    Ok(unreadable)
}
