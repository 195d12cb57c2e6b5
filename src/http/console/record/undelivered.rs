//! Dropped, expired and dead messages by reason, with recent examples. This module is pure.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Timestamp, clip};
use troupemq_admin::rest::model::PayloadEncoding;
use troupemq_core::replica::OutboxEvent;
use troupemq_core::signal::removal::Removal;
use troupemq_core::signal::{Dropped, Expired, Receiver, Signal};
use troupemq_mqtt::{Message, QoS};
use troupemq_server::actor::findings::{Findings, Incident, Kind};
use troupemq_server::addon::is_broker_event;

pub(crate) const EXAMPLES_MAX: usize = 20;
/// An example keeps this much of its payload, and of each name.
const EXCERPT_BYTES_MAX: usize = 256;

/// What happened to a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum UndeliveredKind {
    Dropped,
    Expired,
    Dead,
}

/// The messages that were not delivered for one reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct UndeliveredReason {
    pub kind: UndeliveredKind,
    pub reason: String,
    /// The number since recording began. It survives restarts, but a crash may lose the last five seconds.
    pub count: u64,
    pub last_at: Timestamp,
    /// Newest first.
    pub examples: Vec<UndeliveredExample>,
}

/// An excerpt of a message. Names and the payload are cut off after 256 bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct UndeliveredExample {
    pub at: Timestamp,
    /// Empty if the example stands for several messages that were removed without being read.
    pub topic: String,
    pub qos: u8,
    /// The client that published the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publisher: Option<String>,
    /// The client, shared subscription or connector that did not get the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receiver: Option<String>,
    pub receiver_is_client: bool,
    pub payload: String,
    pub payload_encoding: PayloadEncoding,
    /// The size of the whole payload. Absent if the broker discarded the message without reading it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload_bytes: Option<usize>,
}

#[derive(Debug, Default)]
struct Tally {
    count: u64,
    last_ms: u64,
    /// The examples taken in the second of `last_ms`. The limit keeps a flood cheap.
    taken: usize,
    examples: VecDeque<UndeliveredExample>,
}

#[derive(Debug, Default)]
pub(crate) struct Undelivered {
    tallies: BTreeMap<(UndeliveredKind, &'static str), Tally>,
    /// The counts of this node's earlier runs.
    restored: Vec<UndeliveredReason>,
}

/// One message that was not delivered, or those that a queue lost at once.
pub(crate) struct Loss<'a> {
    kind: UndeliveredKind,
    reason: &'static str,
    count: u64,
    qos: QoS,
    /// `None` for messages that were removed without being read.
    message: Option<&'a Message>,
    /// Whether `message` has its content.
    is_whole: bool,
    receiver: Option<&'a Receiver>,
    pub at_ms: u64,
}

impl<'a> Loss<'a> {
    pub(crate) fn of_signal(signal: &'a Signal) -> Option<Self> {
        match signal {
            Signal::Lifecycle(_) => None,
            Signal::Dropped(dropped) => Some(Self::dropped(dropped)),
            Signal::Expired(expired) => Some(Self::expired(expired, true)),
            Signal::Dead(dead) => Some(Self {
                kind: UndeliveredKind::Dead,
                reason: dead_reason(&dead.message),
                count: 1,
                qos: dead.message.qos,
                message: Some(&dead.message),
                is_whole: true,
                receiver: None,
                at_ms: dead.at_ms,
            }),
        }
    }

    pub(crate) fn of_event(event: &'a OutboxEvent) -> Option<Self> {
        match event {
            OutboxEvent::Dropped(dropped) => Some(Self::dropped(dropped)),
            OutboxEvent::Expired(expired) => Some(Self::expired(expired, true)),
            OutboxEvent::ExpiredUnheard(expired) => Some(Self::expired(expired, false)),
            _ => None,
        }
    }

    pub(super) fn of_removal(
        Removal {
            receiver,
            reason,
            messages,
            qos,
            at_ms,
            ..
        }: &'a Removal,
    ) -> Self {
        let kind = UndeliveredKind::Dropped;
        let reason = reason.text();
        Self {
            kind,
            reason,
            count: *messages,
            qos: *qos,
            message: None,
            is_whole: false,
            receiver: Some(receiver),
            at_ms: *at_ms,
        }
    }

    fn topic(&self) -> &'a str {
        self.message.map_or("", |message| &message.topic)
    }

    fn dropped(dropped: &'a Dropped) -> Self {
        let Dropped {
            message,
            receiver,
            at_ms,
            ..
        } = dropped;
        let kind = UndeliveredKind::Dropped;
        let reason = dropped.reason_text();
        Self {
            kind,
            reason,
            count: 1,
            qos: message.qos,
            message: Some(message),
            is_whole: true,
            receiver: Some(receiver),
            at_ms: *at_ms,
        }
    }

    fn expired(
        Expired {
            message,
            receiver,
            at_ms,
            ..
        }: &'a Expired,
        is_whole: bool,
    ) -> Self {
        let kind = UndeliveredKind::Expired;
        let reason = expiry_reason(receiver);
        Self {
            kind,
            reason,
            count: 1,
            qos: message.qos,
            message: Some(message),
            is_whole,
            receiver: Some(receiver),
            at_ms: *at_ms,
        }
    }

    /// Adds the loss to the findings of the client that missed the message, if it was a client.
    pub(crate) fn note_in(&self, findings: &Findings, is_replicated: bool) {
        if let Some(Receiver::Client(client) | Receiver::SharedSubscriptionMember { client, .. }) =
            self.receiver
        {
            let (kind, cause) = if self.kind == UndeliveredKind::Dropped {
                (Kind::Dropped, self.reason)
            } else {
                (Kind::Expired, "")
            };
            findings.record(
                client,
                Incident::new(kind, cause, self.topic(), self.at_ms)
                    .times(self.count)
                    .replicated(is_replicated),
            );
        }
    }

    /// Adds the loss to the numbers of dropped, expired and dead messages. An add-on event without
    /// a subscriber does not count, because no client's message was lost.
    pub(crate) fn count_in(&self, totals: &mut [u64; 3]) {
        totals[self.kind as usize] += if self.reason == UNHEARD_EVENT {
            0
        } else {
            self.count
        };
    }
}

impl Undelivered {
    pub(crate) fn record(&mut self, loss: &Loss<'_>) {
        let &Loss {
            kind,
            reason,
            at_ms,
            ..
        } = loss;
        let tally = self.tallies.entry((kind, reason)).or_default();
        if at_ms / 1000 != tally.last_ms / 1000 {
            tally.taken = 0;
        }
        tally.count += loss.count;
        tally.last_ms = at_ms;
        if tally.taken < EXAMPLES_MAX {
            tally.taken += 1;
            tally.examples.truncate(EXAMPLES_MAX - 1);
            tally.examples.push_front(example(loss));
        }
    }

    pub(crate) fn restore(&mut self, counts: Vec<UndeliveredReason>) {
        self.restored = counts;
    }

    pub(crate) fn reasons(&self) -> Vec<UndeliveredReason> {
        self.with_examples(EXAMPLES_MAX)
    }

    /// The reasons without their examples.
    pub(crate) fn counts(&self) -> Vec<UndeliveredReason> {
        self.with_examples(0)
    }

    fn with_examples(&self, examples: usize) -> Vec<UndeliveredReason> {
        let reason =
            |(&(kind, reason), tally): (&(UndeliveredKind, &str), &Tally)| UndeliveredReason {
                kind,
                reason: reason.to_owned(),
                count: tally.count,
                last_at: Timestamp(tally.last_ms),
                examples: tally.examples.iter().take(examples).cloned().collect(),
            };
        merge(
            self.tallies
                .iter()
                .map(reason)
                .chain(self.restored.iter().cloned())
                .collect(),
            Vec::new(),
        )
    }
}

const UNHEARD_EVENT: &str = "Broker Event Without Subscriber";

fn dead_reason(message: &Message) -> &'static str {
    if is_broker_event(message) {
        UNHEARD_EVENT
    } else {
        "No Matching Subscription"
    }
}

fn expiry_reason(receiver: &Receiver) -> &'static str {
    match receiver {
        Receiver::Client(_) => "Expired In Client Queue",
        Receiver::SharedSubscription(_) | Receiver::SharedSubscriptionMember { .. } => {
            "Expired In Shared Subscription Queue"
        }
        Receiver::Consumer(_) => "Expired In Connector Queue",
    }
}

fn example(
    loss @ &Loss {
        qos,
        message,
        is_whole,
        receiver,
        at_ms,
        ..
    }: &Loss<'_>,
) -> UndeliveredExample {
    let excerpt = |text: &str| clip(text, EXCERPT_BYTES_MAX).into_owned();
    let name = |receiver: &Receiver| match receiver {
        Receiver::Client(name)
        | Receiver::SharedSubscription(name)
        | Receiver::SharedSubscriptionMember { client: name, .. }
        | Receiver::Consumer(name) => excerpt(name),
    };
    let (payload, payload_encoding) = PayloadEncoding::encode(
        message.map_or(&[], |message| &message.payload),
        EXCERPT_BYTES_MAX,
    );
    UndeliveredExample {
        at: Timestamp(at_ms),
        topic: excerpt(loss.topic()),
        qos: qos as u8,
        publisher: message
            .and_then(Message::publisher)
            .map(|client| excerpt(client)),
        receiver: receiver.map(name),
        receiver_is_client: matches!(
            receiver,
            Some(Receiver::Client(_) | Receiver::SharedSubscriptionMember { .. })
        ),
        payload,
        payload_encoding,
        payload_bytes: message
            .filter(|_| is_whole)
            .map(|message| message.payload.len()),
    }
}

/// Combines the records of all nodes. Each `local` loss is known to one node. All nodes see the
/// losses of `replicated` queues, so only the node that has seen the most of them counts. A node
/// misses those of its own downtime.
pub(crate) fn merge(
    local: Vec<UndeliveredReason>,
    mut replicated: Vec<UndeliveredReason>,
) -> Vec<UndeliveredReason> {
    replicated.sort_by(|a, b| (a.kind, &a.reason, b.count).cmp(&(b.kind, &b.reason, a.count)));
    replicated.dedup_by(|a, b| a.kind == b.kind && a.reason == b.reason);
    let mut merged: Vec<UndeliveredReason> = Vec::new();
    for reason in local.into_iter().chain(replicated) {
        let Some(known) = merged
            .iter_mut()
            .find(|known| known.kind == reason.kind && known.reason == reason.reason)
        else {
            merged.push(reason);
            continue;
        };
        known.count += reason.count;
        known.last_at = known.last_at.max(reason.last_at);
        known.examples.extend(reason.examples);
        known
            .examples
            .sort_by_key(|example| std::cmp::Reverse(example.at));
        known.examples.truncate(EXAMPLES_MAX);
    }
    merged.sort_by(|a, b| (a.kind, &a.reason).cmp(&(b.kind, &b.reason)));
    merged
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use troupemq_mqtt::Origin;

    use super::*;
    use troupemq_core::signal::Dead;

    fn dead(topic: &str, origin: Origin, at_ms: u64) -> Signal {
        let message = Message {
            topic: topic.into(),
            payload: vec![b'x'; 1_000].into(),
            qos: QoS::AtLeastOnce,
            retain: false,
            payload_format_indicator: None,
            content_type: None,
            response_topic: None,
            correlation_data: None,
            user_properties: Vec::new(),
            message_expiry_interval: None,
            received_at_ms: at_ms,
            origin,
        };
        Signal::Dead(Dead {
            message: Arc::new(message),
            at_ms,
        })
    }

    fn reasons(signals: impl IntoIterator<Item = Signal>) -> Vec<UndeliveredReason> {
        let mut undelivered = Undelivered::default();
        signals
            .into_iter()
            .for_each(|signal| undelivered.record(&Loss::of_signal(&signal).unwrap()));
        undelivered.reasons()
    }

    #[test]
    fn all_messages_are_counted_and_the_newest_are_kept_in_part() {
        let first =
            reasons((0..500).map(|n| dead(&"é".repeat(1_000), Origin::Client("c".into()), n * 10)));
        let second = reasons([dead("latest", Origin::Client("c".into()), 9_000)]);
        let merged = merge([first, second].concat(), Vec::new());
        let [reason] = merged.as_slice() else {
            panic!("{merged:?}")
        };
        assert_eq!(
            (reason.count, reason.last_at, reason.examples.len()),
            (501, Timestamp(9_000), EXAMPLES_MAX)
        );
        assert_eq!(reason.examples[0].topic, "latest");
        let example = &reason.examples[1];
        assert_eq!(example.topic, format!("{}…", "é".repeat(128)));
        assert_eq!(
            (example.payload.len(), example.payload_bytes),
            (256, Some(1_000))
        );
    }

    #[test]
    fn a_loss_that_all_nodes_saw_counts_once() {
        let seen = |count| reasons((0..count).map(|n| dead("a", Origin::Extension, n)));
        let merged = merge(
            [seen(1), seen(2)].concat(),
            [seen(4), seen(10), seen(10)].concat(),
        );
        assert_eq!(
            merged
                .iter()
                .map(|reason| (reason.count, reason.examples.len()))
                .collect::<Vec<_>>(),
            [(13, 13)]
        );
    }

    #[test]
    fn an_event_without_a_subscriber_is_listed_apart_and_is_not_in_the_totals() {
        let signals = [
            dead("$client-events/all/client-id/c", Origin::Broker, 1),
            dead("a", Origin::Extension, 2),
        ];
        let mut totals = [0; 3];
        signals
            .iter()
            .filter_map(Loss::of_signal)
            .for_each(|loss| loss.count_in(&mut totals));
        assert_eq!((reasons(signals).len(), totals), (2, [0, 0, 1]));
    }
}
