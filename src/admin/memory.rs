//! Admission to the cluster's memory for what operators store.

use std::time::Duration;

use tokio::time::Instant;
use troupemq_cluster::Cluster;
use troupemq_server::actor::context::ServerContext;
use troupemq_server::actor::flow::disk_budget::Charge;
use troupemq_server::actor::flow::memory_room::{MemoryStatus, Need};

/// The interval of the memory samples.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const WAIT_MAX: Duration = Duration::from_secs(15);

/// Charges `bytes`, or returns `None` if they must be refused. Keep the charge until they are
/// stored.
///
/// A bulk job can spend this node's share between two samples, so it waits while the cluster has
/// room. A restore also waits at the reserve, because its own write buffers are freed soon.
pub(crate) async fn charge(node: &ServerContext, need: Need, bytes: u64) -> Option<Charge> {
    let room = node.memory_room();
    let started = Instant::now();
    while started.elapsed() < WAIT_MAX && (matches!(need, Need::Restore) || room.has_room(need)) {
        if let Some(charge) = room.try_admit(need, bytes) {
            return Some(charge);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    room.admit(need, bytes)
}

/// The name and status of each member that reports its memory.
pub(crate) fn of_members(node: &ServerContext) -> impl Iterator<Item = (String, MemoryStatus)> {
    let members = node.cluster().map(Cluster::members).unwrap_or_default();
    members
        .into_iter()
        .filter_map(|member| Some((member.name, node.memory_room().status_of(member.id)?)))
}
