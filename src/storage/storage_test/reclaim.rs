//! Tests that the space of deleted data is reclaimed, even if nothing is written afterwards.

use super::*;

const VALUES: u64 = 300;
const VALUE_BYTES: usize = 32 * 1024;
/// The most disk space that nearly empty tables take.
const EMPTY_MAX: u64 = 256 * 1024;

/// Incompressible bytes.
pub(super) fn noise(seed: u64) -> Vec<u8> {
    let mut state = seed;
    let mut next = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 33).to_le_bytes()
    };
    std::iter::repeat_with(&mut next)
        .flat_map(|bytes| [bytes[0], bytes[1], bytes[2]])
        .take(VALUE_BYTES)
        .collect()
}

fn tables_bytes(dir: &Path) -> u64 {
    disk_bytes(&dir.join("state/keyspaces"))
}

#[test]
fn a_log_that_was_purged_gives_its_segments_back_in_one_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = storage.log(1).unwrap();
    for index in 0..VALUES {
        append(&log, vec![(index, Bytes::from(noise(index)))]).unwrap();
    }
    storage.compact_logs().unwrap();
    assert!(disk_bytes(&dir.path().join("wal")) >= VALUES * VALUE_BYTES as u64);

    log.purge_through(VALUES - 2, Bytes::from("marker"))
        .unwrap();
    storage.compact_logs().unwrap();
    let left = disk_bytes(&dir.path().join("wal"));
    assert!(left <= EMPTY_MAX, "{left} bytes of segments are left");
    assert_eq!(
        all(&log),
        vec![(VALUES - 1, Bytes::from(noise(VALUES - 1)))]
    );

    drop((log, storage));
    let storage = open(dir.path());
    let log = storage.log(1).unwrap();
    assert_eq!(
        log.last().unwrap(),
        Some((VALUES - 1, Bytes::from(noise(VALUES - 1))))
    );
}

#[test]
fn a_state_of_which_much_was_deleted_gives_its_tables_back_in_one_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let state = storage.state(1).unwrap();
    let key = |number: u64| number.to_be_bytes().to_vec();
    for number in 0..VALUES {
        state
            .write(
                vec![(key(number), Some(noise(number)))],
                b"written".to_vec(),
            )
            .unwrap();
    }
    for number in 0..VALUES - 1 {
        state
            .write(vec![(key(number), None)], b"deleted".to_vec())
            .unwrap();
    }
    state.compact().unwrap();
    let left = tables_bytes(dir.path());
    assert!(left <= EMPTY_MAX, "{left} bytes of tables are left");
    assert_eq!(records(&state), vec![(key(VALUES - 1), noise(VALUES - 1))]);

    drop((state, storage));
    let storage = open(dir.path());
    let state = storage.state(1).unwrap();
    assert_eq!(records(&state), vec![(key(VALUES - 1), noise(VALUES - 1))]);
    assert_eq!(state.applied().unwrap(), Some(b"deleted".to_vec()));
}

#[test]
fn a_few_large_records_are_worth_a_compaction_and_a_few_small_ones_are_not() {
    for (value, worth) in [(noise(1), true), (vec![7; 100], false)] {
        let dir = tempfile::tempdir().unwrap();
        let storage = open(dir.path());
        let state = storage.state(1).unwrap();
        let key = |number: u64| number.to_be_bytes().to_vec();
        let delete = |numbers: std::ops::Range<u64>| {
            for number in numbers {
                state
                    .write(vec![(key(number), None)], b"deleted".to_vec())
                    .unwrap();
            }
            state.compact().unwrap();
            tables_bytes(dir.path())
        };
        for number in 0..VALUES {
            state
                .write(
                    vec![(key(number), Some(value.clone()))],
                    b"written".to_vec(),
                )
                .unwrap();
        }
        // The remaining records are in one table.
        let before = delete(60..VALUES);
        let after = delete(20..60);
        assert_eq!(
            before.saturating_sub(after) > 30 * value.len() as u64,
            worth,
            "{before} {after}"
        );
    }
}

#[test]
fn buffered_writes_are_flushed_once_the_load_ends() {
    const LEFT: u64 = 60;
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let log = storage.log(1).unwrap();
    let state = storage.state(1).unwrap();
    let key = |number: u64| number.to_be_bytes().to_vec();
    for number in 0..LEFT {
        append(&log, vec![(number, Bytes::from(noise(number)))]).unwrap();
        state
            .write(
                vec![(key(number), Some(noise(number)))],
                b"written".to_vec(),
            )
            .unwrap();
        // Poll rarely, so that the load does not look idle.
        if number % 3 == 0 {
            storage.flush_idle_memtables().unwrap();
        }
    }
    let bytes = storage.file_states().memtable_bytes();
    assert!(
        bytes >= LEFT * VALUE_BYTES as u64,
        "written out while it was written to: {bytes}"
    );
    for _ in 0..3 {
        storage.flush_idle_memtables().unwrap();
    }
    let bytes = storage.file_states().memtable_bytes();
    assert!(
        bytes < VALUE_BYTES as u64,
        "{bytes} bytes are left in memory"
    );

    let kept: Vec<_> = (0..LEFT)
        .map(|number| (key(number), noise(number)))
        .collect();
    assert_eq!(
        (records(&state), all(&log).len() as u64),
        (kept.clone(), LEFT)
    );
    drop((log, state, storage));
    let storage = open(dir.path());
    let state = storage.state(1).unwrap();
    assert_eq!(
        (records(&state), state.applied().unwrap()),
        (kept, Some(b"written".to_vec()))
    );
    assert_eq!(all(&storage.log(1).unwrap()).len() as u64, LEFT);
}
