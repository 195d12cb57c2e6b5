//! A node's use of its memory budget: in-memory queues, and messages on their way to them or to a
//! shard.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, AtomicUsize, Ordering};

use bytestring::ByteString;
use parking_lot::Mutex;

use crate::actor::context::resources::Resources;
use crate::actor::context::{NodeSettings, ServerContext};
use crate::actor::memory::buffers::Share;
use crate::actor::memory::buffers::byte_budget::ByteBudget;
use crate::actor::memory::buffers::payloads::PayloadHolders;
use crate::actor::memory::buffers::scale::BufferScale;
use crate::actor::memory::buffers::storing::StoringBudget;
use crate::actor::memory::buffers::waiting::WaitingBudget;
use crate::queue::ByteLimits;

/// A queue is nearly full from this percentage of any of its limits.
pub const NEARLY_FULL_PERCENT: usize = 80;

/// The counters of a node's memory budget.
#[derive(Debug)]
pub struct Memory {
    /// The limits of in-memory queues while the whole budget is available.
    pub limits: ByteLimits,
    pub buffers: Arc<BufferScale>,
    /// `limits.node`, fitted to the available memory.
    queued_bytes_max: AtomicUsize,
    /// Messages in the hubs' inboxes. Reads pause while it is exceeded.
    pub hub_inboxes: Arc<ByteBudget>,
    /// Clients' messages that are not stored yet. While it is exceeded, the clients that contribute
    /// to it are not read.
    pub storing: StoringBudget,
    pub(crate) waiting: WaitingBudget,
    /// Cached answers of the authorization service. While it is exceeded, the largest caches are
    /// emptied.
    pub(crate) answers: Arc<ByteBudget>,
    /// Signed, because arbiters report their changes in batches and in any order.
    queued_bytes: AtomicIsize,
    /// The payloads in `queued_bytes`. Each arbiter counts as one holder.
    pub(crate) payloads: Mutex<PayloadHolders>,
    /// The queues that have messages waiting, by connection.
    backlogs: Mutex<BTreeMap<u64, Arc<Backlog>>>,
}

impl Memory {
    pub(crate) fn new(settings: &NodeSettings, resources: &Resources) -> Self {
        let limits = ByteLimits {
            queue: usize::try_from(resources.memory_queue_max_bytes).unwrap_or(usize::MAX),
            // A larger `max-qos-0-memory` must remain usable.
            node: resources
                .memory_queues_bytes()
                .max(settings.qos0_total_bytes_max),
        };
        Self {
            limits,
            buffers: BufferScale::new(resources.budget_share(1)),
            queued_bytes_max: AtomicUsize::new(limits.node),
            hub_inboxes: ByteBudget::new(resources.hub_inboxes_bytes()),
            storing: StoringBudget::new(resources.storing_bytes()),
            waiting: WaitingBudget::new(resources.share(Share::Waiting)),
            answers: ByteBudget::new(resources.share(Share::Answers)),
            queued_bytes: AtomicIsize::new(0),
            payloads: Mutex::default(),
            backlogs: Mutex::default(),
        }
    }

    /// The present limits of in-memory queues.
    pub fn fitted_limits(&self) -> ByteLimits {
        ByteLimits {
            node: self.queued_bytes_max.load(Ordering::Relaxed),
            ..self.limits
        }
    }

    /// Bytes that all in-memory queues hold. A payload in several queues counts once.
    pub fn queued_bytes(&self) -> usize {
        usize::try_from(self.queued_bytes.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// The in-memory queues that have messages waiting.
    pub fn queues(&self) -> Vec<QueueSummary> {
        self.backlogs
            .lock()
            .values()
            .map(|backlog| backlog.summary())
            .filter(|queue| queue.messages > 0)
            .collect()
    }

    pub(crate) fn change_queued_bytes(&self, by: isize) {
        self.queued_bytes.fetch_add(by, Ordering::Relaxed);
    }

    /// Lists a queue until `unlist` is called. The queue keeps the result up to date.
    pub(crate) fn list(&self, connection: u64, client: ByteString) -> Arc<Backlog> {
        let [messages, bytes, percent] = Default::default();
        let backlog = Arc::new(Backlog {
            client,
            messages,
            bytes,
            percent,
        });
        self.backlogs
            .lock()
            .insert(connection, Arc::clone(&backlog));
        backlog
    }

    pub(crate) fn unlist(&self, connection: u64) {
        self.backlogs.lock().remove(&connection);
    }
}

impl ServerContext {
    /// Fits the limits of all buffers to a sample of the free memory above the reserve.
    pub(crate) fn fit_buffers(&self, spare_bytes: i64) {
        let (memory, resources) = (self.memory(), self.resources());
        let scale = &memory.buffers;
        // The two largest buffers would otherwise lower their own limits, even on an empty node.
        let held_bytes = memory.queued_bytes().min(memory.fitted_limits().node)
            + self.incomplete.used().min(self.incomplete.max());
        scale.sample(spare_bytes, held_bytes);
        memory
            .queued_bytes_max
            .store(scale.fit(memory.limits.node), Ordering::Relaxed);
        memory
            .hub_inboxes
            .set_max(scale.fit(resources.hub_inboxes_bytes()));
        memory.storing.set_max(scale.fit(resources.storing_bytes()));
        self.incomplete.fit(scale);
        self.signals
            .limit_bytes(scale.fit(resources.signals_bytes()));
    }

    /// The present limit of a buffer that shrinks with the free memory.
    pub(crate) fn buffer_limit(&self, share: Share) -> usize {
        self.memory().buffers.fit(self.resources().share(share))
    }
}

/// The size of one in-memory queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueSummary {
    pub client: ByteString,
    /// Messages that wait or are in flight.
    pub messages: usize,
    pub bytes: usize,
    /// The use of the limit that the queue is nearest to.
    pub percent: usize,
}

/// A [`QueueSummary`] that one thread writes and others read.
#[derive(Debug)]
pub(crate) struct Backlog {
    client: ByteString,
    messages: AtomicUsize,
    bytes: AtomicUsize,
    percent: AtomicUsize,
}

impl Backlog {
    pub(crate) fn set(&self, messages: usize, bytes: usize, percent: usize) {
        self.messages.store(messages, Ordering::Relaxed);
        self.bytes.store(bytes, Ordering::Relaxed);
        self.percent.store(percent, Ordering::Relaxed);
    }

    pub(crate) fn percent(&self) -> usize {
        self.percent.load(Ordering::Relaxed)
    }

    fn summary(&self) -> QueueSummary {
        let messages = self.messages.load(Ordering::Relaxed);
        let bytes = self.bytes.load(Ordering::Relaxed);
        QueueSummary {
            client: self.client.clone(),
            messages,
            bytes,
            percent: self.percent(),
        }
    }
}
