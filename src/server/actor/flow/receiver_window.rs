//! The backpressure state that this node's threads share: a counter for each receiver, and the
//! monitors with their waiting publishers.
//!
//! `troupemq_core::backpressure` has the rules. `publish::backpressure` offers messages, and
//! `publish::monitor` reads the queues.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ahash::AHashMap;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, oneshot};
pub(crate) use troupemq_core::backpressure::fraction;
use troupemq_core::backpressure::{
    Decision, Demand, Failure, Monitor, Plan, Request, Sample, Status, Verdict, Window,
};

use crate::cluster::QueueReading;
use crate::mqtt::{GroupId, QoS};
use crate::routing::{ClientRoute, Matches, RouteState};

/// What this node has routed to a receiver since it last read its queue, and four flags.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage<'a>(pub(crate) &'a AtomicU32);

/// Longer names of receivers are cut in the log and the metrics.
pub(crate) const NAME_CHARS_MAX: usize = 200;

/// A `Monitor` exists for the receiver.
const MONITORED: u32 = 1 << 31;
/// The count alone does not admit a message: the queue is filling, or publishers are waiting.
const RESTRICTED: u32 = 1 << 30;
/// Some of the counted messages go through an outbox.
const VIA_OUTBOX: u32 = 1 << 29;
/// Some of the counted messages wait for the retention of a message.
const DELAYED: u32 = 1 << 28;
const USED: u32 = DELAYED - 1;

impl Usage<'_> {
    /// Whether a message may be routed without further checks.
    pub(crate) fn has_room(self, weight: u32, window: Window) -> bool {
        let word = self.0.load(Ordering::Relaxed);
        let room = window.unchecked(word & MONITORED != 0);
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

    pub(crate) fn mark_delayed(self) {
        self.0.fetch_or(DELAYED, Ordering::Relaxed);
    }

    pub(crate) fn take_delayed(self) -> bool {
        self.0.fetch_and(!DELAYED, Ordering::Relaxed) & DELAYED != 0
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
        let next = |word: u32| {
            Some((word & USED).saturating_sub(seen) | (word & (VIA_OUTBOX | DELAYED)) | flags)
        };
        let _ = self
            .0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, next);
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

/// Another receiver of a waiting message.
#[derive(Debug, Clone)]
pub(crate) struct Other {
    pub(crate) key: ReceiverKey,
    /// `None` for a shared subscription.
    pub(crate) route: Option<Arc<ClientRoute>>,
}

impl Other {
    fn exists(&self) -> bool {
        self.route
            .as_ref()
            .is_none_or(|route| route.state() != RouteState::default())
    }

    /// Whether a `Delayed` holds this handle, besides the full receiver. So a message that stops
    /// waiting takes no lock.
    fn has_waiting_message(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) > 1
    }
}

/// While these exist, a waiting message's full receivers count as delaying its other receivers.
pub(crate) type Delayed = Vec<Arc<Other>>;

/// What a message waits for.
#[derive(Debug)]
pub(crate) struct Wait {
    pub(crate) receiver: ReceiverKey,
    pub(crate) turn: Turn,
    /// Publishers with a lower number resume first.
    pub(crate) place: u64,
    /// The publisher may store here how many of its messages wait. The rest of its turn then goes to
    /// other publishers.
    pub(crate) backlog_len: Arc<AtomicUsize>,
    pub(crate) delayed: Delayed,
}

/// The other end of a `Wait`.
#[derive(Debug)]
struct Waiter {
    turn: oneshot::Sender<u32>,
    backlog_len: Arc<AtomicUsize>,
}

/// The waiting publishers that one reading checks for a closed connection.
const SWEEP_MAX: usize = 64;

/// A receiver whose queue is being read.
#[derive(Debug)]
struct Monitored {
    monitor: Monitor,
    /// Waiting publishers, by `Wait::place`.
    waiting: BTreeMap<u64, Waiter>,
    /// The place at which `forget_closed` continues.
    swept: u64,
    /// Other receivers of the waiting messages, each with its handle for `Delayed`.
    delayed: AHashMap<ReceiverKey, Arc<Other>>,
    /// Ends an idle pause of the task that reads the queue.
    wanted: Arc<Notify>,
}

impl Monitored {
    /// Removes publishers that no longer wait, from the next part of the list. Each one that is
    /// removed lets it check another.
    fn forget_closed(&mut self) {
        let open = self.waiting.range(self.swept..);
        let end = open
            .filter(|(_, it)| !it.turn.is_closed())
            .nth(SWEEP_MAX)
            .map(|(place, _)| *place);
        let part = self.swept..end.unwrap_or(u64::MAX);
        self.waiting
            .extract_if(part, |_, it| it.turn.is_closed())
            .for_each(drop);
        self.swept = end.unwrap_or(0);
    }

    /// Takes the publishers whose messages fill the turns of a decision. The last turn may have room
    /// for only one message.
    fn take_resumed(&mut self, decision: &Decision) -> Vec<Waiter> {
        let turn = decision.turn as usize;
        let mut room = (decision.resume as usize)
            .checked_sub(1)
            .map_or(0, |whole| whole * turn + 1);
        let mut resumed = Vec::new();
        while room > 0
            && let Some((_, waiter)) = self.waiting.pop_first()
        {
            if waiter.turn.is_closed() {
                continue;
            }
            room = room.saturating_sub(waiter.backlog_len.load(Ordering::Relaxed).min(turn));
            resumed.push(waiter);
        }
        resumed
    }

    fn flags(&self, window: Window) -> u32 {
        if self.monitor.is_filling(window) || !self.waiting.is_empty() {
            MONITORED | RESTRICTED
        } else {
            MONITORED
        }
    }
}

fn note_delayed(
    monitors: &mut AHashMap<ReceiverKey, Monitored>,
    full: impl Iterator<Item = ReceiverKey>,
    others: &[Other],
) -> Delayed {
    let mut delayed = Delayed::new();
    for key in full {
        let Some(receiver) = monitors.get_mut(&key) else {
            continue;
        };
        for other in others.iter().filter(|other| other.key != key) {
            delayed.push(Arc::clone(
                receiver
                    .delayed
                    .entry(other.key)
                    .or_insert_with(|| Arc::new(other.clone())),
            ));
        }
    }
    delayed
}

/// The windows of all receivers that this node publishes to.
#[derive(Debug, Default)]
pub(crate) struct ReceiverWindows {
    /// The number of live nodes, and when it was counted (monotonic ms).
    pub(crate) nodes: AtomicU32,
    pub(crate) counted_ms: AtomicU64,
    monitors: Mutex<AHashMap<ReceiverKey, Monitored>>,
    next_place: AtomicU64,
    /// The counters of shared subscriptions. Those of clients are in their routes.
    groups: RwLock<AHashMap<GroupId, Arc<AtomicU32>>>,
    /// The number of those that `prune_groups` last kept.
    kept_groups: AtomicUsize,
    /// The latest reading of each local connection's in-memory queue that was asked for one.
    pub(crate) readings: Mutex<AHashMap<u64, QueueReading>>,
    /// Requests to peers for a reading, by ticket.
    pub(crate) probes: Mutex<AHashMap<u64, oneshot::Sender<QueueReading>>>,
    pub(crate) next_probe: AtomicU64,
    /// Set once the node takes its peers' releases.
    pub(crate) listening: OnceLock<()>,
}

impl ReceiverWindows {
    pub(crate) fn window(&self) -> Window {
        Window::new(self.nodes.load(Ordering::Relaxed))
    }

    pub(crate) fn group(&self, group: &GroupId) -> Arc<AtomicU32> {
        self.existing_group(group)
            .unwrap_or_else(|| Arc::clone(self.groups.write().entry(group.clone()).or_default()))
    }

    pub(crate) fn existing_group(&self, group: &GroupId) -> Option<Arc<AtomicU32>> {
        self.groups.read().get(group).cloned()
    }

    pub(crate) fn remove_group(&self, group: &GroupId) {
        self.groups.write().remove(group);
    }

    /// Frees the counters that `remove_group` has missed: of a group that never got a queue, or whose
    /// end a snapshot skipped. It visits them only when their number has doubled.
    pub(crate) fn prune_groups(&self, exists: impl Fn(&GroupId) -> bool) {
        if self.groups.read().len() > 2 * self.kept_groups.load(Ordering::Relaxed) {
            let mut groups = self.groups.write();
            groups.retain(|group, _| exists(group));
            self.kept_groups.store(groups.len(), Ordering::Relaxed);
        }
    }

    pub(crate) fn status(&self, usage: Usage<'_>) -> Option<Status> {
        self.monitors
            .lock()
            .get(&usage.key())
            .map(|receiver| receiver.monitor.status())
    }

    /// Counts a message that was routed without an offer.
    pub(crate) fn count(&self, matches: &Matches, weight: u32) {
        for found in matches
            .clients
            .iter()
            .filter(|it| it.qos != QoS::AtMostOnce)
        {
            Usage(found.route.routed()).add(weight, false);
        }
        for found in matches.groups.iter().filter(|it| it.qos != QoS::AtMostOnce) {
            Usage(&self.group(&found.group)).add(weight, false);
        }
    }

    pub(crate) fn release(&self, usage: Usage<'_>, for_ms: u64) {
        if let Some(receiver) = self.monitors.lock().get_mut(&usage.key()) {
            receiver.monitor.on_peer_release(for_ms);
        }
    }

    /// Decides on one message, which `is_shared` if it has other receivers. `droppable` returns the
    /// receiver's state and the time, unless the message must reach the queue. Returns `None` if
    /// the receiver has no monitor.
    pub(crate) fn verdict(
        &self,
        usage: Usage<'_>,
        weight: u32,
        has_turn: bool,
        is_shared: bool,
        droppable: impl FnOnce() -> Option<(RouteState, u64)>,
    ) -> Option<Verdict> {
        let mut monitors = self.monitors.lock();
        let Monitored {
            monitor,
            waiting,
            wanted,
            ..
        } = monitors.get_mut(&usage.key())?;
        if is_shared {
            monitor.on_shared_message();
        }
        let verdict = monitor.on_message(
            weight,
            usage.used(),
            has_turn || waiting.is_empty(),
            self.window(),
            droppable,
        );
        if verdict == Verdict::Wait {
            wanted.notify_one();
        }
        Some(verdict)
    }

    /// Adds a receiver's monitor. If none existed, returns the signal that a reading is wanted, and
    /// the caller must start the task that reads the queue.
    pub(crate) fn start(&self, usage: Usage<'_>, monitor: Monitor) -> Option<Arc<Notify>> {
        let mut monitors = self.monitors.lock();
        if monitors.contains_key(&usage.key()) {
            return None;
        }
        let wanted = Arc::new(Notify::new());
        let receiver = Monitored {
            monitor,
            waiting: BTreeMap::new(),
            swept: 0,
            delayed: AHashMap::new(),
            wanted: Arc::clone(&wanted),
        };
        usage.update(0, receiver.flags(self.window()));
        monitors.insert(usage.key(), receiver);
        Some(wanted)
    }

    /// Clears the counter of a receiver that has no monitor, by `seen`, and lifts its restriction.
    pub(crate) fn relax(&self, usage: Usage<'_>, seen: u32) {
        if !self.monitors.lock().contains_key(&usage.key()) {
            usage.update(seen, 0);
        }
    }

    /// Queues a publisher for its turn at one of the `full` receivers. Each of those uses its wait allowance
    /// while one of the `others` has room.
    pub(crate) fn wait(
        &self,
        usage: Usage<'_>,
        full: impl Iterator<Item = ReceiverKey>,
        others: &[Other],
    ) -> Wait {
        let mut monitors = self.monitors.lock();
        let (sender, turn) = oneshot::channel();
        let place = self.next_place.fetch_add(1, Ordering::Relaxed);
        let backlog_len = Arc::new(AtomicUsize::new(usize::MAX));
        if let Some(receiver) = monitors.get_mut(&usage.key()) {
            receiver.waiting.insert(
                place,
                Waiter {
                    turn: sender,
                    backlog_len: Arc::clone(&backlog_len),
                },
            );
            receiver.wanted.notify_one();
            usage.restrict();
        }
        let delayed = note_delayed(&mut monitors, full, others);
        Wait {
            receiver: usage.key(),
            turn,
            place,
            backlog_len,
            delayed,
        }
    }

    /// Like `wait`, for a message that waits behind one that is already queued at `full`.
    pub(crate) fn delay(&self, full: ReceiverKey, others: &[Other]) -> Delayed {
        note_delayed(&mut self.monitors.lock(), std::iter::once(full), others)
    }

    /// Gives a publisher the place of its last wait, whose turn found no room. More publishers are
    /// resumed than fit if their threads are slow to take the turns.
    pub(crate) fn keep_place(&self, wait: &mut Wait, place: u64) {
        if let Some(receiver) = self.monitors.lock().get_mut(&wait.receiver)
            && let Some(waiter) = receiver.waiting.remove(&wait.place)
        {
            receiver.waiting.insert(place, waiter);
        }
        wait.place = place;
    }

    /// Begins a reading. Like `failure` and `record`, it returns `None` if the receiver has no
    /// monitor.
    pub(crate) fn plan(&self, usage: Usage<'_>, request: Request) -> Option<Plan> {
        self.monitors
            .lock()
            .get_mut(&usage.key())
            .map(|receiver| receiver.monitor.plan(request))
    }

    pub(crate) fn failure(&self, usage: Usage<'_>, now: Duration) -> Option<Failure> {
        self.monitors
            .lock()
            .get(&usage.key())
            .map(|receiver| receiver.monitor.on_failure(now))
    }

    /// Passes a sample to the monitor, updates the counter, and resumes publishers as the monitor
    /// decides.
    pub(crate) fn record(&self, usage: Usage<'_>, sample: Sample) -> Option<Decision> {
        let mut monitors = self.monitors.lock();
        let window = self.window();
        let wants_more = |other: &Other| {
            monitors
                .get(&other.key)
                .is_none_or(|other| other.monitor.wants_more(window))
        };
        let mut others = monitors.get(&usage.key())?.delayed.values();
        let delays_others =
            others.any(|other| other.has_waiting_message() && wants_more(other) && other.exists());

        let receiver = monitors.get_mut(&usage.key())?;
        receiver.forget_closed();
        receiver
            .delayed
            .retain(|_, other| other.has_waiting_message());
        let seen = sample.plan.request.seen;
        let waiting = u32::try_from(receiver.waiting.len()).unwrap_or(u32::MAX);
        let demand = Demand {
            used: usage.used().saturating_sub(seen),
            waiting,
            delays_others,
        };
        let decision = receiver.monitor.on_sample(sample, demand, window);

        if decision.stops() {
            monitors.remove(&usage.key());
            usage.update(seen, 0);
        } else {
            let resumed = receiver.take_resumed(&decision);
            usage.update(seen, receiver.flags(window));
            for publisher in resumed {
                let _ = publisher.turn.send(decision.turn);
            }
        }
        Some(decision)
    }

    /// Removes the monitor of a receiver that is no longer connected, and resumes its publishers.
    pub(crate) fn stop(&self, usage: Usage<'_>) {
        let mut monitors = self.monitors.lock();
        usage.update(USED, 0);
        monitors.remove(&usage.key());
    }
}

#[cfg(test)]
#[path = "receiver_window_test.rs"]
mod tests;
