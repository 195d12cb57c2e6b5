//! The values that a new stream gets before its live messages: cached ones, then retained ones.
//! Each topic gets at most one, the later of the two.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use bytestring::ByteString;
use troupemq_core::replica::ShardId;
use troupemq_mqtt::{Message, QoS};
use troupemq_server::actor::context::ServerContext;
use troupemq_server::presence;

use super::event::Event;
use super::queue::Queue;
use super::router::Router;

/// Retained messages read under one lock of a shard.
const PAGE: usize = 128;
/// How far the live copy of a message and its retained copy can be apart on their way to a node.
const IN_TRANSIT_MS: u64 = 5_000;
/// How far the times of these two copies can differ. The retained one is converted from shard time.
const SKEW_MS: u64 = 2;
/// The most retained messages whose live copies a stream watches for.
const RECENT_MAX: usize = 1024;

fn is_copy(retained: &Message, live: &Message) -> bool {
    live.retain
        && live.received_at_ms.abs_diff(retained.received_at_ms) <= SKEW_MS
        && live.payload == retained.payload
}

/// `None` if the topic's shard cannot be read.
fn retained_of(node: &ServerContext, topic: &str, wall_ms: u64) -> Option<Vec<Arc<Message>>> {
    node.cluster()?.read(node.shard_of(topic), |state| {
        state.retained_range(topic, None, 1, wall_ms).messages
    })
}

/// Whether a cached message is still the last value that this node can know. If not, it is removed.
fn is_current(node: &ServerContext, router: &Router, cached: &Arc<Event>, wall_ms: u64) -> bool {
    let message = &cached.message;
    // A message that was read from the store can have been replaced or deleted before it was cached.
    let is_still_stored = || {
        retained_of(node, &message.topic, wall_ms).is_some_and(|found| {
            found
                .first()
                .is_some_and(|it| it.payload == message.payload)
        })
    };
    let is_current = !message.is_expired(wall_ms) && (!cached.retain || is_still_stored());
    if !is_current {
        router.forget(cached);
    }
    is_current
}

/// The last value of a topic: the cached message, or else the retained one.
pub(super) fn last_value(
    node: &ServerContext,
    router: &Router,
    topic: &str,
    wall_ms: u64,
) -> Option<Arc<Event>> {
    if let Some(state) = presence::current(node, topic) {
        return Some(Arc::new(Event::new(state, QoS::AtLeastOnce, true)));
    }
    let cached = router
        .cached(topic)
        .filter(|cached| is_current(node, router, cached, wall_ms));
    cached.or_else(|| {
        Some(Arc::new(Event::new(
            retained_of(node, topic, wall_ms)?.pop()?,
            QoS::ExactlyOnce,
            true,
        )))
    })
}

/// The start of one stream.
pub(super) struct Replay {
    cached: VecDeque<Arc<Event>>,
    /// The topics that need no retained message.
    replayed: HashSet<ByteString>,
    /// The shard to read next, and the last topic read from it.
    cursor: (u16, Option<ByteString>),
    /// Retained messages that have not been compared with the stream's queue yet.
    unchecked: Vec<Arc<Message>>,
    page: VecDeque<Arc<Message>>,
    recent: Recent,
}

pub(super) enum Next {
    Cached(Arc<Event>),
    Retained(Arc<Event>),
    /// A step that gave no event.
    Pending,
    /// Live copies of the next messages may be on their way. Wait for `Router::drained`.
    Drain,
    Done,
}

impl Replay {
    pub(super) fn new(cached: Vec<Arc<Event>>) -> Self {
        Self {
            cached: cached.into(),
            replayed: HashSet::new(),
            cursor: (0, None),
            unchecked: Vec::new(),
            page: VecDeque::new(),
            recent: Recent::default(),
        }
    }

    pub(super) fn next(
        &mut self,
        node: &ServerContext,
        router: &Router,
        (filter, queue): (&str, &Queue),
        wall_ms: u64,
    ) -> Next {
        if let Some(cached) = self.cached.pop_front() {
            if !is_current(node, router, &cached, wall_ms) {
                return Next::Pending;
            }
            self.replayed.insert(cached.message.topic.clone());
            return Next::Cached(cached);
        }
        if !self.unchecked.is_empty() {
            let waiting = queue.waiting();
            let live: HashSet<&ByteString> =
                waiting.iter().map(|event| &event.message.topic).collect();
            self.page = self
                .unchecked
                .drain(..)
                .filter(|message| !live.contains(&message.topic))
                .collect();
        }
        if let Some(message) = self.page.pop_front() {
            self.recent.add(&message, wall_ms);
            return Next::Retained(router.retained(message, queue.qos));
        }
        let (shard, after) = &self.cursor;
        let Some(cluster) = node.cluster().filter(|cluster| *shard < cluster.shards()) else {
            return Next::Done;
        };
        let range = cluster.read(ShardId(*shard), |state| {
            state
                .search_retained(filter, after.as_deref(), PAGE, wall_ms)
                .0
        });
        let range = range.unwrap_or_default();
        self.cursor = (shard + u16::from(range.through.is_none()), range.through);
        self.unchecked = range
            .messages
            .into_iter()
            .filter(|message| !self.replayed.contains(&message.topic))
            .collect();
        if self
            .unchecked
            .iter()
            .any(|message| wall_ms < message.received_at_ms + IN_TRANSIT_MS)
        {
            Next::Drain
        } else {
            Next::Pending
        }
    }

    pub(super) fn into_recent(self) -> Recent {
        self.recent
    }
}

/// Retained messages that a stream has sent and whose live copies may still arrive.
#[derive(Default)]
pub(super) struct Recent {
    sent: HashMap<ByteString, Arc<Message>>,
    until_wall_ms: u64,
}

impl Recent {
    fn add(&mut self, message: &Arc<Message>, wall_ms: u64) {
        if wall_ms < message.received_at_ms + IN_TRANSIT_MS && self.sent.len() < RECENT_MAX {
            self.sent.insert(message.topic.clone(), Arc::clone(message));
            self.until_wall_ms = wall_ms + IN_TRANSIT_MS;
        }
    }

    /// Frees the messages once no copy is expected.
    pub(super) fn expire(&mut self, wall_ms: u64) {
        if wall_ms >= self.until_wall_ms {
            self.sent = HashMap::new();
        }
    }

    /// Whether a live message is one that the stream has sent as retained, or one that this
    /// replaced. The store can be ahead of the live messages from another node.
    pub(super) fn was_sent(&mut self, live: &Message) -> bool {
        let Some(sent) = self.sent.get(&live.topic) else {
            return false;
        };
        let is_same = is_copy(sent, live);
        let is_older = live.retain
            && live.publisher() == sent.publisher()
            && live.received_at_ms + SKEW_MS < sent.received_at_ms;
        // After another value, the stream needs the copy to end with the retained one.
        if live.retain && !is_older {
            self.sent.remove(&live.topic);
        }
        is_same || is_older
    }
}

#[cfg(test)]
mod tests {
    use super::super::event::test_message;
    use super::*;

    #[test]
    fn a_retained_message_is_followed_neither_by_its_copy_nor_by_an_older_one() {
        let message = |payload, at_ms| Message {
            retain: true,
            ..test_message("a", payload, at_ms)
        };
        let mut recent = Recent::default();
        recent.add(&Arc::new(message("2", 20)), 25);
        let live = [
            message("1", 10),
            message("2", 20),
            message("2", 21),
            message("3", 30),
        ];
        assert_eq!(
            live.map(|live| recent.was_sent(&live)),
            [true, true, false, false]
        );
    }
}
