//! Keeps a message out of the replicated queues of clients that may not read it.
//!
//! A Mosquitto ACL grants any subscription. Forbidden messages would fill an offline client's queue
//! and displace the others. The client actor still checks each delivery, because the ACL or the user
//! of a session can change.

use super::is_stored_for;
use crate::actor::context::ServerContext;
use crate::auth::mosquitto::SessionAcls;
use crate::mqtt::Message;
use crate::replica::{ShardId, consumer};
use crate::routing::{ClientMatch, Matches};

/// Matches a message against the routing table, and leaves out the queues that an ACL closes to it.
/// It may read the replicas, so a hook of the cluster must not call it.
pub fn matches(node: &ServerContext, message: &Message) -> Matches {
    let mut matches = node.routing.matches(&message.topic, message.publisher());
    if let Some(acls) = node.auth_service().and_then(|service| service.session_acls()) {
        matches.clients.retain(|found| !is_denied(node, acls, message, found));
    }
    matches
}

fn is_denied(node: &ServerContext, acls: &SessionAcls, message: &Message, found: &ClientMatch) -> bool {
    let client = &found.route.client;
    if !is_stored_for(message, found) || consumer::is_internal(client) {
        return false;
    }
    let facts = || node.cluster()?.read(ShardId(found.route.shard), |state| Some(state.session(client)?.facts.clone()))?;
    facts().is_some_and(|facts| acls.denies(&facts, &message.topic))
}
