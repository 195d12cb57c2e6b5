//! Tests of log segments, blob files and journal resets.

use std::assert_matches;
use std::sync::atomic::AtomicBool;

use super::reclaim::noise;
use super::*;
use crate::engine::{journal_check, journal_reset, record};

const MIB: u64 = 1024 * 1024;

/// An entry of 256 KiB.
fn large(seed: u64) -> Bytes {
    noise(seed).repeat(8).into()
}

fn key(number: u64) -> Vec<u8> {
    number.to_be_bytes().to_vec()
}

fn full_volume() -> DiskSpace {
    DiskSpace::new(
        Volume {
            total_bytes: 64 * MIB,
            free_bytes: MIB,
        },
        None,
        Default::default(),
        &[],
    )
}

fn damage(data: &Path) -> String {
    let scratch = tempfile::tempdir().unwrap();
    check::run(data, &[scratch.path().to_owned()])
        .unwrap()
        .damage
        .join("\n")
}

fn largest_file(data: &Path, folder: &str) -> PathBuf {
    let found = files(data)
        .into_iter()
        .filter(|file| file.parent().unwrap().ends_with(folder));
    found
        .max_by_key(|file| fs::metadata(file).unwrap().len())
        .unwrap()
}

#[test]
fn large_entries_survive_truncation_and_restart_and_their_segments_go_with_the_purge() {
    let dir = tempfile::tempdir().unwrap();
    let segments = dir.path().join("wal");
    let mut expected: Vec<_> = (0..40)
        .map(|index| {
            (
                index,
                if index % 4 == 3 {
                    entry(index)
                } else {
                    large(index)
                },
            )
        })
        .collect();
    {
        let storage = open(dir.path());
        let log = storage.log(1).unwrap();
        append(&log, expected.clone()).unwrap();
        log.truncate_from(30).unwrap();
        expected.splice(30.., [(30, large(99))]);
        append(&log, expected[30..].to_vec()).unwrap();
        assert!(all(&log) == expected);
        let before = disk_bytes(&segments);
        log.purge_through(24, Bytes::from("marker")).unwrap();
        storage.compact_logs().unwrap();
        assert!(disk_bytes(&segments) < before - 3 * MIB);
    }
    assert_eq!(damage(dir.path()), "");
    let storage = open(dir.path());
    let log = storage.log(1).unwrap();
    assert!(all(&log) == expected[25..]);
    log.purge_through(30, Bytes::from("marker")).unwrap();
    storage.compact_logs().unwrap();
    assert!(disk_bytes(&segments) < 64 * 1024);
}

#[test]
fn damage_in_a_segment_or_a_blob_file_is_found() {
    let whole = tempfile::tempdir().unwrap();
    {
        let storage = open(whole.path());
        append(&storage.log(1).unwrap(), vec![(0, large(0)), (1, entry(1))]).unwrap();
        storage
            .state(1)
            .unwrap()
            .write(vec![(key(0), Some(large(1).to_vec()))], vec![1])
            .unwrap();
        storage.reclaim(&full_volume()).unwrap();
    }
    assert_eq!(damage(whole.path()), "");
    let faults: [fn(&Path, Vec<u8>); 3] = [
        |path, mut bytes| {
            bytes[5000] ^= 1;
            fs::write(path, bytes).unwrap();
        },
        |path, bytes| fs::write(path, &bytes[..5000]).unwrap(),
        |path, _| fs::remove_file(path).unwrap(),
    ];
    for (folder, database) in [("wal", "/wal"), ("blobs", "/state")] {
        for (number, fault) in faults.iter().enumerate() {
            let bad = tempfile::tempdir().unwrap();
            copy_directory(whole.path(), bad.path());
            let file = largest_file(bad.path(), folder);
            fault(&file, fs::read(&file).unwrap());
            let found = damage(bad.path());
            assert!(
                found.contains(database),
                "{folder}, fault {number}: {found}"
            );
        }
    }
}

#[test]
fn a_state_without_blob_files_is_migrated_whole() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));
    let expected: Vec<_> = (0..100)
        .map(|number| (key(number), noise(number)))
        .collect();
    {
        // Generation 1 of shard 0 gets the options of commit 5cd2421.
        let db = fjall::Database::builder(dir.path().join("state"))
            .open()
            .unwrap();
        let old = db.keyspace("shard-0-g1", Default::default).unwrap();
        let applied = (b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFapplied".to_vec(), vec![9]);
        for (key, value) in expected.iter().chain([&applied]) {
            old.insert(key.as_slice(), record::seal(key, value))
                .unwrap();
        }
        let group = 1_u16.to_be_bytes();
        db.keyspace("control", Default::default)
            .unwrap()
            .insert(group, record::seal(&group, &1_u64.to_be_bytes()))
            .unwrap();
    }
    for _ in 0..2 {
        let storage = open(dir.path());
        let state = storage.state(1).unwrap();
        assert!(records(&state) == expected && state.applied().unwrap() == Some(vec![9]));
        storage.reclaim(&full_volume()).unwrap();
        assert!(
            fs::metadata(largest_file(dir.path(), "blobs"))
                .unwrap()
                .len()
                > 3 * MIB
        );
    }
}

#[test]
fn deletions_that_are_being_written_during_a_compaction_are_reclaimed_by_the_next() {
    let dir = tempfile::tempdir().unwrap();
    let storage = Arc::new(open(dir.path()));
    let state = storage.state(1).unwrap();
    state
        .write(
            (0..32)
                .map(|number| (key(number), Some(large(number).to_vec())))
                .collect(),
            vec![1],
        )
        .unwrap();
    storage.reclaim(&full_volume()).unwrap();
    assert!(disk_bytes(&dir.path().join("state")) > 8 * MIB);
    let compacting = Arc::clone(&storage);
    storage
        .file_states()
        .before_next_write(move || compacting.reclaim(&full_volume()).unwrap());
    state
        .write((0..32).map(|number| (key(number), None)).collect(), vec![2])
        .unwrap();
    storage.reclaim(&full_volume()).unwrap();
    assert!(disk_bytes(&dir.path().join("state")) < MIB);
}

#[test]
fn journal_resets_free_the_space_and_lose_nothing_that_is_written_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = storage.log(1).unwrap();
    let state = storage.state(1).unwrap();
    let mut incoming = storage.state(2).unwrap().receive().unwrap();
    incoming.write(vec![pair("received", "before")]).unwrap();
    let is_done = AtomicBool::new(false);
    let count = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let numbers = (0..2000).take_while(|_| !is_done.load(Ordering::Relaxed));
            let written = numbers.map(|number| {
                append(&log, vec![(number, noise(number).into())]).unwrap();
                state
                    .write(vec![(key(number), Some(noise(number)))], key(number))
                    .unwrap();
                assert!(state.get(&key(number / 2)).unwrap() == Some(noise(number / 2)));
            });
            written.count() as u64
        });
        let is_reset = || journal_check::journals(&dir.path().join("state")).unwrap()[0].0 >= 2;
        while !(writer.is_finished() || is_reset()) {
            storage.reclaim(&full_volume()).unwrap();
        }
        is_done.store(true, Ordering::Relaxed);
        writer.join().unwrap()
    });
    incoming.make_current(vec![2]).unwrap();
    drop(incoming);
    storage.reclaim(&full_volume()).unwrap();
    assert!(journal_reset::journal_bytes(&dir.path().join("state")) < MIB / 4);
    drop((log, state, storage));
    let storage = open(dir.path());
    assert!(
        records(&storage.state(1).unwrap())
            == (0..count)
                .map(|number| (key(number), noise(number)))
                .collect::<Vec<_>>()
    );
    assert_eq!(all(&storage.log(1).unwrap()).len() as u64, count);
    assert_eq!(
        records(&storage.state(2).unwrap()),
        [pair("received", "before")]
    );
}

#[test]
fn the_journals_of_a_crashed_node_are_reset_before_a_start_on_a_full_volume() {
    let running = tempfile::tempdir().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let storage = open(running.path());
    append(&storage.log(1).unwrap(), entries(0..50)).unwrap();
    let state = storage.state(1).unwrap();
    state
        .write(
            vec![(key(0), Some(noise(0))), (key(1), Some(noise(1)))],
            vec![1],
        )
        .unwrap();
    state.write(vec![(key(0), None)], vec![2]).unwrap();
    copy_directory(running.path(), dir.path());
    let database = dir.path().join("state");
    journal_reset::reset_if_full(&database, file_state::PROOF, false, 0);
    assert_eq!(journal_reset::journal_bytes(&database), 0);
    let storage = open(dir.path());
    let state = storage.state(1).unwrap();
    assert!(records(&state) == [(key(1), noise(1))] && state.applied().unwrap() == Some(vec![2]));
    assert_eq!(all(&storage.log(1).unwrap()), entries(0..50));
}

#[test]
fn a_failed_background_write_ends_the_wait_and_stops_the_storage() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let changes = (0..16).map(|number| (key(number), Some(noise(number))));
    storage
        .state(1)
        .unwrap()
        .write(changes.collect(), vec![1])
        .unwrap();
    for keyspace in fs::read_dir(dir.path().join("state/keyspaces")).unwrap() {
        let keyspace = keyspace.unwrap().path();
        // The first one is the engine's own.
        if !keyspace.ends_with("0") {
            fs::remove_dir_all(keyspace.join("tables")).unwrap();
        }
    }
    assert_matches!(
        storage.reclaim(&full_volume()),
        Err(StorageError::Poisoned(_))
    );
    assert!(storage.flush_idle_memtables().is_err() && storage.stats().poisoned);
    assert!(storage.failure().unwrap().contains("start the node again"));
}
