//! Tests of snapshots whose messages go to the write-ahead log, and of making room for them.

use std::ops::Range;

use super::references::{key, message};
use super::*;
use crate::state::ReceivedMessage;

const LEN: usize = 5_000;

pub(super) fn messages(numbers: Range<u64>) -> Vec<ReceivedMessage> {
    // Every eighth is too short for a reference.
    let value = |number| message(number, if number % 8 == 7 { 20 } else { LEN });
    let one = |number| ReceivedMessage {
        key: key(0, number),
        value: value(number),
        head_bytes: 9,
        summary: b"s"[..].into(),
    };
    numbers.map(one).collect()
}

fn expected(numbers: Range<u64>) -> Vec<(Vec<u8>, Vec<u8>)> {
    messages(numbers)
        .into_iter()
        .map(|message| (message.key, message.value))
        .collect()
}

/// Fills groups 1 and 2 at the same time, so that each segment has messages of both.
pub(super) fn receive_interleaved(storage: &Storage, count: u64) {
    let mut both = [1, 2].map(|group| storage.state(group).unwrap().receive().unwrap());
    for first in (0..count).step_by(4) {
        both[0]
            .write_with_messages(Vec::new(), messages(first..first + 4))
            .unwrap();
        both[1]
            .write_with_messages(Vec::new(), messages(first / 2..first / 2 + 2))
            .unwrap();
    }
    both.iter_mut()
        .for_each(|incoming| incoming.make_current(vec![1]).unwrap());
}

pub(super) fn drop_copy(storage: &Storage, group: u16) {
    storage
        .state(group)
        .unwrap()
        .receive()
        .unwrap()
        .make_current(vec![2])
        .unwrap();
}

fn retired_bytes(storage: &Storage) -> u64 {
    storage.compact_logs().unwrap();
    storage.wal().retired().values().sum()
}

#[test]
fn received_messages_are_stored_in_segments_that_stay_while_the_snapshot_needs_them() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    storage.wal().set_segment_bytes(128 * 1024);
    append(&storage.log(0).unwrap(), entries(0..3)).unwrap();
    let state = storage.state(1).unwrap();
    let mut incoming = state.receive().unwrap();
    let mut abandoned = state.receive().unwrap();
    for first in (0..400).step_by(20) {
        incoming
            .write_with_messages(Vec::new(), messages(first..first + 20))
            .unwrap();
        storage.compact_logs().unwrap();
    }
    abandoned
        .write_with_messages(Vec::new(), messages(0..400))
        .unwrap();
    let reads = incoming.reads();
    assert_eq!(reads.get(&key(0, 3)).unwrap(), Some(message(3, LEN)));
    incoming.make_current(vec![1]).unwrap();
    drop((incoming, abandoned));
    let bytes = 350 * LEN as u64;
    assert!(
        (bytes * 9 / 10..bytes * 11 / 10).contains(&retired_bytes(&storage)),
        "the abandoned copy is freed"
    );
    assert!((bytes * 9 / 10..bytes * 11 / 10).contains(&state.snapshot_bytes()));
    assert!(
        storage.file_states().usage()[1].memtable_bytes < bytes / 20,
        "the state's own records hold no copy"
    );
    assert!(records(&state) == expected(0..400));

    drop(storage);
    let storage = open(dir.path());
    assert!(records(&storage.state(1).unwrap()) == expected(0..400));
    assert_eq!(all(&storage.log(0).unwrap()), entries(0..3));
    drop_copy(&storage, 1);
    assert_eq!(retired_bytes(&storage), 0);
}

#[test]
fn making_room_frees_what_a_dropped_copy_took_in_segments_that_it_shared() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    storage.wal().set_segment_bytes(256 * 1024);
    receive_interleaved(&storage, 800);
    let before = retired_bytes(&storage);
    drop_copy(&storage, 2);
    assert_eq!(
        retired_bytes(&storage),
        before,
        "each segment is still more than half used"
    );
    storage.make_room(u64::MAX).unwrap();
    let after = retired_bytes(&storage);
    let bytes = 700 * LEN as u64;
    assert!(
        after < bytes * 11 / 10 && before > bytes * 3 / 2,
        "{before} {after}"
    );
    drop(storage);
    assert!(records(&open(dir.path()).state(1).unwrap()) == expected(0..800));
}

#[test]
fn a_node_at_its_reserve_frees_what_a_dropped_copy_took_in_segments_that_it_shared() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    storage.wal().set_segment_bytes(256 * 1024);
    receive_interleaved(&storage, 800);
    drop_copy(&storage, 2);
    let before = retired_bytes(&storage);
    let mut space = storage.disk_space().unwrap();
    space.reserve_bytes = 16 << 20;
    space.available_bytes = space.reserve_bytes;
    storage.reclaim(&space).unwrap();
    assert_eq!(retired_bytes(&storage), before, "there is enough space");

    space.available_bytes = 0;
    storage.reclaim(&space).unwrap();
    let after = retired_bytes(&storage);
    assert!(after < 770 * LEN as u64, "{before} {after}");
    assert!(records(&storage.state(1).unwrap()) == expected(0..800));
}
