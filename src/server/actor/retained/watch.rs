//! Remembers the filters of a pending SUBSCRIBE, and the retained messages that its connection
//! receives live meanwhile.
//!
//! A subscription takes effect before its retained messages are read. A message can be delivered in
//! between although it is not stored yet, and the older stored one must not follow it.

use std::cell::RefCell;
use std::collections::hash_map::Entry;
use std::rc::Rc;
use std::sync::Arc;

use ahash::AHashMap;
use bytestring::ByteString;
use smallvec::SmallVec;

use crate::actor::queue::QueueItem;
use crate::actor::worker::hub::Local;
use crate::mqtt::{Message, topic_filter};

/// Limits on the messages remembered for one connection. Beyond them the oldest are forgotten,
/// which have most likely been stored by then.
const MESSAGES_MAX: usize = 1024;
const BYTES_MAX: usize = 1024 * 1024;
/// With more pending filters than this, every topic counts as matching.
const COMPARED_FILTERS_MAX: usize = 64;

/// The connections of an arbiter that have a SUBSCRIBE pending.
#[derive(Debug, Default)]
pub(crate) struct Watches(RefCell<AHashMap<u64, Seen>>);

#[derive(Debug, Default)]
struct Seen {
    watches: usize,
    /// The filters that may get retained messages, in the order of their watches.
    filters: SmallVec<ByteString, 2>,
    /// Oldest first.
    messages: std::collections::VecDeque<Arc<Message>>,
    bytes: usize,
}

impl Watches {
    pub(crate) fn has(&self, connection: u64) -> bool {
        self.0.borrow().contains_key(&connection)
    }

    /// Whether the connection has a pending filter that may get retained messages.
    pub(crate) fn has_filters(&self, connection: u64) -> bool {
        self.0
            .borrow()
            .get(&connection)
            .is_some_and(|seen| !seen.filters.is_empty())
    }

    /// Whether such a filter matches the topic.
    pub(crate) fn matches(&self, connection: u64, topic: &str) -> bool {
        self.0
            .borrow()
            .get(&connection)
            .is_some_and(|Seen { filters, .. }| {
                filters.len() > COMPARED_FILTERS_MAX
                    || filters
                        .iter()
                        .any(|filter| topic_filter::matches(filter, topic))
            })
    }

    /// Notes a live message with the RETAIN flag for a connection.
    pub(crate) fn note(&self, connection: u64, message: &Arc<Message>) {
        let mut all = self.0.borrow_mut();
        let Some(seen) = all.get_mut(&connection) else {
            return;
        };
        while (seen.messages.len() >= MESSAGES_MAX || seen.bytes >= BYTES_MAX)
            && let Some(oldest) = seen.messages.pop_front()
        {
            seen.bytes -= oldest.memory_bytes();
        }
        seen.bytes += message.memory_bytes();
        seen.messages.push_back(Arc::clone(message));
    }
}

/// Watches one connection until it is dropped.
pub(crate) struct Watch {
    local: Rc<Local>,
    connection: u64,
    /// How many of `Seen::filters` it has added.
    filters: usize,
    /// Entries of the replicated queue from this position on are newer than the SUBSCRIBE.
    pub(crate) live_from_seq: u64,
}

impl Watch {
    /// Live messages that match `filters` wait until the watch is dropped.
    pub(crate) fn start(
        local: &Rc<Local>,
        connection: u64,
        live_from_seq: u64,
        filters: impl Iterator<Item = ByteString>,
    ) -> Self {
        let mut all = local.retained_watches.0.borrow_mut();
        let seen = all.entry(connection).or_default();
        let before = seen.filters.len();
        seen.watches += 1;
        seen.filters.extend(filters);
        let filters = seen.filters.len() - before;
        if filters > 0
            && let Some(queue) = local.queue(connection)
        {
            queue.fast_path.close();
        }
        Self {
            local: Rc::clone(local),
            connection,
            filters,
            live_from_seq,
        }
    }

    /// The messages noted so far, newest first.
    pub(crate) fn seen(&self) -> Vec<Arc<Message>> {
        let all = self.local.retained_watches.0.borrow();
        all.get(&self.connection)
            .map(|seen| seen.messages.iter().rev().cloned().collect())
            .unwrap_or_default()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut all = self.local.retained_watches.0.borrow_mut();
        if let Entry::Occupied(mut seen) = all.entry(self.connection) {
            seen.get_mut().watches -= 1;
            if self.filters > 0 {
                // SUBSCRIBEs are answered in order.
                seen.get_mut().filters.drain(..self.filters);
                self.local.post_existing(self.connection, QueueItem::WAKE);
            }
            if seen.get().watches == 0 {
                seen.remove();
            }
        }
        if all.is_empty() {
            // A subscribe storm leaves a large table.
            all.shrink_to(64);
        }
    }
}
