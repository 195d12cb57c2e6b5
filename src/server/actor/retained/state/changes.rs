//! Passes the changes of retained messages from the replicas to the arbiters, and numbers the
//! barriers that corrections wait for. See `retained::state::sent_values`.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use bytestring::ByteString;
use parking_lot::Mutex;

use crate::actor::context::ServerContext;
use crate::actor::context::live::LIVE_ARBITER;
use crate::actor::mailbox::clock;
use crate::actor::retained::state::sent_values::{Value, is_retained};
use crate::cluster::node_id;
use crate::mqtt::{Message, SubscriptionIds};
use crate::replica::{ConnectionRef, ShardId, State};

/// At least this many deletions are remembered.
const DELETIONS_MIN: usize = 32 * 1024;

/// A change, and the connections of one arbiter that subscribe to its topic.
pub(crate) struct Change {
    pub(crate) topic: Arc<str>,
    pub(crate) former: Value,
    pub(crate) value: Value,
    /// A connection appears once for each of its copies.
    pub(crate) connections: Vec<(u64, SubscriptionIds)>,
}

#[derive(Default)]
pub(crate) struct RetainedChanges {
    reports: Mutex<Reports>,
    pub(crate) barriers: Mutex<Barriers>,
    /// The node's sum of `SentValues::differing_bytes`.
    pub(crate) bytes: AtomicUsize,
}

#[derive(Default)]
struct Reports {
    /// Each hub takes its changes at every tick.
    by_arbiter: BTreeMap<usize, Vec<Change>>,
    /// Each shard's changes are reported up to this log index.
    indexes: BTreeMap<ShardId, u64>,
    /// Hashes of the topics whose last change was a client's deletion, in two generations. Each has
    /// the time of the deletion, or of the deleted message if that is later.
    deleted: [BTreeMap<u64, u64>; 2],
    /// When a snapshot last replaced each shard's replica. `deleted` lacks what the snapshot skipped.
    replaced_at_ms: BTreeMap<ShardId, u64>,
}

impl RetainedChanges {
    /// Takes an arbiter's changes, and updates `indexes` to the log indexes that they reach.
    pub(crate) fn take(&self, arbiter: usize, indexes: &mut BTreeMap<ShardId, u64>) -> Vec<Change> {
        let mut reports = self.reports.lock();
        indexes.extend(&reports.indexes);
        reports.by_arbiter.remove(&arbiter).unwrap_or_default()
    }

    /// Call this after all changes of a log entry are reported.
    pub(crate) fn set_reported(&self, shard: ShardId, index: u64) {
        self.reports.lock().indexes.insert(shard, index);
    }

    /// If a client's deletion was the topic's last change: the time up to which it replaced messages.
    pub(crate) fn deleted_at_ms(&self, topic: &str) -> Option<u64> {
        let hash = node_id(topic);
        let deleted = &self.reports.lock().deleted;
        deleted.iter().find_map(|topics| topics.get(&hash).copied())
    }

    /// Whether a snapshot may have skipped the deletion of a message from that time.
    pub(crate) fn has_skipped_since(&self, shard: ShardId, wall_ms: u64) -> bool {
        let replaced_at_ms = &self.reports.lock().replaced_at_ms;
        replaced_at_ms.get(&shard).is_some_and(|at| *at >= wall_ms)
    }
}

impl Reports {
    fn note_deletion(&mut self, message: &Message, former: Option<&Message>) {
        let [newer, older] = &mut self.deleted;
        let hash = node_id(&message.topic);
        if message.payload.is_empty() && is_retained(message) {
            if newer.len() >= DELETIONS_MIN {
                *older = take(newer);
            }
            let former_ms = former.map_or(0, |former| former.received_at_ms);
            let at_ms = newer.entry(hash).or_default();
            *at_ms = (*at_ms).max(former_ms).max(message.received_at_ms);
        } else {
            newer.remove(&hash);
            older.remove(&hash);
        }
    }
}

impl ServerContext {
    /// Reports a change to this node's subscribers of its topic. A subscription that this misses
    /// reads the replica afterwards.
    pub(crate) fn report_retained(&self, message: &Message, former: Option<&Message>) {
        let reports = &self.retained_changes.reports;
        reports.lock().note_deletion(message, former);
        // Subscribers are not told of an operator's deletion, or of `limits::removal_of_older`.
        if let Some(publisher) = message.publisher().filter(|_| message.retain) {
            self.report_change(&message.topic, Some(publisher), former, Some(message));
        }
    }

    /// Reports each topic that differs between a replica and the snapshot that has replaced it. The
    /// snapshot does not say who deleted a message, so an operator's deletion is reported too.
    pub(crate) fn report_skipped_retained(&self, shard: ShardId, former: &State, state: &State) {
        let changes = &self.retained_changes;
        let now_ms = clock::wall_ms();
        changes.reports.lock().replaced_at_ms.insert(shard, now_ms);
        for (old, new) in state.retained_beside(former) {
            if let Some(message) = new.or(old)
                && old.map(Value::of) != new.map(Value::of)
            {
                if let Some(new) = new {
                    changes.reports.lock().note_deletion(new, old);
                }
                let publisher = new.and_then(Message::publisher);
                self.report_change(&message.topic, publisher, old, new);
            }
        }
        changes.set_reported(shard, state.retained_changed_index());
    }

    fn report_change(
        &self,
        topic: &str,
        publisher: Option<&ByteString>,
        former: Option<&Message>,
        message: Option<&Message>,
    ) {
        let mut by_arbiter: BTreeMap<usize, Vec<_>> = BTreeMap::new();
        for found in self.routing.matches(topic, publisher).clients {
            if let Some(key) = found
                .route
                .state()
                .connection
                .filter(|key| self.is_local(*key))
            {
                let local = ConnectionRef::from_key(key);
                by_arbiter
                    .entry(local.arbiter())
                    .or_default()
                    .push((local.connection, found.subscription_ids));
            }
        }
        if by_arbiter.is_empty() {
            return;
        }
        let topic: Arc<str> = Arc::from(topic);
        let former = former.map_or(Value::NONE, Value::of);
        let value = message.map_or(Value::NONE, Value::of);
        if by_arbiter.remove(&LIVE_ARBITER).is_some() {
            self.live.retained_changed(&topic, former, value);
        }
        let mut reports = self.retained_changes.reports.lock();
        for (arbiter, connections) in by_arbiter {
            let change = Change {
                topic: Arc::clone(&topic),
                former,
                value,
                connections,
            };
            reports.by_arbiter.entry(arbiter).or_default().push(change);
        }
    }
}

/// One barrier runs at a time, and serves all requests that were made before it began.
#[derive(Default)]
pub(crate) struct Barriers {
    requested: u64,
    begun: u64,
    pub(crate) finished: u64,
}

impl Barriers {
    /// Returns the number of a barrier that has not begun.
    pub(crate) fn request(&mut self) -> u64 {
        self.requested = self.begun + 1;
        self.requested
    }

    /// Whether the caller must run a barrier, and then call `finish`.
    pub(crate) fn begin(&mut self) -> bool {
        let is_due = self.finished == self.begun && self.requested > self.begun;
        self.begun += u64::from(is_due);
        is_due
    }

    pub(crate) fn finish(&mut self) {
        self.finished = self.begun;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actor::fixture;
    use crate::mqtt::Origin;

    #[test]
    fn a_deletion_covers_the_deleted_message_also_if_that_was_published_later() {
        let message = |payload: &'static str, received_at_ms| Message {
            topic: "t".into(),
            payload: payload.into(),
            retain: true,
            origin: Origin::Client("c".into()),
            received_at_ms,
            ..Message::clone(&fixture::message(0))
        };
        let changes = RetainedChanges::default();
        for (change, former, expected) in [
            (message("", 20), Some(message("a", 10)), Some(20)),
            (message("b", 40), None, None),
            (message("", 30), Some(message("b", 40)), Some(40)),
            (message("", 35), None, Some(40)),
        ] {
            let former = former.as_ref();
            changes.reports.lock().note_deletion(&change, former);
            assert_eq!(changes.deleted_at_ms("t"), expected);
        }
    }
}
