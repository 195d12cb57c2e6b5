//! Compares the values that an arbiter's subscribers were sent with the replicas, and chooses the
//! corrections. See `retained::state::sent_values`.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use super::unconfirmed::InFlight;
use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::ClientItem;
use crate::actor::memory::buffers::Share;
use crate::actor::queue::QueueItem;
use crate::actor::retained::limits;
use crate::actor::retained::state::sent_values::{
    Entry, QueueEnds, SentValues, Stored, Value, is_retained,
};
use crate::actor::worker::hub::Local;
use crate::mqtt::{Delivery, Message, Origin, QoS, ReasonCode, Source};
use crate::replica::{ShardId, State};
use crate::telemetry::RateLimited;

/// A new subscription can read a message before its change is reported. One that is older than this
/// gets no entry, which keeps long scans cheap. At worst it is sent twice.
const RECENT_MS: u64 = 1_000;

static OVER_BUDGET: RateLimited = RateLimited::new(Duration::from_secs(10));

/// The connections of an arbiter that have unconfirmed topics.
#[derive(Default)]
pub(crate) struct Corrections {
    pub(crate) by_connection: BTreeMap<u64, SentValues>,
    reported: BTreeMap<ShardId, u64>,
    pub(super) in_flight: InFlight,
    /// The arbiter's part of `RetainedChanges::bytes`.
    bytes: usize,
}

impl Local {
    /// Records a delivery that goes to the client actor. `is_scanned` means that this connection
    /// has read it from the replica for a new subscription.
    pub(crate) fn note_sent(&self, connection: u64, delivery: &Delivery, is_scanned: bool) {
        if !matches!(delivery.source, Source::Local | Source::Queue { .. }) {
            return;
        }
        let message = &delivery.message;
        let identifiers = &delivery.subscription_ids;
        let all = &mut self.corrections.borrow_mut().by_connection;
        if is_retained(message) && delivery.dup && delivery.qos == QoS::ExactlyOnce {
            all.entry(connection)
                .or_default()
                .resent_qos2(message, identifiers);
        } else if is_retained(message)
            && (!is_scanned || clock::wall_ms().abs_diff(message.received_at_ms) < RECENT_MS)
        {
            all.entry(connection)
                .or_default()
                .sent(message, identifiers);
        } else if let Some(values) = all.get_mut(&connection)
            && values.may_be_outdated(&message.topic)
        {
            values.sent(message, identifiers);
        }
    }

    /// Advances all comparisons. The hub must have emptied its inbox since the first `barriers`
    /// finished.
    pub(crate) fn compare_sent_values(self: &Rc<Self>, barriers: u64) {
        let node = &**self.node();
        let corrections = &mut *self.corrections.borrow_mut();
        corrections.take_changes(self);
        corrections.in_flight.forget_acknowledged(self);
        let Corrections {
            by_connection,
            reported,
            ..
        } = corrections;
        let stored = |topic: &str| {
            let (message, changed_index) = read_stored(node, topic)?;
            Some(Stored {
                value: message.as_deref().map_or(Value::NONE, Value::of),
                changed_index,
                reported_index: reported.get(&node.shard_of(topic)).copied().unwrap_or(0),
                is_refused: message.is_none() && !has_room_for_topic(node, topic),
            })
        };
        by_connection.retain(|connection, values| {
            values.tick(stored);
            values.pass_barrier(barriers, |topic| {
                self.queue_shard(*connection)
                    .is_some_and(|shard| is_unconsumed(node, topic, shard))
            });
            let is_subscribing = self.is_subscribing(*connection);
            if values.awaits_queue() && !is_subscribing {
                self.post(*connection, QueueItem::WAKE);
            }
            // A scan needs `may_be_outdated` until it ends.
            (is_subscribing || !values.is_empty()) && self.mailbox(*connection).is_some()
        });
        if self.arbiter() == 0 {
            node.correct_live(node.resources().share(Share::Corrections), |values| {
                values.tick(stored);
                values.pass_barrier(barriers, |_| false);
                // A live subscriber has one queue, and its values are recorded as they enter it.
                values.advance(
                    QueueEnds::default(),
                    |_| true,
                    || node.retained_changes.barriers.lock().request(),
                );
                std::iter::from_fn(|| Some(next_correction(node, values, 0)?.0)).collect()
            });
        }
        corrections.keep_within_budget(self);
    }

    /// Whether a SUBSCRIBE is pending, or has retained messages left to send.
    pub(crate) fn is_subscribing(&self, connection: u64) -> bool {
        self.retained_watches.has(connection)
            || self
                .queue(connection)
                .is_some_and(|queue| queue.retained.borrow().is_some())
    }
}

impl Corrections {
    pub(super) fn take_changes(&mut self, local: &Local) {
        let changes = &local.node().retained_changes;
        for change in changes.take(local.arbiter(), &mut self.reported) {
            for (connection, identifiers) in change.connections {
                self.by_connection.entry(connection).or_default().changed(
                    &change.topic,
                    change.former,
                    change.value,
                    &identifiers,
                );
            }
        }
    }

    /// Above the budget, disconnects the subscribers that are furthest behind. They would otherwise
    /// keep old values without knowing it.
    fn keep_within_budget(&mut self, local: &Local) {
        let node = local.node();
        let total = &node.retained_changes.bytes;
        let bytes = self
            .by_connection
            .values()
            .map(SentValues::differing_bytes)
            .sum();
        total.fetch_add(bytes, Ordering::Relaxed);
        total.fetch_sub(std::mem::replace(&mut self.bytes, bytes), Ordering::Relaxed);
        let budget = node.resources().share(Share::Corrections);
        if total.load(Ordering::Relaxed) > budget && bytes > budget / node.hubs().len().max(1) {
            let behind = self
                .by_connection
                .values()
                .filter(|values| values.differing_bytes() > 0);
            let average = bytes / behind.count();
            let furthest = self
                .by_connection
                .extract_if(.., |_, values| values.differing_bytes() >= average);
            for client in furthest.filter_map(|(connection, _)| local.mailbox(connection)) {
                client.post(ClientItem::Close {
                    reason_code: ReasonCode::QuotaExceeded,
                    tell_shard: true,
                });
                crate::warn_limited!(
                    OVER_BUDGET,
                    "disconnected a subscriber that is behind on too many retained topics; make it read faster, or raise the memory budget"
                );
            }
        }
    }
}

/// Takes the next message that must be sent, with its topic's entry. A deletion has no publisher.
pub(crate) fn next_correction(
    node: &ServerContext,
    values: &mut SentValues,
    connected_at_ms: u64,
) -> Option<(Arc<Message>, Entry)> {
    loop {
        let (topic, entry) = values.pop_due()?;
        let (stored, _) = read_stored(node, &topic)?;
        if stored.as_deref().map_or(Value::NONE, Value::of) != entry.expected {
            values.restart(&topic, entry);
            continue;
        }
        // A limit can only explain a stored message or a deletion that is older than the sent one.
        let sent_at_ms = entry.lifetime_ms.0;
        let is_newer = match &stored {
            Some(stored) => (1..stored.received_at_ms).contains(&sent_at_ms),
            None => (node.retained_changes.deleted_at_ms(&topic))
                .is_some_and(|deleted_ms| (1..=deleted_ms).contains(&sent_at_ms)),
        };
        let correction = match stored {
            Some(stored) => (stored.received_at_ms > entry.unretained_at_ms).then_some(stored),
            // Subscribers are not told that a message has expired.
            None => (entry.unretained_at_ms == 0
                && !is_unretained(node, &topic)
                && may_be_deleted(node, &topic, &entry, connected_at_ms))
            .then(|| deletion(&topic)),
        };
        if let Some(message) = correction
            && (is_newer || !exceeds_limit(node, &entry, &message))
        {
            return Some((message, entry));
        }
    }
}

/// Whether the replica lacks the topic because its latest message was not retained. A snapshot shows
/// that as it shows a deletion.
fn is_unretained(node: &ServerContext, topic: &str) -> bool {
    node.read(node.shard_of(topic), |state| state.is_unretained(topic)) == Some(true)
}

/// Whether a deletion explains why the replica lacks the message that was sent.
fn may_be_deleted(node: &ServerContext, topic: &str, entry: &Entry, connected_at_ms: u64) -> bool {
    entry.has_deletion
        || node.retained_changes.deleted_at_ms(topic).is_some()
        || may_have_skipped_deletion(node, topic, entry, connected_at_ms)
}

/// Whether a snapshot may hide the deletion of an unexpired message that was sent. The message may
/// also never have been stored. So only a snapshot during this connection counts, and none if a limit
/// was reached when the message arrived: `is_unretained` knows only recent topics, and none before
/// cluster version 12.
pub(super) fn may_have_skipped_deletion(
    node: &ServerContext,
    topic: &str,
    entry: &Entry,
    connected_at_ms: u64,
) -> bool {
    let (published_at_ms, expires_at_ms) = entry.lifetime_ms;
    let since_ms = published_at_ms.max(connected_at_ms);
    !entry.was_refused
        && clock::wall_ms() < expires_at_ms
        && node
            .retained_changes
            .has_skipped_since(node.shard_of(topic), since_ms)
}

/// Whether a limit keeps the sent message from being retained. The stored one is then the older.
fn exceeds_limit(node: &ServerContext, entry: &Entry, stored: &Message) -> bool {
    let messages = usize::from(entry.expected == Value::NONE);
    let bytes = entry.sent.bytes.saturating_sub(entry.expected.bytes);
    bytes > 0 && !limits::has_room(node, stored, messages, bytes)
}

fn has_room_for_topic(node: &ServerContext, topic: &str) -> bool {
    limits::has_room(node, &deletion(topic), 1, 1) && node.disk.full_nodes().is_empty()
}

pub(super) fn read_stored(
    node: &ServerContext,
    topic: &str,
) -> Option<(Option<Arc<Message>>, u64)> {
    node.read(node.shard_of(topic), |state| {
        (
            state.retained_message(topic, clock::wall_ms()),
            state.retained_changed_index(),
        )
    })
}

/// Whether an outbox has a retained message of this topic that `shard` has not consumed.
fn is_unconsumed(node: &ServerContext, topic: &str, shard: ShardId) -> bool {
    (0..node.shard_count()).map(ShardId).any(|source| {
        let last = |state: &State| Some(state.to_retain_matching(topic, None).next()?.0);
        node.read(source, last)
            .flatten()
            .is_some_and(|last| node.read(shard, |state| state.taken(source) < last) == Some(true))
    })
}

fn deletion(topic: &str) -> Arc<Message> {
    Arc::new(Message {
        topic: topic.into(),
        payload: Bytes::new(),
        qos: QoS::AtLeastOnce,
        retain: true,
        payload_format_indicator: None,
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: Vec::new(),
        message_expiry_interval: None,
        received_at_ms: clock::wall_ms(),
        origin: Origin::Broker,
    })
}
