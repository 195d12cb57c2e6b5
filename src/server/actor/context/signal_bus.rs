//! Carries this node's signals to the add-on supervisor, in order. Posting never blocks. Local
//! signals beyond the limits are counted and dropped.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::mqtt::{Delivery, Message};
use crate::replica::OutboxEvent;
use crate::signal::{Dead, DropReason, Dropped, Expired, Receiver, RenderedOnce, Signal};
use crate::telemetry::RateLimited;

/// The most signals that may wait for the supervisor, or for their messages to be stored.
pub const PENDING_MAX: usize = 100_000;
/// Byte limit for the messages in those signals.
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
#[derive(Default)]
pub struct SignalBus {
    listener: OnceLock<Box<dyn BusListener>>,
    overflowed: AtomicU64,
    /// The number and bytes of local signals that were posted and are not handled yet.
    pending: AtomicUsize,
    pending_bytes: AtomicUsize,
}

impl SignalBus {
    /// Connects the supervisor, once.
    pub fn connect(&self, listener: Box<dyn BusListener>) {
        if self.listener.set(listener).is_err() {
            tracing::error!("the signal bus has a listener already");
        }
    }

    /// Whether so many items wait for the supervisor that reads must pause.
    pub fn is_backpressured(&self) -> bool {
        self.listener.get().is_some_and(|listener| listener.is_full())
    }

    /// The used fraction of the count or byte limit, whichever is higher.
    #[expect(clippy::cast_precision_loss, reason = "shares of limits far below 2^53")]
    pub fn fullness(&self) -> f64 {
        let listener = self.listener.get().map_or(0, |listener| listener.pending());
        let waiting = self.pending.load(Ordering::Relaxed).max(listener) as f64 / PENDING_MAX as f64;
        waiting.max(self.pending_bytes.load(Ordering::Relaxed) as f64 / PENDING_BYTES_MAX as f64)
    }

    /// The number of signals dropped at the limits.
    pub fn overflowed(&self) -> u64 {
        self.overflowed.load(Ordering::Relaxed)
    }

    pub fn post(&self, item: BusItem) {
        let Some(listener) = self.listener.get() else { return };
        // Outbox items are bounded by the log's pace and must reach local clients, so only local
        // signals are dropped.
        if let BusItem::Local(signal) = &item {
            let waiting = self.pending.load(Ordering::Relaxed).max(listener.pending());
            let bytes = self.pending_bytes.load(Ordering::Relaxed);
            if waiting >= PENDING_MAX || bytes >= PENDING_BYTES_MAX {
                self.overflowed.fetch_add(1, Ordering::Relaxed);
                crate::warn_limited!(OVERFLOWED, waiting, bytes, "dropped events for add-on topics: too many are waiting");
                return;
            }
            self.pending.fetch_add(1, Ordering::Relaxed);
            self.pending_bytes.fetch_add(signal.size_bytes(), Ordering::Relaxed);
        }
        listener.post(item);
    }

    /// Records that a local signal is handled and its message is stored.
    pub fn handled(&self, signal: &Signal) {
        self.pending.fetch_sub(1, Ordering::Relaxed);
        self.pending_bytes.fetch_sub(signal.size_bytes(), Ordering::Relaxed);
    }

    /// Signals that a delivery was dropped.
    pub fn dropped(&self, delivery: &Delivery, receiver: Receiver, reason: DropReason, at_ms: u64) {
        let message = Arc::clone(&delivery.message);
        self.post(BusItem::Local(Signal::Dropped(Dropped {
            message,
            qos: delivery.qos,
            receiver,
            reason,
            at_ms,
            rendered: RenderedOnce::default(),
        })));
    }

    /// Signals that a delivery expired.
    pub fn expired(&self, delivery: &Delivery, receiver: Receiver, at_ms: u64) {
        let message = Arc::clone(&delivery.message);
        self.post(BusItem::Local(Signal::Expired(Expired {
            message,
            qos: delivery.qos,
            receiver,
            at_ms,
            rendered: RenderedOnce::default(),
        })));
    }

    /// Signals that a message matched no subscription.
    pub fn dead(&self, message: &Arc<Message>, at_ms: u64) {
        self.post(BusItem::Local(Signal::Dead(Dead { message: Arc::clone(message), at_ms })));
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
        let message = message(PENDING_BYTES_MAX / 4);
        let bus = bus(0);
        for _ in 0..6 {
            bus.dead(&message, 0);
        }
        assert_eq!(bus.overflowed(), 2);
        bus.handled(&Signal::Dead(Dead { message: Arc::clone(&message), at_ms: 0 }));
        bus.dead(&message, 0);
        assert_eq!(bus.overflowed(), 2);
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
        bus.handled(&Signal::Dead(Dead { message: Arc::clone(&message), at_ms: 0 }));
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
