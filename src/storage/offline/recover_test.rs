//! Tests of moving damaged data aside.

use std::assert_matches;

use super::*;
use crate::{Mode, Storage};

fn open(path: &Path) -> Result<Storage, StorageError> {
    Storage::open(path, Mode::File, "node-1", 2, 1000)
}

fn filled(path: &Path) {
    let storage = open(path).unwrap();
    storage.set_bootstrap_vote(Some("node-1")).unwrap();
    storage.set_cluster_id("c", true).unwrap();
    storage
        .state(1)
        .unwrap()
        .write(
            vec![(b"key".to_vec(), Some(b"value".to_vec()))],
            b"at 5".to_vec(),
        )
        .unwrap();
}

#[test]
fn data_is_set_aside_whole_and_the_node_keeps_its_identity_but_not_its_vote() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path());
    let planned = plan(dir.path(), IdentityPolicy::Stays, 77).unwrap();
    assert!(dir.path().join("wal").is_dir(), "nothing was done");
    let done = run(dir.path(), IdentityPolicy::Stays, 77).unwrap();
    assert_eq!(done, planned);
    assert_eq!(done.moved, ["wal", "state", "flushed"]);
    assert!(
        done.aside.join("wal/0000000001.seg").is_file() && done.aside.join("state/0.jnl").is_file()
    );
    undone(dir.path(), &done);
    {
        let storage = open(dir.path()).unwrap();
        let identity = storage.identity();
        assert_eq!(
            (identity.cluster_id.as_deref(), identity.promised_to),
            (Some("c"), None)
        );
        assert!(storage.is_empty_replica());
        assert!(identity.incarnation > 1000);
        assert_eq!(storage.state(1).unwrap().applied().unwrap(), None);
        assert!(!storage.votes_in(0) && !storage.votes_in(2));
        storage.set_voting(vec![0, 2]).unwrap();
    }
    {
        let storage = open(dir.path()).unwrap();
        assert!(
            storage.is_empty_replica()
                && storage.votes_in(0)
                && !storage.votes_in(1)
                && storage.votes_in(2),
            "kept for each group"
        );
        storage.set_empty_replica(false).unwrap();
    }
    let storage = open(dir.path()).unwrap();
    assert!(!storage.is_empty_replica() && storage.votes_in(1));
    drop(storage);
    run(dir.path(), IdentityPolicy::Stays, 78).unwrap();
    assert!(!open(dir.path()).unwrap().votes_in(0), "lost again");
}

#[test]
fn a_node_without_peers_is_detected_and_can_start_as_new() {
    for (others, alone) in [
        (None, false),
        (Some(vec![]), true),
        (Some(vec!["node-2".to_owned()]), false),
    ] {
        let dir = tempfile::tempdir().unwrap();
        filled(dir.path());
        if let Some(others) = others.clone() {
            open(dir.path()).unwrap().set_peer_names(others).unwrap();
        }
        let planned = plan(dir.path(), IdentityPolicy::Stays, 1).unwrap();
        assert_eq!((planned.is_alone(), &planned.others), (alone, &others));
        let done = run(dir.path(), IdentityPolicy::IsNew, 1).unwrap();
        assert_eq!(done.moved, ["wal", "state", "flushed", "identity"]);
        undone(dir.path(), &done);
        let storage = open(dir.path()).unwrap();
        assert!(
            storage.identity().cluster_id.is_none()
                && !storage.is_empty_replica()
                && storage.peer_names().is_none()
        );
    }
}

/// Checks on a copy that moving everything back restores the original directory.
fn undone(path: &Path, done: &Recovery) {
    let copy = tempfile::tempdir().unwrap();
    for name in ["wal", "state", "flushed", "identity"] {
        let status = std::process::Command::new("cp")
            .arg("-r")
            .arg(done.aside.join(name))
            .arg(copy.path())
            .status()
            .unwrap();
        assert!(status.success(), "{name} of {}", path.display());
    }
    let storage = open(copy.path()).unwrap();
    assert!(!storage.is_empty_replica());
    assert_eq!(
        storage.state(1).unwrap().applied().unwrap(),
        Some(b"at 5".to_vec())
    );
}

#[test]
fn interrupted_anywhere_it_is_run_again_and_nothing_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path());
    // Simulate an interruption after the first move.
    fs::create_dir(dir.path().join("set-aside-1")).unwrap();
    fs::rename(dir.path().join("wal"), dir.path().join("set-aside-1/wal")).unwrap();
    assert!(matches!(
        open(dir.path()),
        Err(StorageError::Damaged { .. })
    ));
    let done = run(dir.path(), IdentityPolicy::Stays, 2).unwrap();
    assert_eq!(done.moved, ["state", "flushed"]);
    assert!(dir.path().join("set-aside-1/wal").is_dir() && done.aside.join("state").is_dir());
    assert!(open(dir.path()).unwrap().is_empty_replica());
}

#[test]
fn a_node_without_a_valid_identity_starts_as_with_an_empty_directory() {
    for damage in [
        |path: &Path| fs::write(path, "x"),
        |path: &Path| fs::remove_file(path),
    ] {
        let dir = tempfile::tempdir().unwrap();
        filled(dir.path());
        damage(&dir.path().join("identity")).unwrap();
        damage(&dir.path().join("identity-copy")).unwrap();
        assert!(open(dir.path()).is_err());
        let done = run(dir.path(), IdentityPolicy::Stays, 3).unwrap();
        assert!(done.identity.is_none() && done.identity_fault.is_some());
        assert_eq!(open(dir.path()).unwrap().identity().cluster_id, None);
    }
}

#[test]
fn the_copy_replaces_a_damaged_identity() {
    for damage in [
        |path: &Path| fs::write(path, "x"),
        |path: &Path| fs::remove_file(path),
    ] {
        for policy in [IdentityPolicy::Stays, IdentityPolicy::IsNew] {
            let dir = tempfile::tempdir().unwrap();
            filled(dir.path());
            open(dir.path())
                .unwrap()
                .set_peer_names(Vec::new())
                .unwrap();
            damage(&dir.path().join("identity")).unwrap();
            let planned = plan(dir.path(), policy, 1).unwrap();
            assert!(planned.is_alone());
            assert_eq!(run(dir.path(), policy, 1).unwrap(), planned);
            undone(dir.path(), &planned);
            let cluster_id = open(dir.path()).unwrap().identity().cluster_id;
            assert_eq!(cluster_id.is_some(), policy == IdentityPolicy::Stays);
        }
    }
}

#[test]
fn a_directory_in_use_a_newer_one_and_none_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path()).unwrap();
    assert_matches!(
        run(dir.path(), IdentityPolicy::Stays, 1),
        Err(StorageError::Locked { .. })
    );
    drop(storage);
    fs::write(dir.path().join("identity"), "troupemq-data 99 00000000\n{}").unwrap();
    assert_matches!(
        run(dir.path(), IdentityPolicy::Stays, 1),
        Err(StorageError::NewerFormat { .. })
    );
    let nowhere = dir.path().join("nowhere");
    assert_matches!(
        run(&nowhere, IdentityPolicy::Stays, 1),
        Err(StorageError::Io { .. })
    );
    assert!(!nowhere.exists());
}

#[test]
fn a_second_copy_that_leaves_no_space_for_messages_does_not_fit() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path());
    let planned = plan(dir.path(), IdentityPolicy::Stays, 1).unwrap();
    let reserve_bytes = default_reserve_bytes(Volume::of(dir.path()).unwrap());
    for (reserves, fits) in [(1, false), (2, true)] {
        let free_bytes = disk_bytes(dir.path()) + reserves * reserve_bytes;
        crate::interface::space::FREE_BYTES.set(Some(free_bytes));
        assert_eq!(missing_bytes(dir.path(), &planned) == 0, fits);
    }
}
