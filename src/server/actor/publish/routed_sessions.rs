//! Keeps a forwarded message from reaching a persistent session twice.
//!
//! A peer matches a forwarded message against its own routing table. If the message is late, a
//! client may have received it on another node and moved to the peer since. So the message names
//! the persistent sessions that it was routed to, and the peer skips the others. This concerns only
//! deliveries with QoS 0, because the rest go through the session's replicated queue.

use std::sync::Arc;

use crate::actor::context::ServerContext;
use crate::cluster::node_id;
use crate::mqtt::Message;
use crate::replica::NodeId;
use crate::routing::ClientRoute;

use super::{connection_of, deliver_local_if, is_stored_for};

/// Identifies a session in a few bytes. It is part of the node protocol.
fn hash(route: &ClientRoute) -> u64 {
    node_id(&route.client)
}

/// The persistent sessions among `routes` that are connected to the peer, in ascending order.
pub(super) fn on<'a>(peer: NodeId, routes: impl Iterator<Item = &'a Arc<ClientRoute>>) -> Vec<u64> {
    let is_on_peer = |route: &&Arc<ClientRoute>| {
        let state = route.state();
        state.persistent && connection_of(state).is_some_and(|connection| connection.node == peer)
    };
    let mut sessions: Vec<u64> = routes.filter(is_on_peer).map(|route| hash(route)).collect();
    sessions.sort_unstable();
    sessions
}

/// Delivers a peer's message to the local clean sessions, and to the persistent ones that it names.
pub(crate) fn deliver(node: &ServerContext, message: &Arc<Message>, sessions: &[u64]) {
    deliver_local_if(node, message, |found| {
        let state = found.route.state();
        if !state.persistent {
            return true;
        }
        let is_direct = state
            .connection
            .is_some_and(|connection| node.is_local(connection))
            && !is_stored_for(message, found);
        is_direct && sessions.binary_search(&hash(&found.route)).is_ok()
    });
}
