//! The settings of the cluster crate.

use std::net::SocketAddr;
use std::time::Duration;

use crate::config::settings::NodeTlsSettings;
use crate::protocol::version::Protocol;
use crate::replica::ids::limit_factor;

/// Settings of this node's part in the cluster.
#[derive(Debug, Clone)]
pub struct ClusterSettings {
    /// If false, this is a single node without a peer transport.
    pub enabled: bool,
    pub node_name: String,
    /// Where the peer transport listens.
    pub bind: Option<SocketAddr>,
    /// The `host:port` at which other nodes reach this one.
    pub advertised: String,
    /// `host:port` of the other nodes (this node's own may be among them).
    pub seeds: Vec<String>,
    /// A DNS name whose addresses are nodes, in addition to the seeds.
    pub dns: Option<Dns>,
    /// The number of nodes expected at bootstrap. With `None`, this node never bootstraps. A seed
    /// list that omits this node does not lower the count.
    pub expected_nodes: Option<usize>,
    pub secret: String,
    /// TLS with peers.
    pub tls: Option<NodeTlsSettings>,
    pub shards: u16,
    pub heartbeat_ms: u64,
    /// Election timeout is drawn from this range, ms.
    pub election_min_ms: u64,
    pub election_max_ms: u64,
    /// How long a node keeps its clients while no leader of `meta` is reachable.
    pub close_without_majority_ms: u64,
    pub protocol: Protocol,
    /// Settings that must be equal on all nodes, by their names in config.xml. Differences are
    /// logged.
    pub must_agree: Vec<(String, String)>,
}

/// Discovery by DNS.
#[derive(Debug, Clone)]
pub struct Dns {
    pub name: String,
    /// Each address is a node at this port.
    pub port: u16,
    pub timeout: Duration,
    /// Time between lookups.
    pub interval: Duration,
}

/// A peer is never declared dead for a shorter silence.
pub(crate) const SILENCE_MS_MIN: u64 = 3_000;

/// Shorter serving leases would lapse on a busy node. The longest one is `SILENCE_MS_MIN`, because
/// a crashed node is declared dead only after its lease.
const SERVING_LEASE_MS_MIN: u64 = 800;

impl ClusterSettings {
    /// How long this node's grant of a serving lease lasts: as long as a shard leader's short
    /// lease.
    pub(crate) fn serving_lease_ms(&self) -> u64 {
        (self.election_min_ms + self.heartbeat_ms)
            .min(self.election_max_ms)
            .clamp(SERVING_LEASE_MS_MIN, SILENCE_MS_MIN)
    }

    /// How long a node that reaches a majority may stay behind before it ends its incarnation and
    /// closes its connections. Longer than it waits for a silent peer's death.
    pub(crate) fn behind_ms_max(&self) -> u64 {
        (self.majority_lost_ms() / 2).max(self.silence_ms() + self.election_max_ms)
    }

    /// The factor for the log that a group keeps for its followers. A single node has none.
    pub(crate) fn log_factor(&self) -> u64 {
        if self.enabled {
            limit_factor(self.shards).into()
        } else {
            1
        }
    }

    /// A peer that is silent for this long is declared dead.
    pub(crate) fn silence_ms(&self) -> u64 {
        (self.election_max_ms * 2).max(SILENCE_MS_MIN)
    }

    /// How long a node may have no leader of `meta` before it ends its incarnation and closes its
    /// connections. At least two election timeouts, or every leader change would disconnect
    /// clients.
    pub(crate) fn majority_lost_ms(&self) -> u64 {
        self.close_without_majority_ms.max(self.election_max_ms * 2)
    }
}
