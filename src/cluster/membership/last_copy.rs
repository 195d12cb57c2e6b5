//! Keeps a refill from discarding the last good copy of a message.
//!
//! A commit without the damaged node proves that its peers have stored everything, but not that
//! they can still read it. So the leader first reads its whole copy of the group, and repairs it.
//! The node in quarantine answers requests for copies meanwhile (`state::damage`).

use std::sync::Arc;

use crate::env::blocking::blocking_read;
use crate::env::clock::monotonic_ms;
use crate::group::Group;
use crate::leadership::transfer;
use crate::protocol::control::Control;
use crate::replica::NodeId;
use crate::state::ClusterState;
use crate::state::refills::CopyCheck;
use crate::storage::repair::DAMAGED_KEYS_MAX;
use crate::storage::{StateStore, StorageError};
use crate::transport::Transport;

const STEP_BYTES: u64 = 256 * 1024;
/// The pause after a read that failed.
const RETRY_MS: u64 = 30_000;

/// Tells the leaders that the next join request comes from replicas that still have their data.
pub(crate) fn announce_quarantine(node: &ClusterState, transport: &Transport) {
    if node.storage.quarantined().is_some() && node.storage.restart_reason().is_none() {
        let groups = node.groups.iter().filter(|group| group.is_quarantined);
        transport.broadcast_control(&Control::Damaged {
            groups: groups.map(|group| group.index).collect(),
        });
    }
}

/// Whether this leader can do without the data of a peer that asks to join as an empty replica.
/// Starts to find that out if necessary.
pub(crate) fn can_do_without(
    node: &Arc<ClusterState>,
    group: &Group,
    peer: NodeId,
    process: u64,
) -> bool {
    let now_ms = monotonic_ms();
    let store = group.applied_state().store();
    let group = group.index;
    let mut refills = node.refills.lock();
    if !refills.is_damaged(peer, group, now_ms) {
        return true;
    }
    if store.damaged_count() > 0 {
        return false;
    }
    let check = refills.copy_check(peer, process, group);
    if matches!(*check, CopyCheck::Failed { retry_at_ms } if retry_at_ms <= now_ms) {
        *check = CopyCheck::Running;
        let node = Arc::downgrade(node);
        tokio::spawn(async move {
            let read = read_all(store).await;
            if let Some(node) = node.upgrade() {
                let result = conclude(&node, group, read);
                *node.refills.lock().copy_check(peer, process, group) = result;
            }
        });
    }
    *check == CopyCheck::Passed
}

/// Reads all records, which lists the damaged messages for their repair. Returns false if it
/// stopped early, because that list must not overflow.
async fn read_all(store: Arc<dyn StateStore>) -> Result<bool, StorageError> {
    let mut next = Some(Vec::new());
    while let Some(from) = next {
        let reader = Arc::clone(&store);
        match blocking_read(move || reader.check(&from, STEP_BYTES)).await {
            Ok(checked) if store.damaged_count() < DAMAGED_KEYS_MAX / 2 => next = checked?.next,
            _ => return Ok(false),
        }
    }
    Ok(true)
}

fn conclude(node: &Arc<ClusterState>, group: u16, read: Result<bool, StorageError>) -> CopyCheck {
    match read {
        Ok(true) => CopyCheck::Passed,
        Ok(false) => CopyCheck::Failed { retry_at_ms: 0 },
        Err(error) => {
            tracing::warn!(%error, "this leader cannot read its copy to refill a peer, so it transfers the leadership");
            node.storage.note_damage(&error);
            transfer::on_request(node, group, None);
            CopyCheck::Failed {
                retry_at_ms: monotonic_ms() + RETRY_MS,
            }
        }
    }
}
