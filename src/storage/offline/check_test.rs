//! Tests of the offline check on intact and damaged directories.

use std::assert_matches;
use std::fs;

use bytes::Bytes;

use super::*;
use crate::store::scratch::copy_folder;
use crate::{Mode, Storage};

const SEGMENT: &str = "wal/0000000002.seg";

/// Writes 60 entries to group 1 and 60 records to group 2. The records are in tables after a clean
/// close, or in the journal as after a crash.
fn filled(path: &Path, in_tables: bool) {
    let running = tempfile::tempdir().unwrap();
    let storage = Storage::open(running.path(), Mode::File, "node-1", 2, 1000).unwrap();
    let log = storage.log(1).unwrap();
    let state = storage.state(2).unwrap();
    for index in 0..60_u64 {
        let (done, wait) = std::sync::mpsc::channel();
        let entry = Bytes::from(format!("entry {index:02}"));
        log.append(
            vec![(index, entry)],
            Box::new(move |result| done.send(result).unwrap()),
        )
        .unwrap();
        wait.recv().unwrap().unwrap();
        state
            .write(
                vec![(format!("key {index:02}").into_bytes(), Some(vec![7; 20]))],
                vec![1],
            )
            .unwrap();
    }
    state.flush().unwrap();
    if in_tables {
        drop(storage);
        let db = fjall::Database::builder(running.path().join("state"))
            .open()
            .unwrap();
        db.keyspace("shard-1-g0", Default::default)
            .unwrap()
            .rotate_memtable_and_wait()
            .unwrap();
    }
    copy_folder(running.path(), path, false).unwrap();
}

fn check(path: &Path) -> Report {
    let beside = path.parent().unwrap().to_owned();
    let report = run(path, std::slice::from_ref(&beside)).unwrap();
    let left: Vec<_> = fs::read_dir(&beside)
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    assert_eq!(left, ["data"], "the copy is removed");
    report
}

fn content(path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(path).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(content(&path));
        } else {
            found.push((path.clone(), fs::read(&path).unwrap()));
        }
    }
    found.sort();
    found
}

fn flip(path: &Path, pattern: &[u8]) {
    let mut bytes = fs::read(path).unwrap();
    let at = bytes
        .windows(pattern.len())
        .position(|window| window == pattern)
        .unwrap();
    bytes[at] ^= 0x20;
    fs::write(path, bytes).unwrap();
}

#[test]
fn undamaged_data_is_counted_and_left_as_it_is() {
    for in_tables in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        filled(&data, in_tables);
        let before = content(&data);
        let report = check(&data);
        assert_eq!(report.damage, Vec::<String>::new());
        assert_eq!(report.closed, in_tables);
        assert_eq!(
            (report.groups[1].entries, report.groups[2].records),
            (60, 60)
        );
        assert!(content(&data) == before, "nothing was written");
    }
}

#[test]
fn damage_in_the_log_and_the_state_is_reported_with_file_and_offset_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    filled(&data, false);
    flip(&data.join(SEGMENT), b"entry 07");
    flip(&data.join("state/0.jnl"), b"key 09");
    let report = check(&data);
    assert_eq!(report.damage.len(), 2, "{:?}", report.damage);
    for (text, file) in report.damage.iter().zip([SEGMENT, "state/0.jnl"]) {
        let place = format!("{} is damaged at byte ", data.join(file).display());
        assert!(
            text.starts_with(&place) && !text.contains("recover"),
            "{text}"
        );
    }
}

#[test]
fn the_check_continues_past_a_flipped_bit_in_a_value_of_the_journal() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    filled(&data, false);
    flip(&data.join("state/0.jnl"), &[7; 20]);
    let before = content(&data);
    let report = check(&data);
    assert_eq!((report.damage.len(), report.groups[2].records), (1, 60));
    assert!(content(&data) == before, "nothing was written");
}

fn unchecked(path: &Path) -> Vec<String> {
    let mut all = Vec::new();
    run_with(
        path,
        &[path.parent().unwrap().to_owned()],
        None,
        &mut |seen| {
            if let Seen::Unchecked { what } = seen {
                all.push(what.to_owned());
            }
        },
    )
    .unwrap();
    all
}

#[test]
fn each_unreadable_batch_of_the_journal_is_listed_and_the_other_records_are_checked() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    filled(&data, false);
    for key in [b"key 09", b"key 30", b"key 45"] {
        flip(&data.join("state/0.jnl"), key);
    }
    let before = content(&data);
    let report = check(&data);
    assert_eq!(
        (report.damage.len(), report.groups[2].records),
        (3, 57),
        "{report:?}"
    );
    assert_matches!(&unchecked(&data)[..], [what] if what.contains("unreadable batches"));
    assert!(content(&data) == before, "nothing was written");
}

#[test]
fn a_damaged_block_is_listed_with_its_file_although_the_state_cannot_be_opened() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    filled(&data, true);
    let (table, _) = content(&data.join("state/keyspaces"))
        .into_iter()
        .find(|(_, bytes)| bytes.windows(20).any(|window| window == [7; 20]))
        .unwrap();
    flip(&table, &[7; 20]);
    fs::remove_file(data.join("state/version")).unwrap();
    let report = check(&data);
    assert!(
        matches!(&report.damage[..], [_, block] if block.starts_with(&*table.to_string_lossy())),
        "{report:?}"
    );
    assert_matches!(&unchecked(&data)[..], [what] if what.contains("of the state"));
}

#[test]
fn all_damaged_records_of_tables_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    filled(&data, true);
    // Use the engine to put two values under keys that they were not sealed for.
    {
        let db = fjall::Database::builder(data.join("state")).open().unwrap();
        let keyspace = db.keyspace("shard-1-g0", Default::default).unwrap();
        for key in [b"key 03", b"key 30"] {
            keyspace.insert(key, b"nonsense").unwrap();
        }
    }
    let report = check(&data);
    assert_eq!(
        (report.groups[1].entries, report.groups[2].records),
        (60, 58)
    );
    let text = report.damage.join("\n");
    for place in ["group 2 key key 03:", "group 2 key key 30:"] {
        assert!(text.contains(place), "{place} in {text}");
    }
}

#[test]
fn a_lost_end_of_the_log_an_unreadable_identity_and_a_missing_part_are_damage() {
    let cases: [(&str, fn(&Path)); 5] = [
        ("the end of the log is missing", |data| {
            let path = data.join(SEGMENT);
            let bytes = fs::read(&path).unwrap();
            fs::write(&path, &bytes[..50 * 4096]).unwrap();
        }),
        ("identity is damaged", |data| {
            fs::write(data.join("identity"), "x").unwrap()
        }),
        ("identity is damaged", |data| {
            fs::remove_file(data.join("identity")).unwrap()
        }),
        ("flushed is damaged", |data| {
            fs::remove_file(data.join("flushed")).unwrap()
        }),
        ("state", |data| {
            fs::remove_dir_all(data.join("state")).unwrap()
        }),
    ];
    for (expected, damage) in cases {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        filled(&data, false);
        damage(&data);
        let report = check(&data);
        assert!(
            report.damage.iter().any(|text| text.contains(expected)),
            "{expected}: {:?}",
            report.damage
        );
    }
}
