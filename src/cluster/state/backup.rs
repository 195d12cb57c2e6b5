//! Opens the stored states of all local shard replicas at one moment, for a backup.

use std::io;
use std::time::Duration;

use tokio::runtime::Handle;

use crate::raft::snapshot::ChunkReader;
use crate::replica::State;
use crate::replica::backup::Cut;

use super::ClusterState;

/// How long the other shards stay paused for one that is busy, such as with installing a snapshot.
const PAUSE_WAIT: Duration = Duration::from_millis(50);

/// The state of all shards at one moment. Later changes are not visible in it.
#[derive(Debug)]
pub struct BackupView {
    pub cut: Cut,
    /// The records of each shard, in key order.
    pub shards: Vec<ChunkReader>,
    /// The approximate size of the queued and retained messages.
    pub message_bytes: u64,
}

/// See `Cluster::backup_view`.
pub(crate) fn view(node: &ClusterState, runtime: &Handle) -> io::Result<Option<BackupView>> {
    let replicas: Vec<_> = node
        .shards
        .iter()
        .filter_map(|shard| Some(node.group_of(shard.id)?.applied_state()))
        .collect();
    // Writing first leaves little to write during the pause.
    for replica in &replicas {
        replica.write()?;
    }
    let mut paused = Vec::new();
    for replica in &replicas {
        let Some(guard) = replica.pause(PAUSE_WAIT) else {
            return Ok(None);
        };
        paused.push(guard);
    }
    for replica in &mut paused {
        replica.write()?;
    }
    let (cut, message_bytes) = {
        let guards: Vec<_> = node.shards.iter().map(|shard| shard.state.read()).collect();
        let states: Vec<&State> = guards.iter().map(|guard| &**guard).collect();
        states
            .iter()
            .zip(&node.shards)
            .for_each(|(state, shard)| state.set_local_skew_ms(shard.clock.skew_ms()));
        let Some(cut) = Cut::of(&states) else {
            return Ok(None);
        };
        if let Some(error) = states.iter().find_map(|state| state.failure()) {
            return Err(io::Error::other(error.clone()));
        }
        (
            cut,
            states
                .iter()
                .map(|state| state.stored_bytes() + state.retained_bytes() as u64)
                .sum(),
        )
    };
    let shards = runtime.block_on(futures_util::future::join_all(
        replicas
            .iter()
            .map(|replica| ChunkReader::open_for_backup(replica.store())),
    ));
    drop(paused);
    Ok(Some(BackupView {
        cut,
        shards,
        message_bytes,
    }))
}
