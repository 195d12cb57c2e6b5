//! Tests that damage on disk is detected and located.

use std::assert_matches;

use super::*;
use crate::file_log::flushed_mark;

/// Group 1 has 60 entries and a vote, group 2's state 60 records in its journal.
fn filled(dir: &Path) {
    let storage = open(dir);
    let log = storage.log(1).unwrap();
    let state = storage.state(2).unwrap();
    log.save_vote(Bytes::from("vote")).unwrap();
    for index in 0..60 {
        append(&log, entries(index..index + 1)).unwrap();
        state
            .write(
                vec![(format!("key {index:02}").into_bytes(), Some(vec![7; 20]))],
                vec![1],
            )
            .unwrap();
    }
    state.flush().unwrap();
}

/// Whether all data from `filled` is present. `Err` means that the directory was refused.
fn is_complete(dir: &Path) -> Result<bool, StorageError> {
    let storage = try_open(dir)?;
    let log = storage.log(1)?;
    let state = storage.state(2)?;
    let mut found = 0;
    state.load(&mut |_, value| {
        found += usize::from(value == [7; 20]);
        Ok(())
    })?;
    let whole =
        log.read(0..=u64::MAX)? == entries(0..60) && log.vote()? == Some(Bytes::from("vote"));
    Ok(whole && found == 60 && state.applied()? == Some(vec![1]))
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 0x20;
    fs::write(path, bytes).unwrap();
}

/// A running database's directory: not closed.
fn crashed(to: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = storage.log(1).unwrap();
    for index in 0..60 {
        append(&log, entries(index..index + 1)).unwrap();
    }
    copy_directory(dir.path(), to);
}

fn newest_segment(dir: &Path) -> (PathBuf, usize) {
    let path = files(&dir.join("wal")).pop().unwrap();
    let bytes = fs::read(&path).unwrap();
    let len = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    (path, len)
}

/// The file `flushed` shows that the last batch was acknowledged. Otherwise its loss would be a
/// torn write.
#[test]
fn after_a_crash_a_cut_log_tail_is_refused_where_it_was_reported_and_cut_off_where_it_was_not() {
    let dir = tempfile::tempdir().unwrap();
    let whole = dir.path().join("whole");
    let cut = dir.path().join("cut");
    crashed(&whole);
    let (_, len) = newest_segment(&whole);
    let flushed = flushed_mark::FlushedMark::read(&whole).unwrap().unwrap();
    for by in [1, 5, 20, 60, 5_000, len - 4096] {
        copy_directory(&whole, &cut);
        let (path, _) = newest_segment(&cut);
        fs::File::options()
            .write(true)
            .open(path)
            .unwrap()
            .set_len((len - by) as u64)
            .unwrap();
        for _ in 0..2 {
            let error = try_open(&cut)
                .err()
                .unwrap_or_else(|| panic!("cut by {by} is not noticed"));
            assert!(
                matches!(error, StorageError::Damaged { .. }),
                "cut by {by}: {error}"
            );
            let text = error.to_string();
            assert!(
                text.contains(&format!("flushed up to batch {flushed}"))
                    && text.contains("storage recover"),
                "{text}"
            );
        }
        if by < 100 {
            drop(flushed_mark::FlushedMark::create(&cut, flushed - 1).unwrap());
            assert_eq!(
                all(&open(&cut).log(1).unwrap()),
                entries(0..59),
                "cut by {by}"
            );
        }
        fs::remove_dir_all(&cut).unwrap();
    }
}

/// A directory that a version without the file `flushed` wrote.
#[test]
fn a_directory_without_a_mark_is_taken_and_gets_one() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path());
    let file = identity::IdentityFile::in_directory(dir.path());
    let stored = file.read().unwrap().unwrap();
    file.write(&identity::Stored {
        marked: false,
        ..stored
    })
    .unwrap();
    fs::remove_file(dir.path().join("flushed")).unwrap();
    assert!(is_complete(dir.path()).unwrap());
    fs::remove_file(dir.path().join("flushed")).unwrap();
    let error = try_open(dir.path()).err().unwrap().to_string();
    assert!(
        error.contains("flushed is damaged") && error.contains("missing"),
        "{error}"
    );
}

#[test]
fn after_a_crash_damage_before_the_last_batch_is_refused_with_file_and_place_named() {
    let dir = tempfile::tempdir().unwrap();
    let whole = dir.path().join("whole");
    let bad = dir.path().join("bad");
    crashed(&whole);
    let (_, len) = newest_segment(&whole);
    // Each batch takes one block, so this hits another byte of each.
    for at in (0..len).step_by(4096 + 1).take(40) {
        copy_directory(&whole, &bad);
        flip(&newest_segment(&bad).0, at);
        let error = try_open(&bad)
            .err()
            .unwrap_or_else(|| panic!("byte {at} not found"));
        assert!(matches!(error, StorageError::Damaged { .. }), "{error}");
        let text = error.to_string();
        assert!(text.contains(".seg is damaged at byte "), "{text}");
        fs::remove_dir_all(&bad).unwrap();
    }
}

#[test]
fn a_closed_directory_with_a_cut_or_damaged_journal_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let whole = dir.path().join("whole");
    let bad = dir.path().join("bad");
    filled(&whole);
    assert!(is_complete(&whole).unwrap());
    for (file, part) in [
        ("wal/0000000002.seg", 0),
        ("wal/0000000002.seg", 3),
        ("wal/0000000002.seg", 10),
        ("state/0.jnl", 0),
        ("state/0.jnl", 5),
        ("state/0.jnl", 10),
    ] {
        copy_directory(&whole, &bad);
        let path = bad.join(file);
        let len = fs::read(&path)
            .unwrap()
            .iter()
            .rposition(|byte| *byte != 0)
            .unwrap();
        let keep = len * part / 10;
        fs::File::options()
            .write(true)
            .open(path)
            .unwrap()
            .set_len(keep as u64)
            .unwrap();
        for _ in 0..2 {
            let error = is_complete(&bad).unwrap_err();
            assert!(
                matches!(error, StorageError::Damaged { .. }),
                "{file} {keep}: {error}"
            );
        }
        fs::remove_dir_all(&bad).unwrap();
    }
}

#[test]
fn after_a_crash_a_damaged_state_is_cut_where_it_was_not_flushed_and_refused_where_it_was() {
    let dir = tempfile::tempdir().unwrap();
    let whole = dir.path().join("whole");
    let bad = dir.path().join("bad");
    {
        let running = tempfile::tempdir().unwrap();
        let storage = open(running.path());
        let state = storage.state(1).unwrap();
        for n in 1..=10u8 {
            state
                .write(
                    vec![(format!("record-{n:02}").into_bytes(), Some(vec![n]))],
                    vec![n],
                )
                .unwrap();
            if n == 5 {
                state.flush().unwrap();
            }
        }
        copy_directory(running.path(), &whole);
    }
    for n in 1..=10u8 {
        copy_directory(&whole, &bad);
        let path = bad.join("state/0.jnl");
        let key = format!("record-{n:02}").into_bytes();
        flip(
            &path,
            fs::read(&path)
                .unwrap()
                .windows(key.len())
                .position(|bytes| bytes == key)
                .unwrap(),
        );
        match try_open(&bad) {
            Ok(storage) => {
                assert!(n > 5, "record {n}");
                let state = storage.state(1).unwrap();
                assert_eq!(state.applied().unwrap(), Some(vec![n - 1]));
                assert_eq!(records(&state).len(), usize::from(n - 1));
            }
            Err(error) => assert!(
                n <= 5 && error.to_string().contains("state/0.jnl is damaged at byte"),
                "record {n}: {error}"
            ),
        }
        fs::remove_dir_all(&bad).unwrap();
    }
}

/// An unreadable record poisons the storage, because the caller cannot continue without it.
#[test]
fn a_damaged_record_that_is_read_is_reported_with_its_key_and_stops_the_storage() {
    type Read = fn(&Arc<dyn StateStore>) -> Result<(), StorageError>;
    let reads: [Read; 2] = [
        |state| state.get(b"key 30").map(|_| ()),
        |state| {
            state.range(b"key 25", b"key 35", &mut |key, _| {
                assert_ne!(key, b"key 30");
                true
            })
        },
    ];
    for read in reads {
        let dir = tempfile::tempdir().unwrap();
        let storage = open(dir.path());
        let state = storage.state(2).unwrap();
        // The damage must not be in the last block, which a start reads.
        state
            .write(
                (0..200)
                    .map(|index| (format!("later {index}").into_bytes(), Some(vec![7; 100])))
                    .collect(),
                vec![1],
            )
            .unwrap();
        for index in 0..60 {
            state
                .write(
                    vec![(
                        format!("key {index:02}").into_bytes(),
                        Some(format!("value {index:02}").into_bytes()),
                    )],
                    vec![1],
                )
                .unwrap();
        }
        drop((state, storage));
        to_tables(dir.path());
        let tables = files(&dir.path().join("state/keyspaces"));
        let place = |path: &PathBuf| {
            fs::read(path)
                .unwrap()
                .windows(8)
                .position(|bytes| bytes == b"value 30")
        };
        let (table, at) = tables
            .iter()
            .find_map(|path| Some((path, place(path)?)))
            .unwrap();
        flip(table, at);
        let storage = open(dir.path());
        let state = storage.state(2).unwrap();
        let error = read(&state).unwrap_err().to_string();
        assert!(error.contains("is damaged at group 2"), "{error}");
        assert!(storage.stats().poisoned);
        assert_matches!(
            state.write(Vec::new(), vec![2]),
            Err(StorageError::Poisoned(_))
        );
        assert!(
            storage
                .log(1)
                .unwrap()
                .save_vote(Bytes::from("vote"))
                .is_err()
        );
    }
}

const CHILD: &str = "TROUPEMQ_STORAGE_TEST_CHILD";

/// The child process that the next test kills.
#[test]
fn child_that_appends_until_it_is_killed() {
    let Some(dir) = std::env::var_os(CHILD) else {
        return;
    };
    let storage = open(Path::new(&dir));
    for index in 0..u64::MAX {
        for group in 0..=SHARDS {
            append(&storage.log(group).unwrap(), entries(index..index + 1)).unwrap();
            storage
                .state(group)
                .unwrap()
                .write(
                    vec![(vec![1], Some(index.to_be_bytes().to_vec()))],
                    index.to_be_bytes().to_vec(),
                )
                .unwrap();
        }
        eprintln!("done {index}");
    }
}

#[test]
fn a_killed_process_loses_nothing_it_reported() {
    use std::io::BufRead;
    let dir = tempfile::tempdir().unwrap();
    let mut child = std::process::Command::new(std::env::current_exe().unwrap())
        .args([
            "--nocapture",
            "--exact",
            "storage_test::damage::child_that_appends_until_it_is_killed",
        ])
        .env(CHILD, dir.path())
        .stderr(std::process::Stdio::piped())
        .stdout(std::process::Stdio::null())
        .spawn()
        .unwrap();
    let lines = std::io::BufReader::new(child.stderr.take().unwrap()).lines();
    let mut done = None;
    for line in lines {
        if let Some(index) = line.unwrap().strip_prefix("done ") {
            done = Some(index.parse::<u64>().unwrap());
            if done == Some(300) {
                child.kill().unwrap();
            }
        }
    }
    child.wait().unwrap();
    let done = done.unwrap();
    let storage = open(dir.path());
    for group in 0..=SHARDS {
        let found = all(&storage.log(group).unwrap());
        assert!(
            found.len() as u64 > done && found == entries(0..found.len() as u64),
            "group {group}: {} of {done}",
            found.len()
        );
        let applied = storage.state(group).unwrap().applied().unwrap().unwrap();
        assert_eq!(
            records(&storage.state(group).unwrap()),
            vec![(vec![1], applied)]
        );
    }
}

/// Damages every file in several places. Each case must either fail or return all data.
#[test]
fn no_flipped_byte_in_a_closed_directory_loses_anything_silently() {
    let dir = tempfile::tempdir().unwrap();
    let whole = dir.path().join("whole");
    let bad = dir.path().join("bad");
    filled(&whole);
    to_tables(&whole);
    assert!(is_complete(&whole).unwrap());
    // A copy lacks the zeros at the end of a file.
    let copy = dir.path().join("copy");
    copy_directory(&whole, &copy);
    let mut refused = Vec::new();
    for file in files(&copy) {
        let name = file.strip_prefix(&copy).unwrap();
        let len = usize::try_from(fs::metadata(&file).unwrap().len()).unwrap();
        let places = if len < 64 { 2 } else { 6 };
        for at in (0..len).step_by((len / places).max(1)) {
            copy_directory(&whole, &bad);
            flip(&bad.join(name), at);
            match is_complete(&bad) {
                Err(_) => refused.push(name.display().to_string()),
                Ok(true) => {}
                Ok(false) => panic!(
                    "{} byte {at} of {len}: something is missing",
                    name.display()
                ),
            }
            fs::remove_dir_all(&bad).unwrap();
        }
    }
    for kind in ["identity", "flushed", ".seg", ".jnl", "tables", "current"] {
        assert!(refused.iter().any(|name| name.contains(kind)), "{kind}");
    }
}

#[test]
fn no_missing_file_in_a_closed_directory_loses_anything_silently() {
    let dir = tempfile::tempdir().unwrap();
    let whole = dir.path().join("whole");
    let bad = dir.path().join("bad");
    filled(&whole);
    to_tables(&whole);
    for file in files(&whole) {
        let name = file.strip_prefix(&whole).unwrap();
        copy_directory(&whole, &bad);
        fs::remove_file(bad.join(name)).unwrap();
        if let Ok(false) = is_complete(&bad) {
            panic!("{} removed: something is missing", name.display());
        }
        fs::remove_dir_all(&bad).unwrap();
    }
}

/// Moves the state's records from its journal to tables.
fn to_tables(dir: &Path) {
    let db = fjall::Database::builder(dir.join("state")).open().unwrap();
    for name in ["control", "shard-1-g0"] {
        let keyspace = db.keyspace(name, Default::default).unwrap();
        keyspace.rotate_memtable_and_wait().unwrap();
    }
}

#[test]
fn the_advice_on_damage_depends_on_whether_the_node_has_peers() {
    for (peers, advice) in [
        (vec![], "has no peers, so empty it with"),
        (vec!["node-2".to_owned()], "refills it from them"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let storage = open(dir.path());
        storage.set_peer_names(peers).unwrap();
        storage.stop_for_damage(&StorageError::damaged(
            dir.path(),
            "byte 0",
            "a checksum is wrong",
        ));
        let while_running = storage.failure().unwrap();
        drop(storage);
        fs::remove_file(dir.path().join("flushed")).unwrap();
        let at_start = try_open(dir.path()).err().unwrap().to_string();
        for text in [while_running, at_start] {
            assert!(
                text.contains(advice) && text.matches("storage recover").count() == 1,
                "{text}"
            );
        }
    }
}
