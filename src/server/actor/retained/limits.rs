//! Enforces the cluster-wide limits on the number and size of retained messages.
//!
//! Every node holds all retained messages, so the node that receives a message checks the limits
//! before it routes it. A shard never refuses a retained message, which keeps replicas identical
//! whatever their settings. Pending messages count as retained. One node therefore never exceeds a
//! limit, though it may refuse slightly early. Several nodes together can exceed it by their
//! pending messages.
//!
//! A tenant gets only its share of each limit (`tenant::may_take`).
//!
//! Deleting a message always succeeds, and so does replacing it with one that is no larger.
//! A message that is delivered but not retained deletes its topic's older value [MQTT-3.3.1-7].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use troupemq_core::tenant::{Usage, may_take};

use crate::actor::context::ServerContext;
use crate::actor::context::tenant_shares::{self, pending_elsewhere};
use crate::actor::mailbox::clock;
use crate::actor::memory::charge::Cost;
use crate::actor::memory::messages::retained_item;
use crate::actor::memory::state::Need;
use crate::actor::publish;
use crate::actor::retained::state::reservations::Reserved;
use crate::actor::retained::state::unconsumed::growth_by;
use crate::cluster::Cluster;
use crate::mqtt::{Message, ProtocolVersion, PublishRefusal, QoS, SubscriptionIds};
use crate::replica::ShardId;
use crate::signal::shortage::Shortage;
use crate::signal::{DropCause, DropReason, Receiver};
use crate::telemetry::RateLimited;

static FULL: RateLimited = RateLimited::new(Duration::from_secs(10));

/// The result of reserving capacity for a retained message.
pub(crate) enum Capacity {
    There(Reserved),
    Full,
}

/// Reserves capacity for a message with RETAIN set.
pub(crate) fn reserve(node: &ServerContext, cluster: &Cluster, message: &Message) -> Capacity {
    if message.payload.is_empty() {
        return Capacity::There(node.retaining.reserve(0, 0));
    }
    if let Some(tenant) = node.tenant_of(message) {
        return reserve_for_tenant(node, cluster, message, tenant);
    }
    let size = message.size_bytes();
    // Far below the limits, the message counts as new, which saves a search for the one it
    // replaces.
    let as_new = is_far_below_limits(node, cluster, size).then(|| node.retaining.reserve(1, size));
    // Checked again, because other threads may have reserved meanwhile.
    if let Some(reserved) = as_new.filter(|_| is_far_below_limits(node, cluster, 0)) {
        return Capacity::There(reserved);
    }
    reserve_growth(node, cluster, growth_by(cluster, message))
}

/// Like `reserve`, with the check of the memory. The error is `None` at a limit of retained
/// messages.
pub(crate) fn reserve_for_will(
    node: &ServerContext,
    cluster: &Cluster,
    will: &Arc<Message>,
) -> Result<Reserved, Option<Shortage>> {
    // The Will was counted with its session, so its topic is not refused at the mark. An outbox
    // consumer has one small command at a time, so the charge need not last until that is stored.
    let item = retained_item(node, cluster, will, Need::Growth);
    node.charge(Cost::default().with_item(item))
        .map_err(|_| Some(Shortage::Memory))?;
    match reserve(node, cluster, will) {
        Capacity::There(reserved) => Ok(reserved),
        Capacity::Full => Err(None),
    }
}

fn reserve_for_tenant(
    node: &ServerContext,
    cluster: &Cluster,
    message: &Message,
    tenant: &str,
) -> Capacity {
    let growth = growth_by(cluster, message);
    let wanted = Usage::retained(growth);
    let (charge, pending) = node.limits.tenant_pending.charge(tenant, wanted);
    if !has_share(node, cluster, tenant, wanted, pending) {
        tenant_shares::warn_share_used(tenant, "mqtt/retained-messages");
        return Capacity::Full;
    }
    let mut capacity = reserve_growth(node, cluster, growth);
    if let Capacity::There(reserved) = &mut capacity {
        reserved.tenant = Some(charge);
    }
    capacity
}

/// Whether a tenant's share has room for `wanted`, after what this node has `pending` for it.
fn has_share(
    node: &ServerContext,
    cluster: &Cluster,
    tenant: &str,
    wanted: Usage,
    pending: Usage,
) -> bool {
    if wanted == Usage::default() {
        return true;
    }
    let waiting = Usage::retained(node.unconsumed_retained.growth(cluster));
    let held = node.unconsumed_retained.growth_of(tenant) + tenant_shares::usage(cluster, tenant);
    let used = waiting + Usage::retained(stored(cluster));
    let fits = |max: u64, of: fn(Usage) -> u64| {
        let pending = of(pending) + pending_elsewhere(cluster, of(pending));
        may_take(
            of(held) + pending,
            of(wanted),
            max.saturating_sub(of(used) + pending),
        )
    };
    let limits = node.settings.retained;
    fits(limits.messages_max, |it| it.retained_messages)
        && fits(limits.bytes_max, |it| it.retained_bytes)
}

fn reserve_growth(
    node: &ServerContext,
    cluster: &Cluster,
    (messages, bytes): (usize, usize),
) -> Capacity {
    let reserved = node.retaining.reserve(messages, bytes);
    if messages == 0 && bytes == 0 {
        return Capacity::There(reserved);
    }
    let under_way = node.retaining.reserved();
    // Read the outboxes first, so that a message consumed in between is counted twice instead of
    // missed.
    let waiting = node.unconsumed_retained.growth(cluster);
    let stored = stored(cluster);
    let limits = node.settings.retained;
    let fits = |(messages_more, bytes_more): (usize, usize)| {
        let total = |stored: usize, under_way: usize, more: usize| {
            stored.saturating_add(under_way).saturating_add(more) as u64
        };
        (messages == 0 || total(stored.0, under_way.0, messages_more) <= limits.messages_max)
            && total(stored.1, under_way.1, bytes_more) <= limits.bytes_max
    };
    if !fits(waiting) {
        crate::warn_limited!(
            FULL,
            messages = stored.0,
            bytes = stored.1,
            "retained messages are refused: mqtt/retained-messages/max-messages or max-bytes is reached"
        );
        return Capacity::Full;
    }
    Capacity::There(reserved)
}

/// Whether retained and pending messages take at most half of each limit, and no outbox holds more.
fn is_far_below_limits(node: &ServerContext, cluster: &Cluster, more_bytes: usize) -> bool {
    let (mut messages, mut bytes) = node.retaining.reserved();
    for shard in cluster.local_shards() {
        let Some(retained) = shard.retained_totals() else {
            return false;
        };
        messages += retained.0;
        bytes += retained.1;
    }
    let limits = node.settings.retained;
    (messages as u64) < limits.messages_max / 2
        && (bytes + more_bytes) as u64 <= limits.bytes_max / 2
}

/// Whether the retained messages could grow by this much, within the share of the tenant that
/// published the message `replaced`.
pub(crate) fn has_room(
    node: &ServerContext,
    replaced: &Message,
    messages: usize,
    bytes: usize,
) -> bool {
    let Some(cluster) = node.cluster() else {
        return false;
    };
    let stored = stored(cluster);
    let limits = node.settings.retained;
    let need = if messages == 0 {
        Need::Growth
    } else {
        Need::New
    };
    node.memory_admission().has_room(need)
        && (messages == 0 || (stored.0 + messages) as u64 <= limits.messages_max)
        && (stored.1 + bytes) as u64 <= limits.bytes_max
        && node.tenant_of(replaced).is_none_or(|tenant| {
            let wanted = Usage::retained((messages, bytes));
            has_share(node, cluster, tenant, wanted, Usage::default())
        })
}

/// Whether a refusal can be reported to the publisher. If not, the message is acknowledged and
/// delivered to current subscribers, but not retained.
pub(crate) fn can_reject(protocol: ProtocolVersion, qos: QoS) -> bool {
    protocol.is_v5() && qos != QoS::AtMostOnce
}

/// What a shard gets in place of a message that is not retained: a deletion from the same publisher,
/// which therefore keeps the message's order. It lacks RETAIN, so that subscribers are not sent it
/// as a correction. They have the message.
pub(crate) fn removal_of_older(message: &Message) -> Arc<Message> {
    Arc::new(Message {
        topic: message.topic.clone(),
        payload: Bytes::new(),
        qos: message.qos,
        retain: false,
        payload_format_indicator: None,
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: Vec::new(),
        message_expiry_interval: None,
        received_at_ms: message.received_at_ms,
        origin: message.origin.clone(),
    })
}

/// Counts and signals that a message was not retained.
pub(crate) fn raise_not_retained(
    node: &ServerContext,
    message: &Arc<Message>,
    shortage: Option<Shortage>,
) {
    node.metrics
        .own
        .publish_refused(PublishRefusal::RetainedLimit);
    let lost = publish::delivery(message, message.qos, true, SubscriptionIds::new());
    let receiver = Receiver::Consumer(Receiver::RETAINED.into());
    node.signals.dropped_because(
        &lost,
        receiver,
        DropReason::RetainedMessageLimitReached,
        shortage.map(DropCause::Shortage),
        clock::wall_ms(),
    );
}

/// The number and bytes of retained messages in all shards.
fn stored(cluster: &Cluster) -> (usize, usize) {
    let of = |shard| {
        cluster
            .read(ShardId(shard), |state| {
                (state.retained_count(), state.retained_bytes())
            })
            .unwrap_or_default()
    };
    (0..cluster.shards())
        .map(of)
        .fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
}
