//! Finds peers while cached DNS answers are stale (see `transport::hints`).
//!
//! Two new pods may both find a third one, but not each other. So nodes tell their peers the IP
//! addresses at which they reach others. If all pods are new, no name is right, and only the seed
//! service leads to a peer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::env::clock::sleep_aligned;
use crate::protocol::control::{Control, PeerAddress};
use crate::replica::NodeId;
use crate::state::ClusterState;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Further addresses in a message are ignored.
const ADDRESSES_MAX: usize = 256;
/// The seed service is probed at this interval for `EAGER_FOR` after a peer went missing, and at
/// `PROBE_INTERVAL` from then on.
const EAGER_INTERVAL: Duration = Duration::from_millis(100);
const EAGER_FOR: Duration = Duration::from_secs(10);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Probes run concurrently, because one that is forwarded to a dead node waits for its timeout.
const PROBES_MAX: usize = 32;

/// Connects to the seed service while this node has no cluster or lacks a direct link to a member.
pub(crate) async fn probe_seed_service(node: Arc<ClusterState>) {
    let Some((transport, service)) = node
        .transport
        .as_ref()
        .zip(node.policy.seed_service.as_ref())
    else {
        return;
    };
    let mut probes = JoinSet::new();
    let mut missing_since: Option<Instant> = None;
    loop {
        while probes.try_join_next().is_some() {}
        let members = node.raft_members();
        let is_missing = members.is_empty()
            || members
                .keys()
                .any(|id| *id != node.id && !transport.reaches_directly(*id));
        missing_since = is_missing.then(|| missing_since.unwrap_or_else(Instant::now));
        if is_missing && probes.len() < PROBES_MAX {
            let transport = Arc::clone(transport);
            let service = service.clone();
            probes.spawn(async move { transport.meet_behind(&service).await });
        }
        let is_eager = missing_since.is_none_or(|since| since.elapsed() < EAGER_FOR);
        sleep_aligned(if is_eager {
            EAGER_INTERVAL
        } else {
            PROBE_INTERVAL
        })
        .await;
    }
}

/// Sends the addresses to each peer when its link comes up, and when they change.
pub(crate) async fn run(node: Arc<ClusterState>) {
    let Some(transport) = &node.transport else {
        return;
    };
    let mut known = Vec::new();
    // The link epoch in which each peer got `known`.
    let mut sent: BTreeMap<NodeId, u64> = BTreeMap::new();
    loop {
        sleep_aligned(POLL_INTERVAL).await;
        let addresses = transport.ip_addresses();
        if addresses != known {
            known = addresses;
            sent.clear();
        }
        if known.is_empty() {
            continue;
        }
        for peer in transport.peers() {
            let epoch = transport.link_epoch(peer.id);
            if sent.get(&peer.id) != Some(&epoch)
                && transport.send_control(peer.id, Control::Addresses(known.clone()))
            {
                sent.insert(peer.id, epoch);
            }
        }
    }
}

/// Handles `Control::Addresses`.
pub(crate) fn on_message(node: &ClusterState, addresses: &[PeerAddress]) {
    if let Some(transport) = &node.transport {
        addresses
            .iter()
            .take(ADDRESSES_MAX)
            .for_each(|address| transport.add_hint(address));
    }
}
