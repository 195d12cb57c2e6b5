//! The location of a client, shared by all its subscriptions.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use bytestring::ByteString;
use parking_lot::Mutex;

/// A client's current connection and persistence, updated together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RouteState {
    /// The current connection as (node id, node incarnation, connection number). These are the
    /// fields of `replica::ConnectionRef`, in order; the connection number is unique within the
    /// incarnation.
    pub connection: Option<(u64, u64, u64)>,
    /// Whether the session outlives its connection: then QoS 1/2 goes to its replicated queue.
    pub persistent: bool,
}

/// A client in the routing table. The same object serves for the whole session. A route kept from
/// an earlier match has the default state once the session is removed.
#[derive(Debug)]
pub struct ClientRoute {
    pub client: ByteString,
    pub shard: u16,
    state: Mutex<Packed>,
    routed: AtomicU32,
}

/// A `RouteState` that is one word smaller, since there is one per client.
#[derive(Debug, Clone, Copy)]
struct Packed {
    connection: (u64, u64, u64),
    is_connected: bool,
    persistent: bool,
    /// The low bytes of `session_index`, big-endian, or 0 while it is unknown.
    session: [u8; 6],
}

impl From<RouteState> for Packed {
    fn from(state: RouteState) -> Self {
        let RouteState {
            connection,
            persistent,
        } = state;
        Self {
            connection: connection.unwrap_or_default(),
            is_connected: connection.is_some(),
            persistent,
            session: [0; 6],
        }
    }
}

impl ClientRoute {
    pub fn new(client: ByteString, shard: u16, state: RouteState) -> Self {
        Self {
            client,
            shard,
            state: Mutex::new(state.into()),
            routed: AtomicU32::new(0),
        }
    }

    /// A counter for this node's publishers, in which they record what they route to the client.
    pub fn routed(&self) -> &AtomicU32 {
        &self.routed
    }

    /// A log index of the client's shard from which its session exists, and no successor does. While
    /// that is unknown, it is the highest index.
    pub fn session_index(&self) -> u64 {
        let mut bytes = [0; 8];
        bytes[2..].copy_from_slice(&self.state.lock().session);
        match u64::from_be_bytes(bytes) {
            0 => u64::MAX,
            index => index,
        }
    }

    pub fn raise_session_index(&self, index: u64) {
        let mut state = self.state.lock();
        state.session = match index.max(1).to_be_bytes() {
            [0, 0, low @ ..] => state.session.max(low),
            _ => [0; 6],
        };
    }

    pub fn state(&self) -> RouteState {
        let Packed {
            connection,
            is_connected,
            persistent,
            ..
        } = *self.state.lock();
        RouteState {
            connection: is_connected.then_some(connection),
            persistent,
        }
    }

    pub(super) fn set_state(&self, state: RouteState) {
        let mut packed = self.state.lock();
        *packed = Packed {
            session: packed.session,
            ..state.into()
        };
    }
}

/// A route compared by identity: a client has one route object at a time, so no strings need
/// comparing.
#[derive(Debug, Clone)]
pub(super) struct RouteKey(pub(super) Arc<ClientRoute>);

impl RouteKey {
    pub(super) fn address(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }
}

impl PartialEq for RouteKey {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for RouteKey {}

impl Hash for RouteKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.address().hash(state);
    }
}
