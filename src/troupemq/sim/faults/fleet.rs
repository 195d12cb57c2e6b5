//! What an operator does to a cluster with a fleet: purges and the upgrade. Both have their own
//! schedules, so that they overlap with the faults.

use std::sync::Arc;

use crate::actor::ServerContext;
use crate::cluster::Protocol;
use crate::replica::{Command, ShardId, State};
use crate::sim::clients::fleet::PURGED;
use crate::sim::plan::Feature;
use crate::sim::world::World;

const PURGE_INTERVAL_MS: u64 = 3_500;
const UPGRADE_INTERVAL_MS: u64 = 1_000;

impl World {
    pub(in crate::sim) fn purge_due(&mut self) {
        if !self.plan.has(Feature::Fleet) || !self.now_ms.is_multiple_of(PURGE_INTERVAL_MS) {
            return;
        }
        if let Some(node) = self.random_running()
            && !self.nodes[node].is_paused(self.now_ms)
        {
            let trace = &mut self.oracle.trace;
            trace.record(self.now_ms, format_args!("node {node} purges {PURGED}"));
            self.nodes[node].spawn(&self.net, async |node| _ = purge(node).await);
        }
    }

    /// From `from_ms` on, restarts the nodes of the previous release in turn. Backlogs begin only
    /// once the last one is upgraded, which random restarts seldom achieve.
    pub(in crate::sim) fn upgrade_due(&mut self, from_ms: u64) {
        let is_due = self.now_ms >= from_ms && self.now_ms.is_multiple_of(UPGRADE_INTERVAL_MS);
        if !is_due || !self.plan.is_upgrade || !self.plan.has(Feature::Fleet) {
            return;
        }
        let newest = Protocol::default().max;
        let old = (self.nodes.iter()).position(|it| it.protocol.max < newest && it.is_running());
        if let Some(node) = old {
            self.fault("upgrades of a node", format_args!("node {node}"));
            self.crash(node, false);
            self.nodes[node].restart_at_ms = Some(self.now_ms + 200);
        }
    }
}

/// Submits the same commands as a purge through the REST API.
async fn purge(node: Arc<ServerContext>) -> Option<()> {
    let cluster = node.cluster()?;
    let shard = ShardId::of(PURGED, cluster.shards());
    if cluster.read(shard, State::has_backlog_commands)? {
        let client = PURGED.into();
        (cluster
            .submit(
                shard,
                Command::PurgeUnread {
                    client,
                    before: u64::MAX,
                },
            )
            .await)
            .ok()?;
    }
    let unsent = |state: &State| {
        let session = state.stored_session(PURGED)?;
        Some(session.queue.discardable(0, usize::MAX))
    };
    let discard = Command::Discard {
        client: PURGED.into(),
        seqs: cluster.read(shard, unsent)??,
    };
    cluster.submit(shard, discard).await.ok().map(drop)
}
