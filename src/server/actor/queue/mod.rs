//! The queue actor of a connection holds its in-memory queue, reads its replicated queue from the
//! local replica, and feeds the client actor within its window. It runs on the client's arbiter, so a
//! delivery needs no round trip to the shard's leader, and a leader change does not interrupt it.
//!
//! | File | Contents |
//! | --- | --- |
//! | `mod.rs` | The actor |
//! | `memory_queue.rs`, `fast_path.rs` | The in-memory queue, and the bypass of an idle actor |
//! | `stored_window.rs`, `ack_delay.rs`, `assumed_sent.rs` | Sending from the replicated queue, and its acknowledgements |
//! | `retained.rs`, `corrections.rs` | Retained messages |
//! | `presence.rs`, `presence_feeds.rs` | `$presence` |
//! | `purge.rs` | An operator's purge |
//! | `will_order.rs` | The order of a Will among its client's messages |

pub(crate) mod ack_delay;
mod assumed_sent;
mod corrections;
pub(crate) mod fast_path;
pub(crate) mod memory_queue;
mod presence;
pub(crate) mod presence_feeds;
mod purge;
mod retained;
mod stored_window;
mod will_order;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use actix::fut::ActorFutureExt;
use actix::{Actor, ActorContext, AsyncContext, Context, WrapFuture};
use tokio::sync::oneshot;

use crate::actor::flow::receiver_window::fraction;
use crate::actor::flow::send_ahead::SendAhead;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::inbox::{Inbox, InboxHandler, Mailbox, watch_inbox};
use crate::actor::mailbox::messages::{ClientItem, ClientMailbox, Grant};
use crate::actor::mailbox::transport::HIGH_WATER_BYTES;
use crate::actor::memory::buffers::scale::BATCH_BYTES;
use crate::cluster::QueueReading;
use crate::mqtt::{Delivery, Message, QoS, Source};
use crate::queue::Pop;
use crate::replica::command::QueueStep;
use crate::replica::session::QueueEntry;
use crate::replica::{
    Command, Fetch, Found, IN_FLIGHT_MAX, QueueOwner, QueueRead, State, consumer,
};
use crate::signal::removal::{Removal, RemovalReason};
use crate::signal::{DropCause, DropReason, Receiver};

use crate::actor::queue::fast_path::FastPath;
use crate::actor::queue::memory_queue::{MemoryQueue, Receiving};
use crate::actor::queue::presence_feeds::PresenceFeeds;
use crate::actor::retained::RetainedFeed;
use crate::actor::worker::fetch::{self, Fetched};
use crate::actor::worker::hub::Local;
use crate::actor::worker::inspection::{QueueRequest, QueueView};
use retained::{EntryStep, LiveHold};
use will_order::WillOrder;

/// Entries read from the replica at a time.
const READ_MAX: usize = 64;

/// One batch for the client actor has at most this many messages, and `BATCH_BYTES`. The next batch
/// follows once this one is written, which bounds the backlog of an unwritable socket.
pub(crate) const BATCH_MESSAGES_MAX: usize = 512;

/// A message to a queue actor.
#[derive(Debug)]
pub(crate) enum QueueItem {
    Push {
        delivery: Box<Delivery>,
        retained: bool,
    },
    /// The replicated queue has new entries.
    Queued,
    /// The connection is registered.
    Grant(Grant),
    /// This many QoS 1 and 2 deliveries have finished.
    Completed(usize),
    /// The socket became writable or unwritable.
    Writable(bool),
    /// The client actor has handled the previous batch.
    HandMore,
    /// Dropped once the queue has handled all earlier items and recorded how full it is.
    Barrier(oneshot::Sender<()>),
    /// Check for expired messages and a stalled receiver.
    Tick,
    Stop,
}

impl QueueItem {
    /// Gives the actor a turn, and changes nothing.
    pub(crate) const WAKE: Self = Self::Completed(0);
}

/// Posts items to a queue actor from the same arbiter.
pub(crate) struct QueueMailbox {
    mailbox: Mailbox<QueueItem>,
    pub(crate) fast_path: FastPath,
    /// The client actor holds deliveries that it cannot send yet.
    pub(crate) is_delaying: Cell<bool>,
    /// The deliveries of suspended subscriptions that take no place in the window.
    suspended: Cell<u16>,
    /// The client actor waits for the first window of the replicated queue.
    pub(crate) owes_first_window: Cell<bool>,
    /// The retained messages left to send. The client actor adds subscriptions to it.
    pub(crate) retained: RefCell<Option<Box<RetainedFeed>>>,
    presence: RefCell<Option<Box<PresenceFeeds>>>,
    /// Requests of the admin service, which are served at the next barrier.
    pub(crate) requests: RefCell<crate::session::LazyBox<Vec<QueueRequest>>>,
}

impl QueueMailbox {
    pub(crate) fn post(&self, item: QueueItem) {
        self.fast_path.close();
        self.mailbox.post(item);
    }

    pub(crate) fn set_suspended(&self, count: u16) {
        self.suspended.set(count);
        self.post(QueueItem::Queued);
    }

    /// Changes the connection's presence subscriptions.
    pub(crate) fn change_presence(&self, change: impl FnOnce(&mut PresenceFeeds)) {
        let mailbox = self.mailbox.clone();
        let new = || Box::new(PresenceFeeds::new(move || mailbox.post(QueueItem::WAKE)));
        change(self.presence.borrow_mut().get_or_insert_with(new));
        self.post(QueueItem::WAKE);
    }
}

/// The size of the batch that is sent in one turn.
#[derive(Default)]
struct Batch {
    messages: usize,
    bytes: usize,
}

impl Batch {
    fn add(&mut self, message: Option<&Message>) {
        self.messages += 1;
        self.bytes += message.map_or(0, Message::memory_bytes);
    }

    fn is_full(&self) -> bool {
        self.messages >= BATCH_MESSAGES_MAX || self.bytes >= BATCH_BYTES
    }
}

/// The result of reading the replicated queue.
#[derive(Default)]
struct Entries {
    read: QueueRead,
    /// The most entries that the read could return. It may be less than requested.
    allowed: usize,
    /// Only the stored window holds an entry back.
    is_window_short: bool,
}

/// The queue actor.
pub(crate) struct Queue {
    local: Rc<Local>,
    client: ClientMailbox,
    inbox: Arc<Inbox<QueueItem>>,
    batch: Vec<QueueItem>,
    grant: Option<Grant>,
    waiting: MemoryQueue,
    /// The size of the retained feed, as last counted in the node's memory.
    retained_bytes: usize,
    /// Set while live messages wait for a pending SUBSCRIBE, or retained values for its retained
    /// messages.
    live_hold: Option<Box<LiveHold>>,
    /// The position in the replicated queue up to which entries were passed to the client actor.
    cursor: u64,
    /// Entries up to this position were sent on an earlier connection.
    sent_seq: u64,
    ahead: SendAhead,
    may_have_entries: bool,
    /// Entries of the replicated queue that were read from disk.
    fetched: Fetched,
    own: Rc<QueueMailbox>,
    writable: bool,
    /// The client actor has not finished a large batch.
    batch_pending: bool,
    connection: u64,
    /// `ReceiverWindows::readings` has an entry for this connection.
    has_reading: bool,
    will_order: WillOrder,
    /// Presence and the other messages take the window first in turn.
    is_presence_first: bool,
    /// The delivery that is handed over next was read by the retained feed.
    is_next_scanned: bool,
    /// A `Tick` has been requested.
    ticking: bool,
    /// A command that releases expired entries has no outcome yet.
    is_releasing: bool,
}

impl Queue {
    /// Starts a connection's queue actor on the current arbiter.
    pub(crate) fn start_for(
        local: Rc<Local>,
        connection: u64,
        client: ClientMailbox,
        grant: Option<Grant>,
    ) -> Rc<QueueMailbox> {
        tracing::trace!(connection, "queue starts");
        let queue = Self::new(local, connection, client);
        let mailbox = Rc::clone(&queue.own);
        queue.start();
        if let Some(grant) = grant {
            mailbox.post(QueueItem::Grant(grant));
        }
        mailbox
    }

    fn new(local: Rc<Local>, connection: u64, client: ClientMailbox) -> Self {
        let inbox = Arc::new(Inbox::default());
        let mailbox = Rc::new(QueueMailbox {
            mailbox: Mailbox::new(Arc::clone(&inbox)),
            fast_path: FastPath::default(),
            is_delaying: Cell::new(false),
            suspended: Cell::new(0),
            owes_first_window: Cell::new(false),
            retained: RefCell::default(),
            presence: RefCell::default(),
            requests: RefCell::default(),
        });
        Self {
            local,
            client,
            inbox,
            batch: Vec::new(),
            grant: None,
            waiting: MemoryQueue::default(),
            retained_bytes: 0,
            live_hold: None,
            cursor: 0,
            sent_seq: 0,
            ahead: SendAhead::default(),
            may_have_entries: false,
            fetched: Fetched::default(),
            own: mailbox,
            writable: true,
            batch_pending: false,
            connection,
            has_reading: false,
            will_order: WillOrder::default(),
            is_presence_first: false,
            is_next_scanned: false,
            ticking: false,
            is_releasing: false,
        }
    }

    fn handle_item(&mut self, item: QueueItem, ctx: &mut Context<Self>) {
        match item {
            QueueItem::Push { delivery, retained } => self.push(delivery, retained),
            QueueItem::Queued => self.may_have_entries = true,
            QueueItem::Grant(grant) => self.granted(grant),
            QueueItem::Completed(count) => self.own.fast_path.completed(count),
            QueueItem::Writable(writable) => {
                self.writable = writable;
                self.batch_pending = false;
                if writable {
                    self.waiting.written(&self.local);
                }
            }
            QueueItem::HandMore => {
                self.batch_pending = false;
                self.waiting.written(&self.local);
            }
            QueueItem::Barrier(seen) => {
                self.serve_requests();
                self.record_reading();
                drop(seen);
            }
            QueueItem::Tick => {
                self.ticking = false;
                self.own
                    .retained
                    .borrow_mut()
                    .iter_mut()
                    .for_each(|feed| feed.tick());
                self.expire();
                self.narrow_stored_window(ctx);
                self.waiting.tick(
                    &self.local,
                    self.connection,
                    raise_dropped(&self.local, &self.client, self.grant.as_ref()),
                );
            }
            QueueItem::Stop => ctx.stop(),
        }
    }

    fn granted(&mut self, grant: Grant) {
        self.may_have_entries = grant.may_have_entries;
        let read = |state: &State| Some(state.stored_session(grant.client())?.queue_head.sent_seq);
        let sent = self.local.node().read(grant.shard, read).flatten();
        self.sent_seq = sent.unwrap_or(0);
        self.resume_retained(&grant);
        self.local.resume_unconfirmed(&grant);
        self.grant = Some(grant);
        self.resume_will_order();
    }

    /// The limit on unfinished deliveries. No byte limit covers those that wait in the client
    /// actor, so a large window applies only while it sends them at once.
    fn window(&self) -> usize {
        let window = self.grant.as_ref().map_or(0, |grant| grant.window.into());
        let window = if self.own.is_delaying.get() {
            window.min(IN_FLIGHT_MAX)
        } else {
            window
        };
        window + usize::from(self.own.suspended.get())
    }

    fn push(&mut self, delivery: Box<Delivery>, retained: bool) {
        let receiving = Receiving {
            is_ready: self.writable && !self.batch_pending && self.grant.is_some(),
            in_flight: self.own.fast_path.in_flight(),
            window: self.window(),
        };
        self.hold_if_subscribing(&delivery);
        let dropped = raise_dropped(&self.local, &self.client, self.grant.as_ref());
        if self.is_retained_feed_full() {
            return dropped(&delivery, DropReason::ClientMessageQueueFull, None);
        }
        let live = (!retained && self.has_retained()).then(|| {
            (
                Arc::clone(&delivery.message),
                delivery.subscription_ids.clone(),
            )
        });
        let keeps_place = !retained && self.keeps_place(&delivery);
        let qos = delivery.qos;
        if !self
            .waiting
            .push(&self.local, (delivery, retained), receiving, dropped)
        {
            return;
        }
        if let Some((live, identifiers)) = live {
            self.on_live(&live, &identifiers);
        }
        if keeps_place {
            self.keep_place(qos);
        }
    }

    /// Records how full the in-memory queue is, for the publishers' nodes.
    fn record_reading(&mut self) {
        let node = self.local.node();
        let messages =
            u32::try_from(self.waiting.queue().counted_len() + self.own.fast_path.in_flight())
                .unwrap_or(u32::MAX)
                .saturating_sub(self.waiting.exempt());
        let fill = fraction(messages.into(), node.settings.queue.max_queue_size.into());
        let fill = fill.max(fraction(
            self.waiting.percent_of_bytes(&self.local) as u64,
            100,
        ));
        node.limits.windows.readings.lock().insert(
            self.connection,
            QueueReading {
                fill,
                messages,
                position: self.own.fast_path.finished.get(),
            },
        );
        self.has_reading = true;
    }

    fn open_fast_path_if_idle(&self) {
        let is_idle = self.writable
            && !self.batch_pending
            && !self.may_have_entries
            && self.waiting.queue().is_empty()
            && self.inbox.is_empty();
        if self.has_presence() || self.has_corrections() {
            // An acknowledgement must wake the actor.
            self.own.fast_path.close();
        } else if self.grant.is_some()
            && is_idle
            && !self.has_retained()
            && !self.local.retained_watches.has_filters(self.connection)
        {
            // As in HiveMQ, messages in flight count against the queue's limit.
            self.own.fast_path.open(
                self.window()
                    .min(self.local.node().settings.queue.max_queue_size as usize),
            );
        }
    }

    /// Whether a message has expired, but must stay in its queue for now. A stale node may have
    /// been declared dead. It could then neither report the message nor remove it from the
    /// replicated queue, so the client would see a gap, or get the message after later ones.
    fn holds_expired(&self, expires_at_ms: Option<u64>) -> bool {
        expires_at_ms.is_some_and(|at_ms| at_ms <= clock::wall_ms()) && self.local.node().is_stale()
    }

    fn expire(&mut self) {
        if self.local.node().is_stale() {
            return;
        }
        let now_ms = clock::wall_ms();
        self.expire_entries(now_ms);
        if self
            .waiting
            .queue()
            .next_expiry_ms()
            .is_some_and(|due| due <= now_ms)
        {
            for delivery in self.waiting.take_expired(&self.local, now_ms) {
                self.raise_expired(&delivery, now_ms);
            }
        }
    }

    fn serve_requests(&mut self) {
        let requests = self.own.requests.borrow_mut().take();
        for QueueRequest { peek, purge, reply } in requests {
            let queue = self.waiting.queue();
            // Unacknowledged entries of the replicated queue are counted with that queue.
            let is_stored = self
                .grant
                .as_ref()
                .is_some_and(|grant| grant.may_have_entries);
            let len = queue.len()
                + if is_stored {
                    0
                } else {
                    self.own.fast_path.in_flight()
                };
            let first = queue.oldest(peek).cloned().collect();
            let purged = purge.and_then(|bound| self.purge(bound));
            drop(reply.send(QueueView { len, first, purged }));
        }
    }

    fn report_removed(&self, messages: impl Iterator<Item = QoS>, reason: RemovalReason) {
        let Some(grant) = &self.grant else { return };
        let receiver = || consumer::reported(Receiver::Client(grant.client().clone()));
        if let Some(removal) = Removal::of(messages, receiver, reason, clock::wall_ms()) {
            self.local.node().report_local_removal(&removal);
        }
    }

    /// Sends as many messages as the window and the socket allow.
    fn deliver(&mut self, ctx: &mut Context<Self>) {
        let allowance = self.send_bytes();
        if !self.writable {
            return self.fetched.free_above(allowance);
        }
        if self.grant.is_none() || self.batch_pending {
            return;
        }
        let window = self.window();
        let mut batch = Batch::default();
        self.sync_retained();
        self.deliver_corrections(window, &mut batch);
        self.is_presence_first = !self.is_presence_first;
        if self.is_presence_first {
            self.deliver_presence(window, &mut batch);
        }
        while self.may_have_entries && self.own.fast_path.in_flight() < window {
            let before = batch.messages;
            self.deliver_entries(window - self.own.fast_path.in_flight(), &mut batch, ctx);
            if batch.messages - before < READ_MAX {
                break;
            }
        }
        if batch.messages > 0 && self.may_have_entries {
            self.read_ahead(ctx);
        }
        let now_ms = clock::wall_ms();
        let is_held = self.holds_expired(self.waiting.queue().next_expiry_ms());
        while !batch.is_full() && !is_held {
            // Entries that remain from a persistent session are older than those in memory, so they
            // go first [MQTT-4.6.0-5].
            let quota = window.saturating_sub(self.own.fast_path.in_flight());
            let live_quota = if self.may_have_entries && !self.is_entry_waiting() {
                0
            } else {
                quota
            };
            match self.pop_with_retained(quota, live_quota, now_ms, ctx) {
                Pop::Deliver(delivery) => {
                    if delivery.qos != QoS::AtMostOnce {
                        self.own.fast_path.handed_out();
                    }
                    batch.add(Some(&delivery.message));
                    self.hand_over(ClientItem::Deliver(delivery));
                }
                Pop::Expired(delivery) => self.raise_expired(&delivery, now_ms),
                Pop::Empty => break,
            }
        }
        if !self.is_presence_first {
            self.deliver_presence(window, &mut batch);
        }
        // A batch that can fill the write buffer counts until it is written.
        if batch.is_full() || batch.bytes >= HIGH_WATER_BYTES.min(allowance) {
            self.batch_pending = true;
            self.client.post(ClientItem::HandMore);
        } else {
            self.waiting.written(&self.local);
            self.fetched.free_above(allowance);
        }
        self.local.ledger.report(self.local.node().memory());
        if self.own.owes_first_window.get() && !self.is_filling_window(window) {
            self.own.owes_first_window.set(false);
            self.client.post(ClientItem::RECHECK);
        }
    }

    /// The socket's allowance, which limits what is read from the replicated queue at a time.
    fn send_bytes(&self) -> usize {
        self.local.node().memory().buffers.send_bytes()
    }

    /// Whether more replicated entries will follow without an acknowledgement, in the next batch or
    /// from disk.
    fn is_filling_window(&self, window: usize) -> bool {
        self.may_have_entries
            && self.own.fast_path.in_flight() < window
            && (self.batch_pending || self.fetched.is_under_way())
    }

    fn deliver_entries(&mut self, capacity: usize, batch: &mut Batch, ctx: &mut Context<Self>) {
        let Some(grant) = self.grant.clone() else {
            return;
        };
        let want = capacity.min(READ_MAX);
        let cursor = self.cursor;
        let Entries {
            read: QueueRead { queue, found, .. },
            allowed,
            is_window_short,
        } = self.entries_after(&grant, cursor, want);
        if is_window_short {
            if self.own.suspended.get() > 0 {
                self.ahead.waive_speed();
            }
            self.widen_stored_window(ctx);
        }
        // If the queue is a full window ahead of the applied acknowledgements, the next of those
        // causes `Queued`.
        self.may_have_entries = found.len() == allowed;
        let allowance = self.send_bytes();
        let mut found = found.into_iter();
        while let Some(Found {
            seq,
            entry,
            expires_at_ms,
        }) = found.next()
        {
            if batch.is_full()
                || batch.bytes >= allowance
                || self.holds_expired(expires_at_ms)
                || self.awaits_release(&grant, seq, expires_at_ms, ctx)
            {
                self.may_have_entries = true;
                break;
            }
            let Some(entry) = entry.or_else(|| self.fetched.take(queue, seq)) else {
                // Later entries must not overtake one that is on disk.
                self.may_have_entries = true;
                self.fetch_from(&grant, (queue, seq), 1 + found.len(), ctx);
                break;
            };
            // The message was given up as damaged, and only this node knows that it was never sent
            // and needs no PUBREL.
            let is_given_up = entry.message.is_none() && seq > self.sent_seq;
            let step = if !is_given_up {
                self.order_entry(&grant, &entry, batch)
            } else if self.complete_unsent(&grant, seq) {
                EntryStep::Skip
            } else {
                EntryStep::Wait
            };
            match step {
                EntryStep::Send => {}
                EntryStep::Skip => {
                    self.cursor = entry.seq;
                    // No acknowledgement will wake the actor for the entries behind it.
                    self.own.post(QueueItem::Queued);
                    continue;
                }
                EntryStep::Wait => {
                    self.may_have_entries = true;
                    break;
                }
            }
            batch.add(entry.message.as_deref());
            if let Some(message) = &entry.message {
                self.waiting.handed_out_entry(&self.local, message);
                self.note_entry_sent(message);
            }
            self.cursor = entry.seq;
            self.own.fast_path.handed_out();
            self.ahead.count_sent();
            self.hand_over(self.item_of(entry));
        }
    }

    /// Removes an entry from the replicated queue without sending it. Returns false if the shard is
    /// overloaded.
    fn complete_unsent(&self, grant: &Grant, seq: u64) -> bool {
        let steps = vec![(seq, QueueStep::Completed)];
        let command = Command::Acknowledge {
            client: grant.client().clone(),
            connection: grant.connection,
            steps,
        };
        self.local
            .node()
            .submit_nowait(grant.shard, command)
            .is_ok()
    }

    /// Starts to read the next entries, so that the acknowledgements of this window do not wait for
    /// the disk.
    fn read_ahead(&mut self, ctx: &mut Context<Self>) {
        let allowance = self.send_bytes();
        let ahead = self.fetched.ahead_of(self.cursor, allowance);
        let (Some((queue, after)), Some(grant)) = (ahead, &self.grant) else {
            return;
        };
        let read = |state: &State| state.fetch_ahead(grant.client(), (queue, after), allowance / 2);
        match self.local.node().read(grant.shard, read).flatten() {
            Some(fetch) => self.fetch((queue, fetch.first()), fetch, ctx),
            None => self.fetched.rest(),
        }
    }

    /// Starts to read up to `max` entries, of which the first is needed now.
    fn fetch_from(
        &mut self,
        grant: &Grant,
        (queue, first): (u64, u64),
        max: usize,
        ctx: &mut Context<Self>,
    ) {
        if self.fetched.is_under_way() {
            return;
        }
        let bytes_max = self.send_bytes().min(BATCH_BYTES);
        let owner = QueueOwner::Session(grant.client().clone());
        let read = |state: &State| state.fetch_after(owner, (first - 1, max), bytes_max);
        match self.local.node().read(grant.shard, read).flatten() {
            Some(fetch) => self.fetch((queue, fetch.first()), fetch, ctx),
            // The queue has changed meanwhile.
            None => self.own.post(QueueItem::Queued),
        }
    }

    /// Reads entries from disk, then resumes delivery.
    fn fetch(&mut self, (queue, first): (u64, u64), fetch: Fetch, ctx: &mut Context<Self>) {
        if !self.fetched.begin(queue, first) {
            return;
        }
        let reading = fetch::run_by_size(Arc::clone(self.local.node()), fetch).into_actor(self);
        ctx.spawn(reading.map(|read, queue, ctx| {
            if queue.fetched.end(read) {
                queue.deliver(ctx);
            } else {
                queue.fetched.stop_where_missing(queue.local.node());
                ctx.run_later(fetch::RETRY, |queue, ctx| {
                    queue.fetched.resume();
                    queue.deliver(ctx);
                });
            }
        }));
    }

    /// Reads replicated entries, within the first
    /// [`Session::window`](crate::replica::Session::window) of the queue. The shard relies on that
    /// limit when it discards messages and when this node dies.
    ///
    /// Returns nothing unless this connection owns the session. A connection that was declared dead
    /// must not send entries that its successor treats as unsent.
    fn entries_after(&self, grant: &Grant, after: u64, max: usize) -> Entries {
        let read = |state: &State| {
            let current = state
                .stored_session(grant.client())
                .filter(|session| session.connection == Some(grant.connection));
            let Some(current) = current else {
                return Entries {
                    allowed: max,
                    ..Entries::default()
                };
            };
            let handed = state.handed_out(grant.client(), after);
            let limit = self.ahead.limit(grant.window, current.window());
            let allowed = max.min(limit.saturating_sub(handed));
            Entries {
                read: state.read_queue(grant.client(), after, allowed),
                allowed,
                is_window_short: allowed < max && current.queue.entries.len() > limit,
            }
        };
        self.local
            .node()
            .read(grant.shard, read)
            .unwrap_or_default()
    }

    /// Removes replicated entries that expired while the window was full. The shard leaves the
    /// first entries of a connected client to this node, which alone knows which of them were sent.
    fn expire_entries(&self, now_ms: u64) {
        let Some(grant) = self.grant.as_ref().filter(|_| self.may_have_entries) else {
            return;
        };
        let read = |state: &State| state.expired_in_window(grant.client(), self.cursor, now_ms);
        let expired = self
            .local
            .node()
            .read(grant.shard, read)
            .unwrap_or_default();
        let steps: Vec<_> = expired
            .into_iter()
            .map(|seq| (seq, QueueStep::Expired))
            .collect();
        if steps.is_empty() {
            return;
        }
        let command = Command::Acknowledge {
            client: grant.client().clone(),
            connection: grant.connection,
            steps,
        };
        if self
            .local
            .node()
            .submit_nowait(grant.shard, command)
            .is_err()
        {
            tracing::debug!(
                client = %grant.client(),
                "expired messages stay in the queue for now: the shard is overloaded"
            );
        }
    }

    fn item_of(&self, entry: QueueEntry) -> ClientItem {
        match entry.message {
            Some(message) => ClientItem::Deliver(Box::new(Delivery {
                message,
                qos: entry.qos,
                retain: entry.retain,
                subscription_ids: entry.subscription_ids,
                dup: entry.seq <= self.sent_seq,
                earlier_deliveries: 0,
                source: Source::Queue { seq: entry.seq },
            })),
            None => ClientItem::ResumeRelease { seq: entry.seq },
        }
    }

    fn raise_expired(&self, delivery: &Delivery, now_ms: u64) {
        if let Some(grant) = &self.grant {
            self.local
                .node()
                .signals
                .expired(delivery, receiver(grant, delivery), now_ms);
        }
    }
}

fn receiver(grant: &Grant, delivery: &Delivery) -> Receiver {
    let client = grant.client().clone();
    match &delivery.source {
        Source::Member { group } => Receiver::member(group.full(), client),
        _ => Receiver::Client(client),
    }
}

/// Returns a function that signals a dropped delivery. Unless the configuration sets a limit, a
/// client that misses a QoS 1 or 2 message is disconnected.
fn raise_dropped<'a>(
    local: &'a Local,
    client: &'a ClientMailbox,
    grant: Option<&'a Grant>,
) -> impl Fn(&Delivery, DropReason, Option<DropCause>) + 'a {
    move |delivery, reason, cause| {
        if delivery.qos != QoS::AtMostOnce && local.node().resources().has_unlimited_queues {
            client.post(ClientItem::Overflowed);
        }
        if let Some(grant) = grant {
            local.node().signals.dropped_because(
                delivery,
                receiver(grant, delivery),
                reason,
                cause,
                clock::wall_ms(),
            );
        }
    }
}

impl Actor for Queue {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        watch_inbox(ctx);
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        if self.waiting.queue().counted_len() > 0 {
            self.report_removed(
                self.waiting.queue().counted().map(|delivery| delivery.qos),
                RemovalReason::SessionEnded,
            );
        }
        self.waiting.clear(&self.local, self.connection);
        self.own.retained.take();
        self.own.presence.take();
        self.sync_retained();
        self.local.ledger.report(self.local.node().memory());
        if self.has_reading {
            self.local
                .node()
                .limits
                .windows
                .readings
                .lock()
                .remove(&self.connection);
        }
    }
}

impl InboxHandler for Queue {
    type Item = QueueItem;

    fn inbox(&self) -> &Arc<Inbox<QueueItem>> {
        &self.inbox
    }

    fn on_mail(&mut self, ctx: &mut Self::Context) {
        let mut batch = std::mem::take(&mut self.batch);
        self.inbox.take(&mut batch);
        self.sync_retained();
        self.begin_will_order();
        let mut delivered = false;
        let mut items = batch.drain(..);
        while let Some(item) = items.next() {
            self.handle_item(item, ctx);
            // Large messages in this turn may have filled a byte limit. Send some now, so that a
            // fast client does not lose the next ones.
            if !delivered && self.waiting.waiting_bytes() >= BATCH_BYTES {
                delivered = true;
                if !self.could_pass_will_in(items.as_slice()) {
                    self.deliver(ctx);
                }
            }
        }
        drop(items);
        self.batch = batch;
        self.advance_corrections();
        self.deliver(ctx);
        self.sync_retained();
        self.end_will_order();
        self.open_fast_path_if_idle();
        self.local.ledger.report(self.local.node().memory());
        if let Some(grant) = &self.grant {
            self.waiting.list(
                &self.local,
                self.connection,
                grant.client(),
                self.own.fast_path.in_flight(),
            );
        }
        let needs_tick = self.may_have_entries
            || self.waiting.needs_tick()
            || self.ahead.needs_tick()
            || self.has_retained();
        if needs_tick && !std::mem::replace(&mut self.ticking, true) {
            self.local.ask_for_tick(self.connection);
        }
    }
}
