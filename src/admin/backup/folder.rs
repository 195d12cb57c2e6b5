//! The folder with a node's backup files. All methods block on the disk.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::error::BackupError;
use super::file::Archive;

const FOLDER_VARIABLE: &str = "HIVEMQ_BACKUP_FOLDER";
pub(super) const EXTENSION: &str = ".backup";
const ID_BYTES_MAX: usize = 128;

/// Whether the text can be a backup's id, and so part of a file name.
pub(super) fn is_id(text: &str) -> bool {
    text.len() <= ID_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

pub(super) struct Folder {
    path: PathBuf,
    /// Ends the names of this node's unfinished files. Nodes may share the folder.
    partial_suffix: String,
}

/// An unfinished file, which is deleted when this is dropped.
pub(super) struct Partial(PathBuf);

impl Drop for Partial {
    fn drop(&mut self) {
        // It is gone if it was kept, and the next start tries again otherwise.
        let _ = fs::remove_file(&self.0);
    }
}

impl Folder {
    /// Deletes the unfinished files of an earlier process. The folder is created on first use.
    pub(super) fn new(data: &Path, node: u64) -> Self {
        let configured =
            troupemq_config::process_env(FOLDER_VARIABLE).filter(|path| !path.is_empty());
        let path = configured.map_or_else(|| data.join("backup"), PathBuf::from);
        let folder = Self {
            path,
            partial_suffix: format!(".{node:016x}.partial"),
        };
        for name in folder
            .names()
            .filter(|name| name.ends_with(&folder.partial_suffix))
        {
            drop(Partial(folder.path.join(name)));
        }
        folder
    }

    pub(super) fn ids(&self) -> Vec<String> {
        self.names()
            .filter_map(|name| {
                name.strip_suffix(EXTENSION)
                    .filter(|id| is_id(id))
                    .map(str::to_owned)
            })
            .collect()
    }

    pub(super) fn file(&self, id: &str) -> io::Result<File> {
        File::open(self.path_of(id)?)
    }

    pub(super) fn open(&self, id: &str) -> Result<Archive, BackupError> {
        Archive::open(self.file(id)?)
    }

    /// Reads the whole file. One that is closed to this user, or is of another release, is not
    /// damaged.
    pub(super) fn is_damaged(&self, id: &str) -> bool {
        let verify = || {
            let file = self.file(id)?;
            // The page cache can hide a bad sector.
            #[cfg(target_os = "linux")]
            let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
            Archive::open(file)?.verify_checksum(|_| Ok(()))
        };
        match verify() {
            Ok(()) | Err(BackupError::OtherVersion { .. }) => false,
            Err(BackupError::Io(error)) => troupemq_storage::error::is_damage(&error),
            Err(error) => error.is_bad_file(),
        }
    }

    pub(super) fn is_writable(&self) -> bool {
        rustix::fs::access(&self.path, rustix::fs::Access::WRITE_OK).is_ok()
    }

    /// Creates a file that only this user can read, because it will hold all payloads.
    pub(super) fn create(&self) -> io::Result<(File, Partial)> {
        let path = self.path.join(format!(
            "{:016x}{}",
            rand::random::<u64>(),
            self.partial_suffix
        ));
        let create = || {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&self.path)?;
            File::options()
                .read(true)
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&path)
        };
        let advice = |error: io::Error| {
            io::Error::new(
                error.kind(),
                format!(
                    "cannot write to {}: {error}; {FOLDER_VARIABLE} names another folder",
                    self.path.display()
                ),
            )
        };
        Ok((create().map_err(advice)?, Partial(path)))
    }

    /// Gives a complete and flushed file its name.
    pub(super) fn keep(&self, partial: &Partial, id: &str) -> io::Result<()> {
        fs::rename(&partial.0, self.path_of(id)?)?;
        File::open(&self.path)?.sync_all()?;
        // The folder may be new. If its parent is closed to this user, it is not.
        match File::open(self.path.join("..")) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            parent => parent?.sync_all(),
        }
    }

    pub(super) fn delete(&self, id: &str) -> io::Result<()> {
        fs::remove_file(self.path_of(id)?)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn path_of(&self, id: &str) -> io::Result<PathBuf> {
        if is_id(id) {
            Ok(self.path.join(format!("{id}{EXTENSION}")))
        } else {
            Err(io::ErrorKind::NotFound.into())
        }
    }

    fn names(&self) -> impl Iterator<Item = String> + use<> {
        fs::read_dir(&self.path)
            .into_iter()
            .flatten()
            .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
    }
}

#[cfg(test)]
mod tests {
    use super::is_id;

    #[test]
    fn an_id_cannot_leave_the_folder() {
        assert!(is_id("20200506-081317") && is_id("before_1.2"));
        for text in [
            "",
            "..",
            "../a",
            "a/b",
            "a\\b",
            ".a",
            "a\0",
            "a\"",
            &"a".repeat(129),
        ] {
            assert!(!is_id(text), "{text}");
        }
    }
}
