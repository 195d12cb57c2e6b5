//! Whether a node without a cluster may bootstrap one, under `MembershipPolicy::bootstrap`.

use std::time::Duration;

use tokio::time::Instant;

use crate::config::settings::Bootstrap;
use crate::protocol::control::Control;

use super::ClusterState;

/// An operator's approval concerns the nodes that are present now, so it expires.
const APPROVAL_VALID: Duration = Duration::from_secs(30);

impl ClusterState {
    /// What keeps this node from bootstrapping, and what the operator can do. `None` if nothing
    /// does.
    pub(crate) fn bootstrap_obstacle(&self) -> Option<String> {
        if self.is_bootstrap_approved() {
            return None;
        }
        if self.has_incompatible_peer() {
            return Some("the nodes of an incompatible release to stop, because they may hold the cluster's data".to_owned());
        }
        if let Some(shards) = self.shards_of_other_cluster() {
            return Some(format!(
                "the number of shards to match: a running cluster has {shards}, and this node has {}; remove \
                 <cluster><shards> from this node's configuration, or set it to {shards}; if it is not set, \
                 empty this node's data directory",
                self.settings.shards
            ));
        }
        if self.policy.bootstrap == Bootstrap::Majority {
            return None;
        }
        let expected = self.expected_nodes()?;
        let present = self.present_nodes();
        let what = match self.policy.bootstrap {
            Bootstrap::All if present.len() >= expected => return None,
            Bootstrap::All => format!(
                "all {expected} expected nodes, because a missing one may hold the cluster's data"
            ),
            _ => "a node with the cluster's data, because TROUPEMQ_BOOTSTRAP is manual".to_owned(),
        };
        Some(format!(
            "{what} (present and empty: {}); start the missing nodes or, to create a new, empty cluster, connect {} of \
             {expected} nodes and run `troupemq cluster accept-loss --yes` on one of them, or start them with \
             TROUPEMQ_BOOTSTRAP=majority",
            present.join(", "),
            expected / 2 + 1
        ))
    }

    /// Lets the connected nodes bootstrap, if they are a majority and only the policy prevents it.
    /// Returns whether it did.
    pub(crate) fn approve_bootstrap(&self) -> bool {
        let Some((transport, expected)) = self.transport.as_ref().zip(self.expected_nodes()) else {
            return false;
        };
        let approves = self.policy.bootstrap != Bootstrap::Majority
            && self.cluster_id().is_none()
            && self.shards_of_other_cluster().is_none()
            && self.present_nodes().len() > expected / 2
            && !transport
                .peers()
                .iter()
                .any(|peer| peer.connected && peer.cluster_id.is_some());
        if approves {
            self.record_bootstrap_approval();
            // The node with the smallest name collects the votes, and that may be a peer.
            transport.broadcast_control(&Control::BootstrapApproved);
        }
        approves
    }

    pub(crate) fn record_bootstrap_approval(&self) {
        if self.cluster_id().is_none() {
            tracing::warn!(
                "an operator accepted data loss; the connected nodes may bootstrap a new, empty cluster"
            );
            *self.operator.bootstrap_approved.lock() = Some(Instant::now());
        }
    }

    pub(crate) fn is_bootstrap_approved(&self) -> bool {
        self.operator
            .bootstrap_approved
            .lock()
            .is_some_and(|at| at.elapsed() < APPROVAL_VALID)
    }

    fn shards_of_other_cluster(&self) -> Option<u16> {
        self.transport.as_ref()?.shards_of_other_cluster()
    }

    /// The sorted names of this node and its connected peers.
    fn present_nodes(&self) -> Vec<String> {
        let peers = self
            .transport
            .iter()
            .flat_map(|transport| transport.peers())
            .filter(|peer| peer.connected);
        let mut names: Vec<String> = peers
            .map(|peer| peer.name)
            .chain([self.settings.node_name.clone()])
            .collect();
        names.sort_unstable();
        names
    }
}
