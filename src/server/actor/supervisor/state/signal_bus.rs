//! Carries this node's signals to the add-on supervisor, in order. Posting never blocks. Local
//! signals beyond the limits are counted and dropped.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

use crate::actor::memory::buffers::payloads::{PayloadHolders, PayloadKey};
use crate::mqtt::{Delivery, Message};
use crate::replica::{OutboxEvent, consumer};
use crate::signal::{
    Dead, DropCause, DropReason, Dropped, Expired, Receiver, RenderedOnce, Signal,
};
use crate::telemetry::{AddonCounter, Metrics, RateLimited};

/// The most signals that may wait for the supervisor, or for their messages to be stored.
pub(crate) const PENDING_MAX: usize = 100_000;
/// Byte limit for the messages in those signals, unless the memory budget sets a lower one.
const PENDING_BYTES_MAX: usize = 64 * 1024 * 1024;

static OVERFLOWED: RateLimited = RateLimited::new(Duration::from_secs(10));

/// A message to the supervisor.
#[derive(Debug, Clone)]
pub enum BusItem {
    /// A signal that only this node knows. The supervisor publishes it to the cluster.
    Local(Signal),
    /// An outbox event. The supervisor delivers it to local clients that no replicated queue
    /// serves, and the outbox consumer counts it.
    Outbox { event: Arc<OutboxEvent> },
}

/// The receiving end of the bus, which is the supervisor's inbox.
pub trait BusListener: Send + Sync + 'static {
    fn post(&self, item: BusItem);
    fn pending(&self) -> usize;
    /// Whether `PENDING_MAX` items are waiting. Every client calls this in every turn.
    fn is_full(&self) -> bool {
        self.pending() >= PENDING_MAX
    }
}

/// A node's signal bus.
pub struct SignalBus {
    listener: OnceLock<Box<dyn BusListener>>,
    overflowed: AtomicU64,
    /// The number and bytes of local signals that were posted and are not handled yet.
    pending: AtomicUsize,
    pending_bytes: AtomicUsize,
    bytes_max: AtomicUsize,
    /// The payloads in `pending_bytes`. A message that many receivers lose counts once.
    payloads: Mutex<PayloadHolders>,
    /// Counts the drops whose signals are dropped too.
    metrics: Option<Arc<Metrics>>,
}

impl Default for SignalBus {
    fn default() -> Self {
        Self {
            listener: OnceLock::new(),
            overflowed: AtomicU64::new(0),
            pending: AtomicUsize::new(0),
            pending_bytes: AtomicUsize::new(0),
            bytes_max: AtomicUsize::new(PENDING_BYTES_MAX),
            payloads: Mutex::default(),
            metrics: None,
        }
    }
}

impl SignalBus {
    pub(crate) fn within(bytes_max: usize, metrics: Arc<Metrics>) -> Self {
        let bus = Self {
            metrics: Some(metrics),
            ..Self::default()
        };
        bus.limit_bytes(bytes_max);
        bus
    }

    pub(crate) fn limit_bytes(&self, bytes_max: usize) {
        self.bytes_max
            .store(bytes_max.clamp(1, PENDING_BYTES_MAX), Ordering::Relaxed);
    }

    /// Connects the supervisor, once.
    pub fn connect(&self, listener: Box<dyn BusListener>) {
        if self.listener.set(listener).is_err() {
            tracing::error!("the signal bus has a listener already");
        }
    }

    /// Whether so many items wait for the supervisor that reads must pause.
    pub(crate) fn is_backpressured(&self) -> bool {
        self.listener
            .get()
            .is_some_and(|listener| listener.is_full())
    }

    /// The used fraction of the count or byte limit, whichever is higher.
    #[expect(
        clippy::cast_precision_loss,
        reason = "shares of limits far below 2^53"
    )]
    pub(crate) fn fullness(&self) -> f64 {
        let listener = self.listener.get().map_or(0, |listener| listener.pending());
        let waiting =
            self.pending.load(Ordering::Relaxed).max(listener) as f64 / PENDING_MAX as f64;
        waiting.max(
            self.pending_bytes.load(Ordering::Relaxed) as f64
                / self.bytes_max.load(Ordering::Relaxed) as f64,
        )
    }

    /// The number of signals dropped at the limits.
    pub fn overflowed(&self) -> u64 {
        self.overflowed.load(Ordering::Relaxed)
    }

    pub(crate) fn post(&self, item: BusItem) {
        let Some(listener) = self.listener.get() else {
            return;
        };
        // Outbox items are bounded by the log's pace and must reach local clients, so only local
        // signals are dropped.
        if let BusItem::Local(signal) = &item {
            let waiting = self.pending.load(Ordering::Relaxed).max(listener.pending());
            let bytes = self.pending_bytes.load(Ordering::Relaxed);
            if waiting >= PENDING_MAX || bytes >= self.bytes_max.load(Ordering::Relaxed) {
                self.overflowed.fetch_add(1, Ordering::Relaxed);
                if let (Signal::Dropped(dropped), Some(metrics)) = (signal, &self.metrics) {
                    metrics.addon(AddonCounter::Dropped, 1);
                    metrics.dropped(dropped);
                }
                crate::warn_limited!(
                    OVERFLOWED,
                    waiting,
                    bytes,
                    "dropped events for add-on topics: too many are waiting"
                );
                return;
            }
            self.pending.fetch_add(1, Ordering::Relaxed);
            let counted_already = payload_of(signal)
                .filter(|key| !self.payloads.lock().add(*key))
                .map_or(0, PayloadKey::bytes);
            self.pending_bytes
                .fetch_add(signal.size_bytes() - counted_already, Ordering::Relaxed);
        }
        listener.post(item);
    }

    /// Records that a local signal is handled and its message is stored.
    pub(crate) fn handled(&self, signal: &Signal) {
        self.pending.fetch_sub(1, Ordering::Relaxed);
        let still_held = payload_of(signal)
            .filter(|key| !self.payloads.lock().remove(*key))
            .map_or(0, PayloadKey::bytes);
        self.pending_bytes
            .fetch_sub(signal.size_bytes() - still_held, Ordering::Relaxed);
    }

    /// Signals that a delivery was dropped.
    pub(crate) fn dropped(
        &self,
        delivery: &Delivery,
        receiver: Receiver,
        reason: DropReason,
        at_ms: u64,
    ) {
        self.dropped_because(delivery, receiver, reason, None, at_ms);
    }

    /// Signals that a delivery could not be sent to the node of its receiver.
    pub(crate) fn node_lost(&self, delivery: &Delivery, receiver: Receiver, at_ms: u64) {
        let cause = DropCause::NodeLost;
        self.dropped_because(delivery, receiver, cause.reason(), Some(cause), at_ms);
    }

    /// Like `dropped`, with `Dropped::cause`.
    pub(crate) fn dropped_because(
        &self,
        delivery: &Delivery,
        receiver: Receiver,
        reason: DropReason,
        cause: Option<DropCause>,
        at_ms: u64,
    ) {
        let message = Arc::clone(&delivery.message);
        self.post(BusItem::Local(Signal::Dropped(Dropped {
            message,
            qos: delivery.qos,
            receiver: consumer::reported(receiver),
            reason,
            cause,
            at_ms,
            rendered: RenderedOnce::default(),
        })));
    }

    /// Signals that a delivery expired.
    pub(crate) fn expired(&self, delivery: &Delivery, receiver: Receiver, at_ms: u64) {
        let message = Arc::clone(&delivery.message);
        self.post(BusItem::Local(Signal::Expired(Expired {
            message,
            qos: delivery.qos,
            receiver: consumer::reported(receiver),
            at_ms,
            rendered: RenderedOnce::default(),
        })));
    }

    /// Signals that a message matched no subscription. The broker's own statistics need none.
    pub(crate) fn dead(&self, message: &Arc<Message>, at_ms: u64) {
        if message.topic.starts_with("$SYS/broker/") {
            return;
        }
        self.post(BusItem::Local(Signal::Dead(Dead {
            message: Arc::clone(message),
            at_ms,
        })));
    }
}

fn payload_of(signal: &Signal) -> Option<PayloadKey> {
    match signal {
        Signal::Dropped(Dropped { message, .. })
        | Signal::Expired(Expired { message, .. })
        | Signal::Dead(Dead { message, .. }) => PayloadKey::of(message),
        Signal::Lifecycle(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actor::fixture::message;

    /// Discards all items, and reports a fixed number as waiting.
    struct NullListener(usize);

    impl BusListener for NullListener {
        fn post(&self, _: BusItem) {}

        fn pending(&self) -> usize {
            self.0
        }
    }

    fn bus(waiting: usize) -> SignalBus {
        let bus = SignalBus::default();
        bus.connect(Box::new(NullListener(waiting)));
        bus
    }

    #[test]
    fn signals_keep_a_bounded_number_of_bytes() {
        let messages = [(); 6].map(|()| message(PENDING_BYTES_MAX / 4));
        let bus = bus(0);
        messages.iter().for_each(|message| bus.dead(message, 0));
        assert_eq!(bus.overflowed(), 2);
        bus.handled(&Signal::Dead(Dead {
            message: Arc::clone(&messages[0]),
            at_ms: 0,
        }));
        bus.dead(&messages[5], 0);
        assert_eq!(bus.overflowed(), 2);
    }

    #[test]
    fn a_message_that_many_receivers_lose_counts_once_and_an_unreported_drop_is_counted() {
        let metrics = Arc::new(Metrics::new().unwrap());
        let bus = SignalBus::within(1_000_000, Arc::clone(&metrics));
        bus.connect(Box::new(NullListener(0)));
        let messages = [(); 3].map(|()| message(600_000));
        for index in [0; 100].into_iter().chain([1, 2]) {
            let lost = crate::actor::publish::delivery(
                &messages[index],
                crate::mqtt::QoS::AtLeastOnce,
                false,
                [].into_iter().collect(),
            );
            bus.dropped(
                &lost,
                Receiver::Client("c".into()),
                DropReason::ClientMessageQueueFull,
                0,
            );
        }
        assert_eq!(bus.overflowed(), 1);
        assert_eq!(
            (
                metrics.addon_count(AddonCounter::Dropped),
                metrics.hivemq.dropped_queue_full.get()
            ),
            (1, 1)
        );
    }

    #[test]
    fn signals_beyond_the_number_that_may_wait_are_counted_and_given_up() {
        let message = message(0);
        let bus = bus(0);
        for _ in 0..PENDING_MAX + 7 {
            bus.dead(&message, 0);
        }
        assert_eq!(bus.overflowed(), 7);
        // A signal counts until its message is stored, not only until it leaves the inbox.
        bus.handled(&Signal::Dead(Dead {
            message: Arc::clone(&message),
            at_ms: 0,
        }));
        bus.dead(&message, 0);
        bus.dead(&message, 0);
        assert_eq!(bus.overflowed(), 8);
    }

    #[test]
    fn local_signals_give_way_to_those_that_stand_in_a_log() {
        assert!(!bus(PENDING_MAX - 1).is_backpressured());
        let full = bus(PENDING_MAX);
        assert!(full.is_backpressured(), "clients wait");
        full.dead(&message(0), 0);
        assert_eq!(full.overflowed(), 1);
    }
}
