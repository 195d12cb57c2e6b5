//! The client actor serves one connection, on the arbiter that accepted it. It passes packets to the
//! session machine, which makes all MQTT decisions, and runs the resulting effects.
//!
//! The state of a part is private to its folder.
//!
//! | Part | Job |
//! | --- | --- |
//! | `io.rs` | Lists the steps of one turn. |
//! | `effects.rs`, `inbox.rs` | Passes each effect and each inbox item to one of the parts below. |
//! | `read/` | Decides whether the socket is read, and decodes packets. |
//! | `write/` | Encodes packets and writes them. |
//! | `connect/` | Authenticates and registers a CONNECT, or refuses it. |
//! | `authorization/` | Asks the authorization service, if the node has one. |
//! | `reauthorize.rs` | Follows changes of the client's permissions. |
//! | `inbound/` | Routes the client's messages. |
//! | `deferred.rs` | Handles the results of pending requests in the order of their packets. |
//! | `outbound/` | Sends messages to the client, and reports their progress. |
//! | `subscribe/` | Stores subscriptions, and starts the delivery of retained messages. |
//! | `close/` | Ends the connection and closes the socket. |
//! | `grammar/` | Replaces some of these steps on a listener with KubeMQ's topic grammar. |
//! | `diagnosis.rs`, `event_log.rs` | Records the client's findings and events. |
//! | `timer.rs`, `buffers.rs`, `assigned_id.rs` | Provides timers, the thread's buffers and assigned client ids. |

mod assigned_id;
mod authorization;
mod buffers;
mod close;
mod connect;
mod deferred;
mod diagnosis;
mod effects;
mod event_log;
#[cfg(test)]
mod fixture;
mod grammar;
mod inbound;
mod inbox;
mod io;
#[cfg(test)]
mod io_test;
mod outbound;
mod read;
mod reauthorize;
mod subscribe;
mod timer;
mod write;

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;

use actix::{Actor, AsyncContext, Context};

use crate::actor::auth::state::client_rules::ClientRules;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::inbox::{Inbox, Mailbox};
use crate::actor::mailbox::transport::{Accepted, Transport};
use crate::actor::worker::hub::Local;
use crate::auth::Principal;
use crate::replica::ConnectionRef;
use crate::session::{Effect, LazyBox, Machine, Now};

pub(crate) use crate::actor::mailbox::messages::{ClientItem, Identity};
pub use connect::takeover;
pub use subscribe::retained;

/// The actor of one connection. Rarely used state is boxed lazily, because a few more bytes would
/// move its task into the allocator's next size class (see the test below).
pub struct Client {
    local: Rc<Local>,
    transport: Box<dyn Transport>,
    accepted: Box<Accepted>,
    connection: ConnectionRef,
    /// Set when the CONNECT is submitted, and removed if it is refused.
    identity: Option<Identity>,
    /// The authenticated user and its permissions.
    principal: Arc<Principal>,
    machine: Machine,
    /// The machine's effects that have not run yet.
    effects: Vec<Effect>,
    inbox: Arc<Inbox<ClientItem>>,
    /// Pending asynchronous requests, oldest first.
    deferred: LazyBox<VecDeque<deferred::Deferred>>,
    /// The current time, read once per turn.
    now: Now,
    /// Wakes the actor's task.
    waker: Option<Waker>,

    reader: read::Reader,
    writer: write::Writer,
    connecting: connect::Connecting,
    acceptance: connect::Acceptance,
    /// The session existed before this connection.
    is_resumed: bool,
    inbound: inbound::Inbound,
    outbound: outbound::Outbound,
    lifecycle: close::Lifecycle,
    timer: timer::Timer,
    extras: LazyBox<ClientExtras>,
}

/// The state of each part that few clients need.
#[derive(Debug, Default)]
struct ClientExtras {
    read: read::Extras,
    write: write::Extras,
    authorization: authorization::Extras,
    login: Option<crate::actor::auth::remote_logins::HeldLogin>,
    inbound: inbound::Extras,
    outbound: outbound::Extras,
    subscribe: subscribe::Extras,
    grammar: grammar::Extras,
    event_log: event_log::Extras,
}

impl Client {
    /// Starts a connection's actor on the current arbiter.
    pub fn start_for(local: Rc<Local>, transport: Box<dyn Transport>, accepted: Accepted) {
        Self::new(&local, transport, accepted).launch();
    }

    /// Like `start_for`, for a listener with KubeMQ's topic grammar. It closes the connection if
    /// the node has no [`Patterns`](crate::actor::mailbox::patterns::Patterns).
    pub(crate) fn start_with_kubemq_grammar(
        local: Rc<Local>,
        transport: Box<dyn Transport>,
        accepted: Accepted,
    ) {
        let Some(patterns) = local.node().patterns.get() else {
            return;
        };
        let mut client = Self::new(&local, transport, accepted);
        let machine = Machine::new(
            local
                .node()
                .with_current_keep_alive(patterns.session_settings()),
            client.now,
        );
        client.machine = machine
            .acknowledging_before_close()
            .refusing_denied_publishes(local.node().topic_access.refuses_denied_publishes)
            .with_kubemq_grammar(patterns.grammar());
        client.launch();
    }

    fn launch(self) {
        let local = Rc::clone(&self.local);
        let connection = self.connection.connection;
        let inbox = Arc::clone(&self.inbox);
        local.node().connections.fetch_add(1, Ordering::Relaxed);
        local
            .node()
            .memory_admission()
            .connection_opened(self.accepted.secure);
        // `start` would also create an address, which nothing uses.
        actix_rt::spawn(Context::<Self>::new().into_future(self));
        local.insert(connection, Mailbox::new(inbox));
    }

    fn new(local: &Rc<Local>, mut transport: Box<dyn Transport>, accepted: Accepted) -> Self {
        let node = Arc::clone(local.node());
        transport.limit_buffers(&node.memory().buffers);
        let connection = node.new_connection(local.arbiter());
        let now = clock::now();
        let queue_len_max = u16::try_from(node.settings.queue.max_queue_size).unwrap_or(u16::MAX);
        let machine = Machine::new(node.session_settings(), now)
            .acknowledging_before_close()
            .refusing_denied_publishes(node.topic_access.refuses_denied_publishes)
            .with_queue_prefix(node.has_queue_prefix())
            .with_announced_window_max(node.resources().max_in_flight.unwrap_or(queue_len_max));
        Self {
            local: Rc::clone(local),
            transport,
            accepted: Box::new(accepted),
            connection,
            identity: None,
            principal: connect::unrestricted(),
            machine,
            effects: Vec::new(),
            inbox: Arc::default(),
            deferred: LazyBox::default(),
            now,
            waker: None,
            reader: read::Reader::new(Arc::clone(&node.incomplete)),
            writer: write::Writer::new(),
            connecting: connect::Connecting::default(),
            acceptance: connect::Acceptance::default(),
            is_resumed: false,
            inbound: inbound::Inbound::default(),
            outbound: outbound::Outbound::default(),
            lifecycle: close::Lifecycle::new(),
            timer: timer::Timer::default(),
            extras: LazyBox::default(),
        }
    }

    fn rules(&self) -> ClientRules {
        self.local
            .node()
            .client_rules
            .get()
            .copied()
            .unwrap_or_default()
    }
}

impl Actor for Client {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.schedule();
        ctx.spawn(io::IoLoop::default());
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        self.on_stopped();
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.release_connection_permit();
        if std::thread::panicking() {
            self.on_panic();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::signal::ConnectionFacts;

    #[test]
    fn a_connection_is_small() {
        // With the overhead of actix and tokio this is 768 bytes, an allocator size class. The next
        // is 896.
        assert!(size_of::<Client>() <= 376, "{}", size_of::<Client>());
        assert!(size_of::<io::IoLoop>() <= 16, "{}", size_of::<io::IoLoop>());
        // 64 bytes with the counters of an `Arc`.
        assert!(
            size_of::<Inbox<ClientItem>>() <= 48,
            "{}",
            size_of::<Inbox<ClientItem>>()
        );
        assert!(size_of::<Accepted>() <= 64, "{}", size_of::<Accepted>());
        // 128 bytes with the counters of an `Arc`.
        assert!(
            size_of::<ConnectionFacts>() <= 112,
            "{}",
            size_of::<ConnectionFacts>()
        );
    }
}
