//! A connection's in-memory queue within its byte limits.
//!
//! A message is counted from its arrival until it is written to the socket. After that only its
//! packet identifier remains in memory.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytestring::ByteString;

use crate::actor::mailbox::transport::SHARED_BYTES_MIN;
use crate::actor::memory::buffers::scale::BATCH_BYTES;
use crate::actor::memory::state::usage::{Backlog, Memory, NEARLY_FULL_PERCENT};
use crate::mqtt::{Delivery, Message, Origin, QoS};
use crate::queue::byte_limits::Usage;
use crate::queue::{ClientQueue, End, Pop, Push, QueueLimits};
use crate::session::LazyBox;
use crate::signal::namespace::{Namespace, is_in_namespace};
use crate::signal::shortage::Shortage;
use crate::signal::{DropCause, DropReason};
use crate::telemetry::RateLimited;

use crate::actor::worker::fetch::RELOADED_BYTES_MIN;
use crate::actor::worker::hub::Local;

/// A receiver is stalled after this many ticks without progress.
const STALLED_TICKS: u8 = 2;
/// A receiver gets no more excess for bursts after this many, which is 10 s as for stored queues.
const BURST_IDLE_TICKS: u8 = 20;
/// Shedding pauses while the signal bus is fuller than this, so that every drop can be reported.
const SHED_SIGNALS_MAX: f64 = 0.25;

static NEARLY_FULL: RateLimited = RateLimited::new(Duration::from_secs(10));

/// The state of a queue's receiver.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Receiving {
    /// The socket takes another batch now.
    pub(crate) is_ready: bool,
    /// Unfinished QoS 1 and 2 deliveries, and their limit.
    pub(crate) in_flight: usize,
    pub(crate) window: usize,
}

#[derive(Debug, Default)]
pub(crate) struct MemoryQueue {
    queue: ClientQueue,
    waiting_bytes: usize,
    /// What the QoS 1 and 2 messages, waiting or unwritten, count towards the queue's limit.
    weight: usize,
    /// Ticks since the receiver last made progress.
    idle_ticks: u8,
    /// The number of messages that do not count towards `max_queue_size`, because of a burst. Each
    /// message that leaves the queue takes one.
    exempt: u32,
    behind: LazyBox<Behind>,
}

/// State that only a queue with large messages or a backlog needs.
#[derive(Debug, Default)]
struct Behind {
    /// Messages that were handed to the client actor and may still be in its write buffer.
    unwritten: Vec<Arc<Message>>,
    unwritten_bytes: usize,
    unwritten_weight: usize,
    /// The queue's entry in the node's list.
    listed: Option<Arc<Backlog>>,
}

impl MemoryQueue {
    pub(crate) fn queue(&self) -> &ClientQueue {
        &self.queue
    }

    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// Queues a delivery within all limits, and passes each message that is lost to `dropped`.
    /// Returns whether the delivery was accepted.
    pub(crate) fn push(
        &mut self,
        local: &Local,
        (delivery, retained): (Box<Delivery>, bool),
        receiving: Receiving,
        dropped: impl Fn(&Delivery, DropReason, Option<DropCause>),
    ) -> bool {
        let size = delivery.message.memory_bytes();
        if !self.make_room(local, &delivery, size, receiving, &dropped) {
            drop_for_bytes(&delivery, &dropped);
            return false;
        }
        let qos0_before = self.queue.qos0_bytes();
        self.add(local, &delivery, size);
        let in_flight = u32::try_from(receiving.in_flight).unwrap_or(u32::MAX);
        let limits = self.limits_for(local, (&delivery, retained), in_flight);
        let outcome = self.queue.push(delivery, retained, in_flight, &limits);
        self.count_qos0(local, qos0_before);
        let Push::Dropped {
            delivery,
            reason,
            pushed_accepted,
        } = outcome
        else {
            return true;
        };
        self.remove(local, &delivery);
        dropped(&delivery, reason, None);
        pushed_accepted
    }

    /// The limits for a delivery. If a message of a burst finds the queue full, it does not count.
    /// The first one also exempts those before it, so that published messages still have room.
    fn limits_for(
        &mut self,
        local: &Local,
        (delivery, retained): (&Delivery, bool),
        in_flight: u32,
    ) -> QueueLimits {
        let mut limits = local.node().settings.queue;
        limits.qos0_bytes_max = limits
            .qos0_bytes_max
            .saturating_add(local.node().memory().buffers.displaced_bytes());
        if local.node().resources().has_unlimited_queues {
            limits.max_queue_size = u32::MAX;
            return limits;
        }
        let counted = u32::try_from(self.queue.counted_len())
            .unwrap_or(u32::MAX)
            .saturating_add(in_flight);
        self.exempt = self.exempt.min(counted);
        if (counted >= limits.max_queue_size || self.exempt > 0)
            && delivery.qos != QoS::AtMostOnce
            && !retained
            && self.idle_ticks < BURST_IDLE_TICKS
            && is_burst(local, &delivery.message)
        {
            self.exempt = if self.exempt == 0 {
                counted
            } else {
                self.exempt
            }
            .saturating_add(1);
            limits.max_queue_size = u32::MAX;
            self.queue.keep_through_next();
        }
        limits.max_queue_size = limits.max_queue_size.saturating_add(self.exempt);
        limits
    }

    pub(crate) fn exempt(&self) -> u32 {
        self.exempt
    }

    /// Whether the byte limits admit the delivery, after `discard-oldest` has been applied.
    fn make_room(
        &mut self,
        local: &Local,
        delivery: &Delivery,
        size: usize,
        receiving: Receiving,
        dropped: &impl Fn(&Delivery, DropReason, Option<DropCause>),
    ) -> bool {
        let node = local.node();
        let memory = node.memory();
        let is_qos0 = delivery.qos == QoS::AtMostOnce;
        if is_qos0 {
            // A message that leaves at once is exempt, so slow readers do not affect fast ones.
            let waits = !receiving.is_ready || self.queue.qos0_bytes() >= BATCH_BYTES;
            // So is one that the socket would take if it were not limited.
            if waits
                && self.queue.qos0_bytes() >= memory.buffers.displaced_bytes()
                && node.qos0_bytes.load(Ordering::Relaxed) >= node.settings.qos0_total_bytes_max
            {
                return false;
            }
        }
        let has_quota =
            is_qos0 || receiving.in_flight + self.queue.counted_len() < receiving.window;
        let leaves_at_once = receiving.is_ready
            && has_quota
            && self.waiting_bytes < BATCH_BYTES.min(memory.buffers.send_bytes());
        let node_bytes = memory.queued_bytes();
        let limits = memory.fitted_limits();
        let usage = Usage {
            waiting: self.waiting_bytes,
            node: node_bytes,
            is_stalled: self.is_stalled(),
            leaves_at_once,
            is_shared: node_bytes >= limits.node && local.ledger.is_held(memory, &delivery.message),
        };
        let mut to_free =
            if limits.node_admits(&usage, size) && (leaves_at_once || self.has_guarantee(memory)) {
                0
            } else {
                size
            };
        if is_qos0 {
            return to_free == 0;
        }
        // Older messages are not discarded for one that would still not fit.
        let may_discard = node.settings.queue.discard_oldest
            && self.waiting_bytes - self.qos0_waiting() >= to_free;
        while to_free > 0 || !memory.limits.queue_admits(self.weight, size) {
            let oldest = if may_discard {
                self.take(local, QoS::AtLeastOnce, End::Oldest)
            } else {
                None
            };
            let Some(oldest) = oldest else { return false };
            to_free = to_free.saturating_sub(oldest.message.memory_bytes());
            drop_for_bytes(&oldest, dropped);
        }
        true
    }

    /// Takes the next delivery for the client actor. See [`ClientQueue::pop_where`].
    pub(crate) fn pop(
        &mut self,
        local: &Local,
        quota: usize,
        now_ms: u64,
        may_go: impl Fn(u64, &Delivery) -> bool,
    ) -> Pop {
        let qos0_before = self.queue.qos0_bytes();
        let pop = self.queue.pop_where(quota, now_ms, may_go);
        match &pop {
            Pop::Deliver(delivery) => {
                // QoS 0 keeps flowing to a client that has stopped acknowledging.
                if delivery.qos != QoS::AtMostOnce || self.queue.counted_len() == 0 {
                    self.idle_ticks = 0;
                }
                self.exempt = self
                    .exempt
                    .saturating_sub(u32::from(delivery.qos != QoS::AtMostOnce));
                self.hold(local, &delivery.message, delivery.qos != QoS::AtMostOnce);
                self.remove(local, delivery);
            }
            Pop::Expired(delivery) => self.remove(local, delivery),
            Pop::Empty => {}
        }
        self.count_qos0(local, qos0_before);
        pop
    }

    /// Counts a message from another source, such as the retained feed, until it is written.
    pub(crate) fn handed_out(&mut self, local: &Local, message: &Arc<Message>) {
        self.idle_ticks = 0;
        self.hold(local, message, false);
    }

    /// Like `handed_out`, for an entry of the replicated queue. A large one is not held here, so
    /// that the client actor can free it. The socket's allowance bounds it.
    pub(crate) fn handed_out_entry(&mut self, local: &Local, message: &Arc<Message>) {
        self.idle_ticks = 0;
        if message.payload.len() < RELOADED_BYTES_MIN {
            self.hold(local, message, false);
        }
    }

    fn hold(&mut self, local: &Local, message: &Arc<Message>, has_weight: bool) {
        let size = message.memory_bytes();
        // A small message is not counted once the client actor copies it. A batch bounds those.
        if size < SHARED_BYTES_MIN && local.node().memory().buffers.may_copy_batch() {
            return;
        }
        let memory = local.node().memory();
        let weight = if has_weight {
            memory.limits.weight(size)
        } else {
            0
        };
        local.ledger.add(memory, message, size);
        self.weight += weight;
        let behind = self.behind.get_mut();
        behind.unwritten.push(Arc::clone(message));
        behind.unwritten_bytes += size;
        behind.unwritten_weight += weight;
    }

    /// Stops counting the messages that were handed to the client actor.
    pub(crate) fn written(&mut self, local: &Local) {
        let Some(behind) = self.behind.existing() else {
            return;
        };
        for message in std::mem::take(&mut behind.unwritten) {
            local
                .ledger
                .remove(local.node().memory(), &message, message.memory_bytes());
        }
        behind.unwritten_bytes = 0;
        self.weight -= std::mem::take(&mut behind.unwritten_weight);
    }

    pub(crate) fn take_expired(&mut self, local: &Local, now_ms: u64) -> Vec<Delivery> {
        let qos0_before = self.queue.qos0_bytes();
        let expired = self.queue.take_expired(now_ms);
        expired
            .iter()
            .for_each(|delivery| self.remove(local, delivery));
        self.count_qos0(local, qos0_before);
        expired
    }

    /// Notices a stalled receiver. If memory is short, its queue drops up to a quarter of its
    /// bytes, so that all stalled queues shrink together.
    pub(crate) fn tick(
        &mut self,
        local: &Local,
        connection: u64,
        dropped: impl Fn(&Delivery, DropReason, Option<DropCause>),
    ) {
        let node = local.node();
        if self.queue.is_empty() {
            self.idle_ticks = 0;
            return self.unlist(local, connection);
        }
        self.idle_ticks = self.idle_ticks.saturating_add(1);
        let memory = node.memory();
        let keep = self.waiting_bytes / 4 * 3;
        let end = if node.settings.queue.discard_oldest {
            End::Oldest
        } else {
            End::Newest
        };
        while self.is_stalled()
            && self.waiting_bytes > keep
            && (memory
                .fitted_limits()
                .must_shed(self.waiting_bytes, memory.queued_bytes())
                || !self.has_guarantee(memory))
            && node.signals.fullness() < SHED_SIGNALS_MAX
            && let Some(lost) = self
                .take(local, QoS::AtMostOnce, end)
                .or_else(|| self.take(local, QoS::AtLeastOnce, end))
        {
            drop_for_bytes(&lost, &dropped);
        }
    }

    /// Whether `tick` has work to do.
    pub(crate) fn needs_tick(&self) -> bool {
        !self.queue.is_empty()
            || self
                .behind
                .get()
                .is_some_and(|behind| behind.listed.is_some())
    }

    /// How full the queue is, in percent of the byte limit that it is nearest to. The limit for QoS
    /// 0 is left out, because those publishers are not held.
    pub(crate) fn percent_of_bytes(&self, local: &Local) -> usize {
        if self.queue.counted_len() == 0 {
            return 0;
        }
        let memory = local.node().memory();
        let usage = Usage {
            waiting: self.waiting_bytes,
            node: memory.queued_bytes(),
            is_stalled: self.is_stalled(),
            ..Usage::default()
        };
        memory.fitted_limits().percent_used(self.weight, &usage)
    }

    /// Whether the queue has reached a quarter of any of its limits.
    pub(crate) fn is_filling(&self, local: &Local) -> bool {
        let limits = &local.node().settings.queue;
        self.queue.counted_len() * 4 >= limits.max_queue_size as usize
            || self.queue.qos0_bytes() * 4 >= limits.qos0_bytes_max
            || self.percent_of_bytes(local) >= 25
    }

    /// Updates the queue's entry in the node's list, and warns when the queue becomes nearly full.
    pub(crate) fn list(
        &mut self,
        local: &Local,
        connection: u64,
        client: &ByteString,
        in_flight: usize,
    ) {
        if !self.needs_tick() {
            return;
        }
        let node = local.node();
        let limits = &node.settings.queue;
        let in_flight = if self.queue.counted_len() > 0 {
            in_flight
        } else {
            0
        };
        let percent = |used: usize, max: usize| used.saturating_mul(100) / max.max(1);
        let of_count = if node.resources().has_unlimited_queues {
            0
        } else {
            let messages = self.queue.counted_len() + in_flight;
            percent(messages, limits.max_queue_size as usize)
        };
        let percent = (self.percent_of_bytes(local))
            .max(of_count)
            .max(percent(self.queue.qos0_bytes(), limits.qos0_bytes_max))
            .min(100);
        let behind = self.behind.get_mut();
        let listed = behind
            .listed
            .get_or_insert_with(|| node.memory().list(connection, client.clone()));
        if percent >= NEARLY_FULL_PERCENT && listed.percent() < NEARLY_FULL_PERCENT {
            crate::warn_limited!(
                NEARLY_FULL,
                owner = %client.escape_debug(),
                "an in-memory queue has reached 80 % of its limit; messages will be dropped when it is full"
            );
        }
        listed.set(
            self.queue.len() + in_flight,
            self.waiting_bytes + behind.unwritten_bytes,
            percent,
        );
    }

    /// Discards the messages that wait before the first one received after `through_ms`, except
    /// retained ones. Returns the QoS of each.
    pub(crate) fn purge(&mut self, local: &Local, through_ms: u64) -> Vec<QoS> {
        let mut purged = Vec::new();
        for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
            let waiting = self.queue.live(qos);
            let count = (waiting.take_while(|it| it.message.received_at_ms <= through_ms)).count();
            let taken = (0..count).filter_map(|_| self.take(local, qos, End::Oldest));
            purged.extend(taken.map(|delivery| delivery.qos));
        }
        purged
    }

    /// Discards everything without reporting it.
    pub(crate) fn clear(&mut self, local: &Local, connection: u64) {
        local
            .node()
            .qos0_bytes
            .fetch_sub(self.queue.qos0_bytes(), Ordering::Relaxed);
        for delivery in std::mem::take(&mut self.queue).into_deliveries() {
            self.remove(local, &delivery);
        }
        self.written(local);
        self.unlist(local, connection);
    }

    fn unlist(&mut self, local: &Local, connection: u64) {
        let Some(behind) = self.behind.existing() else {
            return;
        };
        if behind.listed.take().is_some() {
            local.node().memory().unlist(connection);
        }
        if behind.unwritten.is_empty() {
            self.behind.clear();
        }
    }

    /// Whether the queue may hold its few guaranteed bytes. Those of thousands of queues can exceed
    /// the available memory. Stalled queues lose them first.
    fn has_guarantee(&self, memory: &Memory) -> bool {
        let limit = memory.fitted_limits().node;
        let factor = if self.is_stalled() { 1 } else { 2 };
        limit == memory.limits.node || memory.queued_bytes() / factor < limit
    }

    fn is_stalled(&self) -> bool {
        self.idle_ticks >= STALLED_TICKS
    }

    fn qos0_waiting(&self) -> usize {
        self.queue.qos0_bytes().min(self.waiting_bytes)
    }

    fn take(&mut self, local: &Local, qos: QoS, end: End) -> Option<Box<Delivery>> {
        let qos0_before = self.queue.qos0_bytes();
        let delivery = self.queue.take(qos, end)?;
        self.remove(local, &delivery);
        self.count_qos0(local, qos0_before);
        Some(delivery)
    }

    fn add(&mut self, local: &Local, delivery: &Delivery, size: usize) {
        let memory = local.node().memory();
        local.ledger.add(memory, &delivery.message, size);
        self.waiting_bytes += size;
        if delivery.qos != QoS::AtMostOnce {
            self.weight += memory.limits.weight(size);
        }
    }

    fn remove(&mut self, local: &Local, delivery: &Delivery) {
        let memory = local.node().memory();
        let size = delivery.message.memory_bytes();
        local.ledger.remove(memory, &delivery.message, size);
        self.waiting_bytes -= size;
        if delivery.qos != QoS::AtMostOnce {
            self.weight -= memory.limits.weight(size);
        }
    }

    /// Updates the node's total of queued QoS 0 bytes.
    fn count_qos0(&self, local: &Local, before: usize) {
        let after = self.queue.qos0_bytes();
        let total = &local.node().qos0_bytes;
        if after > before {
            total.fetch_add(after - before, Ordering::Relaxed);
        } else if after < before {
            total.fetch_sub(before - after, Ordering::Relaxed);
        }
    }
}

/// See `RoutingOptions::is_burst`.
fn is_burst(local: &Local, message: &Message) -> bool {
    match message.origin {
        Origin::Client(_) => local.node().wills.was_published(message),
        Origin::Broker => message.topic.starts_with("$client-events/"),
        Origin::Extension => is_in_namespace(&message.topic, Namespace::Expired),
    }
}

/// Reports a message that a byte limit leaves no room for.
fn drop_for_bytes(
    delivery: &Delivery,
    dropped: &impl Fn(&Delivery, DropReason, Option<DropCause>),
) {
    if delivery.qos == QoS::AtMostOnce {
        return dropped(delivery, DropReason::Qos0MemoryExceeded, None);
    }
    let cause = DropCause::Shortage(Shortage::QueueMemory);
    dropped(delivery, cause.reason(), Some(cause));
}

#[cfg(test)]
#[path = "memory_queue_test.rs"]
mod tests;
