//! Tests that the names of files and folders are flushed before the storage relies on them.

use std::collections::BTreeSet;

use super::*;
use crate::engine::BLOB_BYTES_MIN;

/// The paths that existed when their folder was flushed.
static FLUSHED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

pub(crate) fn record(folder: &Path) {
    FLUSHED.lock().unwrap().extend(listed(folder));
}

fn listed(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::canonicalize(folder)
        .and_then(fs::read_dir)
        .into_iter()
        .flatten()
        .flatten();
    entries.map(|entry| entry.path()).collect()
}

#[track_caller]
fn assert_flushed(paths: &[PathBuf]) {
    assert!(!paths.is_empty());
    let flushed = FLUSHED.lock().unwrap().clone();
    let lost: Vec<_> = paths
        .iter()
        .filter(|path| !flushed.contains(*path))
        .collect();
    assert!(lost.is_empty(), "a power cut could lose {lost:?}");
}

/// The blob files with content. The engine creates an empty one in each flush, and deletes it.
fn blob_files(data: &Path) -> Vec<PathBuf> {
    let files = listed(&data.join("state/keyspaces"))
        .into_iter()
        .flat_map(|keyspace| listed(&keyspace.join("blobs")));
    files
        .filter(|file| fs::metadata(file).is_ok_and(|found| found.len() > 0))
        .collect()
}

#[test]
fn a_new_data_directory_is_flushed_with_its_ancestors_and_keyspaces() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("a/b/data");
    // The log of the process may have created the directory.
    fs::create_dir_all(data.join("log")).unwrap();
    let _storage = open(&data);
    // No start relies on this file.
    fs::remove_file(data.join("log-summary")).unwrap();
    for folder in [
        "",
        "a",
        "a/b",
        "a/b/data",
        "a/b/data/wal",
        "a/b/data/state/keyspaces",
    ] {
        assert_flushed(&listed(&dir.path().join(folder)));
    }
}

#[test]
fn the_keyspace_of_a_snapshot_is_flushed_before_it_gets_records() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let _incoming = storage.state(1).unwrap().receive().unwrap();
    assert_flushed(&listed(&dir.path().join("state/keyspaces")));
}

#[test]
fn a_start_flushes_the_names_that_a_killed_process_left() {
    let first = tempfile::tempdir().unwrap();
    let second = tempfile::tempdir().unwrap();
    drop(open(first.path()));
    for path in listed(first.path()) {
        fs::rename(&path, second.path().join(path.file_name().unwrap())).unwrap();
    }
    let _storage = open(second.path());
    for folder in ["wal", "state", "state/keyspaces"] {
        assert_flushed(&listed(&second.path().join(folder)));
    }
}

#[test]
fn blob_files_are_flushed_before_the_log_may_be_purged_and_periodically() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let state = storage.state(1).unwrap();
    let flushes: [&dyn Fn(); 2] = [&|| state.flush().unwrap(), &|| {
        storage.flush_idle_memtables().unwrap()
    }];
    for (number, flush) in (1..).zip(flushes) {
        state
            .write(
                vec![(vec![number], Some(vec![number; BLOB_BYTES_MIN as usize]))],
                vec![number],
            )
            .unwrap();
        storage.file_states().flush_memtable(1);
        flush();
        assert_eq!(blob_files(dir.path()).len(), usize::from(number));
        assert_flushed(&blob_files(dir.path()));
    }
}
