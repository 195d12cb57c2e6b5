//! Limits how much this node routes to one receiver before it looks at that receiver's queue again.
//!
//! Sizes are fractions of a queue, in units of `1 / FULL`, so that one number covers the limit in
//! messages and the limit in bytes. Each node may have a *window* of messages on their way to a
//! queue, and fills the queue only up to a *ceiling* that leaves room for the other nodes' windows.
//! So a queue does not overflow, however many publishers there are and however late a node's view is.
//!
//! `publish::backpressure` applies these rules and reads the queues.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use ahash::AHashMap;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, oneshot};

use crate::cluster::QueueReading;
use crate::mqtt::GroupId;

/// The size of a full queue.
pub(crate) const FULL: u32 = 1 << 20;
/// Publishers fill a queue to this size. The rest is for Wills and add-on messages, which cannot wait.
const USABLE: u32 = FULL / 4 * 3;
/// The fewest messages that a publisher may send in its turn, so that its writes are batched.
const TURN_MIN: u32 = 8;

/// A receiver that finishes no message for this long no longer holds up publishers.
const STALLED_MS: u64 = 2_000;
/// A receiver that finishes fewer than `SLOW_MESSAGES` in `SLOW_PERIOD_MS` does not hold up
/// messages that have other receivers.
const SLOW_PERIOD_MS: u64 = 500;
const SLOW_MESSAGES: u32 = 10;

/// The size of `part` relative to `limit`, at most `FULL`.
pub(crate) fn fraction(part: u64, limit: u64) -> u32 {
    let units = match part.checked_mul(FULL.into()) {
        Some(scaled) => scaled / limit.max(1),
        None => part / (limit / u64::from(FULL)).max(1),
    };
    u32::try_from(units).unwrap_or(FULL).min(FULL)
}

/// The window and the ceiling for a cluster of a given size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) window: u32,
    ceiling: u32,
}

impl Limits {
    pub(crate) fn new(nodes: u32) -> Self {
        let nodes = nodes.clamp(1, 1024);
        let window = USABLE / (nodes + 1);
        Self { window, ceiling: USABLE - window * (nodes - 1) }
    }

    /// The largest fill at which a whole window still fits.
    pub(crate) fn relaxed(self) -> u32 {
        self.ceiling - self.window
    }

    fn allowance(self, fill: u32) -> u32 {
        self.ceiling.saturating_sub(fill).min(self.window)
    }

    /// Whether a message of `weight` may follow `used` into a queue with this `fill`. A message that
    /// is larger than the window goes alone.
    fn admits(self, fill: u32, used: u32, weight: u32) -> bool {
        let allowance = self.allowance(fill);
        used + weight <= allowance || (used == 0 && allowance > 0 && fill + weight <= FULL)
    }
}

/// What this node has routed to a receiver since it last read its queue, and three flags.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage<'a>(pub(crate) &'a AtomicU32);

/// A `Monitor` exists for the receiver.
const MONITORED: u32 = 1 << 31;
/// The count alone does not admit a message: the queue is filling, or publishers are waiting.
const RESTRICTED: u32 = 1 << 30;
/// Some of the counted messages go through an outbox.
const VIA_OUTBOX: u32 = 1 << 29;
const USED: u32 = VIA_OUTBOX - 1;

impl Usage<'_> {
    /// Whether a message may be routed without further checks. Past half of the window, a monitor
    /// must be reading the queue.
    pub(crate) fn has_room(self, weight: u32, limits: Limits) -> bool {
        let word = self.0.load(Ordering::Relaxed);
        let room = if word & MONITORED == 0 { limits.window / 2 } else { limits.window };
        word & RESTRICTED == 0 && (word & USED) + weight <= room
    }

    pub(crate) fn add(self, weight: u32, via_outbox: bool) {
        // A stalled receiver gets messages without limit, and the count must not reach the flags.
        if self.used() < USED / 2 {
            self.0.fetch_add(weight, Ordering::Relaxed);
        }
        if via_outbox {
            self.0.fetch_or(VIA_OUTBOX, Ordering::Relaxed);
        }
    }

    pub(crate) fn used(self) -> u32 {
        self.0.load(Ordering::Relaxed) & USED
    }

    /// Returns the count, and whether any of it goes through an outbox.
    pub(crate) fn begin_reading(self) -> (u32, bool) {
        let word = self.0.fetch_and(!VIA_OUTBOX, Ordering::Relaxed);
        (word & USED, word & VIA_OUTBOX != 0)
    }

    /// Makes the next message check the queue, which may have filled while it was not counted.
    pub(crate) fn restrict(self) {
        self.0.fetch_or(RESTRICTED, Ordering::Relaxed);
    }

    /// Subtracts `seen`, and replaces the flags that the monitor owns.
    fn update(self, seen: u32, flags: u32) {
        let next = |word: u32| Some((word & USED).saturating_sub(seen) | (word & VIA_OUTBOX) | flags);
        let _ = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next);
    }

    /// Identifies the receiver for as long as a monitor keeps the counter alive.
    fn key(self) -> usize {
        std::ptr::from_ref(self.0).addr()
    }
}

/// How fast a receiver empties its queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Pace {
    #[default]
    Normal,
    Slow,
    Stalled,
}

/// Derives a receiver's pace from successive readings of its queue.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) pace: Pace,
    last: Option<u64>,
    idle_ms: u64,
    period_ms: u64,
    finished: u64,
}

impl Progress {
    /// Takes a reading after `waited_ms`. Returns true if the receiver finished a message.
    pub(crate) fn observe(&mut self, reading: QueueReading, waited_ms: u64) -> bool {
        let finished = self.last.replace(reading.position).map_or(0, |last| reading.position.saturating_sub(last));
        self.finished += finished;
        self.period_ms += waited_ms;
        self.idle_ms = if finished > 0 { 0 } else { self.idle_ms + waited_ms };
        // A queue that is full with few messages holds large ones, which take longer.
        let is_enough = self.finished >= u64::from((reading.messages / 8).clamp(1, SLOW_MESSAGES));
        if is_enough || reading.messages == 0 {
            *self = Self { last: self.last, ..Self::default() };
        } else if self.idle_ms >= STALLED_MS {
            self.pace = Pace::Stalled;
        } else if self.period_ms >= SLOW_PERIOD_MS || self.pace == Pace::Stalled {
            (self.pace, self.period_ms, self.finished) = (Pace::Slow, 0, 0);
        }
        finished > 0
    }
}

/// The state of a receiver whose queue is being read.
#[derive(Debug)]
struct Monitor {
    fill: u32,
    pace: Pace,
    /// Waiting publishers, oldest first. Each gets the number of messages that it may send.
    waiting: VecDeque<oneshot::Sender<u32>>,
    wanted: Arc<Notify>,
}

/// The answer for one message and one receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Admit,
    Wait,
    /// Wait, unless the message has other receivers.
    WaitIfAlone,
    /// The receiver is stalled, and may lose the message.
    Ignore,
}

/// What a monitor's task does after a reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    Stop,
    /// Publishers are waiting, or were just resumed.
    Soon,
    Later,
}

/// The windows of all receivers that this node publishes to.
#[derive(Debug, Default)]
pub(crate) struct ReceiverWindows {
    /// The number of live nodes, and when it was counted (monotonic ms).
    pub(crate) nodes: AtomicU32,
    pub(crate) counted_ms: AtomicU64,
    monitors: Mutex<AHashMap<usize, Monitor>>,
    /// The counters of shared subscriptions. Those of clients are in their routes.
    groups: RwLock<AHashMap<GroupId, Arc<AtomicU32>>>,
    /// The latest reading of each local connection's in-memory queue that was asked for one.
    pub(crate) readings: Mutex<AHashMap<u64, QueueReading>>,
    /// Requests to peers for a reading, by ticket.
    pub(crate) probes: Mutex<AHashMap<u64, oneshot::Sender<QueueReading>>>,
    pub(crate) next_probe: AtomicU64,
}

impl ReceiverWindows {
    pub(crate) fn limits(&self) -> Limits {
        Limits::new(self.nodes.load(Ordering::Relaxed))
    }

    pub(crate) fn group(&self, group: &GroupId) -> Arc<AtomicU32> {
        if let Some(counter) = self.groups.read().get(group) {
            return Arc::clone(counter);
        }
        Arc::clone(self.groups.write().entry(group.clone()).or_default())
    }

    pub(crate) fn remove_group(&self, group: &GroupId) {
        self.groups.write().remove(group);
    }

    /// Decides on one message. Returns `None` if the receiver has no monitor.
    pub(crate) fn verdict(&self, usage: Usage<'_>, weight: u32, has_turn: bool) -> Option<Verdict> {
        let monitors = self.monitors.lock();
        let monitor = monitors.get(&usage.key())?;
        let is_next = has_turn || monitor.waiting.is_empty();
        Some(match monitor.pace {
            Pace::Stalled => Verdict::Ignore,
            _ if is_next && self.limits().admits(monitor.fill, usage.used(), weight) => Verdict::Admit,
            Pace::Slow => Verdict::WaitIfAlone,
            Pace::Normal => {
                monitor.wanted.notify_one();
                Verdict::Wait
            }
        })
    }

    /// Adds a monitor for a queue that is at most this full. If none existed, returns the signal that
    /// a reading is wanted, and the caller must start the task that reads the queue.
    pub(crate) fn start(&self, usage: Usage<'_>, fill: u32) -> Option<Arc<Notify>> {
        let mut monitors = self.monitors.lock();
        if monitors.contains_key(&usage.key()) {
            return None;
        }
        let wanted = Arc::new(Notify::new());
        let monitor = Monitor { fill, pace: Pace::Normal, waiting: VecDeque::new(), wanted: Arc::clone(&wanted) };
        usage.update(0, self.flags(&monitor));
        monitors.insert(usage.key(), monitor);
        Some(wanted)
    }

    /// Clears the counter of a receiver that has no monitor, by `seen`, and lifts its restriction.
    pub(crate) fn relax(&self, usage: Usage<'_>, seen: u32) {
        if !self.monitors.lock().contains_key(&usage.key()) {
            usage.update(seen, 0);
        }
    }

    /// Queues a publisher for its turn. The channel closes if there is nothing to wait for.
    pub(crate) fn wait(&self, usage: Usage<'_>) -> oneshot::Receiver<u32> {
        let (sender, turn) = oneshot::channel();
        if let Some(monitor) = self.monitors.lock().get_mut(&usage.key()) {
            monitor.waiting.push_back(sender);
            monitor.wanted.notify_one();
            usage.restrict();
        }
        turn
    }

    /// Records a reading that includes `seen` of the counted messages, and resumes as many
    /// publishers as fit. `unit` is the weight of a small message.
    pub(crate) fn record(&self, usage: Usage<'_>, seen: u32, (fill, pace): (u32, Pace), unit: u32) -> Next {
        let mut monitors = self.monitors.lock();
        let Some(monitor) = monitors.get_mut(&usage.key()) else { return Next::Stop };
        let (limits, used) = (self.limits(), usage.used().saturating_sub(seen));
        let has_slowed = std::mem::replace(&mut monitor.pace, pace) != pace && pace != Pace::Normal;
        monitor.fill = fill;
        monitor.waiting.retain(|waiting| !waiting.is_closed());
        if monitor.waiting.is_empty() && fill <= limits.relaxed() && used <= limits.window / 2 {
            monitors.remove(&usage.key());
            usage.update(seen, 0);
            return Next::Stop;
        }
        let next = if monitor.waiting.is_empty() && fill > limits.relaxed() { Next::Later } else { Next::Soon };
        let waiting = u32::try_from(monitor.waiting.len()).unwrap_or(u32::MAX);
        let (count, turn) = if has_slowed || pace == Pace::Stalled {
            (waiting, TURN_MIN)
        } else if limits.admits(fill, used, unit) {
            let room = (limits.allowance(fill).saturating_sub(used) / unit.max(1)).max(1);
            let turn = (room / waiting.max(1)).max(TURN_MIN);
            (room.div_ceil(turn).min(waiting), turn)
        } else {
            (0, 0)
        };
        let resumed: Vec<_> = monitor.waiting.drain(..count as usize).collect();
        usage.update(seen, self.flags(monitor));
        for publisher in resumed {
            let _ = publisher.send(turn);
        }
        next
    }

    /// Removes the monitor of a receiver that is no longer connected, and resumes its publishers.
    pub(crate) fn stop(&self, usage: Usage<'_>) {
        let mut monitors = self.monitors.lock();
        usage.update(USED, 0);
        monitors.remove(&usage.key());
    }

    fn flags(&self, monitor: &Monitor) -> u32 {
        let is_restricted = monitor.fill > self.limits().relaxed() || !monitor.waiting.is_empty();
        if is_restricted { MONITORED | RESTRICTED } else { MONITORED }
    }
}

#[cfg(test)]
#[path = "receiver_window_test.rs"]
mod tests;
