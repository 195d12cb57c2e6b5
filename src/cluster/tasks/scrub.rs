//! Reads all files and records in the background, so that damage is found while the other copies
//! are good.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::env::blocking::blocking_read;
use crate::env::clock::sleep_aligned;
use crate::state::ClusterState;
use crate::storage::repair::DAMAGED_KEYS_MAX;
use crate::storage::{StateStore, StorageError};

/// One step per interval, which is 4 MiB a second.
const STEP_BYTES: u64 = 1024 * 1024;
const STEP_INTERVAL: Duration = Duration::from_millis(250);
/// The pause before the first pass, and the shortest between two.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
const MINUTE: Duration = Duration::from_secs(60);
/// The pause between two passes while the disk shows no damage.
const PAUSE_MINUTES: u32 = 24 * 60;

pub(crate) async fn run(node: Arc<ClusterState>) {
    if !node.storage.is_on_disk() {
        return;
    }
    tokio::time::sleep(FIRST_PAUSE).await;
    loop {
        let handled = handled_damage(&node);
        // The files come first, because the records are read through the page cache.
        let mut damaged_states = check_files(&node).await;
        for group in &node.groups {
            if let Err(error) = check(&node, group.applied_state().store()).await {
                damaged_states += u64::from(report(&node, &error));
            }
        }
        node.damage
            .damaged_states
            .store(damaged_states, Ordering::Relaxed);
        node.damage.passes.fetch_add(1, Ordering::Relaxed);
        for _ in 0..PAUSE_MINUTES {
            tokio::time::sleep(MINUTE).await;
            // A disk with some damage is likely to have more.
            if damaged_states > 0 || handled_damage(&node) != handled {
                break;
            }
        }
    }
}

/// The damaged places that were repaired or given up, whichever read found them.
fn handled_damage(node: &ClusterState) -> u64 {
    node.damage.repaired.load(Ordering::Relaxed) + node.damage.lost.load(Ordering::Relaxed)
}

/// One pass over the files that a start needs. Returns the number of those that stay damaged.
async fn check_files(node: &ClusterState) -> u64 {
    let mut damaged = 0;
    let mut pending = node.storage.file_check();
    while let Some(mut files) = pending {
        let storage = Arc::clone(&node.storage);
        let step = move || (files.step(&storage, STEP_BYTES), files);
        let Ok((checked, files)) = blocking_read(step).await else {
            break;
        };
        node.damage
            .repaired
            .fetch_add(checked.repaired, Ordering::Relaxed);
        for error in &checked.errors {
            damaged += u64::from(report(node, error));
        }
        node.damage
            .damaged_states
            .fetch_max(damaged, Ordering::Relaxed);
        pause_after(node, checked.bytes).await;
        pending = (!files.is_done()).then_some(files);
    }
    damaged
}

/// One pass over a group's state. Damaged messages are left to `repair`.
async fn check(node: &ClusterState, store: Arc<dyn StateStore>) -> Result<(), StorageError> {
    let mut next = Some(Vec::new());
    while let Some(from) = next {
        // The damage of one step must fit in the list, or it would stay unknown until the next
        // pass.
        while store.damaged_count() > DAMAGED_KEYS_MAX / 2 {
            sleep_aligned(STEP_INTERVAL).await;
        }
        let reader = Arc::clone(&store);
        let Ok(checked) = blocking_read(move || reader.check(&from, STEP_BYTES)).await else {
            break;
        };
        let checked = checked?;
        pause_after(node, checked.bytes).await;
        next = checked.next;
    }
    Ok(())
}

async fn pause_after(node: &ClusterState, bytes: u64) {
    node.damage
        .checked_bytes
        .fetch_add(bytes, Ordering::Relaxed);
    for _ in 0..bytes.div_ceil(STEP_BYTES).saturating_sub(1).max(1) {
        sleep_aligned(STEP_INTERVAL).await;
    }
}

/// Returns whether the error is damage.
fn report(node: &ClusterState, error: &StorageError) -> bool {
    if !matches!(error, StorageError::Damaged { .. }) {
        tracing::warn!(%error, "the background check cannot read the stored data");
        return false;
    }
    if node.storage.is_alone() {
        // What is in memory is still right, and no peer could replace it.
        tracing::error!(
            %error,
            "the background check found damage; this node serves on, but may not start again with this data, so take a backup now"
        );
    } else {
        tracing::warn!(
            %error,
            "the background check found damage; this node serves on until its peers can refill it"
        );
        node.storage.note_damage(error);
    }
    true
}
