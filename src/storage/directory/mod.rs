//! Creates the data directory and locks it for one process.

pub mod access;
pub(crate) mod ballast;
pub mod identity;
pub(crate) mod required_release;

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use crate::engine::folder;
use crate::file_log::{self, flushed_mark};
use crate::interface::error::StorageError;

pub(super) const LOCK_FILE: &str = "lock";
/// The start of the name of a folder with data that was set aside.
pub(super) const ASIDE_PREFIX: &str = "set-aside-";

/// The folders in which recoveries left old data.
pub(super) fn set_aside_folders(data: &Path) -> Vec<PathBuf> {
    let is_aside = |entry: &fs::DirEntry| {
        let time = entry
            .file_name()
            .to_str()
            .and_then(|name| name.strip_prefix(ASIDE_PREFIX)?.parse::<u64>().ok());
        time.is_some() && entry.file_type().is_ok_and(|kind| kind.is_dir())
    };
    fs::read_dir(data)
        .into_iter()
        .flatten()
        .flatten()
        .filter(is_aside)
        .map(|entry| entry.path())
        .collect()
}

pub(super) fn set_aside_bytes(data: &Path) -> u64 {
    set_aside_folders(data)
        .iter()
        .map(|folder| crate::interface::stats::disk_bytes(folder))
        .sum()
}

/// A directory locked by this process. The lock belongs to the open file, so the kernel releases it
/// however the process ends.
#[derive(Debug)]
pub(super) struct Directory {
    path: PathBuf,
    lock: File,
}

impl Directory {
    /// Creates the directory if needed and takes its lock.
    pub(super) fn claim(path: &Path) -> Result<Self, StorageError> {
        let io = |error| StorageError::io(path, error);
        if !path.join(identity::FILE_NAME).exists() {
            fs::create_dir_all(path).map_err(io)?;
            // A power loss could drop a new directory with its contents, whoever has created it.
            folder::flush_ancestors(path).map_err(io)?;
        }
        let lock_path = path.join(LOCK_FILE);
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(&lock_path)
            .map_err(io)?;
        let mut claimed = Self::lock(path, lock_path, lock)?;
        ballast::release_for_start(path);
        write_pid(&mut claimed.lock).map_err(io)?;
        Ok(claimed)
    }

    /// Locks an existing directory without writing to it.
    pub(super) fn inspect(path: &Path) -> Result<Self, StorageError> {
        let io = |error| StorageError::io(path, error);
        fs::read_dir(path).map_err(io)?;
        let lock_path = path.join(LOCK_FILE);
        let lock = match File::open(&lock_path) {
            Ok(lock) => lock,
            // No node has ever run here, so there is no process to exclude.
            Err(error) if error.kind() == ErrorKind::NotFound => File::open(path).map_err(io)?,
            Err(error) => return Err(io(error)),
        };
        Self::lock(path, lock_path, lock)
    }

    /// Like `inspect`, but fails if the directory holds no node data.
    pub(super) fn inspect_node(path: &Path) -> Result<Self, StorageError> {
        let directory = Self::inspect(path)?;
        let parts = [
            identity::FILE_NAME,
            file_log::DIRECTORY,
            crate::wal::DIRECTORY,
            "state",
            flushed_mark::FILE_NAME,
        ];
        if parts.iter().any(|part| path.join(part).exists()) {
            return Ok(directory);
        }
        Err(StorageError::NotANode {
            path: path.to_owned(),
        })
    }

    fn lock(path: &Path, lock_path: PathBuf, mut lock: File) -> Result<Self, StorageError> {
        match lock.try_lock() {
            Ok(()) => Ok(Self {
                path: path.to_owned(),
                lock,
            }),
            Err(TryLockError::WouldBlock) => {
                let mut pid = String::new();
                let pid = lock
                    .read_to_string(&mut pid)
                    .ok()
                    .map(|_| pid.trim().to_owned());
                let pid = pid
                    .filter(|pid| !pid.is_empty())
                    .unwrap_or_else(|| "unknown".into());
                Err(StorageError::Locked {
                    path: path.to_owned(),
                    lock: lock_path,
                    pid,
                })
            }
            Err(TryLockError::Error(error)) => Err(StorageError::io(path, error)),
        }
    }

    pub(super) fn raft(&self) -> PathBuf {
        self.path.join("raft")
    }

    pub(super) fn state(&self) -> PathBuf {
        self.path.join("state")
    }
}

impl Drop for Directory {
    /// Unlocks explicitly. A child process between fork and exec shares the open file, so just
    /// closing it would leave the directory locked until the exec.
    fn drop(&mut self) {
        if let Err(error) = self.lock.unlock() {
            tracing::warn!(
                path = %self.path.display(),
                %error,
                "cannot unlock the data directory; it stays locked until the process exits"
            );
        }
    }
}

/// Writing the pid also proves that the directory is writable.
fn write_pid(lock: &mut File) -> std::io::Result<()> {
    lock.set_len(0)?;
    lock.seek(SeekFrom::Start(0))?;
    writeln!(lock, "{}", std::process::id())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_in_use_is_refused_with_the_pid_of_its_user_and_free_after_it() {
        let dir = tempfile::tempdir().unwrap();
        let first = Directory::claim(dir.path()).unwrap();
        let error = Directory::claim(dir.path()).unwrap_err();
        let StorageError::Locked { pid, .. } = &error else {
            panic!("{error}")
        };
        assert_eq!(*pid, std::process::id().to_string());
        assert!(error.to_string().contains("--data"), "{error}");
        drop(first);
        Directory::claim(dir.path()).unwrap();
    }

    /// A child process holds such a copy between fork and exec.
    #[test]
    fn a_copy_of_the_open_file_in_another_process_does_not_keep_the_directory() {
        let dir = tempfile::tempdir().unwrap();
        let first = Directory::claim(dir.path()).unwrap();
        let copy = first.lock.try_clone().unwrap();
        drop(first);
        Directory::claim(dir.path()).unwrap();
        drop(copy);
    }

    #[test]
    fn a_path_that_cannot_be_a_directory_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, "x").unwrap();
        let error = Directory::claim(&file.join("data")).unwrap_err();
        assert!(error.to_string().contains("file/data"), "{error}");
    }
}
