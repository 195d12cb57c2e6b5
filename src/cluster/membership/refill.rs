//! Has the peers refill a node whose data is damaged.
//!
//! A damaged replica is in quarantine: its files are kept, and an empty replica that refuses every
//! call stands in for it. That replica asks to join like any empty one, so the leader makes it a
//! learner and sends `Control::Counted`. The leader has then committed an entry without this node,
//! so a majority of the other voters holds everything that this node helped to commit. It has also
//! read its own copy (`last_copy`). Only then is the data given up. The node restarts, and is
//! refilled as an empty replica.
//!
//! A node whose damage does not stop it keeps serving and voting, and enters quarantine only while
//! all other voters are there. Nodes take turns in each group (`state::refills`). Safety does not
//! depend on the turns.

use std::sync::Arc;

use super::POLL_INTERVAL;
use crate::env::blocking::blocking;
use crate::env::clock::{monotonic_ms, sleep_aligned};
use crate::group::Group;
use crate::group::placement::VOTERS_MIN;
use crate::protocol::control::Control;
use crate::replica::since;
use crate::state::ClusterState;
use crate::state::queries::voters;
use crate::storage::Damage;
use crate::transport::Transport;

/// A node claims its turn this often before it takes it, so that two nodes learn of each other's
/// claims.
const CLAIMS_MIN: u32 = 3;

/// Runs until the node has to restart.
pub(crate) async fn run(node: Arc<ClusterState>) {
    let Some(transport) = &node.transport else {
        return;
    };
    if let Some(damage) = node.storage.quarantined() {
        tracing::error!(
            "{}; this node keeps the damaged data, and serves no clients until its peers have refilled it",
            damage.reason
        );
    }
    let mut claims = 0;
    while node.storage.restart_reason().is_none() {
        sleep_aligned(POLL_INTERVAL).await;
        let Some(damage) = node
            .storage
            .quarantined()
            .cloned()
            .or_else(|| node.storage.found_damage())
        else {
            continue;
        };
        let groups: Vec<&Arc<Group>> = node
            .groups
            .iter()
            .filter(|group| damage.affects(group.index))
            .collect();
        // A node that still votes claims no turn that it cannot take, because it would hold up one
        // in quarantine.
        let needed = groups
            .iter()
            .filter(|group| !group.is_quarantined)
            .find_map(|group| why_needed(&node, group));
        claims = if needed.is_some() {
            0
        } else {
            CLAIMS_MIN.min(claims + 1)
        };
        if needed.is_none() {
            transport.broadcast_control(&Control::Damaged {
                groups: groups.iter().map(|group| group.index).collect(),
            });
        }
        let obstacle = needed.or_else(|| groups.iter().find_map(|group| obstacle(&node, group)));
        match obstacle {
            Some(obstacle) => report(&node, &damage, &obstacle),
            None if claims == CLAIMS_MIN => take_turn(&node, transport).await,
            None => {}
        }
    }
}

/// Why a replica that still works must stay in its group.
fn why_needed(node: &ClusterState, group: &Group) -> Option<String> {
    let voters = voters(group);
    let name = group.name();
    if let Some(away) = voters.iter().find(|voter| !node.is_connected_to(**voter)) {
        return Some(format!("{} to be reachable", node.name_of(*away)));
    }
    let empty_peer = node.refills.lock().empty_peer(group.index, monotonic_ms());
    if let Some(peer) = empty_peer {
        return Some(format!(
            "{} to be refilled in group {name}",
            node.name_of(peer)
        ));
    }
    if voters.len() < VOTERS_MIN && voters.contains(&node.id) {
        return Some(format!("group {name} to have {VOTERS_MIN} voters"));
    }
    (!group.view().reachable || group.is_joint()).then(|| format!("a leader of group {name}"))
}

/// What keeps this node from taking its turn in a group.
fn obstacle(node: &ClusterState, group: &Group) -> Option<String> {
    if group.is_quarantined && node.operator.loss_accepted.lock().contains(&group.index) {
        return None;
    }
    let name = group.name();
    let now_ms = monotonic_ms();
    if group.is_quarantined && !node.refills.lock().is_released(group.index, now_ms) {
        return Some(format!(
            "a majority of the voters of group {name} to work without this node, and their leader to verify its copy; start \
             the other nodes or, if their data is permanently lost or damaged too, run `troupemq cluster accept-loss`"
        ));
    }
    let ahead = node.refills.lock().peer_ahead(node.id, group.index, now_ms);
    ahead.map(|peer| format!("{} to be refilled in group {name}", node.name_of(peer)))
}

fn report(node: &ClusterState, damage: &Damage, obstacle: &str) {
    let waiting_for = format!("a refill of its damaged data, which needs {obstacle}");
    if node
        .refills
        .lock()
        .waiting_for
        .replace(waiting_for.clone())
        .as_ref()
        != Some(&waiting_for)
    {
        tracing::warn!(damage = damage.reason, "this node waits for {waiting_for}");
    }
}

async fn take_turn(node: &ClusterState, transport: &Transport) {
    let storage = Arc::clone(&node.storage);
    let stored = if storage.quarantined().is_some() {
        // The peers count this node as being refilled from now on.
        transport.broadcast_control(&Control::Damaged { groups: Vec::new() });
        let may_clear_groups = node
            .cluster_version()
            .max(transport.peers_cluster_version())
            >= since::REFILLS;
        blocking(move || storage.discard_quarantined(may_clear_groups)).await
    } else {
        blocking(move || storage.quarantine_found_damage()).await
    };
    if let Ok(Err(error)) = stored {
        tracing::error!(%error, "cannot begin the refill of the damaged data");
    }
}

/// A warning for operators, if this node has damaged data.
pub(crate) fn warning(node: &ClusterState) -> Option<String> {
    let damage = node
        .storage
        .quarantined()
        .cloned()
        .or_else(|| node.storage.found_damage())?;
    let waiting_for = node
        .refills
        .lock()
        .waiting_for
        .clone()
        .unwrap_or_else(|| "a refill of its damaged data".to_owned());
    Some(format!(
        "{}; {} waits for {waiting_for}",
        damage.reason, node.settings.node_name
    ))
}
