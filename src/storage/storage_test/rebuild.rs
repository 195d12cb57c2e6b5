//! Tests of the start with a damaged log: it keeps every vote and every entry that the state lacks,
//! or refuses.

use super::references::{key, message, store};
use super::*;
use crate::repair::Repairs;

const BLOCK: usize = 4096;
pub(super) const REPAIRS: Repairs = Repairs {
    purge_mark_of: |applied| {
        Some((
            u64::from_be_bytes(applied.try_into().ok()?),
            Bytes::copy_from_slice(applied),
        ))
    },
    may_refill: false,
};

pub(super) fn start(path: &Path) -> Result<Storage, StorageError> {
    Storage::open_repairing(path, Mode::File, NODE, SHARDS, 1000, REPAIRS)
}

fn segments(data: &Path) -> Vec<PathBuf> {
    files(&data.join("wal"))
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// Writes segments of three batches each: a vote and messages 0 to 7, which the state has, and then
/// three entries that it lacks.
fn fill(path: &Path) -> Storage {
    let storage = open(path);
    storage.wal().set_segment_bytes(4 * BLOCK as u64);
    let log = storage.log(1).unwrap();
    log.save_vote("vote".into()).unwrap();
    (0..8).for_each(|index| store(&storage, index, &[(key(0, index), message(index, 1000))]));
    (8..11).for_each(|index| append(&log, entries(index..index + 1)).unwrap());
    storage.state(1).unwrap().flush().unwrap();
    storage
}

/// The numbers of the messages that cannot be read.
fn unreadable(storage: &Storage) -> Vec<u64> {
    let state = storage.state(1).unwrap();
    let is_unreadable = |index: &u64| match state.get(&key(0, *index)) {
        Ok(value) => value.unwrap()[4..] != message(*index, 1000),
        Err(error) => error.is_repairable(),
    };
    (0..8).filter(is_unreadable).collect()
}

#[test]
fn damage_in_entries_that_the_state_holds_costs_only_their_messages() {
    let dir = tempfile::tempdir().unwrap();
    let storage = fill(dir.path());
    storage.wal().write_summary();
    let cases: [(usize, fn(&Path), &[u64]); 6] = [
        (0, |path| flip(path, BLOCK + 40), &[]),
        (0, |path| flip(path, 2 * BLOCK + 500), &[0]),
        (1, |path| flip(path, 30), &[]),
        (1, |path| fs::remove_file(path).unwrap(), &[2, 3, 4]),
        (
            2,
            |path| {
                fs::File::options()
                    .write(true)
                    .open(path)
                    .unwrap()
                    .set_len(2 * BLOCK as u64)
                    .unwrap()
            },
            &[6, 7],
        ),
        (2, |path| flip(path, 3 * BLOCK + 500), &[7]),
    ];
    for (case, (segment, damage, lost)) in cases.into_iter().enumerate() {
        let crashed = tempfile::tempdir().unwrap();
        copy_directory(dir.path(), crashed.path());
        let segments = segments(crashed.path());
        damage(&segments[segments.len() - 4 + segment]);
        assert!(try_open(crashed.path()).is_err(), "case {case}");
        drop(start(crashed.path()).unwrap());
        // The rebuilt log is an ordinary one.
        let storage = open(crashed.path());
        let log = storage.log(1).unwrap();
        assert_eq!(
            (all(&log), log.vote().unwrap()),
            (entries(8..11), Some("vote".into())),
            "case {case}"
        );
        assert_eq!(
            log.purged().unwrap().as_deref(),
            Some(&7_u64.to_be_bytes()[..]),
            "case {case}"
        );
        assert_eq!(unreadable(&storage), lost, "case {case}");
    }
}

#[test]
fn damage_in_an_entry_that_the_state_lacks_is_refused_and_changes_no_segment() {
    for batch in 1..=3 {
        let dir = tempfile::tempdir().unwrap();
        drop(fill(dir.path()));
        let before = segments(dir.path());
        flip(before.last().unwrap(), batch * BLOCK + 40);
        assert!(
            matches!(start(dir.path()), Err(StorageError::Damaged { .. })),
            "batch {batch}"
        );
        assert_eq!(segments(dir.path()), before);
    }
}

#[test]
fn damage_that_is_newer_than_the_summary_is_refused_because_it_may_hold_a_vote() {
    let dir = tempfile::tempdir().unwrap();
    let crashed = tempfile::tempdir().unwrap();
    let storage = fill(dir.path());
    storage
        .state(1)
        .unwrap()
        .write(Vec::new(), 10_u64.to_be_bytes().into())
        .unwrap();
    storage.state(1).unwrap().flush().unwrap();
    storage.wal().write_summary();
    storage
        .log(1)
        .unwrap()
        .save_vote("later vote".into())
        .unwrap();
    copy_directory(dir.path(), crashed.path());
    flip(segments(crashed.path()).last().unwrap(), BLOCK + 40);
    assert!(matches!(
        start(crashed.path()),
        Err(StorageError::Damaged { .. })
    ));

    drop(storage);
    fs::remove_file(segments(dir.path()).last().unwrap()).unwrap();
    assert_eq!(
        start(dir.path()).unwrap().log(1).unwrap().vote().unwrap(),
        Some("later vote".into())
    );
}

#[test]
fn a_damaged_entry_that_would_be_moved_asks_for_a_purge_and_does_not_stop_the_storage() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    storage.wal().set_segment_bytes(64 * 1024);
    let quiet = storage.log(0).unwrap();
    let busy = storage.log(1).unwrap();
    append(&quiet, entries(0..1)).unwrap();
    let damaged = segments(dir.path()).pop().unwrap();
    flip(&damaged, BLOCK + 40);
    (0..20).for_each(|index| append(&busy, vec![(index, message(index, 50_000).into())]).unwrap());
    busy.purge_through(19, Bytes::new()).unwrap();
    storage.compact_logs().unwrap();
    assert!(storage.needs_purge() && !storage.stats().poisoned);
    quiet.purge_through(0, Bytes::new()).unwrap();
    storage.compact_logs().unwrap();
    assert!(!storage.needs_purge() && !damaged.exists());
}
