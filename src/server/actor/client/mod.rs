//! The client actor: one connection and its session machine, on the arbiter that accepted it.
//!
//! The actor reads into a buffer borrowed from its thread, so an idle connection owns none. It
//! passes packets to the session machine, which makes all MQTT decisions, and runs the resulting
//! effects.
//!
//! This file has the actor's state and handles its inbox. `io` reads and writes, `input` decodes
//! packets, `effects` runs the machine's effects, `publishes` routes the client's messages, `deliver`
//! passes messages to the machine, and `output` encodes packets.

mod buffers;
mod connect;
mod deferred;
mod diagnosis;
mod effects;
mod event_log;
mod grammar;
mod inbound;
mod io;
#[cfg(test)]
mod io_test;
mod outbound;
mod read;
mod reauthorize;
mod state;
mod subscribe;
mod write;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::Duration;

use actix::{Actor, ActorContext, AsyncContext, Context};
use tokio::sync::oneshot;

use crate::actor::auth::Login;
use crate::actor::flow::credits::{self, Spent};
use crate::actor::flow::rate_limit::RateUsage;
use crate::actor::flow::read_ahead::ReadAhead;
use crate::actor::flow::read_budget::PartialPacket;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::inbox::{Inbox, Mailbox};
use crate::actor::mailbox::patterns;
use crate::actor::mailbox::transport::{Accepted, Transport};
use crate::actor::shared;
use crate::actor::worker::hub::Local;
use crate::actor::worker::paused_reads;
use crate::actor::worker::queue::QueueItem;
use crate::auth::Principal;
use crate::cluster::PublishSequence;
use crate::mqtt::{Delivery, Packet, QoS, ReasonCode, Source};
use crate::replica::ConnectionRef;
use crate::replica::command::QueueStep;
use crate::session::{Effect, LazyBox, Machine, Now};
use crate::signal::Initiator;

use connect::address_text;
use connect::login;
pub use connect::registering as deregister;
pub use connect::takeover;
use inbound::held;
use inbound::route as publishes;
pub(crate) use inbound::will_order;
use outbound::shared_entries;
use state::{Admission, Flags, Lifecycle};
pub use subscribe::retained;
use write as output;
use write::buffer as write_buffer;
use write_buffer::WriteBuffer;

#[doc(hidden)]
pub use crate::actor::flow::read_budget::ReadBudget as Room;
pub use crate::actor::mailbox::messages::{ClientItem, Identity};

/// Packets handled before the actor yields. One read can hold thousands of small packets.
const TURN_PACKETS_MAX: u16 = 512;
/// Effects that may accumulate before they are run.
const EFFECTS_MAX: usize = 32;

/// How long a client that is being drained waits for the responses to its pending requests.
const LEAVE_MAX: Duration = Duration::from_secs(5);
/// How long any other disconnect by the broker waits for the acknowledgements that are owed.
const OWED_ACKS_MAX: Duration = Duration::from_secs(2);
/// The same limit when all connections close at once, because the shutdown has run out of time or
/// the node has lost its cluster.
const OWED_ACKS_URGENT_MAX: Duration = Duration::from_millis(300);

/// State of the machine's timer. The machine learns of a timeout after a short delay, because a
/// packet that arrived in time may still be in the socket if the thread was stalled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TimedOut {
    No,
    Seen,
    /// The delay has passed.
    Due,
}

thread_local! {
    /// Reusable buffer for the inbox items of the client that is running.
    static BATCH: RefCell<Vec<ClientItem>> = const { RefCell::new(Vec::new()) };
}

/// State that few clients need.
#[derive(Debug, Default)]
struct ClientExtras {
    shared: shared_entries::SharedEntries,
    /// Pending takeover flushes. The senders are dropped once there is nothing left to read.
    takeover_flushes: Vec<oneshot::Sender<()>>,
    /// The Reason String of the client's DISCONNECT.
    given_reason: Option<Box<str>>,
    /// Bytes other than messages that were buffered since the socket stopped being writable.
    unread_response_bytes: usize,
    /// Credits used in the current tick, while credits are limited.
    spent: Spent,
    /// The use of `<client-rate-limits>`.
    rate: RateUsage,
    /// Input behind `partial` that waits for those limits.
    read_ahead: Option<Box<ReadAhead>>,
    /// Messages that wait for the Will of an earlier connection.
    behind_will: Vec<publishes::PublishRequest>,
    /// Messages that wait until their receivers have room.
    held: Option<Box<held::Held>>,
    /// Set while a client of a listener with KubeMQ's topic grammar is connected.
    grammar: Option<Box<grammar::GrammarState>>,
    /// The id of such a client while it logs in, for the audit log.
    logging_in: Option<Box<str>>,
    /// The last entry of the replicated queue that was skipped as expired, until its removal is applied.
    expired_seq: Option<u64>,
    /// Entries of the replicated queue that the client may not read, collected during this turn.
    withheld: Vec<u64>,
    /// A SUBSCRIBE waits for the earlier requests, so that the session's subscriptions can be counted.
    counts_subscriptions: bool,
}

/// The actor of one connection. Rarely used state is boxed lazily, because a few more bytes would
/// move its task into the allocator's next size class (see the test below).
pub struct Client {
    local: Rc<Local>,
    transport: Box<dyn Transport>,
    accepted: Box<Accepted>,
    connection: ConnectionRef,
    machine: Machine,
    lifecycle: Lifecycle,
    admission: Admission,
    flags: Flags,
    /// The authentication in progress.
    login: Option<Box<Login>>,
    identity: Option<Identity>,
    /// The authenticated user and its permissions.
    principal: Arc<Principal>,
    inbox: Arc<Inbox<ClientItem>>,
    effects: Vec<Effect>,
    /// Bytes of an incomplete packet.
    partial: PartialPacket,
    out: WriteBuffer,
    /// Deliveries that cannot be sent yet, in order: for example, because shared subscriptions used
    /// up the send quota.
    delayed: LazyBox<VecDeque<Delivery>>,
    /// The connection's send quota when nothing is in flight.
    window: u16,
    extras: LazyBox<ClientExtras>,
    /// The highest position of the replicated queue that was sent to the client.
    sent_seq: u64,
    /// Progress of replicated deliveries, collected during this turn.
    steps: LazyBox<Vec<(u64, QueueStep)>>,
    completed: u32,
    /// SUBACKs that wait until retained messages are in the replicated queue. Deliveries from that
    /// queue wait for these SUBACKs.
    subscribing: u32,
    /// QoS 0 messages buffered since the socket stopped being writable.
    unflushed_qos0: u32,
    /// When reads were paused by backpressure or throttling, in monotonic ms.
    paused_since_ms: Option<NonZeroU64>,
    timed_out: TimedOut,
    /// Packets handled since the actor last yielded.
    turn_packets: u16,
    /// The current time, read once per turn.
    now: Now,
    /// How the connection ended, for the metrics and the event log.
    ended: (Initiator, Option<ReasonCode>),
    timer_ms: u64,
    /// Orders the client's publishes, and breaks if one is not stored. Created at the first
    /// PUBLISH.
    sequence: Option<Arc<PublishSequence>>,
    /// Bytes of the client's messages and filters that are not stored yet.
    storing_bytes: usize,
    /// Pending asynchronous requests, oldest first.
    deferred: LazyBox<VecDeque<deferred::Deferred>>,
    /// Wakes the actor's task.
    waker: Option<Waker>,
}

impl Client {
    /// Starts a connection's actor on the current arbiter.
    pub fn start_for(local: Rc<Local>, transport: Box<dyn Transport>, accepted: Accepted) {
        Self::new(&local, transport, accepted).launch();
    }

    /// Like `start_for`, for a listener with KubeMQ's topic grammar. It closes the connection if the
    /// node has no [`Patterns`](crate::actor::mailbox::patterns::Patterns).
    pub fn start_with_kubemq_grammar(local: Rc<Local>, transport: Box<dyn Transport>, accepted: Accepted) {
        let Some(patterns) = local.node().patterns.get() else { return };
        let mut client = Self::new(&local, transport, accepted);
        let machine = Machine::new(local.node().with_current_keep_alive(patterns.session_settings()), client.now);
        client.machine = machine.acknowledging_before_close().with_kubemq_grammar(patterns.grammar());
        client.launch();
    }

    fn launch(self) {
        let (local, connection, inbox) = (Rc::clone(&self.local), self.connection.connection, Arc::clone(&self.inbox));
        local.node().connections.fetch_add(1, Ordering::Relaxed);
        // `start` would also create an address, which nothing uses.
        actix_rt::spawn(Context::<Self>::new().into_future(self));
        local.insert(connection, Mailbox::new(inbox));
    }

    fn new(local: &Rc<Local>, transport: Box<dyn Transport>, accepted: Accepted) -> Self {
        let node = Arc::clone(local.node());
        let connection = node.new_connection(local.arbiter());
        let now = clock::now();
        let queue_len_max = u16::try_from(node.settings.queue.max_queue_size).unwrap_or(u16::MAX);
        let machine = Machine::new(node.session_settings(), now)
            .acknowledging_before_close()
            .with_announced_window_max(node.resources().max_in_flight.unwrap_or(queue_len_max));
        Self {
            local: Rc::clone(local),
            transport,
            accepted: Box::new(accepted),
            connection,
            machine,
            lifecycle: Lifecycle::Open,
            admission: Admission::Pending,
            flags: Flags { writable: true, ..Flags::default() },
            login: None,
            identity: None,
            principal: login::unrestricted(),
            inbox: Arc::default(),
            effects: Vec::new(),
            partial: PartialPacket::new(Arc::clone(&node.incomplete)),
            out: WriteBuffer::default(),
            delayed: LazyBox::default(),
            window: 0,
            extras: LazyBox::default(),
            sent_seq: 0,
            steps: LazyBox::default(),
            completed: 0,
            subscribing: 0,
            unflushed_qos0: 0,
            paused_since_ms: None,
            timed_out: TimedOut::No,
            turn_packets: 0,
            now,
            ended: (Initiator::Unspecified, None),
            timer_ms: 0,
            sequence: None,
            storing_bytes: 0,
            deferred: LazyBox::default(),
            waker: None,
        }
    }

    /// Stops reading, and disconnects once all packets read so far are answered. A publisher thus
    /// gets an acknowledgement for every message that the broker accepted.
    fn leave(&mut self, ctx: &mut Context<Self>) {
        self.lifecycle.drain();
        // A CONNECT that is being registered takes effect and produces an event, so it is answered
        // like any other packet instead of refused.
        if self.admission.is_accepted() || self.identity.is_some() {
            ctx.run_later(LEAVE_MAX, |client, ctx| {
                client.disconnect_for_drain();
                client.run_effects(ctx);
            });
        } else {
            self.disconnect_for_drain();
        }
    }

    fn disconnect_for_drain(&mut self) {
        let reason_code = ReasonCode::ServerShuttingDown;
        self.flags.node_stopping = true;
        if self.identity.is_some() {
            self.machine.registration_unknown(&mut self.effects);
        }
        self.machine.disconnect(reason_code, reason_code.name(), true, self.now, &mut self.effects);
        // The drain has already waited for the owed acknowledgements.
        self.machine.close_now(&mut self.effects);
    }

    fn handle_item(&mut self, item: ClientItem, ctx: &mut Context<Self>) {
        let now = self.now;
        match item {
            ClientItem::Leave => self.leave(ctx),
            ClientItem::Deliver(delivery) if patterns::source_of(&delivery.source).is_some() => {
                self.deliver_from_pattern(*delivery)
            }
            ClientItem::Deliver(delivery) => {
                if let Source::Share { group, seq } = &delivery.source {
                    let shared = &mut self.extras.get_mut().shared;
                    let held = shared.held(group);
                    if held.contains(seq) {
                        return; // a duplicate that the dispatcher sent after its timeout
                    }
                    // The window is unknown (0) until registration completes. Nothing is refused
                    // until then, because the dispatcher reads a refusal as a full window.
                    if delivery.qos != QoS::AtMostOnce && self.window > 0 && held.len() >= usize::from(self.window) {
                        shared::refuse(self.local.node(), group, *seq, self.connection);
                        return;
                    }
                    shared.hold(group, *seq);
                }
                self.deliver(*delivery);
            }
            ClientItem::ResumeRelease { seq } => {
                self.sent_seq = self.sent_seq.max(seq);
                self.machine.resume_release(seq, now, &mut self.effects);
            }
            // The end of the connection is already reported.
            ClientItem::Close { .. } if self.lifecycle.is_closing() => {}
            ClientItem::Close { reason_code, tell_shard } => self.close(reason_code, tell_shard, ctx),
            ClientItem::Banned { reason } if self.admission.is_accepted() => self.ban(&reason),
            // The CONNECT has taken effect and produced an event, so the client is accepted first
            // and then disconnected.
            ClientItem::Banned { reason } => self.defer(std::future::ready(reason), |reason, client, ctx| {
                client.ban(&reason);
                client.run_effects(ctx);
            }),
            ClientItem::Settle { done } => self.extras.get_mut().takeover_flushes.push(done),
            ClientItem::Timeout => {
                // A change of the credentials and the admin service also send this item.
                self.refresh_permissions();
                self.recheck_grammar_permissions();
                self.serve_inspections();
                if self.is_store_backlogged() {
                    // The broker is not reading, so the silence does not count against Keep Alive.
                    self.machine.restart_keep_alive(now);
                }
                // Every packet moves the deadline, so check it again.
                if self.machine.next_timeout().is_some_and(|due| due <= now.mono_ms) {
                    self.timed_out = TimedOut::Seen;
                } else if now.mono_ms >= self.timer_ms {
                    // A stale timer may fire early. Clear `timer_ms` only if the current one is
                    // due.
                    self.timer_ms = 0;
                }
            }
            ClientItem::Read => self.resume_reads(),
            ClientItem::Sip => self.flags.limited_read = self.paused_since_ms.is_some(),
            // If the socket is not writable, `QueueItem::Writable` resumes the queue later.
            ClientItem::HandMore if self.flags.writable => {
                self.local.post_existing(self.connection.connection, QueueItem::HandMore);
            }
            ClientItem::HandMore => {}
        }
    }

    /// Ends the connection on the order of its shard or its node.
    fn close(&mut self, reason_code: ReasonCode, tell_shard: bool, ctx: &mut Context<Self>) {
        if !self.has_ended() {
            self.flags.node_stopping = reason_code == ReasonCode::ServerShuttingDown;
            if reason_code == ReasonCode::SessionTakenOver {
                self.ended = (Initiator::SessionTakenOver, Some(reason_code));
            } else if !tell_shard {
                self.ended = (Initiator::Server, Some(reason_code));
            }
            if !tell_shard && self.identity.is_some() {
                // A pending CONNECT may have taken effect, so it must not be refused.
                self.machine.registration_unknown(&mut self.effects);
            }
            self.machine.disconnect(reason_code, reason_code.name(), tell_shard, self.now, &mut self.effects);
        }
        if self.machine.closing_code().is_some() && matches!(reason_code, ReasonCode::ServerShuttingDown | ReasonCode::ServerBusy)
        {
            Self::close_within(OWED_ACKS_URGENT_MAX, ctx);
        }
        // Run the effects now, so that the first cause is the one reported.
        self.run_effects(ctx);
    }

    /// Disconnects a banned client. Banned (0x8A) is valid only in CONNACK (MQTT 5 section
    /// 3.14.2.1).
    fn ban(&mut self, reason: &str) {
        self.machine.disconnect(ReasonCode::AdministrativeAction, reason, true, self.now, &mut self.effects);
    }

    /// Whether the end of the connection is decided, although acknowledgements may still be owed.
    fn has_ended(&self) -> bool {
        self.machine.is_closed() || self.machine.closing_code().is_some()
    }

    /// Limits the time for which a connection that is ending waits for owed acknowledgements.
    fn close_within(limit: Duration, ctx: &mut Context<Self>) {
        ctx.run_later(limit, |client, ctx| {
            client.machine.close_now(&mut client.effects);
            client.run_effects(ctx);
            client.wake();
        });
    }

    /// Whether the socket should be read now.
    fn may_read(&self) -> bool {
        !self.flags.peer_gone && !self.is_store_backlogged() && self.takes_packets()
    }

    /// Sets an arbiter timer for the machine's next deadline. Every packet moves the deadline, but
    /// the timer is only set again when it fires.
    fn schedule(&mut self) {
        if self.is_paused() {
            return; // the Keep Alive timer is paused too
        }
        if let Some(due) = self.machine.next_timeout()
            && (self.timer_ms == 0 || due < self.timer_ms)
        {
            self.timer_ms = self.local.set_timer(self.connection.connection, due, self.now.mono_ms);
        }
    }

    fn wake(&self) {
        if let Some(waker) = &self.waker {
            waker.wake_by_ref();
        }
    }

    /// Whether node-wide backpressure pauses reads from this client.
    fn is_node_paused(&self) -> bool {
        let node = self.local.node();
        if self.admission.is_accepted() { node.pauses_clients() } else { node.pauses_new_connections() }
    }

    /// Pauses reads until `ClientItem::Read` arrives.
    fn pause_reads(&mut self) {
        if self.paused_since_ms.replace(NonZeroU64::MIN.saturating_add(self.now.mono_ms.saturating_sub(1))).is_none() {
            self.local.node().metrics.hivemq.backpressure_active.inc();
            paused_reads::wait_for_turn(&self.local, self.connection.connection, self.is_spent());
        }
    }

    /// Whether the client has no credits left in this tick, or is ahead of its rate limits.
    fn is_spent(&self) -> bool {
        let credits = &self.local.node().load.credits;
        (credits.is_limited() && self.extras.get().is_some_and(|extras| credits.are_spent(extras.spent, self.now.mono_ms)))
            || self.is_over_rate()
    }

    /// Takes a credit if the packet costs one.
    fn spend(&mut self, packet: &Packet) {
        let node = self.local.node();
        if node.load.credits.is_limited() && credits::costs(packet) {
            node.load.credits.spend(&mut self.extras.get_mut().spent, self.now.mono_ms);
        }
    }

    fn resume_reads(&mut self) {
        if let Some(since_ms) = self.paused_since_ms.take() {
            self.local.node().metrics.hivemq.backpressure_active.dec();
            self.machine.handle_pause(self.now.mono_ms.saturating_sub(since_ms.get()));
        }
    }

    /// Whether reads and the Keep Alive timer are paused. The timer that waits for CONNECT never
    /// pauses.
    fn is_paused(&self) -> bool {
        self.paused_since_ms.is_some() && self.machine.protocol().is_some()
    }

    /// Removes this client from the node's gauges, counters and lists, however the actor ends.
    fn release_gauges(&mut self) {
        if let Some(service) = self.local.node().auth_service() {
            service.unwatch(self.connection.connection);
        }
        let hivemq = &self.local.node().metrics.hivemq;
        if !self.flags.writable {
            hivemq.not_writable_current.dec();
        }
        if self.paused_since_ms.take().is_some() {
            hivemq.backpressure_active.dec();
        }
        if self.holds_messages() {
            hivemq.backpressure_active.dec();
        }
        self.release_unflushed();
    }

    fn now_stop(&mut self, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}

impl Actor for Client {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.schedule();
        ctx.spawn(io::IoLoop::new());
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        self.flags.stopped = true;
        let node = self.local.node();
        self.local.remove(self.connection.connection);
        node.connections.fetch_sub(1, Ordering::Relaxed);
        if self.admission.is_accepted() {
            node.metrics.connection_closed(self.ended.0, self.ended.1);
        }
        self.record_end();
        self.release_gauges();
    }
}

impl Drop for Client {
    /// After a panic, closes only this connection and updates its session.
    fn drop(&mut self) {
        if self.flags.stopped || !std::thread::panicking() {
            return;
        }
        tracing::error!(peer = ?self.accepted.peer(), "client actor panicked; closing its connection");
        self.local.remove(self.connection.connection);
        self.local.node().connections.fetch_sub(1, Ordering::Relaxed);
        if self.admission.is_accepted() {
            self.local.node().metrics.connection_closed(Initiator::Unspecified, None);
        }
        self.record_end();
        self.release_gauges();
        self.fail();
    }
}

impl Client {
    /// Handles all items in the inbox.
    fn on_mail(&mut self, ctx: &mut Context<Self>) {
        let mut batch = BATCH.take();
        self.inbox.take(&mut batch);
        for item in batch.drain(..) {
            self.handle_item(item, ctx);
            // Written packets can make the socket unwritable, which affects later items.
            if self.effects.len() >= EFFECTS_MAX {
                self.run_effects(ctx);
            }
        }
        if batch.capacity() <= 64 {
            BATCH.set(batch);
        }
        self.run_effects(ctx);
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
        // 64 bytes with the counters of an `Arc`.
        assert!(size_of::<Inbox<ClientItem>>() <= 48, "{}", size_of::<Inbox<ClientItem>>());
        assert!(size_of::<Accepted>() <= 64, "{}", size_of::<Accepted>());
        // 128 bytes with the counters of an `Arc`.
        assert!(size_of::<ConnectionFacts>() <= 112, "{}", size_of::<ConnectionFacts>());
    }
}
