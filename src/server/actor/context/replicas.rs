//! Reads the local replicas and submits commands, for callers that need little more of the cluster.
//!
//! While the node starts, there is no cluster. These methods then answer like a failed replica, a
//! shard without a leader and a broken link, which callers must handle anyway.

use std::future::Future;

use super::ServerContext;
use crate::cluster::{Cluster, PeerMessage, SubmitError};
use crate::replica::event::Outcome;
use crate::replica::{Command, Incarnation, NodeId, ShardId, State};

impl ServerContext {
    /// See `Cluster::read`.
    pub(crate) fn read<R>(&self, shard: ShardId, f: impl FnOnce(&State) -> R) -> Option<R> {
        self.cluster()?.read(shard, f)
    }

    /// See `Cluster::submit`.
    pub(crate) fn submit(
        &self,
        shard: ShardId,
        command: Command,
    ) -> impl Future<Output = Result<Outcome, SubmitError>> + Send + use<> {
        let submitted = self.cluster().map(|cluster| cluster.submit(shard, command));
        async move { submitted.ok_or(SubmitError::Unavailable)?.await }
    }

    /// See `Cluster::submit_everywhere`.
    pub(crate) fn submit_everywhere(
        &self,
        shard: ShardId,
        command: Command,
    ) -> impl Future<Output = Result<Outcome, SubmitError>> + Send + use<> {
        let submitted = self
            .cluster()
            .map(|cluster| cluster.submit_everywhere_in_sequence(shard, command, None));
        async move { submitted.ok_or(SubmitError::Unavailable)?.await }
    }

    /// See `Cluster::submit_nowait`.
    pub(crate) fn submit_nowait(
        &self,
        shard: ShardId,
        command: Command,
    ) -> Result<(), SubmitError> {
        self.cluster()
            .ok_or(SubmitError::Unavailable)?
            .submit_nowait(shard, command)
    }

    /// See `Cluster::submit_with_next`.
    pub(crate) fn submit_with_next(
        &self,
        shard: ShardId,
        command: Command,
        hold_ms: u64,
    ) -> Result<(), SubmitError> {
        self.cluster()
            .ok_or(SubmitError::Unavailable)?
            .submit_with_next(shard, command, hold_ms)
    }

    /// See `Cluster::send`.
    #[must_use]
    pub(crate) fn send(&self, peer: NodeId, message: PeerMessage) -> bool {
        self.cluster()
            .is_some_and(|cluster| cluster.send(peer, message))
    }

    /// The shard's leader, if it is reachable.
    pub(crate) fn leader(&self, shard: ShardId) -> Option<NodeId> {
        self.cluster()?.leader(shard)
    }

    /// The incarnation of this node's connections, as in `connection_ref`.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.cluster().map_or(0, Cluster::incarnation)
    }

    /// Whether this node leads the shard now.
    pub(crate) fn leads(&self, shard: ShardId) -> bool {
        self.cluster().is_some_and(|cluster| cluster.leads(shard))
    }
}
