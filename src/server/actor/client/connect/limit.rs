//! Enforces `restrictions/max-connections`.
//!
//! A connection counts from its registration. If every open socket counted, the clients of a burst
//! would keep each other out of a node that is almost empty.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::actor::auth::explain::AT_LIMIT;
use crate::actor::auth::refusals::Refused;
use crate::actor::client::Client;
use crate::actor::context::ServerContext;
use crate::actor::findings::RefusalCause;
use crate::mqtt::ReasonCode;
use crate::telemetry::RateLimited;

use super::Who;

static NEAR_LIMIT: RateLimited = RateLimited::new(Duration::from_secs(10));

/// Counts a connection while it is being registered. It is empty if the node has no limit.
pub(super) struct ConnectionPermit(Option<Arc<ServerContext>>);

impl ConnectionPermit {
    /// For an accepted connection, which counts until `release_connection_permit`.
    pub(super) fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        if let Some(node) = &self.0 {
            node.connection_permits.fetch_sub(1, Relaxed);
        }
    }
}

impl Client {
    /// Refuses with 0x97 and returns true if the node is at the limit. Warns from 90 % of it.
    pub(super) fn refuse_at_limit(&mut self, client_id: &str) -> bool {
        let node = self.local.node();
        let Some(max) = node.settings.max_connections else {
            return false;
        };
        let open = node.connection_permits.load(Relaxed) + 1;
        if open.saturating_mul(10) >= max.saturating_mul(9) {
            crate::warn_limited!(
                NEAR_LIMIT,
                open,
                max,
                "connections are near or above restrictions/max-connections"
            );
        }
        if open > max {
            self.refuse_as_full(client_id);
        }
        open > max
    }

    /// Refuses with 0x97 and returns `None` if the node is at the limit.
    pub(super) fn acquire_connection_permit(
        &mut self,
        client_id: &str,
    ) -> Option<ConnectionPermit> {
        let node = self.local.node();
        let Some(max) = node.settings.max_connections else {
            return Some(ConnectionPermit(None));
        };
        let add = |count: u64| (count < max).then_some(count + 1);
        if node
            .connection_permits
            .try_update(Relaxed, Relaxed, add)
            .is_ok()
        {
            return Some(ConnectionPermit(Some(Arc::clone(node))));
        }
        self.refuse_as_full(client_id);
        None
    }

    /// Call it once, when the actor ends.
    pub(in crate::actor::client) fn release_connection_permit(&self) {
        let node = self.local.node();
        if self.acceptance.is_accepted() && node.settings.max_connections.is_some() {
            node.connection_permits.fetch_sub(1, Relaxed);
        }
    }

    fn refuse_as_full(&mut self, client_id: &str) {
        let refused = Refused::new(RefusalCause::NodeFull, AT_LIMIT);
        self.refuse(Who::client(client_id), ReasonCode::QuotaExceeded, refused);
    }
}
