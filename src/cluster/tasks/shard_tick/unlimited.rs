//! Tells a shard whether its queues are unlimited.

use std::sync::Arc;

use parking_lot::Mutex;

use super::{InFlight, submit};
use crate::replica::{Command, since};
use crate::shard::Shard;
use crate::state::ClusterState;

/// The client ids in one line of the log.
const LISTED_PER_LINE: usize = 100;

/// The leader's configuration decides. Any node that finds the shard below the cluster version does
/// so too, so that the command precedes those of its clients.
pub(super) fn set(node: &Arc<ClusterState>, shard: &Arc<Shard>, in_flight: &Arc<Mutex<InFlight>>) {
    let Some(wanted) = node.hooks.has_unlimited_queues() else {
        return;
    };
    let state = shard.state.read();
    let is_due = node.cluster_version() >= since::UNLIMITED_QUEUES
        && state.has_unlimited_queues() != wanted
        && (shard.leads() || state.configured().0 < since::UNLIMITED_QUEUES);
    drop(state);
    if is_due && !std::mem::replace(&mut in_flight.lock().unlimited, true) {
        let command = Command::SetUnlimited(wanted);
        let changed = Arc::clone(shard);
        submit(node, shard, command, in_flight, move |in_flight| {
            in_flight.unlimited = false;
            log_kept_limits(&changed);
        });
    }
}

fn log_kept_limits(shard: &Shard) {
    let clients = Vec::from_iter(shard.state.read().sessions_keeping_limit().cloned());
    for clients in clients.chunks(LISTED_PER_LINE) {
        tracing::warn!(
            ?clients,
            "these sessions were dropping messages, so each keeps its queue limit until its client \
             connects; delete the abandoned ones with `troupemq client abandoned`"
        );
    }
}
