//! Detects a node that returns with older data than it has acknowledged, such as a restored volume
//! snapshot.
//!
//! Each node tells its peers the version of its data, which only grows. A starting node asks them
//! what they know of it: the version that it reported last, its incarnation in `meta`, and the
//! entries that it acknowledged to a leader. If any of that is ahead of its data, it becomes an
//! empty replica that keeps its data, as after a lost tail of the log. Until the check is over, it
//! reports no version and does not register its new incarnation, so that the peers' knowledge is
//! about its earlier processes. `group::stale_data` holds back its votes meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::env::blocking::blocking;
use crate::env::clock::sleep_aligned;
use crate::protocol::control::{Control, LeaderId};
use crate::replica::NodeId;
use crate::state::ClusterState;
use crate::storage::identity::DataVersion;

/// Interval of requests while a response is due. The node asks at once when a link comes up.
const ASK_INTERVAL: Duration = Duration::from_millis(25);
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Asks the peers until the check is over, and then reports each new version of the data.
pub(crate) async fn run(node: Arc<ClusterState>) {
    let Some(transport) = &node.transport else {
        return;
    };
    while !node.data_check.is_over() {
        transport
            .peer_ids()
            .into_iter()
            .for_each(|peer| ask(&node, peer));
        sleep_aligned(if node.data_check.is_waiting(transport) {
            ASK_INTERVAL
        } else {
            4 * ASK_INTERVAL
        })
        .await;
    }
    // By peer: the epoch of its link, and the version that was sent on it.
    let mut reported: BTreeMap<NodeId, (u64, DataVersion)> = BTreeMap::new();
    loop {
        let version = (node.incarnation(), node.storage.flushed_batch());
        let peers = transport.peer_ids();
        reported.retain(|peer, _| peers.contains(peer));
        for peer in peers {
            let report = (transport.link_epoch(peer), version);
            if reported.get(&peer) != Some(&report)
                && transport.send_control(peer, Control::DataVersion(version))
            {
                reported.insert(peer, report);
            }
        }
        sleep_aligned(REPORT_INTERVAL).await;
    }
}

/// Asks a peer what it knows of this node's data, unless it has responded.
pub(crate) fn ask(node: &ClusterState, peer: NodeId) {
    let Some(transport) = node
        .transport
        .as_ref()
        .filter(|_| !node.data_check.is_over())
    else {
        return;
    };
    if node.data_check.lacks(peer) {
        transport.send_urgent_control(
            peer,
            Control::AskKnownData {
                process: transport.process(),
            },
        );
    }
}

pub(crate) fn on_version(node: &ClusterState, from: NodeId, version: DataVersion) {
    let members = node.raft_members();
    let mut known = node.peer_data.lock();
    known.insert(from, version);
    known.retain(|peer, _| members.contains_key(peer));
}

pub(crate) fn on_request(node: &ClusterState, from: NodeId, process: u64) {
    let Some(transport) = &node.transport else {
        return;
    };
    // The response ends the peer's wait, so this comes first.
    super::divergence::report(node, from);
    let registered = node.meta.member(from).map(|member| (member.incarnation, 0));
    let version = node
        .peer_data
        .lock()
        .get(&from)
        .copied()
        .max(registered)
        .unwrap_or_default();
    let acknowledged = node.groups.iter().filter_map(|group| {
        let (leader, index) = group.acknowledged_by(from)?;
        Some((group.index, leader, index))
    });
    transport.send_urgent_control(
        from,
        Control::KnownData {
            process,
            version,
            acknowledged: acknowledged.collect(),
        },
    );
}

pub(crate) async fn on_response(
    node: &ClusterState,
    from: NodeId,
    process: u64,
    known: DataVersion,
    acknowledged: &[(u16, LeaderId, u64)],
) {
    let is_meant = node
        .transport
        .as_ref()
        .is_some_and(|transport| transport.process() == process);
    let Some(version) = node
        .data_check
        .version
        .filter(|_| is_meant && !node.data_check.is_over())
    else {
        return;
    };
    let mut is_stale = known > version;
    for (group, leader, index) in acknowledged {
        // An empty replica is known to lack entries.
        if let Some(group) = node
            .groups
            .get(usize::from(*group))
            .filter(|group| group.may_vote())
        {
            is_stale |= group.has_lost(*leader, *index).await;
        }
    }
    node.data_check.record(from, is_stale);
}

/// Whether `conclude` can end the check: the data is stale, or the node has caught up and no
/// response is due.
pub(crate) fn is_decided(node: &ClusterState) -> bool {
    let is_waiting = node
        .transport
        .as_ref()
        .is_some_and(|transport| node.data_check.is_waiting(transport));
    !node.data_check.is_over()
        && (node.data_check.witness().is_some() || (!is_waiting && node.replicas_are_current()))
}

/// Stores the result of the check, once there is one.
pub(crate) async fn conclude(node: &ClusterState) {
    if !is_decided(node) {
        return;
    }
    let mut stale = Vec::new();
    if let Some(witness) = node.data_check.witness() {
        tracing::warn!(
            peer = node.name_of(witness),
            "this node has started with older data than it had acknowledged, such as a restored snapshot of its volume; it \
             will not vote until it has caught up with a majority of its peers"
        );
        // A replica that was elected before the peer could be reached has no leader to catch up
        // with.
        for group in node.groups.iter().filter(|group| !group.is_leader()) {
            group.set_counts_from(0);
            group.set_may_vote(false);
            stale.push(group.index);
        }
    }
    let storage = Arc::clone(&node.storage);
    match blocking(move || storage.confirm_data(&stale)).await {
        Ok(Ok(())) => node.data_check.end(),
        Ok(Err(error)) => {
            tracing::error!(
                %error,
                "cannot store the result of the peers' check of this node's data"
            );
            sleep_aligned(REPORT_INTERVAL).await;
        }
        // The runtime is shutting down.
        Err(_) => {}
    }
}
