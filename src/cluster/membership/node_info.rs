//! What nodes say of themselves to each other beside the hello: version, and the settings that are to be the same everywhere.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::protocol::control::{Control, FEATURES};
use crate::replica::NodeId;
use crate::state::ClusterState;
use crate::state::peers::NodeInfo;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Said again after so long: what was sent may be lost.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// A longer one is ignored, bytes.
const BYTES_MAX: usize = 64 * 1024;

/// Tells each peer, when a link to it comes up and now and then.
pub async fn run(node: Arc<ClusterState>) {
    let Some(transport) = &node.transport else { return };
    let Ok(info) = serde_json::to_string(&NodeInfo::of(&node)) else { return };
    let mut sent: HashMap<NodeId, (u64, Instant)> = HashMap::new();
    loop {
        for peer in transport.peers() {
            let epoch = transport.link_epoch(peer.id);
            let known = sent.get(&peer.id).is_some_and(|(at, when)| *at == epoch && when.elapsed() < RETRY_INTERVAL);
            if !known && transport.version(peer.id) >= FEATURES && transport.send_control(peer.id, Control::About(info.clone())) {
                sent.insert(peer.id, (epoch, Instant::now()));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A peer's word; what differs is logged when it is new.
pub fn on_message(node: &ClusterState, from: NodeId, text: &str) {
    if text.len() > BYTES_MAX {
        return;
    }
    let info: NodeInfo = match serde_json::from_str(text) {
        Ok(info) => info,
        Err(error) => {
            tracing::debug!(from, %error, "what a peer says of itself is not understood");
            return;
        }
    };
    let known = node.operator.peer_info.lock().insert(from, info.clone());
    if known.as_ref() == Some(&info) {
        return;
    }
    let name = node.name_of(from);
    for (setting, here, there) in NodeInfo::of(node).differences(&info) {
        tracing::warn!(setting, here, there, peer = name, "a setting differs between nodes; give all nodes the same");
    }
}

/// For operators: the settings of members that differ from this node's.
pub fn warnings(node: &ClusterState) -> Vec<String> {
    let own = NodeInfo::of(node);
    let peer_info = node.operator.peer_info.lock();
    let of_members = peer_info.iter().filter(|(id, _)| node.meta.member(**id).is_some());
    let sent = of_members.flat_map(|(id, info)| {
        let name = node.name_of(*id);
        own.differences(info).into_iter().map(move |(setting, here, there)| {
            format!("setting {setting} is {here} on {} and {there} on {name}: give all nodes the same", node.settings.node_name)
        })
    });
    let plain = node.transport.iter().flat_map(|transport| transport.plain_peers());
    let plain = plain.map(|peer| {
        format!(
            "what {} says to {peer} is not encrypted: that node has no TLS, and <cluster><transport><tcp><tls><optional> is set here",
            node.settings.node_name
        )
    });
    sent.chain(plain).collect()
}
