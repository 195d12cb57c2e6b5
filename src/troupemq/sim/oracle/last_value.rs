//! Checks that each subscriber's last message for a topic is the retained one, once publishing has
//! stopped. For a deleted value, it is empty.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Published, matches};
use crate::mqtt::packet::Publish;
use crate::mqtt::{Message, QoS};
use crate::sim::clients::payload;
use crate::sim::clients::workload::Profile;
use crate::sim::coverage::Coverage;

#[derive(Default)]
pub(super) struct LastValues {
    /// What each client has seen on its present connection.
    seen: BTreeMap<usize, Seen>,
    /// When each node last loaded a state without applying its entries, at a start or from a
    /// snapshot.
    loaded_ms: BTreeMap<usize, u64>,
    /// The labels of the QoS 0 messages and Wills that were not retained for lack of room.
    unretained: BTreeSet<String>,
}

#[derive(Default)]
struct Seen {
    /// It is owed all matching topics. A resumed session is owed those that it has heard of since.
    has_subscribed: bool,
    /// For a resumed session, the time before which its node may have skipped deletions.
    skipped_ms: u64,
    values: BTreeMap<String, Value>,
}

/// The last message of a topic.
struct Value {
    label: String,
    /// `None` for a Will or a deletion.
    message: Option<usize>,
    qos: QoS,
}

impl LastValues {
    pub(super) fn state_loaded(&mut self, node: usize, now_ms: u64) {
        self.loaded_ms.insert(node, now_ms);
    }

    pub(super) fn resumed(&mut self, client: usize, node: usize) {
        let loaded_ms = self.loaded_ms.get(&node).copied().unwrap_or(0);
        self.seen.entry(client).or_default().skipped_ms = loaded_ms;
    }

    pub(super) fn subscribed(&mut self, client: usize) {
        self.seen.entry(client).or_default().has_subscribed = true;
    }

    pub(super) fn delivered(&mut self, client: usize, publish: &Publish, label: &str) {
        if !publish.topic.starts_with('$') {
            let value = Value {
                label: label.to_owned(),
                message: payload::message_of(&publish.payload),
                qos: publish.qos,
            };
            let seen = self.seen.entry(client).or_default();
            seen.values.insert(publish.topic.to_string(), value);
        }
    }

    /// Such a message removes its topic's older value. Subscribers are not told of that.
    pub(super) fn not_retained(&mut self, label: String) {
        self.unretained.insert(label);
    }

    pub(super) fn left(&mut self, client: usize) {
        self.seen.remove(&client);
    }

    pub(super) fn at_rest(
        &self,
        (messages, profiles): (&[Published], &[Profile]),
        retained: &[Arc<Message>],
        coverage: &mut Coverage,
    ) -> Result<(), String> {
        let message_of = |label: &str| payload::message_of(label.as_bytes());
        let removed: BTreeSet<&str> = (self.unretained.iter())
            .filter_map(|label| Some(messages[message_of(label)?].topic.as_str()))
            .collect();
        let deletions = messages.iter().filter(|it| it.is_deletion);
        let deleted = (deletions.map(|it| it.topic.as_str()))
            .chain(removed.iter().copied())
            .map(|topic| (topic, String::new()));
        // A message that is sent again is retained again.
        let is_older = |label: &str, last: &Value| {
            message_of(label)
                .zip(last.message)
                .is_some_and(|(stored, last)| {
                    stored < last
                        && messages[stored].sends <= 1
                        && messages[stored].publisher == messages[last].publisher
                })
        };
        let stored = (retained.iter()).map(|it| (&*it.topic, payload::split(&it.payload).0));
        // A stored value replaces the empty label of a deletion.
        let mut labels = BTreeMap::new();
        labels.extend(deleted.chain(stored));
        for (topic, label) in &labels {
            for (client, seen) in &self.seen {
                let Profile { id, filters, .. } = &profiles[*client];
                let Some(last) = seen.values.get(*topic) else {
                    let is_wanted = filters.iter().any(|(filter, _)| matches(filter, topic));
                    if seen.has_subscribed && is_wanted && !label.is_empty() {
                        return Err(format!(
                            "{id} is left with nothing on {topic}, which retains {label}"
                        ));
                    }
                    continue;
                };
                coverage.hit(if last.label == *label {
                    "last values compared"
                } else if self.unretained.contains(&last.label) && !is_older(label, last) {
                    "last values that had no room to be retained"
                } else if label.is_empty() && removed.contains(topic) {
                    "last values whose successor had no room to be retained"
                } else if label.is_empty() && seen.may_miss_deletion(last, messages) {
                    "last values whose deletion their node skipped"
                } else {
                    return Err(format!(
                        "{id} is left with {:?} on {topic}, which retains {label:?}",
                        last.label
                    ));
                });
            }
        }
        Ok(())
    }
}

impl Seen {
    /// Whether the value came from the session's queue, and only a QoS 0 deletion can have followed
    /// it, which the node may have skipped before this connection.
    fn may_miss_deletion(&self, value: &Value, messages: &[Published]) -> bool {
        let Some(number) = value.message.filter(|_| value.qos != QoS::AtMostOnce) else {
            return false;
        };
        let published = &messages[number];
        let mut deletions = (messages.iter().enumerate())
            .filter(|(_, it)| it.is_deletion && it.topic == published.topic);
        let is_queued_later = |(_, it): (usize, &Published)| {
            it.acked_ms.is_some() && published.acked_ms.is_some_and(|at| at < it.first_sent_ms)
        };
        !deletions.clone().any(is_queued_later)
            && deletions.any(|(later, it)| {
                it.qos == QoS::AtMostOnce
                    && it.first_sent_ms < self.skipped_ms
                    && (later > number || it.publisher != published.publisher)
            })
    }
}
