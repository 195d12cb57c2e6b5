//! Tests of the quarantine of a member's damaged data, with a restart after each step.

use super::*;

const REFILL: crate::repair::Repairs = crate::repair::Repairs {
    purge_mark_of: |_| None,
    may_refill: true,
};

fn open_member(path: &Path) -> Storage {
    Storage::open_repairing(path, Mode::File, NODE, SHARDS, 1000, REFILL).unwrap()
}

/// Stores a voter with these peers. Groups 1 and 2 have a record, a vote, and a log that starts at
/// entry 10.
fn store_member(path: &Path, peers: &[&str]) {
    let storage = open(path);
    storage.set_bootstrap_vote(Some(NODE)).unwrap();
    storage.set_cluster_id("c1", true).unwrap();
    storage
        .set_peer_names(peers.iter().map(|name| (*name).to_owned()).collect())
        .unwrap();
    for group in [1, 2] {
        let log = storage.log(group).unwrap();
        append(&log, entries(0..20)).unwrap();
        log.purge_through(9, "mark".into()).unwrap();
        log.save_vote("vote".into()).unwrap();
        storage
            .state(group)
            .unwrap()
            .write(vec![(b"key".to_vec(), Some(b"value".to_vec()))], vec![1])
            .unwrap();
    }
}

fn has_data(storage: &Storage, group: u16) -> bool {
    let log = all(&storage.log(group).unwrap());
    let records = records(&storage.state(group).unwrap());
    assert!(
        (log.is_empty() && records.is_empty())
            || (log == entries(10..20) && records == [pair("key", "value")])
    );
    !log.is_empty()
}

fn find_damage(path: &Path, place: &str) {
    let storage = open_member(path);
    storage.note_damage(&StorageError::damaged(path, place, "it is unreadable"));
    assert!(
        storage.failure().is_none() && storage.restart_reason().is_none() && storage.votes_in(1)
    );
    storage.quarantine_found_damage().unwrap();
    assert!(storage.restart_reason().is_some());
}

#[test]
fn a_damaged_group_is_kept_until_it_is_given_up_and_the_others_stay() {
    let dir = tempfile::tempdir().unwrap();
    store_member(dir.path(), &["node-2", "node-3"]);
    find_damage(dir.path(), "group 1 key a");
    let storage = open_member(dir.path());
    assert!(
        !has_data(&storage, 1)
            && !storage.votes_in(1)
            && has_data(&storage, 2)
            && storage.votes_in(2)
    );
    storage.note_damage(&StorageError::damaged(
        dir.path(),
        "group 1 key b",
        "it is unreadable",
    ));
    assert_eq!(storage.found_damage(), None);
    drop(storage);
    assert!(has_data(&open(dir.path()), 1), "its files are kept");

    open_member(dir.path()).discard_quarantined(true).unwrap();
    assert!(
        !open_member(dir.path()).votes_in(1),
        "a start that ends before it has emptied the group"
    );
    open_member(dir.path()).clear_discarded(&[0]).unwrap();
    let storage = open_member(dir.path());
    let log = storage.log(1).unwrap();
    assert!(storage.quarantined().is_none() && !has_data(&storage, 1) && has_data(&storage, 2));
    assert_eq!(
        (storage.votes_in(1), storage.votes_in(2), storage.refills()),
        (false, true, 1)
    );
    assert_eq!(
        (log.purged().unwrap(), log.vote().unwrap()),
        (None, Some("vote".into()))
    );
    append(&log, entries(0..3)).unwrap();
    drop(storage);
    let storage = open_member(dir.path());
    storage.clear_discarded(&[0]).unwrap();
    assert_eq!(all(&storage.log(1).unwrap()), entries(0..3));
}

#[test]
fn while_a_rollback_is_possible_the_whole_node_is_refilled() {
    let dir = tempfile::tempdir().unwrap();
    store_member(dir.path(), &["node-2", "node-3"]);
    find_damage(dir.path(), "group 1 key a");
    open_member(dir.path()).discard_quarantined(false).unwrap();
    assert!(
        has_data(&open(dir.path()), 2),
        "the peers have released only one group"
    );
    let storage = open_member(dir.path());
    assert!(
        storage.is_on_disk()
            && storage.quarantined().unwrap().groups.is_none()
            && !storage.votes_in(2)
    );
    assert!(matches!(
        try_open(dir.path()),
        Err(StorageError::Locked { .. })
    ));
    storage.discard_quarantined(false).unwrap();
    drop(storage);
    let storage = open_member(dir.path());
    assert!(
        storage.quarantined().is_none()
            && (0..=SHARDS).all(|group| !has_data(&storage, group) && !storage.votes_in(group))
    );
    assert_eq!(
        (storage.identity().cluster_id.as_deref(), storage.refills()),
        (Some("c1"), 1)
    );
}

#[test]
fn a_file_that_is_put_back_ends_the_quarantine() {
    let dir = tempfile::tempdir().unwrap();
    store_member(dir.path(), &["node-2", "node-3"]);
    let file = dir.path().join("flushed");
    let away = dir.path().join("away");
    fs::rename(&file, &away).unwrap();
    assert!(
        open_member(dir.path())
            .quarantined()
            .unwrap()
            .reason
            .contains("flushed is damaged")
    );
    fs::rename(&away, &file).unwrap();
    let storage = open_member(dir.path());
    assert!(storage.quarantined().is_none() && has_data(&storage, 1) && storage.votes_in(1));
}

#[test]
fn a_node_without_peers_has_no_quarantine() {
    let dir = tempfile::tempdir().unwrap();
    store_member(dir.path(), &[]);
    let storage = open_member(dir.path());
    storage.note_damage(&StorageError::damaged(
        dir.path(),
        "group 1 key a",
        "it is unreadable",
    ));
    storage.quarantine_found_damage().unwrap();
    assert_eq!(storage.restart_reason(), None);
    drop(storage);
    fs::remove_file(dir.path().join("flushed")).unwrap();
    let error = Storage::open_repairing(dir.path(), Mode::File, NODE, SHARDS, 1000, REFILL)
        .err()
        .unwrap();
    assert!(error.to_string().contains("--lose-all"), "{error}");
}
