//! Balances leadership. Once the cluster is stable, each node transfers the groups it leads to
//! their preferred leaders.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::group::Group;
use crate::group::placement::preferred_leader;
use crate::raft::type_config::Voters;
use crate::replica::NodeId;
use crate::state::ClusterState;
use crate::visibility::tracker::Tracker;

use super::{drain, successor};

/// Minimum time between two transfers by one node.
const INTERVAL: Duration = Duration::from_secs(2);
/// All members must be alive, connected and keeping up, and all groups must have a leader, for this
/// long.
const CALM: Duration = Duration::from_secs(5);
/// Maximum replication lag of the next leader, in entries.
const LAG_ENTRIES_MAX: u64 = 100;
/// A leader whose link was congested gets no group for this long. A follower sends little, so its
/// link seems to have recovered.
const CONGESTED_HOLD: Duration = Duration::from_secs(600);

pub(crate) async fn run(node: Arc<ClusterState>) {
    let mut calm_since: Option<Instant> = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        if !is_calm(&node) {
            calm_since = None;
            continue;
        }
        if calm_since.get_or_insert_with(Instant::now).elapsed() < CALM {
            continue;
        }
        // A transfer to a node that has just fallen silent or stalled would cost an election.
        if let Some((group, to)) = node
            .groups
            .iter()
            .find_map(|group| Some((group, should_lead(&node, group)?)))
            && successor::flushes(&node, group, to).await
            && should_lead(&node, group) == Some(to)
        {
            tracing::info!(
                group = group.name(),
                to = node.name_of(to),
                "transferring leadership to balance it"
            );
            if let Err(error) = group.raft.trigger().transfer_leader(to).await {
                tracing::debug!(%error, "leadership transfer failed");
            }
        }
    }
}

fn is_calm(node: &ClusterState) -> bool {
    let Some(transport) = &node.transport else {
        return false;
    };
    !node.is_draining_or_stopping()
        && node.not_ready_because().is_none()
        && node.visibility.read(Tracker::slow_peers).is_empty()
        && node
            .meta
            .members()
            .iter()
            .all(|(id, member)| *id == node.id || member.alive && transport.connected(*id))
}

/// The preferred leader of a group that this node leads, if that is another node and it has caught
/// up.
fn should_lead(node: &ClusterState, group: &Group) -> Option<NodeId> {
    if !group.view().leads || node.operator.keeps(group.index) {
        return None;
    }
    let metrics = group.metrics();
    let voters: BTreeSet<NodeId> = metrics
        .membership_config
        .voters()
        .filter(|voter| !drain::is_draining(node, *voter))
        .collect();
    let preferred =
        preferred_leader(group.index, &voters).filter(|preferred| *preferred != node.id)?;
    let matched = metrics
        .replication
        .as_ref()?
        .get(&preferred)
        .copied()
        .flatten()?
        .index();
    let lag = metrics.last_log_index.unwrap_or(0).saturating_sub(matched);
    (lag <= LAG_ENTRIES_MAX
        && !successor::is_lagging(node, preferred)
        && !was_congested(node, preferred))
    .then_some(preferred)
}

fn was_congested(node: &ClusterState, peer: NodeId) -> bool {
    let mut congested = node.failure_reports.congested.lock();
    congested.retain(|_, at| at.elapsed() < CONGESTED_HOLD);
    congested.contains_key(&peer)
}
