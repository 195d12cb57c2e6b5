//! Keeps nodes apart whose histories have diverged, and stops the one that a majority contradicts.
//!
//! Nodes send each other their `History` of each group. A node takes no Raft call from a peer that
//! contradicts it, and does not ask for that peer's vote. So neither overwrites the other, whichever
//! has the higher term. A starting node gets the histories before it takes part (`stale_data`).

use std::sync::Arc;

use super::POLL_INTERVAL;
use crate::env::blocking::blocking;
use crate::env::clock::sleep_aligned;
use crate::error::ClusterError;
use crate::protocol::codec::{decode, encode};
use crate::protocol::control::Control;
use crate::protocol::history::History;
use crate::raft::state_machine::AppliedMarker;
use crate::raft::type_config::Voters;
use crate::replica::NodeId;
use crate::state::ClusterState;
use crate::storage::Storage;

/// The stored histories, by group. Call it before any group starts.
pub(crate) async fn load(storage: &Arc<Storage>) -> Result<Vec<History>, ClusterError> {
    let storage = Arc::clone(storage);
    let failed = |error: std::io::Error| {
        ClusterError::Raft(format!("cannot load the groups' histories: {error}"))
    };
    let load = move || {
        let stored: Vec<History> = storage
            .history()
            .and_then(|bytes| decode(&bytes).ok())
            .unwrap_or_default();
        let mut histories = stored.clone();
        for (group, history) in (0..).zip(&mut histories) {
            // The group's start reports an unreadable position.
            let applied = storage.state(group)?.applied().ok().flatten();
            history.truncate_after(applied.and_then(|bytes| AppliedMarker::index_in(&bytes)));
        }
        // Other entries may take the place of those that a state has lost.
        if histories != stored {
            storage.set_history(&encode(&histories).map_err(failed)?)?;
        }
        Ok(histories)
    };
    blocking(load).await.map_err(|error| failed(error.into()))?
}

/// Sends and stores the histories whenever they have new samples.
pub(crate) async fn run(node: Arc<ClusterState>) {
    let Some(transport) = &node.transport else {
        return;
    };
    let revisions = || {
        node.groups
            .iter()
            .map(|group| group.applied_state().history.lock().revision())
    };
    let mut reported = Vec::new();
    loop {
        sleep_aligned(POLL_INTERVAL).await;
        if revisions().ne(reported.iter().copied()) {
            reported = revisions().collect();
            transport
                .peer_ids()
                .into_iter()
                .for_each(|peer| report(&node, peer));
            node.store_histories().await;
        }
    }
}

pub(crate) fn report(node: &ClusterState, peer: NodeId) {
    if let Some(transport) = &node.transport {
        transport.send_urgent_control(peer, Control::Histories(node.histories()));
    }
}

/// Handles `Control::Histories`.
pub(crate) fn on_report(node: &ClusterState, from: NodeId, histories: &[History]) {
    let diverged = node
        .histories()
        .iter()
        .zip(histories)
        .rposition(|(own, other)| own.contradicts(other));
    let is_new = node.data_check.set_diverged(from, diverged.is_some());
    let Some(group) = diverged.and_then(|index| node.groups.get(index)) else {
        return;
    };
    if is_new {
        tracing::warn!(
            peer = node.name_of(from),
            group = group.name(),
            "this node and a peer each hold committed entries that the other lacks, so they do not replicate; start all \
             members, and the node that a majority contradicts will exit"
        );
    }
    let membership = group.membership();
    let against = membership
        .voters()
        .filter(|voter| node.data_check.has_diverged(*voter));
    if against.count() * 2 > membership.voters().count() {
        group.fail_as_diverged();
    }
}
