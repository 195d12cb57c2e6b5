//! Lets services follow the events of the local replicas and of the signal bus.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock};

use crate::mqtt::{Message, ReasonCode};
use crate::replica::{ConnectionRef, Event, ShardId, State};
use crate::routing::Table;
use crate::signal::removal::Removal;
use crate::signal::{ConnectionFacts, Initiator, Signal};

/// Receives a node's events. The methods run on the broker's own threads, some under a shard's
/// lock, so they must be short, must not block, and must not read a shard.
pub trait Observer: Send + Sync + 'static {
    /// The local replica applied a log entry. Every node sees the same events, including replayed
    /// ones after a restart. Lifecycle events and losses of replicated queues are `Event::Outbox`
    /// or `Event::Unheard`.
    fn applied(&self, _shard: ShardId, _events: &[Event], _leads: bool) {}

    /// A snapshot replaced the local replica, so events were skipped.
    fn shard_loaded(&self, _shard: ShardId, _state: &State) {}

    /// This node gained or lost the leadership of a shard.
    fn leadership(&self, _shard: ShardId, _leads: bool) {}

    /// A signal that only this node knows: a dead message, or a loss of an in-memory queue.
    fn local_signal(&self, _signal: &Signal) {}

    /// A queue lost messages. Every node sees a removal from a replicated queue, also a replayed
    /// one.
    fn removed(&self, _removal: &Removal, _seen: Seen) {}

    /// A storage limit kept a message from a durable consumer's queue, and its publisher gets no
    /// error.
    fn not_queued(&self, _consumer: &str, _message: &Message) {}

    /// A limit of this node refused a message. Its publisher may never get that answer.
    fn refused(&self, _message: &Message) {}

    /// A shard registered a connection of any node. `at_ms` is the time of the log entry.
    fn connection_registered(
        &self,
        _facts: &ConnectionFacts,
        _connection: ConnectionRef,
        _at_ms: u64,
    ) {
    }

    /// A shard released a connection of any node. These two methods are called in log order.
    fn connection_released(&self, _client: &str, _connection: ConnectionRef) {}

    /// An accepted connection of this node ended. Only this node knows why.
    fn connection_closed(
        &self,
        _client: &str,
        _connection: ConnectionRef,
        _initiator: Initiator,
        _code: Option<ReasonCode>,
    ) {
    }
}

/// How a node has learned of a removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seen {
    /// The shard and the index of the log entry. `None` for an in-memory queue.
    pub entry: Option<(ShardId, u64)>,
    /// This is the one node that counts it.
    pub is_counted_here: bool,
}

/// A node's observers. Without any, an event costs one atomic load.
#[derive(Default)]
pub struct Observers {
    any: AtomicBool,
    list: RwLock<Vec<Arc<dyn Observer>>>,
    early: Mutex<EarlyRemovals>,
}

/// The removals that this node has counted before its recorder started. Sessions that have expired
/// while all nodes were down are removed at the very start.
#[derive(Default)]
struct EarlyRemovals {
    list: Vec<(Removal, Seen)>,
    bytes: usize,
    is_taken: bool,
}

const EARLY_BYTES_MAX: usize = 1024 * 1024;

impl Observers {
    /// Adds an observer until the node stops. It gets no earlier events.
    pub fn add(&self, observer: Arc<dyn Observer>) {
        self.list.write().push(observer);
        self.any.store(true, Ordering::Release);
    }

    /// Like `add`, but the first such observer also gets the removals so far.
    pub fn add_recorder(&self, observer: Arc<dyn Observer>) {
        let mut early = self.early.lock();
        early.is_taken = true;
        std::mem::take(&mut early.list)
            .iter()
            .for_each(|(removal, seen)| observer.removed(removal, *seen));
        self.add(observer);
    }

    pub(crate) fn removed(&self, removal: &Removal, seen: Seen) {
        let mut early = self.early.lock();
        if seen.is_counted_here && !early.is_taken && early.bytes < EARLY_BYTES_MAX {
            early.bytes += size_of::<(Removal, Seen)>() + removal.queue().len();
            early.list.push((removal.clone(), seen));
        }
        self.each(|observer| observer.removed(removal, seen));
    }

    pub(crate) fn each(&self, notify: impl Fn(&dyn Observer)) {
        if self.any.load(Ordering::Acquire) {
            self.list
                .read_recursive()
                .iter()
                .for_each(|observer| notify(observer.as_ref()));
        }
    }

    /// Reports the connection that an event registers or releases. Call it before the event changes
    /// `routing`, because `SessionRemoved` does not name its connection.
    pub(crate) fn before_event(&self, event: &Event, routing: &Table) {
        self.each(|observer| match event {
            Event::Connected {
                facts,
                connection,
                at_ms,
                ..
            } => observer.connection_registered(facts, *connection, *at_ms),
            Event::Disconnected { client, connection } => {
                observer.connection_released(client, *connection)
            }
            Event::SessionRemoved { client, .. } => {
                if let Some(key) = routing
                    .client(client)
                    .and_then(|route| route.state().connection)
                {
                    observer.connection_released(client, ConnectionRef::from_key(key));
                }
            }
            _ => {}
        });
    }

    /// Drops the observers, which may hold the `ServerContext`.
    pub(crate) fn clear(&self) {
        let observers = std::mem::take(&mut *self.list.write());
        drop(observers);
    }
}
