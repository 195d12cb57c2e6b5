//! Closes the data directory to other users.
//!
//! Only the permissions of "others" are removed. The group keeps its own, because Kubernetes grants
//! access to a volume through `fsGroup`.

use std::fs::{self, Metadata, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use super::{ASIDE_PREFIX, LOCK_FILE, ballast, identity};
use crate::file_log::{self, flushed_mark};

const OTHERS: u32 = 0o007;
const STICKY: u32 = 0o1000;
/// Entries of a data directory that the storage does not create, but that do not make it shared.
const EXPECTED: [&str; 4] = ["log", "admin", "admin.sock", "lost+found"];

/// Makes the files that this process creates from now on inaccessible to other users. The storage
/// engine has no option for file modes, so this changes the umask. Call it before starting threads.
pub fn restrict_new_files() {
    use rustix::fs::Mode;
    let before = rustix::process::umask(Mode::RWXG | Mode::RWXO);
    rustix::process::umask(before | Mode::RWXO);
}

/// Restricts the node's files in `data`, and `data` itself unless it also holds other files.
/// Failures are logged and not returned, because some file systems have no modes.
pub(crate) fn restrict(data: &Path) {
    let mut is_shared = false;
    for entry in fs::read_dir(data).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if !is_storage(&name) {
            is_shared |= !EXPECTED.contains(&&*name);
        } else if let Ok(metadata) = entry.metadata()
            && !restrict_tree(&entry.path(), &metadata)
        {
            tracing::warn!(
                path = %entry.path().display(),
                "other users may read this data; run `chmod -R o-rwx` on it as its owner"
            );
        }
    }
    if let Ok(metadata) = fs::metadata(data)
        && !is_shared
        && metadata.mode() & STICKY == 0
    {
        // A volume's mount point often belongs to root. The data in it is protected either way.
        restrict_one(data, &metadata);
    }
}

fn is_storage(name: &str) -> bool {
    let names = [
        file_log::DIRECTORY,
        crate::wal::DIRECTORY,
        "state",
        identity::FILE_NAME,
        identity::COPY_NAME,
        flushed_mark::FILE_NAME,
        ballast::FILE_NAME,
    ];
    names.contains(&name)
        || [LOCK_FILE, crate::wal::SUMMARY_FILE].contains(&name)
        || name.starts_with(ASIDE_PREFIX)
}

/// Returns whether `path` is closed to others, which also protects everything below it.
fn restrict_tree(path: &Path, metadata: &Metadata) -> bool {
    // A link may lead to files that are not the node's.
    if metadata.is_symlink() {
        return true;
    }
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        if let Ok(metadata) = entry.metadata() {
            restrict_tree(&entry.path(), &metadata);
        }
    }
    restrict_one(path, metadata)
}

fn restrict_one(path: &Path, metadata: &Metadata) -> bool {
    // The node may depend on these permissions to reach a file that it does not own.
    let is_own = metadata.uid() == rustix::process::geteuid().as_raw();
    metadata.mode() & OTHERS == 0
        || (is_own
            && fs::set_permissions(
                path,
                Permissions::from_mode(metadata.mode() & 0o7777 & !OTHERS),
            )
            .is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o7777
    }

    fn create(path: &Path, mode: u32) {
        fs::create_dir_all(path).unwrap();
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn others_lose_access_and_the_group_keeps_it() {
        let dir = tempfile::tempdir().unwrap();
        let folders =
            ["", "raft", "raft/keyspaces", "set-aside-1"].map(|name| dir.path().join(name));
        folders.iter().for_each(|folder| create(folder, 0o2775));
        restrict(dir.path());
        assert_eq!(folders.map(|folder| mode(&folder)), [0o2770; 4]);
    }

    #[test]
    fn a_shared_directory_and_the_targets_of_links_keep_their_modes() {
        let dir = tempfile::tempdir().unwrap();
        let folders = ["", "photos", "state"].map(|name| dir.path().join(name));
        folders.iter().for_each(|folder| create(folder, 0o755));
        std::os::unix::fs::symlink(&folders[1], folders[2].join("link")).unwrap();
        restrict(dir.path());
        assert_eq!(folders.map(|folder| mode(&folder)), [0o755, 0o755, 0o750]);
    }
}
