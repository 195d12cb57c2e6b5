//! Remembers the retained messages that a connection receives live while its SUBSCRIBE is pending.
//!
//! A subscription takes effect before its retained messages are read. A message can be delivered in
//! between although it is not stored yet, and the older stored one must not follow it.

use std::cell::RefCell;
use std::collections::hash_map::Entry;
use std::rc::Rc;
use std::sync::Arc;

use ahash::AHashMap;

use crate::actor::worker::hub::Local;
use crate::mqtt::Message;

/// Limits on the messages remembered for one connection. Beyond them the oldest are forgotten,
/// which have most likely been stored by then.
const MESSAGES_MAX: usize = 1024;
const BYTES_MAX: usize = 1024 * 1024;

/// The connections of an arbiter that have a SUBSCRIBE pending.
#[derive(Debug, Default)]
pub(crate) struct Watches(RefCell<AHashMap<u64, Seen>>);

#[derive(Debug, Default)]
struct Seen {
    watches: usize,
    /// Oldest first.
    messages: std::collections::VecDeque<Arc<Message>>,
    bytes: usize,
}

impl Watches {
    /// Notes a live message with the RETAIN flag for a connection.
    pub(crate) fn note(&self, connection: u64, message: &Arc<Message>) {
        let mut all = self.0.borrow_mut();
        let Some(seen) = all.get_mut(&connection) else { return };
        while (seen.messages.len() >= MESSAGES_MAX || seen.bytes >= BYTES_MAX)
            && let Some(oldest) = seen.messages.pop_front()
        {
            seen.bytes -= oldest.size_bytes();
        }
        seen.bytes += message.size_bytes();
        seen.messages.push_back(Arc::clone(message));
    }
}

/// Watches one connection until it is dropped.
pub(crate) struct Watch {
    local: Rc<Local>,
    connection: u64,
    /// Entries of the replicated queue from this position on are newer than the SUBSCRIBE.
    pub(crate) live_from_seq: u64,
}

impl Watch {
    pub(crate) fn start(local: &Rc<Local>, connection: u64, live_from_seq: u64) -> Self {
        local.retained_watches.0.borrow_mut().entry(connection).or_default().watches += 1;
        Self { local: Rc::clone(local), connection, live_from_seq }
    }

    /// The messages noted so far, newest first.
    pub(crate) fn seen(&self) -> Vec<Arc<Message>> {
        let all = self.local.retained_watches.0.borrow();
        all.get(&self.connection).map(|seen| seen.messages.iter().rev().cloned().collect()).unwrap_or_default()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut all = self.local.retained_watches.0.borrow_mut();
        if let Entry::Occupied(mut seen) = all.entry(self.connection) {
            seen.get_mut().watches -= 1;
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
