//! Reads from the local replica of the sink's queue what a batch does not have.

use troupemq_cluster::Cluster;
use troupemq_core::replica::session::QueueEntry;
use troupemq_server::consumer::Item;

use super::NAME;
use super::database::WriteError;
use crate::local_queue::{self, Unreadable};

/// See [`local_queue::read`].
pub(super) async fn read(
    cluster: &Cluster,
    after: u64,
    max: usize,
) -> Result<Option<(Vec<QueueEntry>, u64)>, WriteError> {
    local_queue::read(cluster, NAME, after, max)
        .await
        .map_err(|Unreadable| unreadable())
}

/// For each message, the nanoseconds from `received_at_ms` to its routing. `None` if a node of an
/// older release routed it.
pub(super) async fn routing_times(
    cluster: &Cluster,
    batch: &[Item],
) -> Result<Vec<Option<u32>>, WriteError> {
    let positions: Vec<u64> = batch.iter().map(|item| item.id.position).collect();
    let runs: Vec<(u64, usize)> = positions
        .chunk_by(|one, next| one + 1 == *next)
        .map(|run| (run[0], run.len()))
        .collect();
    let mut times = Vec::with_capacity(batch.len());
    for (first, length) in runs {
        let mut of_run = vec![None; length];
        let mut after = first - 1;
        let last = first - 1 + length as u64;
        let mut max = length;
        while after < last {
            let Some((entries, through)) = read(cluster, after, max).await? else {
                break;
            };
            // Under memory pressure, a read returns only the first of the entries that it has
            // loaded.
            max = (entries.len() * 2).clamp(1, length);
            for entry in entries {
                if let Some(time) = usize::try_from(entry.seq - first)
                    .ok()
                    .and_then(|index| of_run.get_mut(index))
                {
                    *time = entry.routing_ns;
                }
            }
            after = through;
        }
        times.extend(of_run);
    }
    Ok(times)
}

pub(super) fn unreadable() -> WriteError {
    WriteError::Other(
        "cannot read the sink's queue or the retained messages from this node's replica".to_owned(),
    )
}
