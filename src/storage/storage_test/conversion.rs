//! Tests of the conversion of an older release's log. `cluster-tests/fixtures` has real ones.

use fjall::Keyspace;

use super::rebuild::start;
use super::references::message;
use super::*;
use crate::engine::record::{seal, seal_reference};
use crate::file_log::flushed_mark::FlushedMark;
use crate::identity::{IdentityFile, Stored};
use crate::migrate::engine_log::{BATCH_NUMBER_KEY, KEYSPACE, entry_key, purged_key, vote_key};
use crate::space::FREE_BYTES;

const ENTRIES: u64 = 14;
/// The entry that is in a file of its own.
const LARGE: u64 = 5;
const APPLIED: u64 = 11;

/// The entries of group 1. Together they take more than one batch of the copy.
pub(super) fn old_entries(first: u64) -> Vec<(u64, Bytes)> {
    (first..ENTRIES)
        .map(|index| (index, message(index, 100_000).into()))
        .collect()
}

fn purge_mark(through: u64) -> Vec<u8> {
    [&through.to_be_bytes()[..], b"marker"].concat()
}

/// Writes the directory of a crashed member with one batch per entry. Group 1 has a vote, and a
/// purge up to entry 1 that was interrupted. `change` can edit the database.
pub(super) fn old_directory(data: &Path, change: impl FnOnce(&Keyspace)) {
    let storage = open(data);
    storage.set_bootstrap_vote(Some(NODE)).unwrap();
    storage.set_cluster_id("c1", true).unwrap();
    storage.set_peer_names(vec!["node-2".into()]).unwrap();
    storage
        .state(1)
        .unwrap()
        .write(Vec::new(), APPLIED.to_be_bytes().to_vec())
        .unwrap();
    drop(storage);
    let file = IdentityFile::in_directory(data);
    file.write(&Stored {
        allows_wal: false,
        closed_at: None,
        ..file.read().unwrap().unwrap()
    })
    .unwrap();
    fs::remove_dir_all(data.join("wal")).unwrap();
    FlushedMark::create(data, ENTRIES).unwrap();

    let db = fjall::Database::builder(data.join("raft")).open().unwrap();
    let log = db.keyspace(KEYSPACE, Default::default).unwrap();
    for (key, value) in [
        (vote_key(1), b"vote".to_vec()),
        (purged_key(1), purge_mark(1)),
    ] {
        log.insert(key.as_slice(), seal(&key, &value)).unwrap();
    }
    for (index, entry) in old_entries(0) {
        let key = entry_key(1, index);
        let value = if index == LARGE {
            fs::create_dir(data.join("raft/segments")).unwrap();
            fs::write(data.join("raft/segments/1-0"), &entry).unwrap();
            let location = [0, 0, entry.len() as u64, xxhash_rust::xxh3::xxh3_64(&entry)];
            seal_reference(&key, &location.map(u64::to_be_bytes).concat())
        } else {
            seal(&key, &entry)
        };
        let mut batch = db.batch();
        batch.insert(&log, key.as_slice(), value);
        batch.insert(
            &log,
            BATCH_NUMBER_KEY,
            seal(BATCH_NUMBER_KEY, &(index + 1).to_be_bytes()),
        );
        batch.commit().unwrap();
    }
    change(&log);
    db.persist(fjall::PersistMode::SyncAll).unwrap();
}

pub(super) fn is_refused_by_older_releases(data: &Path) -> bool {
    fs::read_to_string(data.join("identity"))
        .unwrap()
        .starts_with("troupemq-data 2 ")
}

#[track_caller]
pub(super) fn assert_converted(data: &Path, expected: &[(u64, Bytes)]) {
    let storage = open(data);
    let log = storage.log(1).unwrap();
    assert!(all(&log) == expected && log.purged().unwrap().is_some());
    assert_eq!(log.vote().unwrap(), Some("vote".into()));
    assert!(is_refused_by_older_releases(data) && !data.join("raft").exists());
}

#[track_caller]
fn assert_unconverted(data: &Path) {
    assert!(
        !is_refused_by_older_releases(data)
            && data.join("raft").is_dir()
            && !data.join("wal").is_dir()
    );
}

fn check(data: &Path) -> check::Report {
    let scratch = tempfile::tempdir().unwrap();
    check::run(data, &[scratch.path().to_owned()]).unwrap()
}

/// Cuts the journal within its last batch.
fn tear_last_batch(data: &Path) {
    let path = data.join("raft/0.jnl");
    let bytes = fs::read(&path).unwrap();
    let chunks = bytes
        .chunks(4096)
        .rposition(|chunk| chunk != &[0; 4096][..chunk.len()])
        .unwrap()
        + 1;
    let end = bytes[..bytes.len().min(chunks * 4096)]
        .iter()
        .rposition(|byte| *byte != 0)
        .unwrap();
    fs::write(path, &bytes[..end]).unwrap();
}

#[test]
fn a_new_directory_has_only_the_write_ahead_log() {
    let dir = tempfile::tempdir().unwrap();
    let _storage = open(dir.path());
    assert!(dir.path().join("wal").is_dir() && !dir.path().join("raft").exists());
    assert!(is_refused_by_older_releases(dir.path()));
}

#[test]
fn a_check_leaves_an_old_log_and_a_start_converts_it_once() {
    let dir = tempfile::tempdir().unwrap();
    old_directory(dir.path(), |log| log.rotate_memtable_and_wait().unwrap());
    // The tables have this batch.
    tear_last_batch(dir.path());
    let report = check(dir.path());
    assert_eq!(
        (report.damage, report.groups[1].entries),
        (vec![], ENTRIES - 2)
    );
    assert_unconverted(dir.path());
    let storage = open(dir.path());
    let log = storage.log(1).unwrap();
    assert!(storage.votes_in(1) && log.purged().unwrap() == Some("marker".into()));
    append(&log, entries(ENTRIES..ENTRIES + 1)).unwrap();
    drop(storage);
    // A crash can undo a part of the deletion.
    fs::create_dir(dir.path().join("raft")).unwrap();
    assert_converted(
        dir.path(),
        &[old_entries(2), entries(ENTRIES..ENTRIES + 1)].concat(),
    );
}

#[test]
fn a_nearly_full_volume_gets_only_the_entries_that_the_state_lacks() {
    let dir = tempfile::tempdir().unwrap();
    old_directory(dir.path(), |_| {});
    FREE_BYTES.set(Some(600 * 1024));
    let error = start(dir.path()).err().unwrap().to_string();
    assert!(
        error.contains("needs 111 KiB more") && error.contains("free space"),
        "{error}"
    );
    assert_unconverted(dir.path());
    FREE_BYTES.set(Some(711 * 1024));
    start(dir.path()).unwrap();
    FREE_BYTES.set(None);
    assert_converted(dir.path(), &old_entries(APPLIED + 1));
}

#[test]
fn a_failed_conversion_deletes_its_copy() {
    let dir = tempfile::tempdir().unwrap();
    old_directory(dir.path(), |_| {});
    let obstacle = dir.path().join("identity.new");
    fs::create_dir(&obstacle).unwrap();
    assert!(matches!(try_open(dir.path()), Err(StorageError::Io { .. })));
    assert_unconverted(dir.path());
    fs::remove_dir(obstacle).unwrap();
    assert_converted(dir.path(), &old_entries(2));
}

#[test]
fn a_damaged_entry_is_named_and_prevents_the_conversion_only_if_the_state_lacks_it() {
    let cases: [(u64, &str, fn(&Keyspace, &[u8], &Path)); 5] = [
        (2, "missing", |log, key, _| log.remove(key).unwrap()),
        (APPLIED, "checksum", |log, key, _| {
            log.insert(key, seal(b"other", b"")).unwrap()
        }),
        (APPLIED + 1, "version", |log, key, _| {
            log.insert(key, b"nonsense").unwrap()
        }),
        (LARGE, "missing", |_, _, file| {
            fs::remove_file(file).unwrap()
        }),
        (LARGE, "checksum", |_, _, file| {
            fs::write(file, vec![0; 100_000]).unwrap()
        }),
    ];
    for (index, what, damage) in cases {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path();
        old_directory(data, |log| {
            damage(log, &entry_key(1, index), &data.join("raft/segments/1-0"))
        });
        let report = check(data);
        assert_eq!(report.groups[1].entries, ENTRIES - 3);
        for text in [
            report.damage.concat(),
            try_open(data).err().unwrap().to_string(),
        ] {
            assert!(
                text.contains(&format!("group 1 index {index}")) && text.contains(what),
                "{text}"
            );
        }
        assert_unconverted(data);
        assert_eq!(start(data).is_ok(), index <= APPLIED);
        if index <= APPLIED {
            assert_converted(data, &old_entries(APPLIED + 1));
        }
    }
}

#[test]
fn damage_within_the_journal_is_refused_with_its_place() {
    let dir = tempfile::tempdir().unwrap();
    old_directory(dir.path(), |_| {});
    let journal = fs::File::options()
        .write(true)
        .open(dir.path().join("raft/0.jnl"))
        .unwrap();
    std::os::unix::fs::FileExt::write_all_at(&journal, b"damage", 300).unwrap();
    let error = start(dir.path()).err().unwrap().to_string();
    assert!(error.contains("raft/0.jnl is damaged at byte "), "{error}");
    assert_unconverted(dir.path());
}

#[test]
fn a_torn_batch_costs_the_vote_only_if_it_was_acknowledged() {
    for was_acknowledged in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        old_directory(dir.path(), |_| {});
        tear_last_batch(dir.path());
        if was_acknowledged {
            let error = try_open(dir.path()).err().unwrap().to_string();
            assert!(error.contains("flushed up to batch 14"), "{error}");
        } else {
            FlushedMark::create(dir.path(), ENTRIES - 1).unwrap();
        }
        let storage = try_open_member(dir.path()).unwrap();
        assert_eq!(
            (storage.votes_in(1), storage.refills()),
            (!was_acknowledged, was_acknowledged.into())
        );
        drop(storage);
        assert_converted(dir.path(), old_entries(2).split_last().unwrap().1);
    }
}

#[test]
fn a_lost_purge_does_not_revive_entries_whose_files_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    old_directory(dir.path(), |_| {});
    let folder = dir.path().join("raft/segments");
    fs::write(folder.join("1.purged"), seal(&[0, 1], &purge_mark(LARGE))).unwrap();
    fs::remove_file(folder.join("1-0")).unwrap();
    assert_converted(dir.path(), &old_entries(LARGE + 1));
}
