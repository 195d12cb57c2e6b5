//! Admission to the cluster's memory and disks for what operators store.

use std::time::Duration;

use tokio::time::Instant;
use troupemq_cluster::Cluster;
use troupemq_server::actor::context::ServerContext;
use troupemq_server::actor::memory::charge::{Cost, Lack, SAMPLE_INTERVAL};
use troupemq_server::actor::memory::state::disk_budget::StoredCharge;
use troupemq_server::actor::memory::state::{MemoryStatus, Need};

pub(crate) const WAIT_MAX: Duration = Duration::from_secs(15);

/// Like `ServerContext::charge`. A bulk job can spend this node's share of the memory between two
/// samples, so it waits while the cluster has room.
///
/// A restore or an import also waits at the reserve, because its own write buffers are freed soon.
/// Its items stay on every node, so each must be above its reserve.
pub(crate) async fn charge(node: &ServerContext, cost: Cost) -> Result<StoredCharge, Lack> {
    let memory = node.memory_admission();
    let is_bulk = cost.need() == Some(Need::Spare);
    let has_room = || cost.need().is_some_and(|need| memory.has_room(need));
    let started = Instant::now();
    loop {
        let charge = if is_bulk && !memory.all_have_spare_memory() {
            Err(Lack::ItemMemory)
        } else {
            node.try_charge(cost)
        };
        if matches!(charge, Ok(_) | Err(Lack::Disk)) {
            return charge;
        }
        if started.elapsed() >= WAIT_MAX || !(is_bulk || has_room()) {
            node.metrics.memory.refusals_total.inc();
            return charge;
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

/// The name and status of each member that reports its memory.
pub(crate) fn of_members(node: &ServerContext) -> impl Iterator<Item = (String, MemoryStatus)> {
    let members = node.cluster().map(Cluster::members).unwrap_or_default();
    members
        .into_iter()
        .filter_map(|member| Some((member.name, node.memory_admission().status_of(member.id)?)))
}
