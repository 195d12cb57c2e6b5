//! Decides whether the disks have space for a message, before it is proposed.

use std::time::Duration;

use crate::actor::context::ServerContext;
use crate::actor::flow::disk_budget::{Charge, Retention};
use crate::cluster::Cluster;
use crate::mqtt::{Message, Origin, QoS};
use crate::replica::large_payload::INLINE_BYTES_MAX;
use crate::routing::Matches;

/// Until garbage is collected, a message is in the journal and in a table of both the log and the
/// state.
const WRITES: u64 = 4;
/// Disk space for one queue entry, without its payload.
const ENTRY_BYTES: u64 = 256;
/// The first cluster version that stores a payload of any size once per shard.
const SHARED_PAYLOADS_VERSION: u16 = 5;
/// Delay of an acknowledgement while space is used faster than it is sampled.
const SLOW_DOWN: Duration = Duration::from_millis(100);

/// The decision about one message.
pub(super) enum Admission {
    /// The charge is `None` if the message is not written to disk.
    Admitted(Option<Charge>),
    /// The publisher gets 0x97.
    Refused,
    /// The publisher cannot be told. The message is delivered, but neither queued nor retained.
    NotStored,
}

/// Decides about a message. `uses_outbox` is set for a QoS 2 message of a persistent session, which
/// is written to the log whatever its receivers are.
pub(super) fn admit(
    node: &ServerContext,
    cluster: &Cluster,
    message: &Message,
    matches: &Matches,
    uses_outbox: bool,
) -> Admission {
    let is_from_client = matches!(message.origin, Origin::Client(_));
    let is_retained = message.retain && is_from_client;
    let queues = count_queues(message, matches);
    if queues == 0 && !uses_outbox && (!is_retained || message.payload.is_empty()) {
        return Admission::Admitted(None);
    }
    let is_shared = cluster.cluster_version() >= SHARED_PAYLOADS_VERSION || message.payload.len() > INLINE_BYTES_MAX;
    let in_queues = if is_shared { queues.min(u64::from(cluster.shards())) } else { queues };
    let copies = in_queues + u64::from(is_retained) + u64::from(uses_outbox);
    let bytes = (message.size_bytes() as u64).saturating_mul(WRITES * copies).saturating_add(ENTRY_BYTES * (queues + 1));
    // Deleting a retained message frees space, so it may use the reserve.
    let is_stored = if is_retained { !message.payload.is_empty() } else { queues > 0 };
    if let Some(charge) = node.disk.admit(if is_stored { Retention::Stored } else { Retention::Transient }, bytes) {
        return Admission::Admitted(Some(charge));
    }
    node.metrics.disk.refused_messages_total.inc();
    if !is_from_client {
        node.metrics.own.addon_messages_not_stored_total.inc();
    }
    if is_from_client && message.qos != QoS::AtMostOnce { Admission::Refused } else { Admission::NotStored }
}

/// Ends the charge of a stored message. Delays the acknowledgement if that keeps a fast publisher
/// from being refused while there is space.
pub(super) async fn settle(charge: Option<Charge>) {
    if charge.is_some_and(|charge| charge.should_slow) {
        // Boxed, so that other stored messages do not carry a timer.
        Box::pin(tokio::time::sleep(SLOW_DOWN)).await;
    }
}

/// The number of replicated queues that would get the message.
fn count_queues(message: &Message, matches: &Matches) -> u64 {
    let sessions = matches.clients.iter().filter(|found| super::is_stored_for(message, found));
    let groups = matches.groups.iter().filter(|found| message.qos.min(found.qos) != QoS::AtMostOnce);
    (sessions.count() + groups.count()) as u64
}
