//! Tests of a node whose log lost flushed entries in a crash.

use super::rebuild::{REPAIRS, start};
use super::references::{key, message, store};
use super::*;
use crate::lost_tail::{self, LostTail};

/// Copies a running voter with these peers and 60 entries to `to`.
fn crashed(to: &Path, peers: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    storage.set_bootstrap_vote(Some(NODE)).unwrap();
    storage.set_cluster_id("c1", true).unwrap();
    storage
        .set_peer_names(peers.iter().map(|name| (*name).to_owned()).collect())
        .unwrap();
    for index in 0..60 {
        append(&storage.log(1).unwrap(), entries(index..index + 1)).unwrap();
    }
    storage
        .state(1)
        .unwrap()
        .write(vec![(b"key".to_vec(), Some(b"value".to_vec()))], vec![1])
        .unwrap();
    assert!(storage.votes_in(1));
    copy_directory(dir.path(), to);
}

fn cut_batches(data: &Path, count: usize) {
    let path = files(&data.join("wal")).pop().unwrap();
    // The header and each batch take one block.
    fs::write(&path, &fs::read(&path).unwrap()[..(61 - count) * 4096]).unwrap();
}

#[test]
fn a_member_keeps_its_data_and_loses_its_vote_across_restarts() {
    let dir = tempfile::tempdir().unwrap();
    crashed(dir.path(), &["node-2", "node-3"]);
    cut_batches(dir.path(), 10);
    assert!(
        matches!(try_open(dir.path()), Err(StorageError::Damaged { .. })),
        "clustering is disabled"
    );
    for _ in 0..2 {
        let storage = try_open_member(dir.path()).unwrap();
        assert!(storage.is_empty_replica() && (0..=SHARDS).all(|group| !storage.votes_in(group)));
        assert_eq!(all(&storage.log(1).unwrap()), entries(0..50));
        assert_eq!(records(&storage.state(1).unwrap()), [pair("key", "value")]);
    }
}

#[test]
fn a_node_without_peers_refuses_and_names_the_command() {
    let dir = tempfile::tempdir().unwrap();
    crashed(dir.path(), &[]);
    cut_batches(dir.path(), 1);
    for _ in 0..2 {
        let error = try_open_member(dir.path()).err().unwrap().to_string();
        assert!(
            error.contains("`troupemq storage recover`")
                && !error.contains("--lose-all")
                && !error.contains("from its peers"),
            "{error}"
        );
    }
}

fn find(data: &Path) -> Option<LostTail> {
    let scratch = tempfile::tempdir().unwrap();
    lost_tail::find(data, &[scratch.path().to_owned()], REPAIRS.purge_mark_of).unwrap()
}

/// Copies the `early` parts of a running single node after 5 messages, and the others after 8.
fn copy_in_two_steps(to: &Path, early: &[&str], closes: bool) {
    let [dir, first] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let storage = open(dir.path());
    storage.set_cluster_id("c1", true).unwrap();
    storage.set_peer_names(Vec::new()).unwrap();
    storage.log(1).unwrap().save_vote("vote".into()).unwrap();
    for (indexes, copy) in [(0..5, first.path()), (5..8, to)] {
        indexes.for_each(|index| store(&storage, index, &[(key(0, index), message(index, 1000))]));
        storage.state(1).unwrap().flush().unwrap();
        storage.wal().write_summary();
        if closes && copy == to {
            storage.close();
        }
        copy_directory(dir.path(), copy);
    }
    for part in early {
        if to.join(part).is_dir() {
            fs::remove_dir_all(to.join(part)).unwrap();
        }
        fs::rename(first.path().join(part), to.join(part)).unwrap();
    }
}

#[test]
fn a_node_without_peers_keeps_all_that_is_left_in_any_order_of_a_copy() {
    let cases: [(&[&str], bool, u64, u64); 4] = [
        (&["wal", "state"], false, 3, 0),
        (&["wal", "state"], true, 3, 0),
        (&["wal", "log-summary", "flushed"], false, 1, 3),
        (&["wal", "log-summary"], true, 3, 3),
    ];
    for (early, closes, batches, messages) in cases {
        let dir = tempfile::tempdir().unwrap();
        copy_in_two_steps(dir.path(), early, closes);
        let expected = Some(LostTail { batches, messages });
        // The first search must change nothing.
        assert_eq!(
            [find(dir.path()), find(dir.path())],
            [expected; 2],
            "{early:?}"
        );
        lost_tail::accept(dir.path(), REPAIRS.purge_mark_of).unwrap();
        assert_eq!(find(dir.path()), None, "{early:?}");

        let storage = start(dir.path()).unwrap();
        assert_eq!(storage.log(1).unwrap().vote().unwrap(), Some("vote".into()));
        let next = 5 + messages;
        store(&storage, next, &[(key(0, next), message(next, 1000))]);
        drop(storage);
        let storage = start(dir.path()).unwrap();
        let state = storage.state(1).unwrap();
        for index in (0..5).chain([next]) {
            let value = state.get(&key(0, index)).unwrap().unwrap();
            assert!(value[4..] == message(index, 1000), "{early:?} {index}");
        }
        for index in 5..next {
            assert!(state.get(&key(0, index)).unwrap_err().is_repairable());
        }
    }
}

#[test]
fn the_entries_that_the_state_lacks_stay_in_the_log() {
    let dir = tempfile::tempdir().unwrap();
    crashed(dir.path(), &[]);
    cut_batches(dir.path(), 10);
    assert_eq!(find(dir.path()).map(|tail| tail.batches), Some(10));
    lost_tail::accept(dir.path(), REPAIRS.purge_mark_of).unwrap();
    assert_eq!(all(&open(dir.path()).log(1).unwrap()), entries(0..50));
}

#[test]
fn other_damage_or_a_peer_rules_it_out() {
    let remove_state: fn(&Path) = |data| fs::remove_dir_all(data.join("state")).unwrap();
    let damage_log: fn(&Path) = |data| {
        let path = files(&data.join("wal")).pop().unwrap();
        let mut bytes = fs::read(&path).unwrap();
        bytes[5 * 4096..6 * 4096].fill(1);
        fs::write(path, bytes).unwrap();
    };
    let cases: [(&[&str], fn(&Path)); 3] = [
        (&[], remove_state),
        (&[], damage_log),
        (&["node-2"], |_| {}),
    ];
    for (peers, damage) in cases {
        let dir = tempfile::tempdir().unwrap();
        crashed(dir.path(), peers);
        cut_batches(dir.path(), 10);
        damage(dir.path());
        assert_eq!(find(dir.path()), None);
    }
}
