//! Checks the files of a database other than its journals.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use lsm_tree::{AbstractTree, Config, SeqNo, SequenceNumberCounter};

use super::manifest::{self, Manifest};
use super::{KEYSPACES, disk, folder};
use crate::interface::error::StorageError;

/// The content of the file `version`.
const VERSION: &[u8] = b"FJL\x03";

/// The engine's own keyspace, which holds the names of the others.
pub(crate) fn catalog(dir: &Path) -> PathBuf {
    dir.join(KEYSPACES).join("0")
}

/// Checks a closed database for missing files and damaged manifests. The engine treats a directory
/// without `version` as new, and deletes a keyspace without `current`.
pub(super) fn check_complete(dir: &Path) -> Result<(), StorageError> {
    check_version(dir)?;
    Manifest::read(&catalog(dir))?.verify()?;
    for keyspace in keyspaces(dir)? {
        if let Err(error) = Manifest::read(&keyspace).and_then(|manifest| manifest.verify())
            && !is_deleted(dir, &keyspace)
        {
            return Err(error);
        }
    }
    // The engine needs this file, although it is empty.
    let lock = dir.join("lock");
    if !lock.exists() {
        File::create(&lock).map_err(|error| StorageError::io(&lock, error))?;
    }
    Ok(())
}

/// Writes the file `version` again if it is damaged, and returns that damage. The format of the
/// data directory determines its content.
pub(crate) fn repair_version(dir: &Path) -> Result<Option<StorageError>, StorageError> {
    match check_version(dir) {
        Err(damage)
            if damage.is_damage()
                && folder::replace_file(&dir.join("version"), VERSION).is_ok() =>
        {
            Ok(Some(damage))
        }
        checked => checked.map(|()| None),
    }
}

fn check_version(dir: &Path) -> Result<(), StorageError> {
    let path = dir.join("version");
    let found =
        disk::read(&path).map_err(|error| StorageError::unreadable(&path, "byte 0", error))?;
    if found.starts_with(VERSION) {
        return Ok(());
    }
    Err(StorageError::damaged(
        &path,
        "byte 0",
        "the engine's format version is missing or unknown",
    ))
}

/// Reads all manifests, tables and blob files of a closed database. Returns an error for each bad
/// one.
pub(crate) fn verify_all(dir: &Path) -> Vec<StorageError> {
    let mut found = Vec::new();
    for keyspace in keyspaces(dir).unwrap_or_default() {
        let errors = match manifest::listed_files(&keyspace) {
            Ok(files) => files
                .into_iter()
                .filter_map(|file| file.verify().err())
                .collect(),
            Err(error) => vec![error],
        };
        if !errors.is_empty() && !is_deleted(dir, &keyspace) {
            found.extend(errors);
        }
    }
    found
}

/// The folders of the keyspaces, without those whose creation was interrupted.
fn keyspaces(dir: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let folder = dir.join(KEYSPACES);
    let unreadable = |error| StorageError::unreadable(&folder, "its list of files", error);
    let mut found = Vec::new();
    for keyspace in fs::read_dir(&folder).map_err(unreadable)? {
        let keyspace = keyspace.map_err(unreadable)?.path();
        let has_tables =
            fs::read_dir(keyspace.join("tables")).is_ok_and(|mut tables| tables.next().is_some());
        if has_tables || keyspace.join(manifest::CURRENT).is_file() {
            found.push(keyspace);
        }
    }
    Ok(found)
}

/// Whether the catalog shows that a folder is the rest of a deleted keyspace. The engine removes the
/// name first and then the files, so a crash can leave any of them. It deletes those when it opens.
fn is_deleted(dir: &Path, keyspace: &Path) -> bool {
    let has_name = || {
        let id: u64 = keyspace
            .file_name()?
            .to_str()?
            .parse()
            .ok()
            .filter(|id| *id != 0)?;
        let catalog = catalog(dir);
        for file in manifest::listed_files(&catalog).ok()? {
            file.verify().ok()?;
        }
        let counter = SequenceNumberCounter::default;
        let tree = Config::new(catalog, counter(), counter()).open().ok()?;
        let key = [b"n".as_slice(), &id.to_be_bytes()].concat();
        tree.contains_key(key, SeqNo::MAX).ok()
    };
    has_name() == Some(false)
}
