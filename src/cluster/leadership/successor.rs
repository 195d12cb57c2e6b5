//! Checks that a node can take over a group. A successor must flush its vote before it leads, so
//! one with a stalled disk would leave the group without a leader until an election timeout.

use std::time::Duration;

use futures_util::future::join;
use tokio::time::{sleep, timeout};

use crate::group::Group;
use crate::replica::NodeId;
use crate::state::ClusterState;
use crate::state::queries::commit_no_op;

/// The time in which a successor must flush a new entry.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Whether a member, which may be this node, lags or has a slow disk.
pub(crate) fn is_lagging(node: &ClusterState, member: NodeId) -> bool {
    node.visibility.read(|tracker| tracker.is_lagging(member))
}

/// Whether a peer flushes a new entry of a group that this node leads. An idle disk shows no stall,
/// so this appends one.
pub(crate) async fn flushes(node: &ClusterState, group: &Group, peer: NodeId) -> bool {
    let term = group.view().term;
    let index = group.last_index() + 1;
    let matched = || Some(group.metrics().replication?.get(&peer).copied()??.index());
    let flushed = async {
        while matched() < Some(index) {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(FLUSH_TIMEOUT, join(commit_no_op(node, group), flushed))
        .await
        .is_ok()
        && group.view().term == term
}
