//! Decides whether a message is routed, waits or is refused.
//!
//! The checks read the local replicas, so messages that are on their way can exceed the limits.

use std::sync::Arc;

use bytestring::ByteString;

use super::backpressure::{self, Offer};
use super::is_stored_for;
use super::overflowing::Overflowing;
use super::retained_limits::{self, Capacity};
use crate::actor::context::ServerContext;
use crate::actor::context::state::Reserved;
use crate::actor::flow::disk_budget::{Charge, Retention};
use crate::actor::flow::receiver_window::Wait;
use crate::cluster::Cluster;
use crate::mqtt::packet::PacketId;
use crate::mqtt::{Message, QoS, ReasonCode};
use crate::replica::large_payload::INLINE_BYTES_MAX;
use crate::replica::{ShardId, State, consumer};
use crate::routing::Matches;

/// Until garbage is collected, a message is in the journal and in a table of both the log and the
/// state.
const WRITES: u64 = 4;
/// Disk space for one queue entry, without its payload.
const ENTRY_BYTES: u64 = 256;
/// The first cluster version that stores a payload of any size once per shard.
const SHARED_PAYLOADS_VERSION: u16 = 5;

/// How a message is published.
#[derive(Clone, Copy, Default)]
pub(crate) struct Request<'a> {
    /// A refusal can be reported without closing the publisher's connection.
    pub(crate) can_reject: bool,
    /// Set for a QoS 2 message of a persistent session, which goes through the outbox of its shard.
    pub(crate) exchange: Option<(&'a ByteString, PacketId)>,
    /// `None` if the message cannot wait.
    pub(crate) offer: Option<Offer<'a>>,
}

pub(crate) enum Admission {
    Accept(Reservations),
    Wait(Wait),
    Refuse(Refusal),
}

/// What an accepted message holds until it is stored.
#[derive(Default)]
pub(crate) struct Reservations {
    /// False if the disk reserve allows only deliveries from memory.
    pub(super) may_queue: bool,
    pub(super) disk: Option<Charge>,
    /// Without it, the message is not retained.
    pub(super) retained: Option<Reserved>,
    pub(super) overflowing: Overflowing,
}

/// Why a message is not routed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    StoredBytes,
    /// A queue with the strategy `reject` is full.
    QueueFull,
    DiskReserve,
    RetainedLimit,
    /// It is the resend of an accepted QoS 2 message, which succeeds at any limit.
    AlreadyAccepted,
}

impl Refusal {
    pub(crate) fn code(self) -> ReasonCode {
        if self == Self::AlreadyAccepted { ReasonCode::Success } else { ReasonCode::QuotaExceeded }
    }
}

/// Applies backpressure and all limits to a message, and counts what they refuse.
pub(crate) fn admit(node: &ServerContext, message: &Arc<Message>, matches: &Matches, request: Request<'_>) -> Admission {
    let Some(cluster) = node.cluster() else { return Admission::Accept(Reservations::default()) };
    let overflowing = match request.offer.map(|offer| backpressure::check(offer, message, matches, request.exchange.is_some())) {
        Some(Err(wait)) => return Admission::Wait(wait),
        Some(Ok(overflowing)) => overflowing,
        None => Overflowing::default(),
    };
    let is_resend = |(client, id): (&ByteString, PacketId)| {
        let has_id = |state: &State| state.session(client).is_some_and(|session| session.received.contains(&id.get()));
        cluster.read(node.shard_of(client), has_id) == Some(true)
    };
    let refusal = match reserve(node, cluster, message, matches, request) {
        Ok(reservations) => return Admission::Accept(Reservations { overflowing, ..reservations }),
        Err(_) if request.exchange.is_some_and(is_resend) => Refusal::AlreadyAccepted,
        Err(refusal) => refusal,
    };
    match refusal {
        Refusal::StoredBytes => node.metrics.vitals.stored_limit_refusals_total.inc(),
        Refusal::QueueFull => node.metrics.vitals.queue_full_refusals_total.inc(),
        Refusal::DiskReserve => node.metrics.disk.refused_messages_total.inc(),
        Refusal::RetainedLimit | Refusal::AlreadyAccepted => {}
    }
    // Where the publisher cannot be told, the message is delivered as far as the limit allows.
    if refusal == Refusal::RetainedLimit && !request.can_reject {
        retained_limits::raise_not_retained(node, message);
        let unretained = Arc::new(Message { retain: false, ..Message::clone(message) });
        return admit(node, &unretained, matches, Request { offer: None, ..request });
    }
    let is_from_client = message.publisher().is_some();
    let is_delivered = refusal == Refusal::DiskReserve && (message.qos == QoS::AtMostOnce || !is_from_client);
    if is_delivered || (message.qos == QoS::AtMostOnce && !request.can_reject) {
        let queued_for = matches.clients.iter().filter(|found| is_stored_for(message, found));
        for name in queued_for.filter_map(|found| consumer::name_of(&found.route.client)) {
            node.observers.each(|observer| observer.not_queued(name, message));
        }
    }
    if !is_delivered {
        if refusal != Refusal::AlreadyAccepted {
            node.observers.each(|observer| observer.refused(message));
        }
        return Admission::Refuse(refusal);
    }
    if !is_from_client {
        node.metrics.own.addon_messages_not_stored_total.inc();
    } else if message.retain {
        retained_limits::raise_not_retained(node, message);
    }
    Admission::Accept(Reservations::default())
}

/// Reserves what the message needs, or returns the first limit that it would exceed.
fn reserve(
    node: &ServerContext,
    cluster: &Cluster,
    message: &Message,
    matches: &Matches,
    request: Request<'_>,
) -> Result<Reservations, Refusal> {
    let mut sessions = matches.clients.iter().filter(|found| is_stored_for(message, found)).map(|found| &found.route);
    let mut groups =
        matches.groups.iter().filter(|found| message.qos.min(found.qos) != QoS::AtMostOnce).map(|found| &found.group);
    let queues = (sessions.clone().count() + groups.clone().count()) as u64;
    // An add-on message has no publisher to refuse, and is never retained.
    let (is_from_client, via_outbox) = (message.publisher().is_some(), request.exchange.is_some());
    let (is_retained, mut reservations) =
        (message.retain && is_from_client, Reservations { may_queue: true, ..Reservations::default() });
    if queues > 0 && is_from_client && node.exceeds_stored_bytes(message.size_bytes()) {
        return Err(Refusal::StoredBytes);
    }
    // The shard normally rejects a message after the other receivers got it. But a message in an outbox
    // is acknowledged by then, and a publisher that is disconnected would repeat it for the others.
    if is_from_client && node.resources().reject_when_full && (via_outbox || !request.can_reject) {
        let holds = |shard, is_full: &dyn Fn(&State) -> bool| cluster.read(shard, is_full) == Some(true);
        if sessions.any(|route| holds(ShardId(route.shard), &|state| state.would_reject(&route.client, message)))
            || groups.any(|group| holds(node.shard_of_group(group), &|state| state.group_would_reject(group, message)))
        {
            return Err(Refusal::QueueFull);
        }
    }
    // Deleting a retained message frees space, so it may use the disk reserve.
    let is_stored = if is_retained { !message.payload.is_empty() } else { queues > 0 };
    if queues > 0 || via_outbox || is_stored {
        let is_shared = cluster.cluster_version() >= SHARED_PAYLOADS_VERSION || message.payload.len() > INLINE_BYTES_MAX;
        let in_queues = if is_shared { queues.min(u64::from(cluster.shards())) } else { queues };
        let copies = in_queues + u64::from(is_retained) + u64::from(via_outbox);
        let bytes = (message.size_bytes() as u64).saturating_mul(WRITES * copies).saturating_add(ENTRY_BYTES * (queues + 1));
        let retention = if is_stored { Retention::Stored } else { Retention::Transient };
        reservations.disk = Some(node.disk.admit(retention, bytes).ok_or(Refusal::DiskReserve)?);
    }
    if is_retained {
        let Capacity::There(reserved) = retained_limits::reserve(node, cluster, message) else {
            return Err(Refusal::RetainedLimit);
        };
        reservations.retained = Some(reserved);
    }
    Ok(reservations)
}
