//! Flushes folders. The name of a new or renamed file is durable only once its folder is flushed.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use fjall::{AbstractTree, Keyspace};

pub(crate) fn flush(folder: &Path) -> io::Result<()> {
    #[cfg(test)]
    crate::storage_test::names::record(folder);
    #[cfg(test)]
    crate::storage_test::power::before_sync(folder, crate::storage_test::power::Synced::Folder);
    File::open(folder)?.sync_all()
}

/// Replaces a file atomically, by renaming a synced temporary file. It is durable once its folder is
/// flushed.
pub(crate) fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(temporary, path)
}

/// Deletes a folder with its contents, if it exists.
pub(crate) fn remove(folder: &Path) -> io::Result<()> {
    fs::remove_dir_all(folder).or_else(|error| {
        if error.kind() == ErrorKind::NotFound {
            Ok(())
        } else {
            Err(error)
        }
    })
}

/// Flushes the folders above `path` on its file system, any of which may be new. Skips those that
/// this user cannot read.
pub(crate) fn flush_ancestors(path: &Path) -> io::Result<()> {
    let path = fs::canonicalize(path)?;
    let device = fs::metadata(&path)?.dev();
    let is_on_device =
        |folder: &&Path| fs::metadata(folder).is_ok_and(|found| found.dev() == device);
    path.ancestors()
        .skip(1)
        .take_while(is_on_device)
        .try_for_each(|folder| match flush(folder) {
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
                ) =>
            {
                Ok(())
            }
            flushed => flushed,
        })
}

/// Flushes the `blobs/` folders of a database, which lsm-tree 3.1 omits after it writes a blob
/// file.
///
/// The engine offers no hook between writing the file and referring to it, so this follows
/// afterwards. In between, the database depends on the file system storing a new file's name when
/// the file is flushed, as ext4, XFS and btrfs do.
#[derive(Default)]
pub(crate) struct BlobFolders {
    /// Each keyspace's version at its last flush. Every new blob file changes the version.
    flushed: HashMap<PathBuf, u64>,
}

impl BlobFolders {
    /// Flushes the folders that may have new files. `keyspaces` are all those of the database.
    pub(crate) fn flush(&mut self, keyspaces: &[Keyspace]) -> io::Result<()> {
        let mut flushed = HashMap::new();
        for keyspace in keyspaces {
            // Read first, so that a file that appears meanwhile belongs to a later version.
            let version = keyspace.tree.current_version().id();
            if keyspace.blob_file_count() > 0 && self.flushed.get(keyspace.path()) != Some(&version)
            {
                flush(&keyspace.path().join("blobs"))?;
            }
            flushed.insert(keyspace.path().to_owned(), version);
        }
        self.flushed = flushed;
        Ok(())
    }
}
