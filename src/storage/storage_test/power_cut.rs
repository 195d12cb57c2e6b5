//! Cuts the power at each step of a segment's life, and of the migration to segments. Each image
//! must open with everything that was acknowledged.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;

use super::conversion::{
    assert_converted, is_refused_by_older_releases, old_directory, old_entries,
};
use super::power::{self, Disk};
use super::received::{drop_copy, messages, receive_interleaved};
use super::references::{full_volume, key, message, store};
use super::*;

type Log = (Vec<(u64, Bytes)>, Option<Bytes>, Option<Bytes>);
type State = (Vec<(Vec<u8>, Vec<u8>)>, Option<Vec<u8>>);

fn contents(storage: &Storage) -> (Vec<Log>, State) {
    let logs = (0..=SHARDS).map(|group| storage.log(group).unwrap());
    let state = storage.state(1).unwrap();
    (
        logs.map(|log| (all(&log), log.vote().unwrap(), log.purged().unwrap()))
            .collect(),
        (records(&state), state.applied().unwrap()),
    )
}

/// Runs each step on a recorded directory and on a storage in memory, which says what is expected.
struct Run {
    dir: tempfile::TempDir,
    storage: Storage,
    model: Storage,
    disk: Arc<Mutex<Disk>>,
    /// The contents after each step, and the last step that flushed the state.
    history: Vec<((Vec<Log>, State), usize)>,
}

impl Run {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let storage = open(dir.path());
        let model = Storage::open(dir.path(), Mode::InMemory, NODE, SHARDS, 0).unwrap();
        Self {
            disk: power::watch(dir.path()),
            history: vec![(contents(&model), 0)],
            dir,
            storage,
            model,
        }
    }

    fn step(&mut self, step: impl Fn(&Storage)) {
        [&self.storage, &self.model].into_iter().for_each(step);
        self.history
            .push((contents(&self.model), self.history.last().unwrap().1));
        let mut disk = self.disk.lock().unwrap();
        disk.step += 1;
        disk.cut();
    }

    /// A step that makes the state durable.
    fn flushing(&mut self, step: impl Fn(&Storage)) {
        self.step(step);
        let number = self.history.len() - 1;
        self.history[number].1 = number;
    }

    fn segments(&self) -> BTreeSet<(u64, PathBuf)> {
        files(&self.dir.path().join("wal"))
            .into_iter()
            .map(|path| (fs::metadata(&path).unwrap().ino(), path))
            .collect()
    }

    fn check_images(self) {
        let images = std::mem::take(&mut self.disk.lock().unwrap().images);
        assert!(images.len() > 2 * self.history.len());
        for (number, image) in images.iter().enumerate() {
            let dir = tempfile::tempdir().unwrap();
            let what = format!("image {number}, after step {}", image.step);
            image.restore(dir.path());
            let storage = try_open(dir.path()).unwrap_or_else(|error| panic!("{what}: {error}"));
            let found = contents(&storage);
            let end = self.history.len().min(image.step + 2);
            assert!(
                self.history[image.step..end]
                    .iter()
                    .any(|((logs, _), _)| *logs == found.0),
                "the logs of {what}"
            );
            let since_flush = &self.history[self.history[image.step].1..end];
            assert!(
                since_flush.iter().any(|((_, state), _)| *state == found.1),
                "the state of {what}"
            );
            if number % 4 == 0 {
                // The node continues, and what the power cut tore does not come back.
                storage.log(2).unwrap().save_vote("later".into()).unwrap();
                storage.compact_logs().unwrap();
                let expected = contents(&storage);
                assert!(
                    expected.1 == found.1 && expected.0[1] == found.0[1],
                    "{what}"
                );
                drop(storage);
                assert!(
                    contents(&open(dir.path())) == expected,
                    "the second start of {what}"
                );
            }
        }
    }
}

fn purge(storage: &Storage, through: u64) {
    storage
        .log(1)
        .unwrap()
        .purge_through(through, through.to_string().into())
        .unwrap();
}

fn delete(storage: &Storage, numbers: impl Iterator<Item = u64>, applied: u8) {
    storage
        .state(1)
        .unwrap()
        .write(
            numbers.map(|number| (key(0, number), None)).collect(),
            vec![applied],
        )
        .unwrap();
}

#[test]
fn appends_truncations_votes_and_purges_survive_a_power_cut_in_new_and_reused_segments() {
    let mut run = Run::start();
    run.storage.wal().set_segment_bytes(16 * 1024);
    run.step(|storage| append(&storage.log(0).unwrap(), entries(0..2)).unwrap());
    let mut seen = BTreeSet::new();
    let mut was_reused = false;
    for round in 0..4 {
        // An entry of several blocks, so that the cut can tear it.
        let large = |index: u64, version: u64| {
            vec![(index, Bytes::from(message(index * 2 + version, 9_000)))]
        };
        run.step(|storage| {
            append(
                &storage.log(1).unwrap(),
                [large(2 * round, 0), large(2 * round + 1, 0)].concat(),
            )
            .unwrap()
        });
        run.step(|storage| {
            storage
                .log(1)
                .unwrap()
                .truncate_from(2 * round + 1)
                .unwrap()
        });
        run.step(|storage| append(&storage.log(1).unwrap(), large(2 * round + 1, 1)).unwrap());
        run.step(|storage| {
            storage
                .log(1)
                .unwrap()
                .save_vote(round.to_string().into())
                .unwrap()
        });
        run.step(|storage| purge(storage, 2 * round));
        // This moves the entries of the quiet group 0.
        run.step(|storage| storage.flush_idle_memtables().unwrap());
        let now = run.segments();
        was_reused |= now
            .iter()
            .any(|(inode, path)| seen.iter().any(|(old, name)| old == inode && name != path));
        seen.extend(now);
    }
    assert!(was_reused && run.storage.wal().position(0, 0).unwrap().segment > 2);
    run.step(|storage| storage.compact_logs().unwrap());
    run.check_images();
}

#[test]
fn small_batches_survive_a_power_cut_while_zeros_are_written_and_overwritten() {
    let mut run = Run::start();
    let mut had_zeros = 0;
    for index in 0..20 {
        // The last entry reaches over several blocks of zeros.
        let entry = Bytes::from(message(index, if index == 19 { 9_000 } else { 100 }));
        run.step(|storage| append(&storage.log(1).unwrap(), vec![(index, entry.clone())]).unwrap());
        let newest = files(&run.dir.path().join("wal")).pop().unwrap();
        had_zeros += usize::from(fs::metadata(newest).unwrap().len() > run.storage.wal().end().1);
    }
    assert!(had_zeros >= 10, "{had_zeros}");
    run.check_images();
}

#[test]
fn stored_messages_survive_a_power_cut_while_segments_are_retired_emptied_and_deleted() {
    let mut run = Run::start();
    run.storage.wal().set_segment_bytes(128 * 1024);
    let flush = |storage: &Storage| storage.state(1).unwrap().flush().unwrap();
    for index in 0..4 {
        let messages =
            (index * 4..index * 4 + 4).map(|number| (key(0, number), message(number, 100)));
        let padded: Vec<_> = messages
            .chain([(key(1, index), message(index, 130_000))])
            .collect();
        run.step(|storage| store(storage, index, &padded));
    }
    run.flushing(flush);
    run.step(|storage| purge(storage, 3));
    run.step(|storage| storage.compact_logs().unwrap());
    let referenced = run.storage.wal().retired().len();
    assert_eq!(referenced, 4);
    // These deletions are not flushed when their segment becomes free.
    run.step(|storage| delete(storage, 0..5, 4));
    run.step(|storage| {
        storage
            .state(1)
            .unwrap()
            .write((0..4).map(|n| (key(1, n), None)).collect(), vec![5])
            .unwrap()
    });
    run.step(|storage| storage.compact_logs().unwrap());
    assert_eq!(run.storage.wal().retired().len(), 3);
    run.step(|storage| {
        if storage.is_on_disk() {
            storage.file_states().move_all_messages()
        }
    });
    run.step(|storage| storage.compact_logs().unwrap());
    assert_eq!(run.storage.wal().retired().len(), 0);

    run.step(|storage| store(storage, 4, &[(key(0, 20), message(20, 100))]));
    run.flushing(|storage| {
        let mut incoming = storage.state(1).unwrap().receive().unwrap();
        incoming
            .write(vec![(key(0, 30), message(30, 100))])
            .unwrap();
        incoming.make_current(vec![9]).unwrap();
    });
    run.step(|storage| purge(storage, 9));
    run.step(|storage| storage.reclaim(&full_volume()).unwrap());
    run.check_images();
}

#[test]
fn a_power_cut_leaves_one_whole_state_while_a_copy_is_dropped_segments_are_packed_and_a_snapshot_arrives()
 {
    let mut run = Run::start();
    run.storage.wal().set_segment_bytes(64 * 1024);
    run.step(|storage| append(&storage.log(1).unwrap(), entries(0..2)).unwrap());
    run.step(|storage| storage.log(1).unwrap().save_vote("vote".into()).unwrap());
    run.flushing(|storage| receive_interleaved(storage, 24));
    run.step(|storage| drop_copy(storage, 2));
    run.step(|storage| storage.compact_logs().unwrap());
    let shared = run.storage.wal().retired();
    run.step(|storage| _ = storage.make_room(u64::MAX).unwrap());
    assert!(
        !shared.is_empty()
            && run
                .storage
                .wal()
                .retired()
                .keys()
                .all(|segment| !shared.contains_key(segment))
    );
    run.flushing(|storage| drop_copy(storage, 1));
    run.step(|storage| storage.compact_logs().unwrap());
    run.flushing(|storage| {
        let mut incoming = storage.state(1).unwrap().receive().unwrap();
        for first in [100, 120] {
            incoming
                .write_with_messages(Vec::new(), messages(first..first + 20))
                .unwrap();
            storage.compact_logs().unwrap();
        }
        incoming.make_current(vec![9]).unwrap();
    });
    run.check_images();
}

#[test]
fn the_migration_survives_a_power_cut_at_any_step() {
    let dir = tempfile::tempdir().unwrap();
    old_directory(dir.path(), |_| {});
    let disk = power::watch(dir.path());
    drop(open(dir.path()));
    let images = std::mem::take(&mut disk.lock().unwrap().images);
    let expected = old_entries(2);
    let mut stages = BTreeSet::new();
    for image in images {
        let dir = tempfile::tempdir().unwrap();
        image.restore(dir.path());
        stages.insert((
            is_refused_by_older_releases(dir.path()),
            crate::wal::Wal::new(dir.path(), SHARDS + 1).load().unwrap(),
            !dir.path().join("raft").exists(),
        ));
        assert_converted(dir.path(), &expected);
    }
    // Older releases are locked out before the copy is complete, and the old log is deleted last.
    assert_eq!(
        stages,
        [
            (false, false, false),
            (true, false, false),
            (true, true, false),
            (true, true, true)
        ]
        .into()
    );
}
