//! Records the members' zones in `meta`, and warns if the loss of one zone would stop the cluster.
//!
//! Each node reports its zone in its `NodeInfo`. The leader of `meta` writes changes to the log, so
//! all nodes place voters by the same zones, also those of members that are down.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::env::clock::sleep_aligned;
use crate::group::placement::{Candidates, Zones, critical_zone, placement};
use crate::protocol::ids::META_GROUP;
use crate::raft::Payload;
use crate::replica::NodeId;
use crate::state::ClusterState;
use crate::state::queries::write_meta;

use super::POLL_INTERVAL;
use super::lasting_warning::LastingWarning;

pub(crate) async fn run(node: Arc<ClusterState>) {
    let mut lasting = LastingWarning::default();
    loop {
        sleep_aligned(POLL_INTERVAL).await;
        if node.meta_group().view().leads && node.has_supported_version() {
            let changes = unrecorded(&node);
            if !changes.is_empty() {
                write_meta(&node, Payload::Zones(changes)).await;
            }
        }
        if let Some(warning) = lasting.due(warning(&node)) {
            tracing::warn!("{warning}");
        }
    }
}

/// What a node says about its zone.
pub(crate) struct Reported {
    zone: Option<String>,
}

/// The report of this node, or of a connected peer that has sent its info.
pub(crate) fn reported(node: &ClusterState, id: NodeId) -> Option<Reported> {
    if id == node.id {
        return Some(Reported {
            zone: node.policy.zone.clone(),
        });
    }
    let zone = node.operator.peer_info.lock().get(&id)?.zone.clone();
    node.is_connected_to(id).then_some(Reported { zone })
}

/// The zones of these nodes, as they report them or else as `meta` has recorded them. A node that
/// was lost before its zone was recorded has the zone that it reported last.
pub(crate) fn known(node: &ClusterState, ids: impl Iterator<Item = NodeId>) -> Zones {
    let mut recorded = node.meta.zones();
    ids.filter_map(|id| {
        let last_reported = || node.operator.peer_info.lock().get(&id)?.zone.clone();
        let zone = match reported(node, id) {
            Some(report) => report.zone,
            None => recorded.remove(&id).or_else(last_reported),
        };
        Some((id, zone?))
    })
    .collect()
}

/// Whether `meta` has the zone of every connected member. A member whose zone is still missing
/// would count as a zone of its own, and cause needless moves.
pub(crate) fn are_recorded(node: &ClusterState) -> bool {
    let recorded = node.meta.zones();
    let mut connected = node
        .raft_members()
        .into_keys()
        .filter(|id| node.is_connected_to(*id));
    connected.all(|id| {
        reported(node, id).is_some_and(|report| report.zone.as_ref() == recorded.get(&id))
    })
}

/// The members whose known zone differs from the recorded one.
fn unrecorded(node: &ClusterState) -> Vec<(NodeId, Option<String>)> {
    let recorded = node.meta.zones();
    let members: Vec<NodeId> = node.meta.members().into_iter().map(|(id, _)| id).collect();
    let mut known = known(node, members.iter().copied());
    members
        .into_iter()
        .map(|id| (id, known.remove(&id)))
        .filter(|(id, zone)| zone.as_ref() != recorded.get(id))
        .collect()
}

/// A warning for operators if the cluster has zones and would not survive the loss of each.
pub(crate) fn warning(node: &ClusterState) -> Option<String> {
    let members: BTreeSet<NodeId> = node.meta.members().into_iter().map(|(id, _)| id).collect();
    let zones = known(node, members.iter().copied());
    if zones.is_empty() || members.len() == 1 {
        return None;
    }
    critical_zone_warning(&Candidates {
        members,
        zones,
        ..Candidates::default()
    })
}

/// The number of voters in each zone is the same in all groups, so one group stands for all.
fn critical_zone_warning(candidates: &Candidates) -> Option<String> {
    let voters = placement(META_GROUP, candidates);
    let critical = critical_zone(&voters, &candidates.zones)?;
    let zone = critical.name.map_or_else(
        || "the nodes without a zone".to_owned(),
        |name| format!("zone {name}"),
    );
    Some(format!(
        "the loss of {zone} can stop the cluster, because a group has {} of its {} voters there; spread the nodes evenly over \
         three or more zones",
        critical.voters,
        voters.len()
    ))
}

#[cfg(test)]
#[path = "zones_test.rs"]
mod tests;
