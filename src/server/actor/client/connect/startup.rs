//! Holds a CONNECT while the node starts.
//!
//! The listeners open before the node is ready. Scripts and containers wait for the port and then
//! connect once, so a refusal would fail them.

use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::{sleep, timeout};

use crate::actor::client::Client;
use crate::actor::context::ServerContext;
use crate::actor::context::held_connects::HOLD_MAX;
use crate::auth::Principal;
use crate::session::Registration;

/// The interval between checks grows by a millisecond for each `HELD_PER_MS` waiting CONNECTs.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const HELD_PER_MS: usize = 50;

impl Client {
    /// Registers the connection, after waiting for a starting node if the limits allow it.
    pub(in crate::actor::client) fn register_when_started(&mut self, registration: Registration) {
        let node = self.local.node();
        // A client that is redirected gets in sooner on the other server, unless this one is ready.
        let held = (is_starting(node, &self.principal)
            && (has_served(node) || !node.settings.session.redirects_connects()))
        .then(|| node.held_connects.hold(size_bytes(&registration)));
        let Some(held) = held.flatten() else {
            return self.register(registration);
        };
        let start = started(Arc::clone(node), Arc::clone(&self.principal));
        self.defer(start, move |(), client, ctx| {
            drop(held);
            // The node may have learned of a ban while it caught up.
            if !client.machine.is_closed() && !client.refuse_if_banned(&registration.client_id) {
                // A node may get a new incarnation while it starts.
                client.connection = client
                    .local
                    .node()
                    .connection_ref(client.connection.connection);
                client.register(registration);
            }
            client.run_effects(ctx);
        });
    }
}

fn has_served(node: &ServerContext) -> bool {
    node.cluster().is_some_and(|it| it.has_been_ready()) && node.has_declared_queues()
}

/// Whether the node cannot serve this client yet, and still intends to.
fn is_starting(node: &ServerContext, principal: &Principal) -> bool {
    node.cluster().is_some_and(|cluster| {
        (!has_served(node) || node.awaits_peer_mount_points(principal))
            && !cluster.is_draining_or_stopping()
    })
}

/// Resolves when the start is over, or after `HOLD_MAX`.
async fn started(node: Arc<ServerContext>, principal: Arc<Principal>) {
    let polled = async {
        while is_starting(&node, &principal) {
            sleep(
                POLL_INTERVAL
                    + Duration::from_millis((node.held_connects.count() / HELD_PER_MS) as u64),
            )
            .await;
        }
    };
    _ = timeout(HOLD_MAX, polled).await;
}

/// The memory of the fields whose size the client chooses.
fn size_bytes(registration: &Registration) -> usize {
    let properties = registration
        .user_properties
        .iter()
        .map(|pair| size_of_val(pair) + pair.0.len() + pair.1.len());
    registration.client_id.len()
        + registration.username.as_ref().map_or(0, |name| name.len())
        + registration
            .will
            .as_ref()
            .map_or(0, |will| will.message.memory_bytes())
        + properties.sum::<usize>()
}
