//! Exchanges `NodeInfo` with peers: the program version, the zone, refused reloads, a requested stop,
//! and the settings that must be equal on all nodes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::env::clock::sleep_aligned;
use crate::protocol::control::Control;
use crate::replica::NodeId;
use crate::state::ClusterState;
use crate::state::peers::{NodeInfo, StopRequest};

use super::{POLL_INTERVAL, refill, zones};

/// The info is resent at this interval, because a message may be lost.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// A longer message counts as empty.
const BYTES_MAX: usize = 64 * 1024;

/// Sends this node's info to each peer when its link comes up, when the info changes, and
/// periodically.
pub(crate) async fn run(node: Arc<ClusterState>) {
    let Some(transport) = &node.transport else {
        return;
    };
    let mut info = NodeInfo::of(&node);
    let mut sent: HashMap<NodeId, (u64, Instant)> = HashMap::new();
    loop {
        let has_changed = *node.operator.refused_reloads.lock() != info.refused_reloads
            || StopRequest::of(&node) != info.stop;
        if has_changed {
            info = NodeInfo::of(&node);
            sent.clear();
        }
        for peer in transport.peers() {
            let epoch = transport.link_epoch(peer.id);
            let known = sent
                .get(&peer.id)
                .is_some_and(|(at, when)| *at == epoch && when.elapsed() < RETRY_INTERVAL);
            if !known
                && transport.has_met(peer.id)
                && let Ok(text) = serde_json::to_string(&info)
                && transport.send_control(peer.id, Control::About(text))
            {
                sent.insert(peer.id, (epoch, Instant::now()));
            }
        }
        sleep_aligned(POLL_INTERVAL).await;
    }
}

/// Sends this node's info to all connected peers at once.
pub(crate) fn broadcast(node: &ClusterState) {
    if let Some(transport) = &node.transport
        && let Ok(text) = serde_json::to_string(&NodeInfo::of(node))
    {
        transport.broadcast_control(&Control::About(text));
    }
}

/// Stores a peer's info. Logs differing settings if they have changed.
pub(crate) fn on_message(node: &ClusterState, from: NodeId, text: &str) {
    if text.len() > BYTES_MAX {
        // Logins wait until each peer has an entry.
        node.operator.peer_info.lock().entry(from).or_default();
        return;
    }
    let info: NodeInfo = match serde_json::from_str(text) {
        Ok(info) => info,
        Err(error) => {
            tracing::debug!(from, %error, "cannot parse the peer's node info");
            return;
        }
    };
    let known = node.operator.peer_info.lock().insert(from, info.clone());
    if known.is_some_and(|known| known.must_agree == info.must_agree) {
        return;
    }
    let name = node.name_of(from);
    for (setting, here, there) in NodeInfo::of(node).differences(&info) {
        tracing::warn!(
            setting,
            here,
            there,
            peer = name,
            "a setting differs between nodes; use the same value on all nodes"
        );
    }
}

/// Whether another member has sent one of these settings with a value that passes `check`.
pub(crate) fn any_peer_setting(
    node: &ClusterState,
    names: &[&str],
    check: impl Fn(&str) -> bool,
) -> bool {
    let passes = |(name, value): &(String, String)| names.contains(&name.as_str()) && check(value);
    let peer_info = node.operator.peer_info.lock();
    peer_info
        .iter()
        .any(|(id, info)| info.must_agree.iter().any(passes) && node.meta.member(*id).is_some())
}

/// Whether the info of all reachable members has arrived.
pub(crate) fn has_all(node: &ClusterState) -> bool {
    if node.transport.is_none() {
        return true;
    }
    let is_missing = |id: NodeId| {
        id != node.id
            && node.is_connected_to(id)
            && !node.operator.peer_info.lock().contains_key(&id)
    };
    // Until the node is ready, it may not know the members.
    node.has_been_ready()
        && !node
            .meta
            .members()
            .iter()
            .any(|(id, member)| member.alive && is_missing(*id))
}

/// Warnings for operators: damaged data, dead members, an unfinished upgrade, too few zones,
/// settings that differ between members, refused reloads, delayed stops, and unencrypted links.
pub(crate) fn warnings(node: &ClusterState) -> Vec<String> {
    let own = NodeInfo::of(node);
    let of_zones = zones::warning(node);
    let peer_info = node.operator.peer_info.lock();
    let of_members = peer_info
        .iter()
        .filter(|(id, _)| node.meta.member(**id).is_some());
    let connected = of_members
        .clone()
        .filter(|(id, _)| node.is_connected_to(**id));
    let reported = std::iter::once((node.settings.node_name.clone(), &own))
        .chain(connected.map(|(id, info)| (node.name_of(*id), info)))
        .flat_map(|(name, info)| [refused_reloads(&name, info), delayed_stop(&name, info)])
        .flatten();
    let sent = of_members.flat_map(|(id, info)| {
        let name = node.name_of(*id);
        own.differences(info)
            .into_iter()
            .map(move |(setting, here, there)| {
                format!(
                    "setting {setting} is {here} on {} and {there} on {name}: use the same value on all nodes",
                    node.settings.node_name
                )
            })
    });
    let plain = node
        .transport
        .iter()
        .flat_map(|transport| transport.plain_peers());
    let plain = plain.map(|peer| {
        format!(
            "traffic from {} to {peer} is not encrypted: that node runs an older release; upgrade it",
            node.settings.node_name
        )
    });
    refill::warning(node)
        .into_iter()
        .chain(dead_members(node))
        .chain(node.upgrade_warning())
        .chain(of_zones)
        .chain(sent)
        .chain(reported)
        .chain(plain)
        .collect()
}

fn refused_reloads(name: &str, info: &NodeInfo) -> Option<String> {
    (!info.refused_reloads.is_empty()).then(|| {
format!("{name} refused to reload {}: its log has the cause; correct it before that node restarts", info.refused_reloads.join(", "))
})
}

fn delayed_stop(name: &str, info: &NodeInfo) -> Option<String> {
    let missing = info.stop.as_ref()?.missing.join(", ");
    (!missing.is_empty()).then(|| {
        format!("{name} delays its stop, because the majority needs it: it waits for {missing}")
    })
}

fn dead_members(node: &ClusterState) -> Option<String> {
    let dead = node
        .meta
        .members()
        .into_iter()
        .filter(|(id, member)| !member.alive && !node.is_connected_to(*id));
    let mut names: Vec<String> = dead.map(|(_, member)| member.name).collect();
    names.sort_unstable();
    (!names.is_empty()).then(|| {
        format!(
            "dead members: {}; start them or, for each that will not return, run `troupemq cluster forget NODE`",
            names.join(", ")
        )
    })
}
