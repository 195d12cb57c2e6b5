//! Decides whether a message is routed, waits or is refused.
//!
//! The checks read the local replicas, so messages that are on their way can exceed the limits.

mod full_queues;
mod stored_share;

use std::sync::Arc;

use bytestring::ByteString;

use self::full_queues::Shortfall;
use super::backpressure::{self, Offer};
use super::early_drops::{EarlyDrops, stores_reports};
use super::{is_stored_for, transit};
use crate::actor::context::ServerContext;
use crate::actor::flow::receiver_window::Wait;
use crate::actor::memory::charge::{Cost, Lack};
use crate::actor::memory::messages;
use crate::actor::memory::state::Need;
use crate::actor::memory::state::disk_budget::{Retention, StoredCharge};
use crate::actor::memory::state::transit::Permit;
use crate::actor::retained::limits::{self, Capacity};
use crate::actor::retained::state::reservations::Reserved;
use crate::actor::retained::state::sent_values::is_retained;
use crate::cluster::Cluster;
use crate::config::MemoryMark;
use crate::mqtt::packet::PacketId;
use crate::mqtt::{Message, QoS, ReasonCode};
use crate::replica::footprint::ENTRY_BYTES;
use crate::replica::{State, consumer};
use crate::routing::Matches;
use crate::session::QuotaCause;
use crate::signal::shortage::Shortage;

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

pub(crate) enum Admission<'a> {
    Accept(Reservations<'a>),
    /// For a slow receiver, or for earlier broadcasts or uploads.
    Wait(Wait),
    WaitForRoom(RoomWait),
    Refuse(AdmissionRefusal),
}

/// A wait for a full stored queue, or in place of a refusal at another limit on queues.
pub(crate) struct RoomWait {
    pub(crate) wait: Wait,
    /// The queue's subscriber acknowledges, so the wait ends soon.
    pub(crate) is_paced: bool,
    pub(crate) cause: QuotaCause,
    /// The name of the full queue, unless it may belong to another tenant than the publisher.
    pub(crate) queue: Option<ByteString>,
}

/// What an accepted message holds until it is stored. Only `admit` creates it.
pub(crate) struct Reservations<'a> {
    /// Routing uses this one, so no message is accepted before the node has a cluster.
    pub(crate) cluster: &'a Cluster,
    outcome: Outcome,
    /// It includes the charge for memory.
    pub(crate) disk: Option<StoredCharge>,
    /// Set if the retained message of the topic changes. See `to_retain`.
    pub(crate) retained: Option<Reserved>,
    pub(crate) early_drops: EarlyDrops,
    /// Set if there is no `disk` charge to hold it.
    permit: Option<Box<Permit>>,
}

impl<'a> Reservations<'a> {
    fn empty(cluster: &'a Cluster, outcome: Outcome) -> Self {
        Self {
            cluster,
            outcome,
            disk: None,
            retained: None,
            early_drops: EarlyDrops::default(),
            permit: None,
        }
    }

    /// Lets a task hold the reservations.
    pub(crate) fn detach(self) -> Detached {
        Detached {
            outcome: self.outcome,
            disk: self.disk,
            retained: self.retained,
            early_drops: self.early_drops,
            permit: self.permit,
        }
    }

    pub(crate) fn has_permit(&self) -> bool {
        self.permit.is_some() || self.disk.as_ref().is_some_and(|it| it.permit.is_some())
    }

    pub(crate) fn may_queue(&self) -> bool {
        self.outcome != Outcome::AcceptWithout(Storage::Queues)
    }

    /// Whether the message only removes its topic's older value, because it cannot be retained.
    pub(crate) fn removes_older(&self) -> bool {
        self.retained.is_some() && matches!(self.outcome, Outcome::AcceptWithout(_))
    }

    /// The message for the `Retain` command.
    pub(crate) fn to_retain(&self, message: &Arc<Message>) -> Arc<Message> {
        if self.removes_older() {
            limits::removal_of_older(message)
        } else {
            Arc::clone(message)
        }
    }

    pub(crate) fn is_resend(&self) -> bool {
        self.outcome == Outcome::Resend
    }
}

/// `Reservations` without their cluster.
pub(crate) struct Detached {
    outcome: Outcome,
    disk: Option<StoredCharge>,
    retained: Option<Reserved>,
    early_drops: EarlyDrops,
    permit: Option<Box<Permit>>,
}

impl Detached {
    pub(crate) fn attach(self, cluster: &Cluster) -> Reservations<'_> {
        Reservations {
            cluster,
            outcome: self.outcome,
            disk: self.disk,
            retained: self.retained,
            early_drops: self.early_drops,
            permit: self.permit,
        }
    }
}

/// How a message is accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Accept,
    /// The publisher cannot be told of a limit, so the message is delivered as far as the limit
    /// allows.
    AcceptWithout(Storage),
    /// It repeats an accepted QoS 2 message. It is acknowledged at any limit, and not routed again.
    Resend,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Storage {
    Retention,
    /// Replicated queues, and retention too. Only deliveries from memory remain.
    Queues,
}

/// Why a message is not routed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AdmissionRefusal {
    StoredBytes,
    /// An unlimited queue, or one with the strategy `reject`, is full.
    QueueFull,
    DiskReserve,
    RetainedLimit,
    /// The cluster has no memory for the queue entries.
    QueueMemory,
    /// The cluster has no memory to retain the message.
    RetainedMemory,
    /// The node is starting, so nothing could store the message.
    NoCluster,
}

impl AdmissionRefusal {
    /// What the publisher is told.
    pub(crate) fn cause(self) -> Option<QuotaCause> {
        match self {
            Self::StoredBytes => Some(QuotaCause::StoredBytes),
            Self::QueueFull => Some(QuotaCause::FullQueue),
            Self::DiskReserve => Some(QuotaCause::Disk),
            Self::QueueMemory | Self::RetainedMemory => Some(QuotaCause::Memory),
            Self::RetainedLimit | Self::NoCluster => None,
        }
    }

    fn shortage(self) -> Option<Shortage> {
        match self {
            Self::QueueMemory | Self::RetainedMemory => Some(Shortage::Memory),
            Self::DiskReserve => Some(Shortage::Disk),
            Self::StoredBytes | Self::QueueFull | Self::RetainedLimit | Self::NoCluster => None,
        }
    }

    pub(crate) fn code(self) -> ReasonCode {
        if self == Self::NoCluster {
            ReasonCode::UnspecifiedError
        } else {
            ReasonCode::QuotaExceeded
        }
    }
}

/// Applies backpressure and all limits to a message, and counts what they refuse.
pub(crate) fn admit<'a>(
    node: &'a ServerContext,
    message: &Arc<Message>,
    matches: &Matches,
    request: Request<'_>,
) -> Admission<'a> {
    let Some(cluster) = node.cluster() else {
        return Admission::Refuse(AdmissionRefusal::NoCluster);
    };
    let shortfall = Shortfall::of(node, message, matches);
    if let Some(shortfall) = &shortfall
        && let Some(limit) = shortfall.refusal(message, matches, request)
    {
        if is_resend(node, cluster, request) {
            return Admission::Accept(Reservations::empty(cluster, Outcome::Resend));
        }
        let full = shortfall.full.first().copied();
        return wait_or_refuse(node, message, matches, request, (limit, full));
    }
    let mut permit = match transit::permit(node, message, matches, request) {
        Ok(permit) => permit,
        Err(wait) => return Admission::Wait(wait),
    };
    let mut early_drops = match request
        .offer
        .map(|offer| backpressure::check(offer, message, matches, request.exchange.is_some()))
    {
        Some(Err(wait)) => return Admission::Wait(wait),
        Some(Ok(early_drops)) => early_drops,
        None => EarlyDrops::default(),
    };
    // The shards that consume an outbox find the receivers themselves.
    if request.exchange.is_none() {
        early_drops.add_full_offline(node, cluster, message, matches);
        if let Some(it) = shortfall {
            let has_stored_reports = stores_reports((node, cluster), message, it.dropping.len());
            early_drops.add_without_room(it.full, (it.dropping, it.shortage), has_stored_reports);
        }
    }
    let is_overrun = permit.as_ref().is_some_and(|permit| permit.is_overrun);
    let reserved = if is_overrun && node.resources().memory_mark != MemoryMark::Off {
        Err(AdmissionRefusal::QueueMemory)
    } else {
        reserve(node, cluster, message, matches, request, &early_drops)
    };
    let mut admission = match reserved {
        Ok(reservations) => Admission::Accept(Reservations {
            early_drops,
            ..reservations
        }),
        Err(_) if is_resend(node, cluster, request) => {
            Admission::Accept(Reservations::empty(cluster, Outcome::Resend))
        }
        Err(limit) => match storage_to_omit(limit, message, request) {
            Some(Storage::Retention) => {
                let admission =
                    accept_without_retention(node, cluster, message, matches, request, early_drops);
                // A limit on queues may still refuse it, and its publisher then repeats it.
                if matches!(admission, Admission::Accept(_)) {
                    count_refusal(node, limit);
                    limits::raise_not_retained(node, message, limit.shortage());
                }
                admission
            }
            Some(Storage::Queues) => accept_without_queues(node, cluster, message, matches, limit),
            None => wait_or_refuse(node, message, matches, request, (limit, None)),
        },
    };
    if let Admission::Accept(reserved) = &mut admission {
        if matches!(reserved.outcome, Outcome::AcceptWithout(_)) && is_retained(message) {
            reserved.retained = Some(node.retaining.reserve(0, 0));
        }
        if reserved.early_drops.refuses_publisher() {
            count_refusal(node, AdmissionRefusal::QueueFull);
        }
        if reserved.early_drops.has_stored_reports()
            && let Some(permit) = &mut permit
        {
            messages::keep_until_reported(permit, cluster);
        }
        match &mut reserved.disk {
            Some(charge) => charge.permit = permit,
            None => reserved.permit = permit,
        }
    }
    admission
}

fn is_resend(node: &ServerContext, cluster: &Cluster, request: Request<'_>) -> bool {
    let Some((client, packet_id)) = request.exchange else {
        return false;
    };
    let has_id = |state: &State| {
        state
            .stored_session(client)
            .is_some_and(|session| session.received.contains(&packet_id.get()))
    };
    cluster.read(node.shard_of(client), has_id) == Some(true)
}

/// What a message that exceeds a limit is accepted without, or `None` if it is refused.
fn storage_to_omit(
    limit: AdmissionRefusal,
    message: &Message,
    request: Request<'_>,
) -> Option<Storage> {
    match limit {
        AdmissionRefusal::RetainedLimit | AdmissionRefusal::RetainedMemory
            if !request.can_reject =>
        {
            Some(Storage::Retention)
        }
        AdmissionRefusal::DiskReserve | AdmissionRefusal::QueueMemory
            if message.qos == QoS::AtMostOnce || message.publisher().is_none() =>
        {
            Some(Storage::Queues)
        }
        AdmissionRefusal::StoredBytes if message.publisher().is_none() => Some(Storage::Queues),
        _ => None,
    }
}

/// The message still needs space in its queues, so the other limits apply.
fn accept_without_retention<'a>(
    node: &ServerContext,
    cluster: &'a Cluster,
    message: &Arc<Message>,
    matches: &Matches,
    request: Request<'_>,
    early_drops: EarlyDrops,
) -> Admission<'a> {
    let message = &Arc::new(Message {
        retain: false,
        ..Message::clone(message)
    });
    match reserve(node, cluster, message, matches, request, &early_drops) {
        Ok(reserved) => Admission::Accept(Reservations {
            outcome: Outcome::AcceptWithout(Storage::Retention),
            early_drops,
            ..reserved
        }),
        Err(limit) if storage_to_omit(limit, message, request) == Some(Storage::Queues) => {
            accept_without_queues(node, cluster, message, matches, limit)
        }
        Err(limit) => wait_or_refuse(node, message, matches, request, (limit, None)),
    }
}

fn accept_without_queues<'a>(
    node: &ServerContext,
    cluster: &'a Cluster,
    message: &Arc<Message>,
    matches: &Matches,
    limit: AdmissionRefusal,
) -> Admission<'a> {
    count_refusal(node, limit);
    report_not_queued(node, message, matches);
    if message.publisher().is_none() {
        node.metrics.own.addon_messages_not_stored_total.inc();
    } else if message.retain && !message.payload.is_empty() {
        limits::raise_not_retained(node, message, limit.shortage());
    }
    Admission::Accept(Reservations::empty(
        cluster,
        Outcome::AcceptWithout(Storage::Queues),
    ))
}

/// `full` is the receiver whose queue has outgrown the room, if that is the cause.
fn wait_or_refuse(
    node: &ServerContext,
    message: &Arc<Message>,
    matches: &Matches,
    request: Request<'_>,
    (refusal, mut full): (AdmissionRefusal, Option<usize>),
) -> Admission<'static> {
    if refusal == AdmissionRefusal::QueueFull && full.is_none() {
        full = full_queues::rejecting(node, message, matches);
    }
    if let Some(wait) = full_queues::wait(node, (message, matches), request, (refusal, full)) {
        return wait;
    }
    count_refusal(node, refusal);
    // Such a publisher does not learn of the refusal, and does not send the message again.
    if message.qos == QoS::AtMostOnce && !request.can_reject {
        report_not_queued(node, message, matches);
    }
    node.observers.each(|observer| observer.refused(message));
    Admission::Refuse(refusal)
}

fn count_refusal(node: &ServerContext, refusal: AdmissionRefusal) {
    match refusal {
        AdmissionRefusal::StoredBytes => node.metrics.vitals.stored_limit_refusals_total.inc(),
        AdmissionRefusal::QueueFull => node.metrics.vitals.queue_full_refusals_total.inc(),
        AdmissionRefusal::DiskReserve => node.metrics.disk.refused_messages_total.inc(),
        AdmissionRefusal::QueueMemory | AdmissionRefusal::RetainedMemory => {
            node.metrics.memory.refusals_total.inc();
        }
        AdmissionRefusal::RetainedLimit | AdmissionRefusal::NoCluster => {}
    }
}

/// Tells the observers which durable consumers miss the message.
fn report_not_queued(node: &ServerContext, message: &Arc<Message>, matches: &Matches) {
    let queued_for = matches
        .clients
        .iter()
        .filter(|found| is_stored_for(message, found));
    for name in queued_for.filter_map(|found| consumer::name_of(&found.route.client)) {
        node.observers
            .each(|observer| observer.not_queued(name, message));
    }
}

/// Reserves what the message needs, or returns the first limit that it would exceed.
fn reserve<'a>(
    node: &ServerContext,
    cluster: &'a Cluster,
    message: &Message,
    matches: &Matches,
    request: Request<'_>,
    early_drops: &EarlyDrops,
) -> Result<Reservations<'a>, AdmissionRefusal> {
    let queues = full_queues::stored_queues(message, matches);
    // A stored report takes the place of an entry in the command and on disk.
    let queues = queues.filter(|index| !early_drops.has(*index)).count();
    let queues = (queues + early_drops.stored_reports()) as u64;
    // An add-on message has no publisher to refuse, and is never retained.
    let is_from_client = message.publisher().is_some();
    let is_retained = message.retain && is_from_client;
    let via_outbox = request.exchange.is_some();
    let mut reservations = Reservations::empty(cluster, Outcome::Accept);
    let is_full = queues > 0 && is_from_client && node.exceeds_stored_bytes(message.size_bytes());
    if is_full && !node.has_tenants() {
        return Err(AdmissionRefusal::StoredBytes);
    }
    // The shard normally rejects a message after the other receivers got it. But a message in an
    // outbox is acknowledged by then, and a publisher that is disconnected would repeat it for the
    // others.
    if is_from_client
        && node.resources().reject_when_full
        && (via_outbox || !request.can_reject)
        && full_queues::rejecting(node, message, matches).is_some()
    {
        return Err(AdmissionRefusal::QueueFull);
    }
    // Deleting a retained message frees space, so it may use the disk reserve.
    let is_stored = if is_retained {
        !message.payload.is_empty()
    } else {
        queues > 0
    };
    if queues > 0 || via_outbox || is_stored {
        let tenant = if node.has_tenants() && (is_stored || is_full) {
            match stored_share::reserve(node, cluster, message, matches, queues)? {
                None if is_full => return Err(AdmissionRefusal::StoredBytes),
                charge => charge,
            }
        } else {
            None
        };
        let bytes = message.memory_bytes();
        let commands = |queues: u64| {
            queues.min(cluster.shards().into()) + u64::from(is_retained) + u64::from(via_outbox)
        };
        // Deleting a retained message always passes.
        let deletes = is_retained
            && message.payload.is_empty()
            && messages::retained_price(node, cluster, &message.topic).is_some();
        let entries = ((queues > 0 || via_outbox) && !deletes)
            .then_some((Need::Work, ENTRY_BYTES * (queues + 1)));
        let retention = if is_stored {
            Retention::Stored
        } else {
            Retention::Transient
        };
        let retained =
            is_retained.then(|| messages::retained_item(node, cluster, message, Need::New));
        let cost = Cost::message(bytes, commands(queues), retention)
            .with_item(retained.flatten())
            .with_entries(queues, entries);
        let mut charge = node.try_charge(cost).map_err(|lack| match lack {
            Lack::Disk => AdmissionRefusal::DiskReserve,
            Lack::ItemMemory => AdmissionRefusal::RetainedMemory,
            // A publisher that cannot be told of the limit may still reach its clean subscribers.
            Lack::MessageMemory if is_retained && queues == 0 => AdmissionRefusal::RetainedMemory,
            Lack::MessageMemory => AdmissionRefusal::QueueMemory,
        })?;
        charge.tenant = tenant;
        reservations.disk = Some(charge);
    }
    if is_retained {
        let Capacity::There(reserved) = limits::reserve(node, cluster, message) else {
            return Err(AdmissionRefusal::RetainedLimit);
        };
        reservations.retained = Some(reserved);
    }
    Ok(reservations)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::actor::fixture::{local, message};
    use crate::actor::publish::{self, Published};
    use crate::cluster::SubmitError;
    use crate::mqtt::Origin;

    #[test]
    fn a_message_beyond_a_limit_is_accepted_only_if_its_publisher_cannot_be_told() {
        let client = || Origin::Client("c".into());
        for (limit, origin, qos, can_reject, expected) in [
            (
                AdmissionRefusal::RetainedLimit,
                client(),
                QoS::AtLeastOnce,
                true,
                None,
            ),
            (
                AdmissionRefusal::RetainedLimit,
                client(),
                QoS::AtLeastOnce,
                false,
                Some(Storage::Retention),
            ),
            (
                AdmissionRefusal::DiskReserve,
                client(),
                QoS::AtLeastOnce,
                false,
                None,
            ),
            (
                AdmissionRefusal::DiskReserve,
                client(),
                QoS::AtMostOnce,
                false,
                Some(Storage::Queues),
            ),
            (
                AdmissionRefusal::DiskReserve,
                Origin::Broker,
                QoS::AtLeastOnce,
                false,
                Some(Storage::Queues),
            ),
            (
                AdmissionRefusal::StoredBytes,
                client(),
                QoS::AtMostOnce,
                false,
                None,
            ),
            (
                AdmissionRefusal::QueueFull,
                client(),
                QoS::AtMostOnce,
                false,
                None,
            ),
        ] {
            let message = Message {
                origin,
                qos,
                ..Message::clone(&message(1))
            };
            let request = Request {
                can_reject,
                ..Request::default()
            };
            assert_eq!(
                storage_to_omit(limit, &message, request),
                expected,
                "{limit:?}, {qos:?}, {can_reject}"
            );
        }
    }

    #[test]
    fn a_node_without_a_cluster_accepts_no_message() {
        let local = local();
        let node = local.node();
        let message = Arc::new(Message {
            qos: QoS::ExactlyOnce,
            ..Message::clone(&message(1))
        });
        let admission = admit(
            node,
            &message,
            &publish::matches(node, &message),
            Request::default(),
        );
        assert!(matches!(admission, Admission::Refuse(refusal) if refusal.code().is_error()));

        let client = ByteString::from("c");
        let exchange = (&client, node.new_connection(0), PacketId::new(1).unwrap());
        for published in [
            publish::publish(node, &message, true, None),
            publish::receive(node, &message, exchange, true, &Arc::default()),
        ] {
            let Published::Stored(stored) = published else {
                panic!("the message was answered")
            };
            assert_eq!(stored.now_or_never(), Some(Err(SubmitError::Unavailable)));
        }
    }
}
