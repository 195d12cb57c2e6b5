//! Tests of a member whose log lost flushed entries in a crash.

use super::*;

fn open_member(path: &Path) -> Result<Storage, StorageError> {
    Storage::open_clustered(path, Mode::File, NODE, SHARDS, 1000)
}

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
        let storage = open_member(dir.path()).unwrap();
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
        let error = open_member(dir.path()).err().unwrap().to_string();
        assert!(
            error.contains("`troupemq storage recover --lose-all`")
                && !error.contains("from its peers"),
            "{error}"
        );
    }
}
