//! Tests of the check of a running node's files, and of what counts as damage.

use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use rustix::io::Errno;

use super::rebuild::start;
use super::references::{key, message, store};
use super::*;

/// Returns the number of repairs, and the errors.
fn pass(storage: &Storage) -> (u64, Vec<StorageError>) {
    let mut check = storage.file_check().unwrap();
    let checked = check.step(storage, u64::MAX);
    assert!(check.is_done());
    (checked.repaired, checked.errors)
}

fn write(storage: &Storage, key: &str, len: usize) {
    let changes = vec![(key.into(), Some(vec![7; len]))];
    storage
        .state(2)
        .unwrap()
        .write(changes, Vec::new())
        .unwrap();
}

/// Group 1 has a message in a segment. Group 2 has records in a table of several blocks, in a blob
/// file and in the journal. Also returns the folder of group 2.
fn filled(data: &Path) -> (Storage, PathBuf) {
    let storage = start(data).unwrap();
    store(&storage, 0, &[(key(0, 0), message(0, 1000))]);
    (0..8).for_each(|number| write(&storage, &format!("key {number}"), 3_000));
    write(&storage, "large", 10_000);
    storage.file_states().flush_memtable(2);
    write(&storage, "last", 100);
    let blob = files(data)
        .into_iter()
        .find(|path| path.parent().unwrap().ends_with("blobs"))
        .unwrap();
    (storage, blob.ancestors().nth(2).unwrap().to_owned())
}

fn overwrite(path: &Path, at: u64, bytes: &[u8]) {
    let file = fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(bytes, at).unwrap();
}

#[test]
fn a_failed_read_is_damage_unless_it_concerns_permissions_or_resources() {
    let is_damage = |errno: Errno| {
        StorageError::unreadable("file".as_ref(), "byte 0", errno.into()).is_damage()
    };
    for errno in [Errno::IO, Errno::NOENT, Errno::BADMSG, Errno::INVAL] {
        assert!(is_damage(errno), "{errno}");
    }
    for errno in [
        Errno::ACCESS,
        Errno::PERM,
        Errno::ROFS,
        Errno::MFILE,
        Errno::NOMEM,
        Errno::NOSPC,
    ] {
        assert!(!is_damage(errno), "{errno}");
    }
}

#[test]
fn the_check_repairs_or_reports_each_file_that_a_start_needs() {
    type Change = fn(&Path);
    let changes: [Change; 2] = [
        |path| overwrite(path, 0, b"xxxx"),
        |path| fs::remove_file(path).unwrap(),
    ];
    for (name, is_repaired) in [
        ("identity", true),
        ("identity-copy", true),
        ("log-summary", true),
        ("state/0.jnl", true),
        ("flushed", false),
        ("state/version", true),
        ("state/keyspaces/0/current", false),
        ("current", false),
        ("tables", false),
        ("blobs", false),
    ] {
        for change in changes {
            let dir = tempfile::tempdir().unwrap();
            let (storage, keyspace) = filled(dir.path());
            // The worker takes its jobs in order, so it is then done with the files of group 2.
            for _ in 0..2 {
                storage
                    .state(3)
                    .unwrap()
                    .write(Vec::new(), Vec::new())
                    .unwrap();
                storage.file_states().flush_memtable(3);
            }
            let all = files(dir.path());
            let is_meant = |path: &&PathBuf| {
                **path == dir.path().join(name) || path.starts_with(keyspace.join(name))
            };
            change(all.iter().find(is_meant).unwrap());
            let (repaired, errors) = pass(&storage);
            if is_repaired {
                assert_eq!((repaired, errors.len()), (1, 0), "{name}: {errors:?}");
                assert_eq!(pass(&storage).0, 0, "{name}");
                drop(storage);
                assert_eq!(
                    records(&open(dir.path()).state(2).unwrap()).len(),
                    10,
                    "{name}"
                );
            } else {
                assert!(
                    matches!(&errors[..], [error] if error.is_damage()),
                    "{name}: {errors:?}"
                );
            }
        }
    }
}

#[test]
fn the_check_replaces_a_journal_whose_first_sequence_number_is_too_low() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, _) = filled(dir.path());
    assert!(storage.file_states().replace_journals().unwrap());
    write(&storage, "first", 100);
    write(&storage, "second", 100);
    assert_eq!(pass(&storage).0, 0);
    overwrite(&dir.path().join("state/1.jnl"), 5, &[0]);
    let (repaired, errors) = pass(&storage);
    assert_eq!((repaired, errors.len()), (1, 0), "{errors:?}");
    drop(storage);
    assert_eq!(records(&open(dir.path()).state(2).unwrap()).len(), 12);
}

#[test]
fn a_start_corrects_the_version_file_and_the_highest_bit_of_a_sequence_number() {
    let changes: [fn(&Path); 3] = [
        |state| fs::write(state.join("version"), "").unwrap(),
        |state| fs::remove_file(state.join("version")).unwrap(),
        |state| {
            let path = state.join("0.jnl");
            let bytes = fs::read(&path).unwrap();
            // Batches begin with 1 and end with the magic. The journal's rest is preallocated.
            let mut windows = bytes[..bytes.len().min(100_000)].windows(5);
            let last_batch = windows.rposition(|it| it == b"FJL\x03\x01").unwrap() as u64 + 4;
            overwrite(&path, last_batch + 12, &[0x80]);
        },
    ];
    for change in changes {
        let dir = tempfile::tempdir().unwrap();
        drop(filled(dir.path()));
        change(&dir.path().join("state"));
        let storage = start(dir.path()).unwrap();
        write(&storage, "later", 100);
        assert_eq!(records(&storage.state(2).unwrap()).len(), 11);
    }
}

#[test]
fn a_refused_start_names_the_table_or_blob_file() {
    let changes: [fn(&Path); 2] = [
        |path| fs::write(path, "short").unwrap(),
        |path| fs::remove_file(path).unwrap(),
    ];
    for folder in ["tables", "blobs"] {
        for change in changes {
            let dir = tempfile::tempdir().unwrap();
            let (_, keyspace) = filled(dir.path());
            let folder = keyspace.join(folder);
            files(&folder).iter().for_each(|path| change(path));
            let error = try_open(dir.path()).err().unwrap();
            assert!(
                matches!(&error, StorageError::Damaged { file, .. } if file.starts_with(&folder)),
                "{error}"
            );
        }
    }
}

#[test]
fn a_damaged_segment_is_retired_so_that_no_start_replays_it() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, _) = filled(dir.path());
    overwrite(files(&dir.path().join("wal")).last().unwrap(), 0, b"xxxx");
    assert!(pass(&storage).0 == 1 && storage.needs_purge());
    storage.compact_logs().unwrap();
    assert_eq!(pass(&storage).0, 0);
    drop(storage);
    assert_eq!(all(&open(dir.path()).log(1).unwrap()).len(), 1);
}

#[test]
fn writes_compactions_and_resets_during_the_check_are_no_damage() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, _) = filled(dir.path());
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for index in 1..=100 {
                store(&storage, index, &[(key(0, index), message(index, 1000))]);
                write(&storage, "large", 100_000);
                if index % 10 == 0 {
                    storage
                        .log(1)
                        .unwrap()
                        .purge_through(index, "mark".into())
                        .unwrap();
                    storage.reclaim(&references::full_volume()).unwrap();
                }
            }
        });
        while !writer.is_finished() {
            let (repaired, errors) = pass(&storage);
            assert!(repaired == 0 && errors.is_empty(), "{repaired} {errors:?}");
        }
    });
}

#[test]
fn a_flipped_bit_in_a_table_is_corrected_only_after_a_read_has_failed() {
    type Read = fn(&Storage);
    let reads: [Read; 3] = [
        |storage| assert_eq!(records(&storage.state(2).unwrap()).len(), 10),
        |storage| assert_eq!(pass(storage).0, 1),
        |storage| {
            storage.state(2).unwrap().get(b"key 2").unwrap_err();
            storage.quarantine_found_damage().unwrap();
            assert!(storage.restart_reason().unwrap().contains("flipped bit"));
        },
    ];
    let dir = tempfile::tempdir().unwrap();
    let (_, keyspace) = filled(dir.path());
    let table = files(&keyspace.join("tables")).remove(0);
    for read in reads {
        overwrite(&table, 7_000, &[6]);
        let storage = start(dir.path()).unwrap();
        assert_eq!(fs::read(&table).unwrap()[7_000], 6);
        read(&storage);
        assert_eq!(fs::read(&table).unwrap()[7_000], 7);
    }
}

#[test]
fn the_rest_of_a_keyspace_whose_deletion_was_interrupted_is_no_damage() {
    for removed in ["current", "v"] {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let rest = dir.path().join("rest");
        let (_, keyspace) = filled(&data);
        copy_directory(&keyspace, &rest);
        for path in files(&rest) {
            if path
                .file_name()
                .unwrap()
                .to_str()
                .unwrap()
                .starts_with(removed)
            {
                fs::remove_file(path).unwrap();
            }
        }
        let storage = open(&data);
        storage
            .state(2)
            .unwrap()
            .receive()
            .unwrap()
            .make_current(vec![9])
            .unwrap();
        drop(storage);
        drop(open(&data));
        fs::rename(&rest, &keyspace).unwrap();
        let report = check::run(&data, &[dir.path().to_owned()]).unwrap();
        assert_eq!(report.damage, Vec::<String>::new());
        assert_eq!(
            open(&data).state(2).unwrap().applied().unwrap(),
            Some(vec![9])
        );
        assert!(!keyspace.exists());
    }
}

#[test]
fn a_sealed_journal_is_not_kept_for_a_quiet_group() {
    let dir = tempfile::tempdir().unwrap();
    // A start cuts the journal's unused end. The engine itself flushes for a journal of full length.
    drop(filled(dir.path()));
    let storage = start(dir.path()).unwrap();
    (0..65).for_each(|_| write(&storage, "large", 1_000_000));
    storage.file_states().flush_memtable(2);
    // The engine's worker seals and deletes the journal, and a node reclaims several times per second.
    let began = Instant::now();
    while dir.path().join("state/0.jnl").exists() {
        assert!(began.elapsed() < Duration::from_secs(30), "0.jnl is kept");
        storage.file_states().reclaim(None).unwrap();
        engine::poll();
    }
}
