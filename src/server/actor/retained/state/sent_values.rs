//! Finds the topics for which a subscriber's last retained value is not the stored one.
//!
//! A retained message travels to its subscribers and to its topic's shard on separate paths. This
//! keeps it in order with its publisher's other messages, but the paths can disagree: a
//! subscription begins in between, two publishers race, one QoS level overtakes another, or a node
//! fails. So the subscriber's node compares both ends, and sends the stored message as a
//! *correction* if they still differ when nothing is in transit.
//!
//! A client may pass each copy of a message to another handler, by its Subscription Identifier. So
//! the ends agree only if the last copy for each identifier had the stored value.
//!
//! A topic has an entry only until both ends agree. Without an entry, the subscriber is known to
//! have the stored value. docs/internals/retained-messages.md describes the steps.

use std::collections::BTreeMap;
use std::mem::take;

use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::mqtt::Message;
use crate::replica::retained::UnconfirmedValue;
use crate::routing::COPIES_MAX;

/// The memory of an entry, without its topic.
const ENTRY_BYTES: usize = 160;
/// Stands for the subscriptions without an identifier.
const NO_IDENTIFIER: u32 = 0;

/// Identifies the content of a message, so that no entry holds a payload. Sessions store the hash,
/// so it must be the same on all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Value {
    hash: u64,
    pub(crate) bytes: usize,
}

impl Value {
    /// Stands for a deletion, and for a topic without a retained message.
    pub(crate) const NONE: Self = Self { hash: 0, bytes: 0 };
    /// Differs from every stored value.
    const UNKNOWN: Self = Self { hash: 1, bytes: 0 };

    pub(crate) fn of(message: &Message) -> Self {
        if message.payload.is_empty() {
            return Self::NONE;
        }
        let texts = message.content_type.iter().chain(&message.response_topic);
        let properties = message
            .user_properties
            .iter()
            .flat_map(|(name, value)| [name, value]);
        let parts = texts
            .chain(properties)
            .map(|text| text.as_bytes())
            .chain(&message.correlation_data)
            .chain([&message.payload]);
        Self {
            hash: parts.fold(0, |hash, part| xxh3_64_with_seed(part, hash)),
            bytes: message.size_bytes(),
        }
    }
}

/// The value that the local replica has for a topic.
pub(crate) struct Stored {
    pub(crate) value: Value,
    /// The log index of the shard's last change of any retained message.
    pub(crate) changed_index: u64,
    /// The shard's changes up to this index have been passed to `SentValues::changed`.
    pub(crate) reported_index: u64,
    /// The topic has no value, and a limit keeps it from getting one.
    pub(crate) is_refused: bool,
}

/// What is known about one topic.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) sent: Value,
    /// The hash of the last value for each Subscription Identifier, as far as it is known.
    copies: SmallVec<(u32, u64), 1>,
    /// The value of the last change since the entry was made.
    pub(crate) changed: Option<Value>,
    /// The stored value that differed from `sent`.
    pub(crate) expected: Value,
    /// A deletion was sent or stored.
    pub(crate) has_deletion: bool,
    /// The time of the last message without RETAIN that was sent on the topic.
    pub(crate) unretained_at_ms: u64,
    /// When the message `sent` was published, and when it expires. Both are 0 unless this
    /// connection has sent it.
    pub(crate) lifetime_ms: (u64, u64),
    /// A limit explains why the replica lacks the message `sent`.
    pub(crate) was_refused: bool,
    /// The subscriber was sent a value that it cannot have discarded as a duplicate.
    has_delivery: bool,
    /// `Stored::changed_index` when the stored value was found equal to `sent`.
    agreed_index: Option<u64>,
}

impl Entry {
    fn new(sent: Value) -> Self {
        Self {
            sent,
            copies: SmallVec::new(),
            changed: None,
            expected: Value::NONE,
            has_deletion: false,
            unretained_at_ms: 0,
            lifetime_ms: (0, 0),
            was_refused: false,
            has_delivery: false,
            agreed_index: None,
        }
    }

    /// Whether the last copy with these identifiers is known to have had the value `expected`.
    pub(crate) fn is_current_for(&self, identifiers: &[u32]) -> bool {
        keys(identifiers).all(|key| self.copies.contains(&(key, self.expected.hash)))
    }

    /// The last value, if the subscriber has it for all identifiers.
    fn common(&self) -> Value {
        if self.copies.iter().all(|(_, hash)| *hash == self.sent.hash) {
            self.sent
        } else {
            Value::UNKNOWN
        }
    }

    /// Gives these identifiers the value, unless they have one.
    fn add_copy(&mut self, identifiers: &[u32], value: Value) {
        for key in keys(identifiers) {
            if self.copies.len() < COPIES_MAX && self.copies.iter().all(|(it, _)| *it != key) {
                self.copies.push((key, value.hash));
            }
        }
    }

    fn set_sent(&mut self, identifiers: &[u32], value: Value) {
        self.sent = value;
        self.copies
            .retain(|(known, _)| keys(identifiers).all(|key| key != *known));
        self.add_copy(identifiers, value);
    }
}

fn keys(identifiers: &[u32]) -> impl Iterator<Item = u32> {
    let none = identifiers.is_empty().then_some(NO_IDENTIFIER);
    identifiers.iter().copied().take(COPIES_MAX).chain(none)
}

/// The ends of a subscriber's queues at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct QueueEnds {
    pub(crate) memory: u64,
    pub(crate) stored: u64,
}

/// What the topics in `SentValues::confirming` wait for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    /// The subscriber's backlog, which explains most differences without a barrier.
    Backlog(QueueEnds),
    /// The barrier with this number.
    Barrier(u64),
    /// The messages that arrived until the barrier ended.
    Arrivals(Option<QueueEnds>),
    /// Room to send their corrections.
    Due,
}

type Entries = BTreeMap<Box<str>, Entry>;

/// The unconfirmed topics of one subscriber. A topic is in one of the four maps, and each message
/// or change returns it to the first.
#[derive(Debug, Default)]
pub(crate) struct SentValues {
    /// Sent or changed since the last tick.
    active: Entries,
    /// To be compared with the replica at the next tick.
    quiet: Entries,
    /// Waiting for the next round of phases.
    differing: Entries,
    confirming: Entries,
    phase: Phase,
    bytes: usize,
    has_changed: bool,
}

impl SentValues {
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// The memory of the topics that differ. The others leave within two ticks.
    pub(crate) fn differing_bytes(&self) -> usize {
        let passing = self.active.iter().chain(&self.quiet);
        let passing = passing.map(|(topic, entry)| entry_bytes(topic, entry));
        self.bytes - passing.sum::<usize>()
    }

    /// Whether a message that was read from the replica may have been replaced or overtaken since.
    pub(crate) fn may_be_outdated(&mut self, topic: &str) -> bool {
        self.has_changed || self.maps().iter().any(|map| map.contains_key(topic))
    }

    /// Records a message that the subscriber was given.
    pub(crate) fn sent(&mut self, message: &Message, identifiers: &[u32]) {
        let topic = &*message.topic;
        if is_retained(message) {
            let value = Value::of(message);
            self.update(topic, value, |entry| {
                entry.set_sent(identifiers, value);
                entry.lifetime_ms = lifetime_ms(message);
                entry.was_refused = false;
                entry.has_delivery = true;
                entry.has_deletion |= value == Value::NONE;
                entry.unretained_at_ms = 0;
            });
        } else if let Some(entry) = self.maps().into_iter().find_map(|map| map.get_mut(topic)) {
            entry.unretained_at_ms = message.received_at_ms;
        }
    }

    /// Like `sent`, for a retained QoS 2 message with DUP. The client may discard it, and would then
    /// keep a QoS 1 message that was resent before it.
    pub(crate) fn resent_qos2(&mut self, message: &Message, identifiers: &[u32]) {
        let value = Value::of(message);
        self.update(&message.topic, value, |entry| {
            let is_certain = !entry.has_delivery || entry.sent == value;
            entry.set_sent(identifiers, if is_certain { value } else { Value::UNKNOWN });
            entry.lifetime_ms = lifetime_ms(message);
            entry.has_deletion |= value == Value::NONE;
            entry.unretained_at_ms = 0;
        });
    }

    /// Records that the replica has replaced the value `former`, for one copy of the subscriber.
    pub(crate) fn changed(
        &mut self,
        topic: &str,
        former: Value,
        value: Value,
        identifiers: &[u32],
    ) {
        self.has_changed = true;
        self.update(topic, former, |entry| {
            // An entry of an earlier connection has one value for all identifiers.
            let before = if entry.copies.is_empty() {
                entry.sent
            } else {
                former
            };
            entry.add_copy(identifiers, before);
            entry.changed = Some(value);
            entry.has_deletion |= value == Value::NONE;
        });
    }

    /// Removes the topics on which both ends agree, and finds those that have differed for a tick.
    pub(crate) fn tick(&mut self, stored: impl Fn(&str) -> Option<Stored>) {
        for (topic, mut entry) in take(&mut self.quiet) {
            match stored(&topic) {
                Some(stored) if stored.value != entry.common() => {
                    entry.expected = stored.value;
                    entry.was_refused |= stored.is_refused;
                    self.differing.insert(topic, entry);
                }
                // Without the entry, a change that is not reported yet would seem unsent.
                Some(stored)
                    if stored.reported_index
                        < *entry.agreed_index.get_or_insert(stored.changed_index) =>
                {
                    self.quiet.insert(topic, entry);
                }
                _ => self.bytes -= entry_bytes(&topic, &entry),
            }
        }
        for (topic, entry) in take(&mut self.active) {
            if entry.changed == Some(entry.common()) {
                self.bytes -= entry_bytes(&topic, &entry);
            } else {
                self.quiet.insert(topic, entry);
            }
        }
    }

    /// Continues if the awaited barrier is among the first `finished`. A topic that `is_in_transit`
    /// all the same starts again.
    pub(crate) fn pass_barrier(&mut self, finished: u64, is_in_transit: impl Fn(&str) -> bool) {
        if matches!(self.phase, Phase::Barrier(number) if number <= finished) {
            self.phase = Phase::Arrivals(None);
            self.quiet.extend(
                self.confirming
                    .extract_if(.., |topic, _| is_in_transit(topic)),
            );
        }
    }

    /// Whether `advance` or `pop_due` may have something to do.
    pub(crate) fn awaits_queue(&self) -> bool {
        match self.phase {
            Phase::Idle => !self.differing.is_empty(),
            Phase::Barrier(_) => false,
            Phase::Backlog(_) | Phase::Arrivals(_) | Phase::Due => true,
        }
    }

    /// Passes the phases that wait for the subscriber's queues, which end at `ends` now.
    pub(crate) fn advance(
        &mut self,
        ends: QueueEnds,
        has_sent: impl Fn(QueueEnds) -> bool,
        request_barrier: impl Fn() -> u64,
    ) {
        while self.awaits_queue() {
            self.phase = match self.phase {
                Phase::Idle => {
                    self.confirming = take(&mut self.differing);
                    Phase::Backlog(ends)
                }
                _ if self.confirming.is_empty() => Phase::Idle,
                Phase::Backlog(ends) if has_sent(ends) => Phase::Barrier(request_barrier()),
                Phase::Arrivals(None) => Phase::Arrivals(Some(ends)),
                Phase::Arrivals(Some(ends)) if has_sent(ends) => Phase::Due,
                _ => return,
            };
        }
    }

    pub(crate) fn has_due(&self) -> bool {
        self.phase == Phase::Due && !self.confirming.is_empty()
    }

    /// Removes a topic that needs a correction.
    pub(crate) fn pop_due(&mut self) -> Option<(Box<str>, Entry)> {
        let (topic, entry) = self.has_due().then(|| self.confirming.pop_first())??;
        self.bytes -= entry_bytes(&topic, &entry);
        Some((topic, entry))
    }

    /// Takes back a topic from `pop_due` whose stored value has changed meanwhile.
    pub(crate) fn restart(&mut self, topic: &str, popped: Entry) {
        self.update(topic, popped.sent, |entry| *entry = popped);
    }

    /// Records that a correction may not have arrived.
    pub(crate) fn unacknowledged(&mut self, topic: &str, is_deletion: bool) {
        self.update(topic, Value::UNKNOWN, |entry| {
            entry.sent = Value::UNKNOWN;
            entry.copies.clear();
            entry.has_deletion |= is_deletion;
        });
    }

    /// Records a deletion for each topic that `may_be_deleted`, so that `unconfirmed` includes it.
    pub(crate) fn assume_deletions(&mut self, may_be_deleted: impl Fn(&str, &Entry) -> bool) {
        for (topic, entry) in self.maps().into_iter().flatten() {
            entry.has_deletion = entry.has_deletion || may_be_deleted(topic, entry);
        }
    }

    /// The topics that differ from the `stored` values, those that have differed longest first.
    pub(crate) fn unconfirmed(
        &self,
        stored: impl Fn(&str) -> Option<Value>,
    ) -> impl Iterator<Item = UnconfirmedValue> {
        [&self.confirming, &self.differing, &self.quiet, &self.active]
            .into_iter()
            .flatten()
            .filter(move |(topic, entry)| stored(topic) != Some(entry.common()))
            .map(|(topic, entry)| UnconfirmedValue {
                topic: topic.clone(),
                hash: entry.common().hash,
                message_bytes: entry.sent.bytes,
                has_deletion: entry.has_deletion,
                unretained_at_ms: entry.unretained_at_ms,
            })
    }

    /// Continues a comparison of the session's last connection. Call it before any delivery.
    pub(crate) fn resume(&mut self, value: &UnconfirmedValue) {
        let sent = Value {
            hash: value.hash,
            bytes: value.message_bytes,
        };
        self.update(&value.topic, sent, |entry| {
            entry.sent = sent;
            entry.copies.clear();
            entry.has_deletion |= value.has_deletion;
            entry.unretained_at_ms = value.unretained_at_ms;
        });
    }

    /// Makes a topic active. `sent` is the value of a new entry.
    fn update(&mut self, topic: &str, sent: Value, change: impl FnOnce(&mut Entry)) {
        let known = self
            .maps()
            .into_iter()
            .find_map(|map| map.remove_entry(topic));
        if let Some((topic, entry)) = &known {
            self.bytes -= entry_bytes(topic, entry);
        }
        let (topic, mut entry) = known.unwrap_or_else(|| (topic.into(), Entry::new(sent)));
        change(&mut entry);
        self.bytes += entry_bytes(&topic, &entry);
        entry.agreed_index = None;
        self.active.insert(topic, entry);
    }

    fn maps(&mut self) -> [&mut Entries; 4] {
        [
            &mut self.active,
            &mut self.quiet,
            &mut self.differing,
            &mut self.confirming,
        ]
    }
}

/// Whether a message also goes to its topic's shard. An add-on message can have the flag, but is
/// never retained.
pub(crate) fn is_retained(message: &Message) -> bool {
    message.retain && message.publisher().is_some()
}

fn lifetime_ms(message: &Message) -> (u64, u64) {
    let expires_at_ms = message.expires_at_ms().unwrap_or(u64::MAX);
    (message.received_at_ms, expires_at_ms)
}

fn entry_bytes(topic: &str, entry: &Entry) -> usize {
    ENTRY_BYTES + topic.len() + (entry.copies.capacity() - 1) * size_of::<(u32, u64)>()
}

#[cfg(test)]
#[path = "sent_values_test.rs"]
mod tests;
