//! Identifies the node that listens at a seed address.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::protocol::ids::node_id;
use crate::replica::NodeId;

use super::Transport;
use super::frame::Class;
use super::handshake::{HandshakeError, LinkRefusal};
use super::link::connect;

/// Delay between attempts at an address that has not answered.
const RETRY: Duration = Duration::from_millis(200);
/// Interval of checks on a known seed, whose address may pass to another node.
const RECHECK: Duration = Duration::from_secs(5);

/// Watches one configured seed until the transport stops, or the seed turns out to be this node.
pub(super) async fn watch(transport: Arc<Transport>, seed: String) {
    let cancel = transport.cancel.clone();
    tokio::select! {
        biased;
        () = cancel.cancelled() => {}
        () = probe(&transport, &seed) => {
            if seed != transport.address {
                transport.own_seeds.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// Probes the address indefinitely. Returns only if it belongs to this node.
pub(super) async fn probe(transport: &Arc<Transport>, seed: &str) {
    let mut found: Option<NodeId> = None;
    loop {
        if found.is_some_and(|node| transport.connected(node)) {
            tokio::time::sleep(RECHECK).await;
            continue;
        }
        match connect(transport, seed, Class::Messages).await {
            Ok((_, who)) => {
                transport.ensure_peer(&who.name, seed);
                transport.ensure_peer(&who.name, &who.address);
                found = Some(node_id(&who.name));
            }
            Err(HandshakeError::RefusedByPeer(LinkRefusal::Itself)) => return,
            Err(error) => {
                transport.learn_shards(seed, &error).await;
                transport.log_refusal(seed, None, &error);
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}
