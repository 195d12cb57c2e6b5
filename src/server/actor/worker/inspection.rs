//! Lets the admin service and dispatchers look at a connection of this node: what its CONNECT
//! negotiated, its in-memory queue, and whether it can send. The functions run on the connection's
//! arbiter, so they need no locks.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use ahash::AHashMap;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::actor::auth::authorizer::Subject;
use crate::actor::context::ServerContext;
use crate::actor::mailbox::messages::ClientItem;
use crate::actor::mailbox::transport::{ListenerName, TransportDetails};
use crate::auth::Principal;
use crate::cluster::random;
use crate::mqtt::packet::Connect;
use crate::mqtt::{Delivery, GroupId};
use crate::session::Activity;

use super::hub::Local;
use crate::actor::queue::QueueItem;

thread_local! {
    static LOCAL: RefCell<Weak<Local>> = const { RefCell::new(Weak::new()) };
}

/// Makes an arbiter's connections available to this module.
pub(crate) fn attach(local: &Rc<Local>) {
    LOCAL.set(Rc::downgrade(local));
}

/// The details of a connection that are not replicated.
#[derive(Debug, Clone)]
pub struct ConnectionView {
    pub keep_alive_s: u16,
    pub clean_start: bool,
    /// The client's Maximum Packet Size.
    pub max_packet_size: Option<u32>,
    pub listener: Option<Arc<ListenerName>>,
    pub transport: Option<Box<TransportDetails>>,
    /// Deliveries from the in-memory queue that wait or are unacknowledged.
    pub queued: usize,
}

/// The result of a look at an in-memory queue.
#[derive(Debug, Default)]
pub struct QueueView {
    /// Deliveries that wait or are unacknowledged.
    pub len: usize,
    /// The oldest waiting deliveries.
    pub first: Vec<Delivery>,
    /// `None` if a purge is incomplete, because the shard is overloaded.
    pub(crate) purged: Option<usize>,
}

/// The messages that a purge may remove.
#[derive(Debug, Clone, Copy)]
pub struct PurgeBound {
    /// The entries of the replicated queue before this one.
    pub before_seq: u64,
    /// The messages of the in-memory queue that were received up to this time.
    pub through_ms: u64,
}

/// A request to a queue actor, which serves it at its next barrier.
#[derive(Debug)]
pub(crate) struct QueueRequest {
    pub(crate) peek: usize,
    pub(crate) purge: Option<PurgeBound>,
    pub(crate) reply: oneshot::Sender<QueueView>,
}

/// What only the client actor knows.
#[derive(Debug)]
pub struct ClientView {
    pub activity: Activity,
    pub principal: Arc<Principal>,
    pub certificate_sha256: Option<Arc<str>>,
    /// The listener has KubeMQ's topic grammar.
    pub has_grammar: bool,
    /// Set if the authorization service decides about the client.
    pub subject: Option<Arc<Subject>>,
}

/// A request to a client actor. `ClientItem` cannot carry it, so the actor takes it at its next
/// `Timeout`.
#[derive(Debug)]
pub(crate) struct ClientRequest {
    pub(crate) reply: oneshot::Sender<Option<ClientView>>,
}

/// Whether a connection can send a QoS 1 or 2 message. Its JSON is part of node protocol 9.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct SendState {
    pub(crate) is_blocked: bool,
    /// Changes when the connection gets such a message.
    pub(crate) deliveries: u32,
}

/// Like `ClientRequest`, from a dispatcher.
#[derive(Debug)]
pub(crate) struct SendStateRequest {
    /// A blocked connection refuses the unsent entries of this group.
    pub(crate) recalled: Option<GroupId>,
    pub(crate) reply: oneshot::Sender<SendState>,
}

/// `None` unless the client is connected.
pub async fn client(node: &ServerContext, connection: u64) -> Option<ClientView> {
    let (reply, view) = oneshot::channel();
    let request = (connection, ClientRequest { reply });
    ask_client(node, connection, |all| all.requests.push(request)).await;
    view.await.ok()?
}

/// `None` if the connection has ended.
pub(crate) async fn send_state(
    node: &ServerContext,
    connection: u64,
    recalled: Option<GroupId>,
) -> Option<SendState> {
    let (reply, state) = oneshot::channel();
    let request = (connection, SendStateRequest { recalled, reply });
    ask_client(node, connection, |all| {
        all.send_state_requests.push(request)
    })
    .await;
    state.await.ok()
}

async fn ask_client(
    node: &ServerContext,
    connection: u64,
    add_request: impl FnOnce(&mut Negotiated) + Send + 'static,
) {
    let post = move |local: &Rc<Local>| {
        if let Some(mailbox) = local.mailbox(connection) {
            add_request(&mut local.negotiated.borrow_mut());
            mailbox.post(ClientItem::RECHECK);
        }
    };
    on_arbiter(node, connection, post).await;
}

/// `None` if the connection has ended.
pub async fn connection(node: &ServerContext, connection: u64) -> Option<ConnectionView> {
    let view = on_arbiter(node, connection, move |local| {
        local.negotiated.borrow().view(connection)
    })
    .await??;
    Some(ConnectionView {
        queued: queue(node, connection, 0).await.len,
        ..view
    })
}

/// Returns up to `peek` waiting deliveries.
pub async fn queue(node: &ServerContext, connection: u64, peek: usize) -> QueueView {
    let view = ask_queue(node, connection, peek, None).await;
    view.unwrap_or_default()
}

/// Removes the messages that the connection has not sent, and returns their number. `None` if the
/// shard is overloaded.
pub async fn purge(node: &ServerContext, connection: u64, bound: PurgeBound) -> Option<usize> {
    let view = ask_queue(node, connection, 0, Some(bound)).await;
    view.map_or(Some(0), |view| view.purged)
}

/// `None` if the connection has no queue actor.
async fn ask_queue(
    node: &ServerContext,
    connection: u64,
    peek: usize,
    purge: Option<PurgeBound>,
) -> Option<QueueView> {
    let (reply, view) = oneshot::channel();
    let post = move |local: &Rc<Local>| {
        if let Some(queue) = local.queue(connection) {
            queue
                .requests
                .borrow_mut()
                .get_mut()
                .push(QueueRequest { peek, purge, reply });
            queue.post(QueueItem::Barrier(oneshot::channel().0));
        }
    };
    on_arbiter(node, connection, post).await;
    view.await.ok()
}

async fn on_arbiter<T: Send + 'static>(
    node: &ServerContext,
    connection: u64,
    run: impl FnOnce(&Rc<Local>) -> T + Send + 'static,
) -> Option<T> {
    let (sender, result) = oneshot::channel();
    // The lowest byte of a connection's number is its arbiter.
    let [arbiter, ..] = connection.to_le_bytes();
    node.arbiter(arbiter.into())?.spawn_fn(move || {
        if let Some(local) = LOCAL.with_borrow(Weak::upgrade) {
            drop(sender.send(run(&local)));
        }
    });
    result.await.ok()
}

/// What the CONNECTs of an arbiter's connections negotiated. The client actor has no room for it.
#[derive(Debug)]
pub(crate) struct Negotiated {
    connections: AHashMap<u64, Entry>,
    /// Only for connections with TLS or a PROXY header.
    transports: AHashMap<u64, Box<TransportDetails>>,
    listeners: Vec<Arc<ListenerName>>,
    requests: Vec<(u64, ClientRequest)>,
    send_state_requests: Vec<(u64, SendStateRequest)>,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    /// 0 if the client set none.
    max_packet_size: u32,
    keep_alive_s: u16,
    clean_start: bool,
    /// An index into `listeners`.
    listener: u8,
}

/// A table may keep this many unused slots.
const SPARE_SLOTS: usize = 256;

impl Default for Negotiated {
    fn default() -> Self {
        Self {
            connections: AHashMap::with_hasher(random::hasher()),
            transports: AHashMap::with_hasher(random::hasher()),
            listeners: Vec::new(),
            requests: Vec::new(),
            send_state_requests: Vec::new(),
        }
    }
}

impl Negotiated {
    pub(crate) fn insert(
        &mut self,
        connection: u64,
        connect: &Connect,
        listener: &Arc<ListenerName>,
        transport: Option<Box<TransportDetails>>,
    ) {
        let index = self
            .listeners
            .iter()
            .position(|known| known == listener)
            .unwrap_or_else(|| {
                self.listeners.push(Arc::clone(listener));
                self.listeners.len() - 1
            });
        let entry = Entry {
            max_packet_size: connect.properties.maximum_packet_size.unwrap_or(0),
            keep_alive_s: connect.keep_alive,
            clean_start: connect.clean_start,
            listener: u8::try_from(index).unwrap_or(u8::MAX),
        };
        self.connections.insert(connection, entry);
        self.transports
            .extend(transport.map(|transport| (connection, transport)));
    }

    /// Records the Server Keep Alive of a CONNACK.
    pub(crate) fn set_keep_alive(&mut self, connection: u64, keep_alive_s: u16) {
        if let Some(entry) = self.connections.get_mut(&connection) {
            entry.keep_alive_s = keep_alive_s;
        }
    }

    pub(crate) fn keep_alive_s(&self, connection: u64) -> u16 {
        self.connections
            .get(&connection)
            .map_or(0, |entry| entry.keep_alive_s)
    }

    pub(crate) fn take_requests(&mut self, connection: u64) -> Vec<ClientRequest> {
        self.requests
            .extract_if(.., |(to, _)| *to == connection)
            .map(|(_, request)| request)
            .collect()
    }

    pub(crate) fn take_send_state_requests(&mut self, connection: u64) -> Vec<SendStateRequest> {
        self.send_state_requests
            .extract_if(.., |(to, _)| *to == connection)
            .map(|(_, request)| request)
            .collect()
    }

    pub(crate) fn remove(&mut self, connection: u64) {
        self.send_state_requests.retain(|(to, _)| *to != connection);
        self.requests.retain(|(to, _)| *to != connection);
        self.connections.remove(&connection);
        self.transports.remove(&connection);
        if self.connections.capacity() > self.connections.len() * 8 + SPARE_SLOTS {
            self.connections.shrink_to_fit();
            self.transports.shrink_to_fit();
        }
    }

    fn view(&self, connection: u64) -> Option<ConnectionView> {
        let entry = self.connections.get(&connection)?;
        Some(ConnectionView {
            keep_alive_s: entry.keep_alive_s,
            clean_start: entry.clean_start,
            max_packet_size: Some(entry.max_packet_size).filter(|size| *size > 0),
            listener: self
                .listeners
                .get(usize::from(entry.listener))
                .filter(|_| entry.listener < u8::MAX)
                .cloned(),
            transport: self.transports.get(&connection).cloned(),
            queued: 0,
        })
    }
}
