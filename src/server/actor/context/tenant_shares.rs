//! Reads what a tenant holds of the retained messages and the stored bytes, for `tenant::may_take`.

use std::time::Duration;

use troupemq_core::tenant::{self, Usage};

use super::ServerContext;
use crate::cluster::Cluster;
use crate::mqtt::Message;
use crate::telemetry::RateLimited;

static SHARE_USED: RateLimited = RateLimited::new(Duration::from_secs(10));

impl ServerContext {
    /// The tenant that published a message. Without mount points, no client id names one.
    #[inline]
    pub(crate) fn tenant_of<'a>(&self, message: &'a Message) -> Option<&'a str> {
        self.has_tenants().then(|| tenant::of_publisher(message))?
    }
}

/// What the local replicas hold for a tenant.
pub(crate) fn usage(cluster: &Cluster, tenant: &str) -> Usage {
    let shards = cluster.local_shards().iter();
    shards
        .filter_map(|shard| shard.read(|state| state.tenant_usage(tenant)))
        .sum()
}

/// What to assume that other nodes have pending for a tenant, if this node has `own`.
///
/// Without it, two nodes could each admit the same half of a limit at once. This is the smallest
/// multiple with which all nodes together leave some of the limit free.
pub(crate) fn pending_elsewhere(cluster: &Cluster, own: u64) -> u64 {
    if own == 0 {
        return 0;
    }
    own.saturating_mul(cluster.peers().len().div_ceil(2) as u64)
}

pub(crate) fn warn_share_used(tenant: &str, limit: &str) {
    crate::warn_limited!(
        SHARE_USED,
        tenant,
        limit,
        "a tenant's messages are refused, because it would hold more of a limit than is still free"
    );
}
