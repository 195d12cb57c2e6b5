//! The Wills that shards have published recently, by client id.
//!
//! A client's next connection looks here before it publishes, so that it does not overtake the Will
//! of an earlier one. So does a subscriber's queue, before it lets a message pass another. Every node
//! keeps the list.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytestring::ByteString;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::actor::context::ServerContext;
use crate::actor::context::resources::Resources;
use crate::actor::memory::buffers::Share;
use crate::mqtt::{Message, QoS, topic_filter};
use crate::replica::{Position, ShardId, State};
use crate::telemetry::RateLimited;

/// A Will is remembered this long, because a node that lags may not have delivered it yet.
const REMEMBERED: Duration = Duration::from_secs(30);
/// Enough for more Wills than the outboxes hold before reads pause.
const BYTES_MAX: usize = 136 * 1024 * 1024;
/// The memory of an entry in all three collections, with their unused capacity, but without the
/// text of its client id and topic.
const ENTRY_BYTES: usize = 560;
/// A subscriber with more filters than this counts as one of every Will.
const COMPARED_FILTERS_MAX: usize = 64;
const WARN_EVERY: Duration = Duration::from_secs(10);

/// Client id and topic.
type Key = (ByteString, ByteString);

/// The latest Will of one client on one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RecentWill {
    pub(crate) topic: ByteString,
    pub(crate) qos: QoS,
    /// Its position in the outbox of the client's shard.
    pub(crate) position: Position,
    /// Every node is known to have it, so no publisher waits for it.
    pub(crate) is_everywhere: bool,
    published_at_ms: u64,
}

pub(crate) struct RecentWills {
    entries: Mutex<Entries>,
    /// Above this size, even Wills that are still in an outbox are forgotten.
    bytes_max: usize,
    warnings: RateLimited,
}

#[derive(Default)]
struct Entries {
    wills: BTreeMap<Key, RecentWill>,
    /// All recorded Wills, oldest first, including those that a later one has replaced in `wills`.
    history: VecDeque<Recorded>,
    /// The time and the client of each Will in `history`.
    published: BTreeSet<(u64, ByteString)>,
    bytes: usize,
}

struct Recorded {
    key: Key,
    shard: ShardId,
    position: Position,
    at: Instant,
    published_at_ms: u64,
}

impl RecentWills {
    pub(crate) fn new(resources: &Resources) -> Self {
        Self {
            entries: Mutex::default(),
            bytes_max: resources.share(Share::RecentWillsMax).min(BYTES_MAX),
            warnings: RateLimited::new(WARN_EVERY),
        }
    }

    /// Remembers a Will that is in the outbox of `shard`.
    pub(crate) fn record(&self, shard: ShardId, position: Position, will: &Message) {
        let Some(client) = will.publisher() else {
            return;
        };
        // Copies, because the originals may be slices of a large packet.
        let key: Key = (ByteString::from(&**client), ByteString::from(&*will.topic));
        let topic = key.1.clone();
        let published_at_ms = will.received_at_ms;
        let recent = RecentWill {
            topic,
            qos: will.qos,
            position,
            is_everywhere: false,
            published_at_ms,
        };
        let mut entries = self.entries.lock();
        entries.bytes += size_bytes(&key);
        entries.published.insert((published_at_ms, key.0.clone()));
        entries.history.push_back(Recorded {
            key: key.clone(),
            shard,
            position,
            at: Instant::now(),
            published_at_ms,
        });
        let known = entries.wills.entry(key).or_insert_with(|| recent.clone());
        // The entry also stands for the earlier Wills, which may have more receivers.
        known.qos = known.qos.max(recent.qos);
        known.is_everywhere = false;
        (known.position, known.published_at_ms) =
            (known.position, known.published_at_ms).max((position, published_at_ms));
        let is_full = entries.bytes > self.bytes_max;
        while entries.bytes > self.bytes_max {
            entries.forget_oldest();
        }
        drop(entries);
        if is_full {
            crate::warn_limited!(
                self.warnings,
                limit_bytes = self.bytes_max,
                "too many Wills are waiting; the oldest are still delivered, but possibly after \
                 the messages of their clients' next connections"
            );
        }
    }

    /// The recent Wills of a client.
    pub(crate) fn of(&self, client: &ByteString) -> Vec<RecentWill> {
        let entries = self.entries.lock();
        let from_client = entries.wills.range((client.clone(), ByteString::new())..);
        from_client
            .take_while(|((of, _), _)| of == client)
            .map(|(_, will)| will.clone())
            .collect()
    }

    /// Whether the message is the latest Will of its client on its topic.
    pub(crate) fn contains(&self, message: &Message) -> bool {
        let Some(key) = message
            .publisher()
            .map(|client| (client.clone(), message.topic.clone()))
        else {
            return false;
        };
        self.entries
            .lock()
            .wills
            .get(&key)
            .is_some_and(|will| will.published_at_ms == message.received_at_ms)
    }

    /// Whether the message is a recent Will, even one that has taken effect or has a later one.
    pub(crate) fn was_published(&self, message: &Message) -> bool {
        message.publisher().is_some_and(|client| {
            self.entries
                .lock()
                .published
                .contains(&(message.received_at_ms, client.clone()))
        })
    }

    /// Marks Wills that have taken effect everywhere, unless a later one has replaced them.
    pub(crate) fn mark_everywhere(&self, client: &ByteString, wills: &[RecentWill]) {
        let mut entries = self.entries.lock();
        for will in wills {
            if let Some(known) = entries.wills.get_mut(&(client.clone(), will.topic.clone())) {
                known.is_everywhere |= known.position == will.position;
            }
        }
    }

    /// Forgets the Wills that have left their outbox, if they are old or the list exceeds
    /// `bytes_max`. `trimmed` returns the last trimmed position of each shard. It is called without
    /// the lock, because `record` can run under a shard's lock.
    pub(crate) fn forget_old(&self, bytes_max: usize, trimmed: impl FnOnce() -> Vec<Position>) {
        let is_old = |recorded: &Recorded| recorded.at.elapsed() >= REMEMBERED;
        let is_due = |entries: &Entries| {
            entries.bytes > bytes_max || entries.history.front().is_some_and(is_old)
        };
        if !is_due(&self.entries.lock()) {
            return;
        }
        let trimmed = trimmed();
        let is_trimmed = |recorded: &Recorded| {
            trimmed
                .get(usize::from(recorded.shard.0))
                .is_some_and(|to| recorded.position <= *to)
        };
        let mut entries = self.entries.lock();
        while is_due(&entries) && entries.history.front().is_some_and(is_trimmed) {
            entries.forget_oldest();
        }
        if entries.history.is_empty() {
            entries.history = VecDeque::new();
        }
    }
}

impl ServerContext {
    /// Whether a Will of the message's publisher may be among the messages that a subscriber has been
    /// owed since this time. A Will that is no longer recent preceded the publisher's connection, and
    /// is taken to have had the topic of its present one.
    pub(crate) fn may_follow_will(
        &self,
        message: &Message,
        subscriber: &str,
        since_ms: u64,
    ) -> bool {
        let Some(publisher) = message.publisher() else {
            return false;
        };
        let present = |state: &State| {
            let session = state.stored_session(publisher)?;
            let age_ms = since_ms.saturating_sub(session.facts.connected_at_ms);
            let will = session.will.as_ref()?;
            (Duration::from_millis(age_ms) < REMEMBERED).then(|| will.message.topic.clone())
        };
        let recent = self.wills.of(publisher).into_iter().map(|will| will.topic);
        let is_subscribed = |topic: ByteString| {
            let read = |state: &State| {
                state.stored_session(subscriber).is_some_and(|session| {
                    let mut filters = session.subscriptions.values().map(|it| &it.filter.filter);
                    session.subscriptions.len() > COMPARED_FILTERS_MAX
                        || filters.any(|filter| topic_filter::matches(filter, &topic))
                })
            };
            self.read(self.shard_of(subscriber), read) == Some(true)
        };
        let present = self.read(self.shard_of(publisher), present).flatten();
        recent.chain(present).any(is_subscribed)
    }
}

impl Entries {
    fn forget_oldest(&mut self) {
        if let Some(oldest) = self.history.pop_front() {
            self.published
                .remove(&(oldest.published_at_ms, oldest.key.0.clone()));
            self.bytes -= size_bytes(&oldest.key);
            self.remove(&oldest.key, oldest.position);
        }
    }

    /// Removes an entry, unless a later Will has replaced it.
    fn remove(&mut self, key: &Key, position: Position) {
        if self
            .wills
            .get(key)
            .is_some_and(|will| will.position == position)
        {
            self.wills.remove(key);
        }
    }
}

fn size_bytes((client, topic): &Key) -> usize {
    ENTRY_BYTES + client.len() + topic.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actor::fixture::message;
    use crate::config::ResourceSettings;
    use crate::mqtt::Origin;

    fn for_node(memory_mib: u64) -> RecentWills {
        let settings = ResourceSettings::default();
        RecentWills::new(&Resources::for_memory_limit(
            &settings,
            Default::default(),
            memory_mib << 20,
        ))
    }

    fn at(index: u64) -> Position {
        Position { index, ordinal: 1 }
    }

    fn record(wills: &RecentWills, index: u64, client: &str, topic: &str) {
        let will = Message {
            topic: topic.into(),
            origin: Origin::Client(client.into()),
            ..Message::clone(&message(0))
        };
        wills.record(ShardId(0), at(index), &will);
    }

    fn indexes(wills: &RecentWills, client: &str) -> Vec<u64> {
        wills
            .of(&client.into())
            .iter()
            .map(|will| will.position.index)
            .collect()
    }

    #[test]
    fn a_client_has_the_latest_will_of_each_topic() {
        let wills = for_node(1_024);
        for (index, client, topic) in [(1, "a", "t"), (2, "a", "u"), (3, "ab", "t")] {
            record(&wills, index, client, topic);
        }
        let before = wills.of(&"a".into());
        record(&wills, 4, "a", "t");
        wills.mark_everywhere(&"a".into(), &before);
        let marked = wills.of(&"a".into()).into_iter();
        assert!(marked.map(|will| will.is_everywhere).eq([false, true]));
        assert_eq!(
            (
                indexes(&wills, "a"),
                indexes(&wills, "ab"),
                indexes(&wills, "b")
            ),
            (vec![4, 2], vec![3], vec![])
        );
    }

    #[test]
    fn a_will_is_distinguished_from_the_other_messages_of_its_client() {
        let wills = for_node(1_024);
        let at_ms = |received_at_ms| Message {
            received_at_ms,
            origin: Origin::Client("a".into()),
            ..Message::clone(&message(0))
        };
        wills.record(ShardId(0), at(1), &at_ms(20));
        wills.record(ShardId(0), at(2), &at_ms(10));
        assert_eq!(
            [9, 10, 20].map(|ms| wills.contains(&at_ms(ms))),
            [false, true, false]
        );
    }

    #[test]
    fn a_will_is_forgotten_once_it_is_old_and_has_left_the_outbox() {
        let wills = for_node(1_024);
        record(&wills, 1, "a", "t");
        record(&wills, 2, "b", "t");
        wills.forget_old(BYTES_MAX, || vec![at(2)]);
        assert_eq!(indexes(&wills, "a"), [1]);
        wills
            .entries
            .lock()
            .history
            .iter_mut()
            .for_each(|recorded| recorded.at -= REMEMBERED);
        wills.forget_old(BYTES_MAX, || vec![at(1)]);
        assert_eq!(
            (indexes(&wills, "a"), indexes(&wills, "b")),
            (vec![], vec![2])
        );
        wills.forget_old(BYTES_MAX, || vec![at(2)]);
        assert_eq!(wills.entries.lock().bytes, 0);
    }

    #[test]
    fn above_its_share_the_list_forgets_only_wills_that_have_left_the_outbox() {
        let wills = for_node(1_024);
        for (index, client) in [(1, "a"), (2, "b"), (3, "c")] {
            record(&wills, index, client, "t");
        }
        let kept = || ["a", "b", "c"].map(|client| indexes(&wills, client).len());
        wills.forget_old(2 * ENTRY_BYTES, || vec![at(1)]);
        assert_eq!(kept(), [0, 1, 1]);
        wills.forget_old(2 * ENTRY_BYTES, || vec![at(3)]);
        assert_eq!(kept(), [0, 0, 1]);
    }

    #[test]
    fn forgetting_a_will_that_is_still_in_the_outbox_is_logged() {
        let topic = "t".repeat(65_535);
        for (count, is_forgotten) in [(300, false), (400, true)] {
            let wills = for_node(128);
            let start = std::time::Instant::now();
            for index in 1..=count {
                record(&wills, index, &index.to_string(), &topic);
            }
            let has_warned = wills.warnings.admit(start).is_none();
            assert_eq!(indexes(&wills, "1").is_empty(), is_forgotten);
            assert_eq!(has_warned, is_forgotten);
        }
    }

    #[test]
    fn the_oldest_wills_are_forgotten_at_a_limit_that_fits_the_node() {
        let topic = "t".repeat(65_535);
        for (memory_mib, list_mib) in [(128, 24), (1_024, 136)] {
            let wills = for_node(memory_mib);
            for index in 1..=2_200 {
                record(&wills, index, &index.to_string(), &topic);
            }
            assert_eq!(wills.entries.lock().bytes.div_ceil(1 << 20), list_mib);
            assert_eq!(
                (indexes(&wills, "1"), indexes(&wills, "2200")),
                (vec![], vec![2_200])
            );
        }
    }
}
