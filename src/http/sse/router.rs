//! Passes the node's messages to the last-value cache and to the streams.
//!
//! One lock covers both. A new stream takes its replay and joins under that lock, so each message
//! is either in its replay or in its queue. If its filter is new, the replay is taken again when
//! the feed subscribes, because until then messages arrive only while another filter happens to
//! match them.
//!
//! The cache has only *watched* topics, which match a filter that the feed subscribes to. It would
//! miss the next message of any other.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytestring::ByteString;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use troupemq_core::routing::Table;
use troupemq_core::token_bucket::TokenBucket;
use troupemq_mqtt::packet::{RetainHandling, SubscriptionOptions};
use troupemq_mqtt::{Message, QoS, SubscriptionFilter};
use troupemq_server::actor::memory::buffers::scale::BufferScale;
use troupemq_telemetry::{RateLimited, warn_limited};

use super::cache::Cache;
use super::event::Event;
use super::metrics::SseMetrics;
use super::queue::{Queue, StreamLimits};
use super::settings::SseSettings;

const DRAIN_MAX: Duration = Duration::from_secs(1);

/// The index only matches, so its options have no effect.
const INDEX_OPTIONS: SubscriptionOptions = SubscriptionOptions {
    qos: QoS::AtMostOnce,
    no_local: false,
    retain_as_published: false,
    retain_handling: RetainHandling::DoNotSend,
};

static DROPPED: RateLimited = RateLimited::new(Duration::from_secs(1));

pub(super) struct Router {
    state: Mutex<State>,
    /// Finds the filters that match a topic. Each filter is its own client id.
    index: Table,
    /// Notified when `State::changed` gains a filter.
    pub(super) filters_changed: Notify,
    /// Notified when a stream waits in `drained`.
    pub(super) drain_wanted: Notify,
    /// The drains that the feed has begun, and those that it has finished.
    drains: watch::Sender<(u64, u64)>,
    pub(super) metrics: SseMetrics,
    limits: StreamLimits,
    has_cache: bool,
    streams_max: Option<usize>,
    streams_per_filter_max: Option<usize>,
    /// The size of all events in queues and in the cache.
    event_bytes: Arc<AtomicUsize>,
    /// Above this size outside the cache, a queue takes only one message at a time.
    queued_bytes_max: usize,
    room: Arc<BufferScale>,
}

struct State {
    filters: HashMap<ByteString, Filter>,
    /// Filters that were added or removed since the last `take_changes`.
    changed: HashSet<ByteString>,
    cache: Cache,
    rate: Option<TokenBucket>,
    streams: usize,
    next_stream: u64,
}

struct Filter {
    queues: HashMap<u64, Arc<Queue>>,
    /// Set for a configured subscription, which outlives its streams.
    configured_qos: Option<QoS>,
    /// Whether all nodes know the subscription.
    is_subscribed: watch::Sender<bool>,
    /// Whether the feed has begun to subscribe.
    is_watched: bool,
}

/// A stream's place in the router. Dropping it frees the place.
pub(super) struct Listener {
    router: Arc<Router>,
    id: u64,
    pub(super) filter: ByteString,
    pub(super) queue: Arc<Queue>,
}

/// A stream that has joined.
pub(super) struct Joined {
    pub(super) listener: Listener,
    pub(super) is_subscribed: watch::Receiver<bool>,
}

/// The limit that refuses a stream.
pub(super) enum Full {
    Node,
    Filter,
}

impl Router {
    pub(super) fn new(
        settings: &SseSettings,
        metrics: SseMetrics,
        queued_bytes_max: usize,
        room: Arc<BufferScale>,
    ) -> Self {
        let state = State {
            filters: HashMap::new(),
            changed: HashSet::new(),
            cache: Cache::new(settings.cache_len_max, settings.cache_bytes_max),
            rate: settings
                .messages_per_second_max
                .map(TokenBucket::per_second),
            streams: 0,
            next_stream: 0,
        };
        let router = Self {
            state: Mutex::new(state),
            index: Table::new(),
            filters_changed: Notify::new(),
            drain_wanted: Notify::new(),
            drains: watch::Sender::default(),
            metrics,
            limits: StreamLimits {
                len: settings.queue_len_max,
                bytes: settings.queue_bytes_max,
            },
            has_cache: settings.cache_len_max > 0,
            streams_max: settings.streams_max,
            streams_per_filter_max: settings.streams_per_filter_max,
            event_bytes: Arc::default(),
            queued_bytes_max,
            room,
        };
        for (filter, qos) in &settings.subscriptions {
            let mut state = router.state.lock();
            let entry = router.entry(&mut state, filter);
            entry.configured_qos = entry.configured_qos.max(Some(*qos));
            router.observe(&state);
        }
        router
    }

    fn entry<'a>(&self, state: &'a mut State, filter: &ByteString) -> &'a mut Filter {
        state.filters.entry(filter.clone()).or_insert_with(|| {
            let subscription = SubscriptionFilter {
                share: None,
                filter: filter.clone(),
            };
            self.index
                .subscribe(0, filter, &subscription, INDEX_OPTIONS, None);
            state.changed.insert(filter.clone());
            self.filters_changed.notify_one();
            Filter {
                queues: HashMap::new(),
                configured_qos: None,
                is_subscribed: watch::Sender::new(false),
                is_watched: false,
            }
        })
    }

    fn observe(&self, state: &State) {
        let gauge = |value: usize| i64::try_from(value).unwrap_or(i64::MAX);
        self.metrics.streams.set(gauge(state.streams));
        self.metrics.filters.set(gauge(state.filters.len()));
        self.metrics.cached.set(gauge(state.cache.len()));
    }

    pub(super) fn join(self: &Arc<Self>, filter: &ByteString, qos: QoS) -> Result<Joined, Full> {
        let mut state = self.state.lock();
        if self.streams_max.is_some_and(|max| state.streams >= max) {
            return Err(Full::Node);
        }
        if state
            .filters
            .get(filter)
            .zip(self.streams_per_filter_max)
            .is_some_and(|(entry, max)| entry.queues.len() >= max)
        {
            return Err(Full::Filter);
        }
        state.streams += 1;
        state.next_stream += 1;
        let id = state.next_stream;
        let queue = Arc::new(Queue::new(qos, state.cache.matching(filter)));
        // Without the cache, a retained message that was dispatched just now is only in the store,
        // and maybe not yet. The feed waits for such messages when it confirms a filter.
        let must_confirm = !self.has_cache && state.changed.insert(filter.clone());
        let entry = self.entry(&mut state, filter);
        if must_confirm {
            entry.is_subscribed = watch::Sender::new(false);
            self.filters_changed.notify_one();
        }
        entry.queues.insert(id, Arc::clone(&queue));
        let is_subscribed = entry.is_subscribed.subscribe();
        self.observe(&state);
        let listener = Listener {
            router: Arc::clone(self),
            id,
            filter: filter.clone(),
            queue,
        };
        Ok(Joined {
            listener,
            is_subscribed,
        })
    }

    fn is_watched(&self, filters: &HashMap<ByteString, Filter>, topic: &str) -> bool {
        let matches = self.index.matches(topic, None);
        let matching = matches.clients.iter();
        matching
            .filter_map(|found| filters.get(&found.route.client))
            .any(|entry| entry.is_watched)
    }

    /// Removes the cached messages that only this filter has kept current.
    fn forget_unwatched(&self, state: &mut State, filter: &str) {
        let State { cache, filters, .. } = state;
        cache.remove_matching(filter, |topic| self.is_watched(filters, topic));
    }

    /// Waits until the messages that have reached this node are in the queues.
    pub(super) async fn drained(&self) {
        let mut drains = self.drains.subscribe();
        let (begun, _) = *drains.borrow();
        self.drain_wanted.notify_one();
        // The feed does not answer while it is interrupted, but then the stream ends anyway.
        _ = tokio::time::timeout(
            DRAIN_MAX,
            drains.wait_for(|(_, finished)| *finished > begun),
        )
        .await;
    }

    /// Runs the feed's answer to `drain_wanted`.
    pub(super) fn drain<T>(&self, dispatch_waiting: impl FnOnce() -> T) -> T {
        self.drains.send_modify(|(begun, _)| *begun += 1);
        let outcome = dispatch_waiting();
        self.drains
            .send_modify(|(begun, finished)| *finished = *begun);
        outcome
    }

    pub(super) fn dispatch(&self, message: Arc<Message>, mono_ms: u64) {
        self.metrics.received.inc();
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let matches = self.index.matches(&message.topic, None);
        let filters = || {
            matches
                .clients
                .iter()
                .filter_map(|found| state.filters.get_key_value(&found.route.client))
        };
        let queues = || {
            filters()
                .flat_map(|(filter, entry)| entry.queues.values().map(move |queue| (filter, queue)))
        };
        let subscribed = filters()
            .filter_map(|(_, entry)| entry.configured_qos)
            .chain(queues().map(|(_, queue)| queue.qos));
        // No filter matches if its last stream has just left.
        let qos = subscribed.max().unwrap_or(message.qos);
        let event = Arc::new(Event::new(message, qos, false).counted_in(&self.event_bytes));
        if filters().any(|(_, entry)| entry.is_watched) {
            state.cache.put(&event);
        }
        if queues().next().is_some() && state.rate.as_mut().is_some_and(|rate| !rate.take(mono_ms))
        {
            self.metrics.dropped_rate.inc();
        } else {
            let queued_bytes = self
                .event_bytes
                .load(Ordering::Relaxed)
                .saturating_sub(state.cache.bytes());
            let limits = if queued_bytes > self.room.fit(self.queued_bytes_max) {
                StreamLimits {
                    len: 1,
                    ..self.limits
                }
            } else {
                self.limits.with_displaced(&self.room, &event)
            };
            for (filter, queue) in queues() {
                let Err(dropped) = queue.push(&event, limits) else {
                    continue;
                };
                self.metrics.dropped_slow.inc();
                if dropped == 1 {
                    warn_limited!(
                        DROPPED,
                        ?filter,
                        "an SSE client reads too slowly; ending its stream"
                    );
                }
            }
        }
        self.observe(state);
    }

    pub(super) fn cached(&self, topic: &str) -> Option<Arc<Event>> {
        self.state.lock().cache.get(topic)
    }

    /// Wraps a retained message, and caches it unless the cache has a message of its topic.
    pub(super) fn retained(&self, message: Arc<Message>, qos: QoS) -> Arc<Event> {
        let event = Arc::new(Event::new(message, qos, true).counted_in(&self.event_bytes));
        let topic = &event.message.topic;
        let mut state = self.state.lock();
        if state.cache.peek(topic).is_none() && self.is_watched(&state.filters, topic) {
            state.cache.put(&event);
            self.observe(&state);
        }
        event
    }

    /// Removes a cached message, unless another has replaced it.
    pub(super) fn forget(&self, event: &Arc<Event>) {
        let mut state = self.state.lock();
        if state
            .cache
            .peek(&event.message.topic)
            .is_some_and(|cached| Arc::ptr_eq(cached, event))
        {
            state.cache.remove(&event.message.topic);
            self.observe(&state);
        }
    }

    /// Returns up to `max` filters that were added or removed. A filter that is in use comes with
    /// the flag that lets its streams start.
    pub(super) fn take_changes(
        &self,
        max: usize,
    ) -> Vec<(ByteString, Option<watch::Sender<bool>>)> {
        let mut state = self.state.lock();
        let taken: Vec<_> = state.changed.extract_if(|_| true).take(max).collect();
        if state.changed.is_empty() {
            state.changed.shrink_to(64);
        } else {
            self.filters_changed.notify_one();
        }
        let with_flag = |filter: ByteString| {
            let flag = self.begin_subscribing(&mut state, &filter);
            (filter, flag)
        };
        taken.into_iter().map(with_flag).collect()
    }

    /// Restarts the streams that wait for a new filter. Returns its flag, or `None` if it is
    /// unused.
    fn begin_subscribing(
        &self,
        state: &mut State,
        filter: &ByteString,
    ) -> Option<watch::Sender<bool>> {
        let entry = state.filters.get_mut(filter)?;
        if !std::mem::replace(&mut entry.is_watched, true) {
            let replay = state.cache.matching(filter);
            entry
                .queues
                .values()
                .for_each(|queue| queue.restart(&replay));
        }
        Some(entry.is_subscribed.clone())
    }

    /// Makes `take_changes` return a filter again, as a new one.
    pub(super) fn retry(&self, filter: ByteString) {
        let mut state = self.state.lock();
        if let Some(entry) = state.filters.get_mut(&filter) {
            entry.is_watched = false;
        }
        self.forget_unwatched(&mut state, &filter);
        self.observe(&state);
        state.changed.insert(filter);
        self.filters_changed.notify_one();
    }

    /// Ends all streams and empties the cache, because this node may have missed messages. The
    /// clients connect again.
    pub(super) fn interrupt(&self) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        for (filter, entry) in &mut state.filters {
            entry.is_watched = false;
            entry.is_subscribed.send_replace(false);
            entry.queues.values().for_each(|queue| queue.close());
            state.changed.insert(filter.clone());
        }
        state.cache.clear();
        self.filters_changed.notify_one();
        self.observe(state);
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let Self {
            router, id, filter, ..
        } = &*self;
        let mut state = router.state.lock();
        state.streams -= 1;
        let is_unused = state.filters.get_mut(filter).is_some_and(|entry| {
            entry.queues.remove(id);
            entry.queues.is_empty() && entry.configured_qos.is_none()
        });
        if is_unused {
            state.filters.remove(filter);
            router.index.remove_client(filter);
            router.forget_unwatched(&mut state, filter);
            state.changed.insert(filter.clone());
            router.filters_changed.notify_one();
        }
        router.observe(&state);
    }
}
