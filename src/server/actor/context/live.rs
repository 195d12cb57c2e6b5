//! The live subscribers of this node, and their bounded queues.
//!
//! The cluster knows one non-persistent session per node, which subscribes to each filter once
//! (`consumer::live`). Its connection belongs to no arbiter. A message for that connection is
//! matched again here and pushed straight to the subscribers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ahash::AHashMap;
use bytestring::ByteString;
use futures_util::task::AtomicWaker;
use parking_lot::{Mutex, RwLock};

use super::ServerContext;
use crate::actor::mailbox::clock;
use crate::actor::memory::buffers::Share;
use crate::actor::retained::state::sent_values::{SentValues, Value};
use crate::mqtt::packet::{RetainHandling, SubscriptionOptions};
use crate::mqtt::{Delivery, GroupId, Message, QoS, Source, SubscriptionFilter, SubscriptionIds};
use crate::routing::{RouteState, Table};
use crate::signal::{DropReason, Receiver};

/// The arbiter index in the number of the live session's connection.
pub(crate) const LIVE_ARBITER: usize = 0xFF;

/// What a full queue does with a further message. Each lost message is reported on `$dropped`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overflow {
    DropNewest,
    DropOldest,
    /// Ends the subscription after the queued messages.
    End,
}

/// The bounds of one live subscriber's queue. An empty queue takes a message of any size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveLimits {
    /// The consumer id in `$dropped` reports, such as `sse`.
    pub name: ByteString,
    pub messages_max: usize,
    pub bytes_max: usize,
    pub overflow: Overflow,
}

/// Why a live subscription ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LiveEnd {
    #[error("the subscriber did not keep up, and its queue is full")]
    Overflow,
    #[error("the node lost contact with its cluster and may have missed messages")]
    Interrupted,
}

/// A queued message. It counts once for the node, however many queues hold it.
pub(crate) struct Held {
    pub(crate) message: Arc<Message>,
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[derive(Default)]
pub(crate) struct Waiting {
    messages: VecDeque<Arc<Held>>,
    bytes: usize,
    pub(crate) dropped: u64,
    pub(crate) end: Option<LiveEnd>,
    /// Set if the subscriber gets corrections of retained values.
    sent: Option<Box<SentValues>>,
}

impl Waiting {
    fn push(&mut self, held: Arc<Held>) {
        if let Some(sent) = &mut self.sent {
            sent.sent(&held.message, &[]);
        }
        self.bytes += held.bytes;
        self.messages.push_back(held);
    }

    pub(crate) fn pop(&mut self) -> Option<Arc<Message>> {
        let held = self.messages.pop_front()?;
        self.bytes -= held.bytes;
        if self.messages.is_empty() {
            self.messages.shrink_to(4);
        }
        Some(Arc::clone(&held.message))
    }

    pub(crate) fn len(&self) -> usize {
        self.messages.len()
    }
}

/// The queue of one subscriber.
pub(crate) struct LiveQueue {
    limits: LiveLimits,
    pub(crate) waiting: Mutex<Waiting>,
    pub(crate) waker: AtomicWaker,
}

impl LiveQueue {
    /// Queues a message, and returns those that are lost.
    fn push(&self, held: &Arc<Held>, is_node_full: bool) -> Vec<Arc<Message>> {
        let mut waiting = self.waiting.lock();
        if waiting.end.is_some() {
            return Vec::new();
        }
        let exceeds = |waiting: &Waiting| {
            waiting.len() > 0
                && (waiting.len() >= self.limits.messages_max
                    || waiting.bytes + held.bytes > self.limits.bytes_max)
        };
        let mut lost = Vec::new();
        let is_full = exceeds(&waiting) || (is_node_full && waiting.len() > 0);
        if is_full && self.limits.overflow != Overflow::DropOldest {
            lost.push(Arc::clone(&held.message));
            waiting.end = (self.limits.overflow == Overflow::End).then_some(LiveEnd::Overflow);
        } else {
            // While the node is full, the queue gives up at least as many bytes as it takes.
            let bytes_after = if is_node_full {
                waiting.bytes.saturating_sub(held.bytes)
            } else {
                usize::MAX
            };
            while exceeds(&waiting) || waiting.bytes > bytes_after {
                lost.extend(waiting.pop());
            }
            waiting.push(Arc::clone(held));
        }
        waiting.dropped += lost.len() as u64;
        drop(waiting);
        self.waker.wake();
        lost
    }
}

/// This node's live subscribers.
pub(crate) struct LiveSubscribers {
    table: Table,
    queues: RwLock<AHashMap<ByteString, Arc<LiveQueue>>>,
    /// The subscriber that gets corrections of retained values.
    corrected: Mutex<Option<ByteString>>,
    bytes: Arc<AtomicUsize>,
    next_id: AtomicUsize,
    /// The number of the live session's connection, or 0 if there is none.
    pub(crate) connection: Mutex<u64>,
    /// A publisher outside the arbiters holds the read lock from matching a retained message until
    /// it has submitted it.
    pub(crate) routing_retained: RwLock<()>,
}

impl Default for LiveSubscribers {
    fn default() -> Self {
        Self {
            table: Table::new(),
            queues: RwLock::default(),
            corrected: Mutex::default(),
            bytes: Arc::default(),
            next_id: AtomicUsize::new(0),
            connection: Mutex::new(0),
            routing_retained: RwLock::new(()),
        }
    }
}

/// The options of the live session's subscription. With QoS 1, peers resend after a broken link.
/// A shared subscription has QoS 0, because it would otherwise get a replicated queue.
pub(crate) fn options_for(filter: &SubscriptionFilter) -> SubscriptionOptions {
    let qos = if filter.share.is_some() {
        QoS::AtMostOnce
    } else {
        QoS::AtLeastOnce
    };
    SubscriptionOptions {
        qos,
        no_local: false,
        retain_as_published: true,
        retain_handling: RetainHandling::DoNotSend,
    }
}

impl LiveSubscribers {
    pub(crate) fn add(
        &self,
        filters: &[SubscriptionFilter],
        limits: LiveLimits,
    ) -> (ByteString, Arc<LiveQueue>) {
        let id = ByteString::from(self.next_id.fetch_add(1, Ordering::Relaxed).to_string());
        let queue = Arc::new(LiveQueue {
            limits,
            waiting: Mutex::default(),
            waker: AtomicWaker::new(),
        });
        self.queues.write().insert(id.clone(), Arc::clone(&queue));
        // A subscriber counts as connected for as long as it is in the table.
        let state = RouteState {
            connection: Some((0, 0, 0)),
            persistent: false,
        };
        self.table.set_state(0, &id, state);
        for filter in filters {
            self.table
                .subscribe(0, &id, filter, options_for(filter), None);
        }
        (id, queue)
    }

    pub(crate) fn add_filter(&self, id: &ByteString, filter: &SubscriptionFilter) {
        self.table
            .subscribe(0, id, filter, options_for(filter), None);
    }

    pub(crate) fn remove_filter(&self, id: &ByteString, filter: &SubscriptionFilter) {
        self.table.unsubscribe(id, filter);
    }

    pub(crate) fn remove(&self, id: &ByteString) {
        self.table.remove_client(id);
        self.queues.write().remove(id);
    }

    /// Makes this subscriber the one that gets corrections.
    pub(crate) fn correct(&self, id: &ByteString) {
        *self.corrected.lock() = Some(id.clone());
        if let Some((_, queue)) = self.corrected() {
            queue.waiting.lock().sent = Some(Box::default());
        }
    }

    fn corrected(&self) -> Option<(ByteString, Arc<LiveQueue>)> {
        let id = self.corrected.lock().clone()?;
        let queue = self.queues.read().get(&id).cloned()?;
        Some((id, queue))
    }

    pub(crate) fn retained_changed(&self, topic: &str, former: Value, value: Value) {
        if let Some((id, queue)) = self.corrected()
            && self
                .table
                .matches(topic, None)
                .clients
                .iter()
                .any(|found| found.route.client == id)
            && let Some(sent) = &mut queue.waiting.lock().sent
        {
            sent.changed(topic, former, value, &[]);
        }
    }

    /// Counts a message for the node, and returns the bytes of the others.
    fn hold(&self, message: &Arc<Message>) -> (Arc<Held>, usize) {
        let bytes = message.memory_bytes();
        let held = Held {
            message: Arc::clone(message),
            bytes,
            total: Arc::clone(&self.bytes),
        };
        (
            Arc::new(held),
            self.bytes.fetch_add(bytes, Ordering::Relaxed),
        )
    }

    pub(crate) fn count(&self) -> usize {
        self.queues.read().len()
    }

    /// Ends all subscriptions if the live session has this connection, or any if `None`.
    pub(crate) fn interrupt(&self, connection: Option<u64>) {
        let mut current = self.connection.lock();
        if connection.is_some_and(|connection| connection != *current) {
            return;
        }
        *current = 0;
        for queue in self.queues.read().values() {
            queue.waiting.lock().end.get_or_insert(LiveEnd::Interrupted);
            queue.waker.wake();
        }
    }
}

impl ServerContext {
    /// Queues the corrections that `find` returns. The queue's limits do not apply, because there is
    /// at most one per topic, and the replica holds its message anyway. The subscription ends if its
    /// differing topics exceed `bytes_max`.
    pub(crate) fn correct_live(
        &self,
        bytes_max: usize,
        find: impl FnOnce(&mut SentValues) -> Vec<Arc<Message>>,
    ) {
        let Some((_, queue)) = self.live.corrected() else {
            return;
        };
        let mut waiting = queue.waiting.lock();
        if waiting
            .sent
            .take_if(|sent| sent.differing_bytes() > bytes_max)
            .is_some()
        {
            waiting.end.get_or_insert(LiveEnd::Overflow);
            queue.waker.wake();
        }
        if waiting.end.is_some() {
            return;
        }
        for message in waiting.sent.as_deref_mut().map(find).unwrap_or_default() {
            waiting.push(self.live.hold(&message).0);
            queue.waker.wake();
        }
    }

    /// Queues a message for the matching live subscribers, or for one member of `group`.
    pub(crate) fn deliver_live(&self, message: &Arc<Message>, group: Option<&GroupId>) {
        let live = &self.live;
        let (held, other_bytes) = live.hold(message);
        let is_node_full = other_bytes > self.buffer_limit(Share::LiveQueues);
        let queues = live.queues.read();
        let push = |id: &ByteString| {
            let Some(queue) = queues.get(id) else { return };
            for message in queue.push(&held, is_node_full) {
                let qos = message.qos;
                let retain = message.retain;
                let subscription_ids = SubscriptionIds::new();
                let lost = Delivery {
                    message,
                    qos,
                    retain,
                    subscription_ids,
                    dup: false,
                    earlier_deliveries: 0,
                    source: Source::Local,
                };
                let receiver = Receiver::Consumer(queue.limits.name.clone());
                self.signals.dropped(
                    &lost,
                    receiver,
                    DropReason::ClientMessageQueueFull,
                    clock::wall_ms(),
                );
            }
        };
        match group {
            None => live
                .table
                .matches(&message.topic, None)
                .clients
                .iter()
                .for_each(|found| push(&found.route.client)),
            Some(group) => {
                let members = live.table.connected_members(group).unwrap_or_default();
                live.table
                    .next_of(group, members.all())
                    .into_iter()
                    .for_each(|member| push(&member.route.client));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actor::fixture::message;

    /// Pushes messages with these payload sizes. Returns the sizes of those that stay, and the end.
    fn fill(
        overflow: Overflow,
        sizes: &[usize],
        is_node_full: bool,
    ) -> (Vec<usize>, Option<LiveEnd>) {
        let live = LiveSubscribers::default();
        let (_, queue) = live.add(
            &[],
            LiveLimits {
                name: "test".into(),
                messages_max: 3,
                bytes_max: 10_000,
                overflow,
            },
        );
        for size in sizes {
            let message = message(*size);
            let bytes = message.memory_bytes();
            live.bytes.fetch_add(bytes, Ordering::Relaxed);
            queue.push(
                &Arc::new(Held {
                    message,
                    bytes,
                    total: Arc::clone(&live.bytes),
                }),
                is_node_full,
            );
        }
        let mut waiting = queue.waiting.lock();
        let kept = std::iter::from_fn(|| waiting.pop())
            .map(|message| message.payload.len())
            .collect();
        assert_eq!(live.bytes.load(Ordering::Relaxed), 0);
        (kept, waiting.end)
    }

    #[test]
    fn a_full_queue_follows_its_overflow_policy() {
        assert_eq!(
            fill(Overflow::DropNewest, &[1, 2, 3, 4], false),
            (vec![1, 2, 3], None)
        );
        assert_eq!(
            fill(Overflow::DropOldest, &[1, 2, 3, 4], false),
            (vec![2, 3, 4], None)
        );
        assert_eq!(
            fill(Overflow::End, &[1, 2, 3, 4], false),
            (vec![1, 2, 3], Some(LiveEnd::Overflow))
        );
    }

    #[test]
    fn a_queue_is_bounded_in_bytes_but_takes_one_message_of_any_size() {
        assert_eq!(fill(Overflow::DropNewest, &[20_000, 1], false).0, [20_000]);
        assert_eq!(
            fill(Overflow::DropOldest, &[4_000, 4_001, 9_000], false).0,
            [9_000]
        );
    }

    #[test]
    fn no_queue_grows_while_the_node_is_full() {
        assert_eq!(fill(Overflow::DropNewest, &[1, 2, 3], true).0, [1]);
        assert_eq!(fill(Overflow::DropOldest, &[1, 2, 3], true).0, [3]);
    }
}
