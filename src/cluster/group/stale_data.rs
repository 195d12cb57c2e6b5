//! Keeps a replica that has just started from voting until its peers have checked its data.
//!
//! The data may be an older copy, which lacks votes and entries that this node has acknowledged. So
//! the node takes part in an election only when every member that it can reach has responded
//! (`membership::stale_data`), and it follows a leader only when that leader has. Members that it
//! cannot reach shortly after its start do not hold it up, because the whole cluster may be
//! restarting.
//!
//! A peer whose history has diverged stays blocked after that (`membership::divergence`).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::env::clock::monotonic_ms;
use crate::replica::NodeId;
use crate::storage::identity::DataVersion;
use crate::transport::Transport;

/// How long the first connection to a member may take before it counts as unreachable.
const CONNECT_MS: u64 = 1_000;

/// The progress of the check, shared by all groups of a node.
pub(crate) struct DataCheck {
    /// The version that this node started with. `None` if it needs no check.
    pub version: Option<DataVersion>,
    members: Vec<NodeId>,
    is_over: AtomicBool,
    responses: Mutex<Responses>,
    /// The peers whose last reported history contradicts that of this node.
    diverged: Mutex<BTreeSet<NodeId>>,
}

#[derive(Default)]
struct Responses {
    from: BTreeSet<NodeId>,
    /// A peer that knows of newer data.
    witness: Option<NodeId>,
    /// Monotonic time at which the transport started.
    dialed_ms: Option<u64>,
}

impl Responses {
    fn awaits(&self, transport: &Transport, peer: NodeId) -> bool {
        !self.from.contains(&peer)
            && (transport.connected(peer)
                || self
                    .dialed_ms
                    .is_none_or(|at_ms| monotonic_ms() < at_ms + CONNECT_MS))
    }
}

impl DataCheck {
    pub(crate) fn new(version: Option<DataVersion>, members: Vec<NodeId>) -> Self {
        Self {
            version,
            members,
            is_over: version.is_none().into(),
            responses: Mutex::default(),
            diverged: Mutex::default(),
        }
    }

    /// Notes that the node begins to dial its peers.
    pub(crate) fn begin(&self) {
        self.responses.lock().dialed_ms = Some(monotonic_ms());
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    pub(crate) fn end(&self) {
        self.is_over.store(true, Ordering::Release);
    }

    pub(crate) fn record(&self, from: NodeId, knows_newer_data: bool) {
        let mut responses = self.responses.lock();
        responses.from.insert(from);
        responses.witness = responses.witness.or(knows_newer_data.then_some(from));
    }

    /// A peer that has shown the data to be stale.
    pub(crate) fn witness(&self) -> Option<NodeId> {
        self.responses.lock().witness
    }

    /// Whether the peer has yet to respond.
    pub(crate) fn lacks(&self, peer: NodeId) -> bool {
        !self.responses.lock().from.contains(&peer)
    }

    /// Whether a member that may be reachable has yet to respond.
    pub(crate) fn is_waiting(&self, transport: &Transport) -> bool {
        let responses = self.responses.lock();
        !self.is_over()
            && self
                .members
                .iter()
                .any(|member| responses.awaits(transport, *member))
    }

    /// Returns whether that is a change.
    pub(crate) fn set_diverged(&self, peer: NodeId, has_diverged: bool) -> bool {
        let mut diverged = self.diverged.lock();
        if has_diverged {
            diverged.insert(peer)
        } else {
            diverged.remove(&peer)
        }
    }

    pub(crate) fn has_diverged(&self, peer: NodeId) -> bool {
        self.diverged.lock().contains(&peer)
    }

    /// Whether a call from or to `peer` must be refused for now.
    pub(crate) fn blocks(
        &self,
        transport: &Transport,
        peer: NodeId,
        is_for_election: bool,
    ) -> bool {
        if self.is_over() {
            return self.has_diverged(peer);
        }
        let is_early = if is_for_election {
            self.lacks(peer) || self.is_waiting(transport)
        } else {
            self.responses.lock().awaits(transport, peer)
        };
        // Read last, because the response that ends the wait may be the one that finds the data
        // stale.
        is_early || self.witness().is_some() || self.has_diverged(peer)
    }
}
