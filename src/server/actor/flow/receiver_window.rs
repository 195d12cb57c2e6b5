//! Limits how much this node routes to one receiver before it looks at that receiver's queue again.
//!
//! Sizes are fractions of a queue, in units of `1 / FULL`, so that one number covers the limit in
//! messages and the limit in bytes. Each node may have a *window* of messages on their way to a
//! queue, and fills the queue only up to a *ceiling* that leaves room for the other nodes' windows.
//! So a queue does not overflow, however many publishers there are and however late a node's view is.
//!
//! `publish::backpressure` applies these rules, and `publish::monitor` reads the queues.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use ahash::AHashMap;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, oneshot};

use super::overflow::{Occupancy, Overflow};
use super::pace::{Grace, Pace};
use crate::cluster::QueueReading;
use crate::mqtt::GroupId;
use crate::routing::{ClientRoute, RouteState};

/// The size of a full queue.
pub(crate) const FULL: u32 = 1 << 20;
/// Publishers fill a queue to this size. The rest is for Wills and add-on messages, which cannot wait.
const USABLE: u32 = FULL / 4 * 3;
/// The fewest messages that a publisher may send in its turn, so that its writes are batched.
const TURN_MIN: u32 = 8;
/// A full receiver is reported once publishers have waited for it for this long.
const HELD_MS: u64 = 500;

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

    pub(crate) fn key(self) -> ReceiverKey {
        ReceiverKey(std::ptr::from_ref(self.0).addr())
    }
}

/// Identifies a receiver for as long as a monitor keeps its counter alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct ReceiverKey(usize);

/// Resolves when the publisher should try again, with the number of messages that it may send ahead
/// of other waiting publishers. The channel closes if there is nothing to wait for.
pub(crate) type Turn = oneshot::Receiver<u32>;

/// Another receiver of a waiting message, with its route if it is a client.
pub(crate) type Other = (ReceiverKey, Option<Arc<ClientRoute>>);

/// While these exist, a waiting message's full receivers count as delaying its other receivers.
pub(crate) type Delayed = Vec<Arc<Other>>;

/// What a message waits for.
#[derive(Debug)]
pub(crate) struct Wait {
    pub(crate) receiver: ReceiverKey,
    pub(crate) turn: Turn,
    pub(crate) delayed: Delayed,
}

/// The state of a receiver whose queue is being read.
#[derive(Debug, Default)]
struct Monitor {
    fill: u32,
    pace: Pace,
    grace: Grace,
    overflow: Overflow,
    /// Waiting publishers, oldest first. Each gets the number of messages that it may send.
    waiting: VecDeque<oneshot::Sender<u32>>,
    /// The weight of the last message that had to wait.
    waiting_weight: u32,
    /// Other receivers of the waiting messages, each with its handle for `Delayed`.
    delayed: AHashMap<ReceiverKey, Arc<Other>>,
    /// Rises while publishers wait for the full queue, and falls otherwise.
    held_ms: u64,
    held_publishers: u32,
    wanted: Arc<Notify>,
}

impl Monitor {
    fn is_released(&self) -> bool {
        self.pace == Pace::Stalled || self.grace.is_released()
    }

    /// Whether the queue is above two thirds of the ceiling, which is half of its limit on a single node.
    fn is_full(&self, limits: Limits) -> bool {
        self.fill > limits.ceiling / 3 * 2 || self.fill + self.waiting_weight > FULL
    }
}

/// A reading of a queue.
#[derive(Debug)]
pub(crate) struct Sample {
    /// The part of the count that the reading includes.
    pub(crate) seen: u32,
    pub(crate) fill: u32,
    pub(crate) pace: Pace,
    /// The time since the reading before.
    pub(crate) elapsed_ms: u64,
    pub(crate) uses_grace: bool,
    /// Set for a released receiver whose queue discards new messages.
    pub(crate) occupancy: Option<Occupancy>,
}

/// A monitored receiver at its last reading.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Status {
    pub(crate) fill: u32,
    /// No publisher waits for the receiver, however full it is.
    pub(crate) is_released: bool,
    /// This node drops what does not fit.
    pub(crate) is_overflowing: bool,
    /// What is left of a release for a used grace.
    pub(crate) release_ms: u64,
    /// The waiting publishers, unless the wait is brief.
    pub(crate) held_publishers: u32,
}

/// The answer for one message and one receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Admit,
    Wait,
    /// Wait, unless the message has other receivers.
    WaitIfAlone,
    /// The receiver is stalled or released, and may lose the message.
    Ignore,
    /// Like `Ignore`, and this node drops the message.
    Drop,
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
    monitors: Mutex<AHashMap<ReceiverKey, Monitor>>,
    /// The counters of shared subscriptions. Those of clients are in their routes.
    groups: RwLock<AHashMap<GroupId, Arc<AtomicU32>>>,
    /// The latest reading of each local connection's in-memory queue that was asked for one.
    pub(crate) readings: Mutex<AHashMap<u64, QueueReading>>,
    /// Requests to peers for a reading, by ticket.
    pub(crate) probes: Mutex<AHashMap<u64, oneshot::Sender<QueueReading>>>,
    pub(crate) next_probe: AtomicU64,
    /// Set once the node takes its peers' releases.
    pub(crate) listening: OnceLock<()>,
}

impl ReceiverWindows {
    pub(crate) fn limits(&self) -> Limits {
        Limits::new(self.nodes.load(Ordering::Relaxed))
    }

    pub(crate) fn group(&self, group: &GroupId) -> Arc<AtomicU32> {
        self.existing_group(group).unwrap_or_else(|| Arc::clone(self.groups.write().entry(group.clone()).or_default()))
    }

    pub(crate) fn existing_group(&self, group: &GroupId) -> Option<Arc<AtomicU32>> {
        self.groups.read().get(group).cloned()
    }

    pub(crate) fn remove_group(&self, group: &GroupId) {
        self.groups.write().remove(group);
    }

    pub(crate) fn status(&self, usage: Usage<'_>) -> Option<Status> {
        let status = |it: &Monitor| Status {
            fill: it.fill,
            is_released: it.is_released(),
            is_overflowing: it.overflow.is_active(),
            release_ms: it.grace.release_ms(),
            held_publishers: it.held_publishers,
        };
        self.monitors.lock().get(&usage.key()).map(status)
    }

    pub(crate) fn release(&self, usage: Usage<'_>, for_ms: u64) {
        if let Some(monitor) = self.monitors.lock().get_mut(&usage.key()) {
            monitor.grace.release(for_ms);
        }
    }

    /// Decides on one message, which `is_shared` if it has other receivers. `droppable` returns the receiver's state
    /// and the time, unless the message must reach the queue. Returns `None` if the receiver has no monitor.
    pub(crate) fn verdict(
        &self,
        usage: Usage<'_>,
        weight: u32,
        has_turn: bool,
        is_shared: bool,
        droppable: impl FnOnce() -> Option<(RouteState, u64)>,
    ) -> Option<Verdict> {
        let mut monitors = self.monitors.lock();
        let monitor = monitors.get_mut(&usage.key())?;
        if is_shared {
            monitor.grace.on_shared_message();
        }
        if monitor.is_released() {
            let is_dropped = droppable().is_some_and(|(owner, now_ms)| monitor.overflow.drops(owner, now_ms));
            return Some(if is_dropped { Verdict::Drop } else { Verdict::Ignore });
        }
        let is_next = has_turn || monitor.waiting.is_empty();
        Some(match monitor.pace {
            _ if is_next && self.limits().admits(monitor.fill, usage.used(), weight) => Verdict::Admit,
            Pace::Slow => Verdict::WaitIfAlone,
            Pace::Normal | Pace::Stalled => {
                monitor.waiting_weight = weight;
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
        let grace = if fill > FULL - FULL / 64 { Grace::after_overflow() } else { Grace::default() };
        let monitor = Monitor { fill, grace, wanted: Arc::clone(&wanted), ..Monitor::default() };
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

    /// Queues a publisher for its turn at one of the `full` receivers. Each of those uses its grace while
    /// one of the `others` has room.
    pub(crate) fn wait(&self, usage: Usage<'_>, full: impl Iterator<Item = ReceiverKey>, others: &[Other]) -> Wait {
        let (mut monitors, (sender, turn), mut delayed) = (self.monitors.lock(), oneshot::channel(), Delayed::new());
        if let Some(monitor) = monitors.get_mut(&usage.key()) {
            monitor.waiting.push_back(sender);
            monitor.wanted.notify_one();
            usage.restrict();
        }
        for key in full {
            let Some(monitor) = monitors.get_mut(&key) else { continue };
            let others = others.iter().filter(|other| other.0 != key);
            delayed.extend(
                others.map(|other| Arc::clone(monitor.delayed.entry(other.0).or_insert_with(|| Arc::new(other.clone())))),
            );
        }
        Wait { receiver: usage.key(), turn, delayed }
    }

    /// Records a reading, and resumes as many publishers as fit. `unit` is the weight of a small message.
    pub(crate) fn record(
        &self,
        usage: Usage<'_>,
        Sample { seen, fill, pace, elapsed_ms, uses_grace, occupancy }: Sample,
        unit: u32,
    ) -> Next {
        let (mut monitors, limits) = (self.monitors.lock(), self.limits());
        let has_room = |key| monitors.get(key).is_none_or(|other| !other.is_released() && !other.is_full(limits));
        let exists = |other: &Other| other.1.as_ref().is_none_or(|route| route.state() != RouteState::default());
        let mut delayed = monitors.get(&usage.key()).into_iter().flat_map(|monitor| &monitor.delayed);
        let delays_others = delayed.any(|(key, handle)| Arc::strong_count(handle) > 1 && has_room(key) && exists(handle));
        let Some(monitor) = monitors.get_mut(&usage.key()) else { return Next::Stop };
        let used = usage.used().saturating_sub(seen);
        let has_slowed = std::mem::replace(&mut monitor.pace, pace) != pace && pace != Pace::Normal;
        monitor.fill = fill;
        monitor.overflow.record(occupancy, elapsed_ms);
        monitor.waiting.retain(|waiting| !waiting.is_closed());
        monitor.delayed.retain(|_, handle| Arc::strong_count(handle) > 1);
        let (waiting, is_full) = (u32::try_from(monitor.waiting.len()).unwrap_or(u32::MAX), monitor.is_full(limits));
        if is_full {
            monitor.grace.on_full(elapsed_ms, delays_others && uses_grace);
        } else {
            monitor.grace.on_half_empty(elapsed_ms, FULL / unit.max(1));
        }
        let is_holding = is_full && (waiting > 0 || delays_others);
        monitor.held_ms =
            if is_holding { (monitor.held_ms + elapsed_ms).min(2 * HELD_MS) } else { monitor.held_ms.saturating_sub(elapsed_ms) };
        monitor.held_publishers = if monitor.held_ms < HELD_MS || monitor.is_released() { 0 } else { waiting.max(1) };
        if waiting == 0 && fill <= limits.relaxed() && used <= limits.window / 2 && monitor.grace.is_unused() {
            monitors.remove(&usage.key());
            usage.update(seen, 0);
            return Next::Stop;
        }
        let next =
            if waiting == 0 && (fill > limits.relaxed() || seen + used < limits.window / 8) { Next::Later } else { Next::Soon };
        let (count, turn) = if has_slowed || monitor.is_released() {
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
