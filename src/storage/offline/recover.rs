//! Recovers a node with damaged data. The data is moved aside, and peers refill the node.
//!
//! The node keeps its name, cluster and shard count, so it stays a member. It is marked as an empty
//! replica, because a node that lost acknowledged entries must not help elect a leader that lacks
//! them. It votes again once it holds what the leaders had committed.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::directory::identity::{FILE_NAME, Identity, IdentityFile, Stored};
use crate::directory::{ASIDE_PREFIX, Directory, set_aside_bytes, set_aside_folders};
use crate::engine::folder;
use crate::file_log::{self, flushed_mark};
use crate::interface::error::StorageError;
use crate::interface::space::{Volume, default_reserve_bytes, free_bytes};
use crate::interface::stats::disk_bytes;

/// The plan or result of a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovery {
    /// The folder inside the data directory that receives the old data.
    pub aside: PathBuf,
    /// The names of the files and folders that are moved.
    pub moved: Vec<String>,
    /// The node's identity. `None` if the identity file is unreadable and its copy cannot replace
    /// it, in which case it is moved too.
    pub identity: Option<Identity>,
    /// Why the identity file is unreadable.
    pub identity_fault: Option<String>,
    /// The last known names of the other members, or `None` if unknown.
    pub others: Option<Vec<String>>,
}

/// Whether a recovery keeps the node's identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdentityPolicy {
    /// The node stays in its cluster, and its peers refill it.
    Stays,
    /// The identity is discarded, so the node starts as a new one.
    IsNew,
}

impl Recovery {
    /// Whether the node is its cluster's only member, so that no peer can refill it.
    pub fn is_alone(&self) -> bool {
        let in_cluster = self
            .identity
            .as_ref()
            .is_some_and(|identity| identity.cluster_id.is_some());
        in_cluster && self.others.as_ref().is_some_and(Vec::is_empty)
    }
}

/// Returns what `run` would do, without changing anything. Refuses a directory that is in use or
/// needs a newer release.
pub fn plan(path: &Path, policy: IdentityPolicy, now_ms: u64) -> Result<Recovery, StorageError> {
    let _directory = Directory::inspect_node(path)?;
    Ok(planned(path, policy, now_ms)?.0)
}

/// Moves the data aside and marks the node as an empty replica. Deletes nothing. It can be run
/// again after an interruption.
pub fn run(path: &Path, policy: IdentityPolicy, now_ms: u64) -> Result<Recovery, StorageError> {
    // Check first, because `claim` would create a missing directory.
    drop(Directory::inspect_node(path)?);
    let _directory = Directory::claim(path)?;
    // The copy is used only beside the state, so repair the file before the state is moved.
    let file = IdentityFile::in_directory(path);
    if let Some((stored, _)) = file.replacement() {
        file.write(&stored)?;
    }
    let (recovery, stored) = planned(path, policy, now_ms)?;
    let io = |error| StorageError::io(path, error);
    if !recovery.moved.is_empty() {
        fs::create_dir(&recovery.aside).map_err(io)?;
    }
    // Move the data before marking the directory as uninitialised, or a start would delete it.
    for name in &recovery.moved {
        fs::rename(path.join(name), recovery.aside.join(name)).map_err(io)?;
    }
    if !recovery.moved.is_empty() {
        if stored.is_some() && policy == IdentityPolicy::Stays {
            // Keep a copy of the identity, so that moving everything back undoes the recovery.
            let copy = recovery.aside.join(FILE_NAME);
            fs::copy(path.join(FILE_NAME), &copy)
                .and_then(|_| File::open(&copy)?.sync_all())
                .map_err(io)?;
        }
        folder::flush(&recovery.aside).map_err(io)?;
    }
    folder::flush(path).map_err(io)?;
    if let (Some(stored), IdentityPolicy::Stays) = (stored, policy) {
        let empty_replica = stored.identity.cluster_id.is_some();
        // Drop the bootstrap vote for this cluster, because it would make the node a voter.
        let promised_to = stored.identity.promised_to.filter(|_| !empty_replica);
        let identity = Identity {
            promised_to,
            ..stored.identity
        };
        let empty = Stored {
            identity,
            initialised: false,
            empty_replica,
            voting: Vec::new(),
            others: stored.others,
            left: stored.left,
            closed_at: None,
            marked: false,
            // Every release can use the empty directory.
            allows_wal: false,
            repair: Default::default(),
            requires: None,
        };
        file.write(&empty)?;
    }
    Ok(recovery)
}

/// The bytes that the volume lacks to hold the node's data a second time, above the default
/// reserve and as much again for new messages. Call it before `run`.
pub fn missing_bytes(path: &Path, recovery: &Recovery) -> u64 {
    let data_bytes: u64 = recovery
        .moved
        .iter()
        .map(|name| disk_bytes(&path.join(name)))
        .sum();
    let reserve_bytes = Volume::of(path).map_or(0, default_reserve_bytes);
    (data_bytes + 2 * reserve_bytes).saturating_sub(free_bytes(path))
}

/// Deletes the old data that this and earlier recoveries set aside. Returns the bytes that it took.
pub fn delete_set_aside(path: &Path) -> Result<u64, StorageError> {
    let bytes = set_aside_bytes(path);
    for old in set_aside_folders(path) {
        fs::remove_dir_all(&old).map_err(|error| StorageError::io(&old, error))?;
    }
    Ok(bytes)
}

fn planned(
    path: &Path,
    policy: IdentityPolicy,
    now_ms: u64,
) -> Result<(Recovery, Option<Stored>), StorageError> {
    let file = IdentityFile::in_directory(path);
    let read = match file.replacement() {
        Some((stored, _)) => Ok(Some(stored)),
        None => file.read(),
    };
    let (stored, identity_fault) = match read {
        Ok(Some(stored)) => (Some(stored), None),
        Ok(None) => (None, Some("it is missing".to_owned())),
        Err(StorageError::Damaged { what, .. }) => (None, Some(what)),
        Err(other) => return Err(other),
    };
    let mut names = vec![
        file_log::DIRECTORY,
        crate::wal::DIRECTORY,
        "state",
        flushed_mark::FILE_NAME,
    ];
    if stored.is_none() || policy == IdentityPolicy::IsNew {
        names.push(FILE_NAME);
    }
    let moved = names
        .into_iter()
        // `run` replaces a missing identity file before it moves anything.
        .filter(|name| path.join(name).exists() || (*name == FILE_NAME && stored.is_some()))
        .map(str::to_owned)
        .collect();
    let identity = stored.as_ref().map(|stored| stored.identity.clone());
    let others = stored.as_ref().and_then(|stored| stored.others.clone());
    Ok((
        Recovery {
            aside: path.join(format!("{ASIDE_PREFIX}{now_ms}")),
            moved,
            identity,
            identity_fault,
            others,
        },
        stored,
    ))
}

#[cfg(test)]
#[path = "recover_test.rs"]
mod tests;
