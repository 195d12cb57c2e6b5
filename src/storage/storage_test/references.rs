//! Tests of records that are packed into runs and refer to the write-ahead log.

use super::*;
use crate::state::{LogCopy, NewRecord};

const MIB: u64 = 1024 * 1024;

pub(super) fn key(queue: u8, number: u64) -> Vec<u8> {
    [&[b'q', queue][..], &number.to_be_bytes()].concat()
}

pub(super) fn message(seed: u64, len: usize) -> Vec<u8> {
    let mut random = Random(seed);
    let mut bytes: Vec<u8> = (0..len.min(1021))
        .map(|_| 1 + random.below(255) as u8)
        .collect::<Vec<_>>()
        .repeat(len / 1021 + 1);
    bytes.truncate(len);
    bytes
}

pub(super) fn full_volume() -> DiskSpace {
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

/// Appends the messages to the log of group 1 as one entry, and stores each with a head of its own.
pub(super) fn store(storage: &Storage, index: u64, messages: &[(Vec<u8>, Vec<u8>)]) {
    let entry: Vec<u8> = messages
        .iter()
        .map(|(_, message)| [&[0][..], message].concat())
        .collect::<Vec<_>>()
        .concat();
    let mut from_end = entry.len();
    append(&storage.log(1).unwrap(), vec![(index, entry.into())]).unwrap();
    let new = messages.iter().map(|(key, message)| {
        // The store finds the rest of the message around this part.
        let copy = LogCopy {
            at: 4 + 5,
            len: 16,
            index,
            from_end: from_end - 1 - 5,
        };
        from_end -= 1 + message.len();
        NewRecord {
            key: key.clone(),
            value: [b"head", &message[..]].concat(),
            copy: Some(copy),
            summary: b"s"[..].into(),
        }
    });
    let mut new: Vec<NewRecord> = new.collect();
    new.sort_by(|one, other| one.key.cmp(&other.key));
    storage
        .state(1)
        .unwrap()
        .write_with_new(Vec::new(), new, index.to_be_bytes().into())
        .unwrap();
}

fn range(
    state: &Arc<dyn StateStore>,
    first: &[u8],
    last: &[u8],
    max: usize,
) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut found = Vec::new();
    let mut take = |key: &[u8], value: &[u8]| {
        found.push((key.to_vec(), value.to_vec()));
        found.len() < max
    };
    state.range(first, last, &mut take).unwrap();
    found
}

fn summaries(storage: &Storage) -> usize {
    let mut count = 0;
    let mut visit = |_: &[u8], value: &[u8]| {
        count += usize::from(value == b"s");
        Ok(())
    };
    storage
        .state(1)
        .unwrap()
        .load_summaries(&mut visit)
        .unwrap();
    count
}

pub(super) fn retire(storage: &Storage, through: u64) {
    storage
        .log(1)
        .unwrap()
        .purge_through(through, Bytes::new())
        .unwrap();
    storage.compact_logs().unwrap();
}

#[test]
fn a_large_record_refers_to_the_log_only_if_every_byte_is_the_same() {
    const LEN: usize = 100_000;
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let payload = message(1, LEN);
    let entry = [b"start", &payload[..], b"end"].concat();
    append(&storage.log(1).unwrap(), vec![(0, entry.into())]).unwrap();
    let state = storage.state(1).unwrap();
    let cases = [
        (None, LEN + 3, 1),
        (Some(0), LEN + 3, 0),
        (Some(LEN / 2), LEN + 3, 0),
        (Some(LEN - 1), LEN + 3, 0),
        (None, LEN + 4, 0),
        (None, LEN - 1, 0),
        (None, 2 * LEN, 0),
    ];
    for (number, (changed, from_end, references)) in (0..).zip(cases) {
        let mut value = [b"art", &payload[..], b"ending"].concat();
        changed.into_iter().for_each(|at: usize| value[3 + at] ^= 1);
        let record = NewRecord {
            key: key(0, number),
            value: value.clone(),
            copy: Some(LogCopy {
                at: 3,
                len: LEN,
                index: 0,
                from_end,
            }),
            summary: b"s"[..].into(),
        };
        let before = summaries(&storage);
        state
            .write_with_new(Vec::new(), vec![record], vec![0])
            .unwrap();
        assert_eq!(summaries(&storage) - before, references, "case {number}");
        assert!(
            state.get(&key(0, number)).unwrap() == Some(value),
            "case {number}"
        );
    }
}

#[test]
fn records_read_the_same_as_in_memory_after_any_sequence_of_operations() {
    for seed in 1..=3 {
        let dir = tempfile::tempdir().unwrap();
        let mut random = Random(seed);
        let model = Storage::open(dir.path(), Mode::InMemory, NODE, SHARDS, 0).unwrap();
        let mut storage = open(dir.path());
        let mut next = [0; 3];
        let mut index = 0;
        let mut most_referenced = 0;
        for step in 0..150 {
            storage.wal().set_segment_bytes(32 * 1024);
            let both = [&storage, &model];
            let queue = random.below(3) as u8;
            let end = next[usize::from(queue)];
            match random.below(12) {
                0..=3 => {
                    let mut one = |_| {
                        let queue = random.below(3) as usize;
                        let len = [30, 100, 100, 100, 2_000, 5_000][random.below(6) as usize];
                        next[queue] += 1 + u64::from(random.below(20) == 0);
                        (
                            key(queue as u8, next[queue]),
                            message(random.below(1 << 30), len),
                        )
                    };
                    let messages: Vec<_> = (0..1 + step % 7 * 20).map(&mut one).collect();
                    both.iter()
                        .for_each(|storage| store(storage, index, &messages));
                    index += 1;
                }
                4..=8 => {
                    let from = random.below(end + 1);
                    let odds = 1 + random.below(3);
                    let mut changes = Vec::new();
                    for number in (from..=end)
                        .take(random.below(100) as usize)
                        .filter(|_| random.below(odds) == 0)
                    {
                        changes.push((
                            key(queue, number),
                            (number % 17 == step % 17).then(|| vec![step as u8]),
                        ));
                    }
                    // A longer key, which sorts between two of the others.
                    changes.push(([key(queue, from), vec![7]].concat(), None));
                    both.iter().for_each(|storage| {
                        storage
                            .state(1)
                            .unwrap()
                            .write(changes.clone(), Vec::new())
                            .unwrap()
                    });
                }
                9 if index > 0 => retire(&storage, index - 1),
                10 => storage.file_states().move_all_messages(),
                _ => {
                    drop(storage);
                    storage = open(dir.path());
                }
            }
            let [found, expected] = [&storage, &model].map(|storage| storage.state(1).unwrap());
            assert!(
                records(&found) == records(&expected),
                "seed {seed} step {step}"
            );
            let from = random.below(end + 1);
            let max = 1 + random.below(80) as usize;
            let first = key(queue, from);
            let last = key(queue, from + random.below(150));
            assert!(
                range(&found, &first, &last, max) == range(&expected, &first, &last, max),
                "seed {seed} step {step}"
            );
            assert_eq!(
                found.get(&first).unwrap(),
                expected.get(&first).unwrap(),
                "seed {seed} step {step}"
            );
            most_referenced = summaries(&storage).max(most_referenced);
        }
        assert!(most_referenced > 100);
        let state = storage.state(1).unwrap();
        state
            .write(
                records(&state)
                    .into_iter()
                    .map(|(key, _)| (key, None))
                    .collect(),
                Vec::new(),
            )
            .unwrap();
        retire(&storage, index);
        assert!(
            records(&state).is_empty() && storage.wal().retired().is_empty(),
            "seed {seed}"
        );
    }
}

#[test]
fn a_reader_never_misses_a_record_while_its_run_is_rewritten_and_its_segment_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let state = storage.state(1).unwrap();
    let stored = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for round in 0..30 {
                let numbers = round * 64..round * 64 + 64;
                store(
                    &storage,
                    round,
                    &numbers
                        .clone()
                        .map(|number| (key(0, number), message(number, 3_000)))
                        .collect::<Vec<_>>(),
                );
                stored.store(round as usize + 1, Ordering::Release);
                retire(&storage, round);
                for number in numbers.filter(|number| number % 16 != 0) {
                    state
                        .write(vec![(key(0, number), None)], Vec::new())
                        .unwrap();
                }
                storage.file_states().move_all_messages();
            }
        });
        while !writer.is_finished() {
            let end = stored.load(Ordering::Acquire) as u64 * 64;
            let found = range(
                &state,
                &key(0, end.saturating_sub(128)),
                &key(0, end),
                usize::MAX,
            );
            for number in (end.saturating_sub(128)..end).step_by(16) {
                let is_it = |(found, value): &&(Vec<u8>, Vec<u8>)| {
                    *found == key(0, number) && value[4..] == message(number, 3_000)
                };
                assert_eq!(found.iter().filter(is_it).count(), 1, "message {number}");
            }
        }
    });
}

#[test]
fn one_message_in_each_segment_does_not_keep_the_segments() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    storage.wal().set_segment_bytes(256 * 1024);
    let state = storage.state(1).unwrap();
    for index in 0..40 {
        store(
            &storage,
            index,
            &[
                (key(0, index), message(index, 100)),
                (key(1, index), message(index, 300_000)),
            ],
        );
    }
    retire(&storage, 39);
    state.compact().unwrap();
    assert_eq!(summaries(&storage), 80, "segments that are in use stay");
    assert!(
        disk_bytes(dir.path()) < 40 * 300_000 * 11 / 10,
        "the messages are on the disk once"
    );
    assert!(storage.disk_bytes().1 > 40 * 300_000 && storage.disk_space().unwrap().log_bytes < MIB);

    state
        .write(
            (0..40).map(|index| (key(1, index), None)).collect(),
            Vec::new(),
        )
        .unwrap();
    state.compact().unwrap();
    storage.compact_logs().unwrap();
    assert!(
        disk_bytes(dir.path()) < MIB,
        "{} bytes",
        disk_bytes(dir.path())
    );
    assert!(
        records(&state)
            .into_iter()
            .map(|(_, value)| value[4..].to_vec())
            .eq((0..40).map(|index| message(index, 100)))
    );
}

#[test]
fn on_a_full_volume_neither_full_segments_nor_a_reader_prevent_emptying_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    storage.wal().set_segment_bytes(128 * 1024);
    let state = storage.state(1).unwrap();
    (0..10).for_each(|index| store(&storage, index, &[(key(0, index), message(index, 200_000))]));
    let mut is_first = true;
    let mut visit = |_: &[u8], _: &[u8]| {
        if std::mem::take(&mut is_first) {
            (10..14).for_each(|n| {
                store(
                    &storage,
                    n,
                    &[
                        (key(1, n), message(n, 100)),
                        (key(2, n), message(n, 200_000)),
                    ],
                )
            });
            state
                .write(
                    (10..14).map(|number| (key(2, number), None)).collect(),
                    Vec::new(),
                )
                .unwrap();
            retire(&storage, 13);
            assert_eq!(storage.wal().retired().len(), 14);
            (0..2).for_each(|_| storage.reclaim(&full_volume()).unwrap());
            assert_eq!(storage.wal().retired().len(), 10);
        }
        Ok(())
    };
    state.load(&mut visit).unwrap();
    assert_eq!(records(&state).len(), 14);
}

#[test]
fn a_snapshot_that_is_being_read_keeps_its_segments_and_no_others() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    storage.wal().set_segment_bytes(128 * 1024);
    let state = storage.state(1).unwrap();
    let mut found = Vec::new();
    (0..2).for_each(|index| store(&storage, index, &[(key(0, index), message(index, 200_000))]));
    let mut visit = |_: &[u8], value: &[u8]| {
        if found.is_empty() {
            store(&storage, 2, &[(key(0, 2), message(2, 200_000))]);
            state
                .write(
                    (0..3).map(|index| (key(0, index), None)).collect(),
                    Vec::new(),
                )
                .unwrap();
            retire(&storage, 2);
            assert_eq!(storage.wal().retired().len(), 2);
        }
        found.push(value[4..].to_vec());
        Ok(())
    };
    state.load(&mut visit).unwrap();
    assert!(found == [message(0, 200_000), message(1, 200_000)]);
    storage.compact_logs().unwrap();
    assert!(storage.wal().retired().is_empty());
}

#[test]
fn bytes_that_the_log_does_not_have_are_stored_in_the_state() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    append(&storage.log(1).unwrap(), vec![(0, message(0, 100).into())]).unwrap();
    let good = LogCopy {
        at: 0,
        len: 100,
        index: 0,
        from_end: 100,
    };
    let copies = [
        good,
        LogCopy { index: 1, ..good },
        LogCopy {
            from_end: 101,
            ..good
        },
        LogCopy { at: 1, ..good },
        good,
    ];
    let new = (0..).zip(copies).map(|(number, copy)| NewRecord {
        key: key(0, number),
        value: message(u64::from(number == 4), 100),
        copy: Some(copy),
        summary: b"s"[..].into(),
    });
    let state = storage.state(1).unwrap();
    let new: Vec<_> = new.collect();
    state
        .write_with_new(Vec::new(), new.clone(), Vec::new())
        .unwrap();
    assert!(
        records(&state)
            .into_iter()
            .eq(new.into_iter().map(|record| (record.key, record.value)))
    );
    assert_eq!(summaries(&storage), 1);
}

#[test]
fn a_member_whose_log_lost_its_tail_undoes_the_writes_that_refer_to_it() {
    let dir = tempfile::tempdir().unwrap();
    let crashed = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    storage.set_cluster_id("c1", false).unwrap();
    storage.set_empty_replica(false).unwrap();
    storage.set_peer_names(vec!["node-2".into()]).unwrap();
    (0..6).for_each(|index| store(&storage, index, &[(key(0, index), message(index, 100))]));
    storage.state(1).unwrap().flush().unwrap();
    copy_directory(dir.path(), crashed.path());
    let segment = files(&crashed.path().join("wal")).pop().unwrap();
    fs::File::options()
        .write(true)
        .open(segment)
        .unwrap()
        .set_len(storage.wal().position(1, 4).unwrap().offset)
        .unwrap();
    for _ in 0..2 {
        let storage = try_open_member(crashed.path()).unwrap();
        let state = storage.state(1).unwrap();
        assert!(storage.is_empty_replica());
        assert_eq!(
            (records(&state).len(), state.applied().unwrap()),
            (4, Some(3_u64.to_be_bytes().into()))
        );
        assert_eq!(all(&storage.log(1).unwrap()).len(), 4);
    }
}

#[test]
fn a_key_that_ends_like_that_of_a_run_is_stored_unless_the_group_has_such_runs() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let state = storage.state(2).unwrap();
    let alike = [key(0, 1), vec![0xFF; 16]].concat();
    state
        .write(vec![(alike.clone(), Some(b"value".into()))], Vec::new())
        .unwrap();
    assert_eq!(state.get(&alike).unwrap(), Some(b"value".into()));
    assert_eq!(records(&state), [(alike.clone(), b"value".into())]);
    store(&storage, 0, &[(key(0, 1), message(1, 100))]);
    assert!(
        storage
            .state(1)
            .unwrap()
            .write(vec![(alike, None)], Vec::new())
            .is_err()
    );
}

#[test]
fn an_unverified_read_returns_the_requested_bytes_and_reads_no_others_from_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let messages = [0, 1, 2].map(|number| (key(0, number), message(number + 1, 5000)));
    store(&storage, 0, &messages);
    let state = storage.state(1).unwrap();
    for (key, message) in &messages {
        let value = [b"head", &message[..]].concat();
        for bytes in [0..10, 4..5004, 3000..3001, 5000..5005] {
            let read = state.get_unverified(key, bytes.clone()).unwrap();
            assert_eq!(read.as_deref(), value.get(bytes));
        }
    }
    assert_eq!(state.get_unverified(&key(0, 3), 4..8).unwrap(), None);

    let (key, message) = &messages[1];
    for segment in files(&dir.path().join("wal")) {
        let mut bytes = fs::read(&segment).unwrap();
        if let Some(start) = bytes.windows(5000).position(|it| it == message) {
            bytes[start] ^= 1;
            fs::write(&segment, bytes).unwrap();
        }
    }
    let read = state.get_unverified(key, 104..204).unwrap();
    assert_eq!(read.as_deref(), message.get(100..200));
    assert!(state.get(key).is_err());
}
