//! The hub of an arbiter. It passes messages from other threads and nodes to the arbiter's
//! connections, and runs the arbiter's timers.
//!
//! A fan-out crosses threads once per arbiter, not once per subscriber.

use std::cell::{Cell, RefCell};
use std::iter::{self, Peekable};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use actix::fut::ActorFutureExt;
use actix::{Actor, AsyncContext, Context, WrapFuture};
use ahash::AHashMap;
use bytestring::ByteString;
use tokio::sync::Semaphore;

use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::critical::Critical;
use crate::actor::mailbox::inbox::{Inbox, InboxHandler, Mailbox, watch_inbox};
use crate::actor::mailbox::messages::{
    ClientItem, ClientMailbox, Grant, HubItem, HubMailbox, LocalTargets,
};
use crate::actor::mailbox::packed_targets::TargetPacker;
use crate::actor::publish::{self, forward};
use crate::actor::retained::barrier;
use crate::cluster::clock::sleep_aligned;
use crate::cluster::random;
use crate::mqtt::{Delivery, Message, ReasonCode, Source};
use crate::replica::presence_read::Start;
use crate::replica::{ConnectionRef, ShardId, State};
use crate::routing::Matches;
use crate::signal::ConnectionFacts;
use crate::signal::presence_topic::is_presence;

use super::close_pacer::ClosePacer;
use super::connect_window::ConnectWindow;
use super::inspection::{self, Negotiated};
use super::ledger::Ledger;
use super::match_cache::MatchCache;
use super::paused_reads::PausedReads;
use super::timers::{self, Timers};
use crate::actor::queue::presence_feeds::PresenceFeeds;
use crate::actor::queue::{Queue, QueueItem, QueueMailbox};
use crate::actor::retained::{Corrections, Watches};

/// The hub's entry for a connection. To stay small, it stores only the parts of the `Grant` that
/// cannot be derived.
struct LocalClient {
    mailbox: ClientMailbox,
    queue: Option<Rc<QueueMailbox>>,
    /// `None` until the CONNECT is accepted.
    facts: Option<Arc<ConnectionFacts>>,
    shard: ShardId,
    window: u16,
    may_have_entries: bool,
    /// The connection was asked to drain.
    draining: bool,
    /// The connection got a live message with the RETAIN flag, which may not be stored yet.
    got_live_retained: Cell<bool>,
}

impl LocalClient {
    fn new(mailbox: ClientMailbox) -> Self {
        Self {
            mailbox,
            queue: None,
            facts: None,
            shard: ShardId(0),
            window: 0,
            may_have_entries: false,
            draining: false,
            got_live_retained: Cell::new(false),
        }
    }

    fn is_registered(&self) -> bool {
        self.facts.is_some()
    }

    fn grant(&self, connection: ConnectionRef) -> Option<Grant> {
        let Self {
            shard,
            may_have_entries,
            window,
            ..
        } = *self;
        self.facts.as_ref().map(|facts| Grant {
            facts: Arc::clone(facts),
            connection,
            shard,
            may_have_entries,
            window,
        })
    }
}

/// An arbiter's connections and timers. Actors on the same thread access them directly.
pub struct Local {
    node: Arc<ServerContext>,
    arbiter: usize,
    clients: RefCell<AHashMap<u64, LocalClient>>,
    timers: RefCell<Timers>,
    /// Connections whose queues hold messages that may expire, or have a backlog.
    ticking: RefCell<Vec<u64>>,
    match_cache: RefCell<MatchCache>,
    pub(crate) ledger: Ledger,
    pub(crate) retained_watches: Watches,
    pub(crate) corrections: RefCell<Corrections>,
    pub(crate) paused_reads: PausedReads,
    pub(crate) close_pacer: Rc<ClosePacer>,
    pub(crate) connect_window: Rc<ConnectWindow>,
    pub(crate) negotiated: RefCell<Negotiated>,
}

impl Local {
    pub fn new(node: Arc<ServerContext>, arbiter: usize) -> Rc<Self> {
        node.this.get_or_init(|| Arc::downgrade(&node));
        let clients = RefCell::new(AHashMap::with_hasher(random::hasher()));
        let match_cache = RefCell::new(MatchCache::new(node.resources()));
        Rc::new(Self {
            node,
            arbiter,
            clients,
            timers: RefCell::default(),
            ticking: RefCell::default(),
            match_cache,
            ledger: Ledger::default(),
            retained_watches: Watches::default(),
            corrections: RefCell::default(),
            paused_reads: PausedReads::default(),
            close_pacer: Rc::default(),
            connect_window: Rc::default(),
            negotiated: RefCell::default(),
        })
    }

    pub(crate) fn node(&self) -> &Arc<ServerContext> {
        &self.node
    }

    pub(crate) fn arbiter(&self) -> usize {
        self.arbiter
    }

    /// Like `publish::matches`, for a message of one of the arbiter's connections. A result that
    /// depends on ACLs is not cached, because they change independently of the routing table.
    pub(crate) fn matches(&self, connection: u64, message: &Message) -> Rc<Matches> {
        let has_acls = self
            .node
            .auth_service()
            .is_some_and(|service| service.session_acls().is_some());
        match message.publisher().filter(|_| !has_acls) {
            Some(publisher) => self.match_cache.borrow_mut().matches(
                &self.node.routing,
                connection,
                &message.topic,
                publisher,
            ),
            None => Rc::new(publish::matches(&self.node, message)),
        }
    }

    /// Adds a connection, so that it can receive deliveries.
    pub(crate) fn insert(&self, connection: u64, mailbox: ClientMailbox) {
        self.close_pacer.count_accept();
        self.clients
            .borrow_mut()
            .insert(connection, LocalClient::new(mailbox));
    }

    /// Removes a connection and stops its queue actor.
    pub(crate) fn remove(&self, connection: u64) {
        self.negotiated.borrow_mut().remove(connection);
        let gone = self.clients.borrow_mut().remove(&connection);
        if let Some(LocalClient {
            queue: Some(queue), ..
        }) = gone
        {
            queue.post(QueueItem::Stop);
        }
    }

    /// Marks a connection as registered, so that its queue may deliver.
    pub(crate) fn grant(self: &Rc<Self>, connection: u64, grant: Grant, resumed: bool) {
        let queue = {
            let mut clients = self.clients.borrow_mut();
            let Some(client) = clients.get_mut(&connection) else {
                return;
            };
            client.facts = Some(Arc::clone(&grant.facts));
            client.shard = grant.shard;
            client.window = grant.window;
            client.may_have_entries = grant.may_have_entries;
            client.queue.clone()
        };
        let presence = if resumed && self.node.presence.is_enabled {
            self.presence_filters(&grant)
        } else {
            Vec::new()
        };
        match queue {
            Some(queue) => queue.post(QueueItem::Grant(grant)),
            // The shard reports later entries, so most reconnecting clients need no queue actor
            // yet.
            None if resumed && self.has_entries(&grant) => self.post(connection, QueueItem::Queued),
            None => {}
        }
        for filter in presence {
            self.change_presence(connection, |feeds| {
                feeds.subscribe(&self.node, &filter, Start::Resume)
            });
        }
    }

    fn presence_filters(&self, grant: &Grant) -> Vec<ByteString> {
        if !self.node.routing.has_presence_filters() {
            return Vec::new();
        }
        let read = |state: &State| {
            let filters = state
                .stored_session(grant.client())
                .into_iter()
                .flat_map(|session| session.filters_starting_with("$presence"));
            filters.filter(|it| is_presence(it)).cloned().collect()
        };
        self.node.read(grant.shard, read).unwrap_or_default()
    }

    /// Changes a connection's presence subscriptions, and starts its queue actor if needed.
    pub(crate) fn change_presence(
        self: &Rc<Self>,
        connection: u64,
        change: impl FnOnce(&mut PresenceFeeds),
    ) {
        self.post(connection, QueueItem::WAKE);
        if let Some(queue) = self.queue(connection) {
            queue.change_presence(change);
        }
    }

    fn has_entries(&self, grant: &Grant) -> bool {
        let read = |state: &State| {
            state
                .stored_session(grant.client())
                .is_some_and(|session| !session.queue.entries.is_empty())
                || state.retained_cursors(grant.client()).next().is_some()
                || !state.unconfirmed_values(grant.client()).is_empty()
        };
        self.node.read(grant.shard, read).unwrap_or(true)
    }

    /// Requests one `QueueItem::Tick` at the arbiter's next expiry check.
    pub(crate) fn ask_for_tick(&self, connection: u64) {
        self.ticking.borrow_mut().push(connection);
    }

    /// Posts to the connection's queue actor, and starts it if needed. Does nothing if the
    /// connection is gone.
    pub(crate) fn post(self: &Rc<Self>, connection: u64, item: QueueItem) {
        let mut clients = self.clients.borrow_mut();
        let Some(client) = clients.get_mut(&connection) else {
            return;
        };
        if let Some(queue) = &client.queue {
            queue.post(item);
            return;
        }
        let grant = client.grant(self.node.connection_ref(connection));
        let queue = Queue::start_for(Rc::clone(self), connection, client.mailbox.clone(), grant);
        client.queue.insert(queue).post(item);
    }

    /// Notes a live message for the connection's present and later SUBSCRIBEs.
    pub(crate) fn note_live(&self, connection: u64, message: &Arc<Message>) {
        if message.retain {
            self.retained_watches.note(connection, message);
            self.clients
                .borrow()
                .get(&connection)
                .inspect(|client| client.got_live_retained.set(true));
        }
    }

    /// Whether the connection has got a live message that is to be retained.
    pub(crate) fn got_live_retained(&self, connection: u64) -> bool {
        self.clients
            .borrow()
            .get(&connection)
            .is_some_and(|client| client.got_live_retained.get())
    }

    /// Passes a message to the connection's queue actor, or directly to the client if the queue is
    /// idle.
    fn deliver(self: &Rc<Self>, connection: u64, delivery: Box<Delivery>) {
        self.note_live(connection, &delivery.message);
        if let Some(LocalClient {
            mailbox,
            queue: Some(queue),
            ..
        }) = self.clients.borrow().get(&connection)
            && (delivery.message.message_expiry_interval.is_none() || !self.node.is_stale())
            && let (size_bytes, waiting) = (delivery.message.memory_bytes(), mailbox.len())
            && size_bytes.saturating_mul(waiting) < self.node.memory().buffers.send_bytes()
            && queue.fast_path.pass(delivery.qos, size_bytes, waiting)
        {
            self.note_sent(connection, &delivery, false);
            return mailbox.post(ClientItem::Deliver(delivery));
        }
        self.post(
            connection,
            QueueItem::Push {
                delivery,
                retained: false,
            },
        );
    }

    /// Records finished QoS 1 and 2 deliveries, without waking an idle queue actor.
    pub(crate) fn completed(&self, connection: u64, count: usize) {
        match self
            .clients
            .borrow()
            .get(&connection)
            .and_then(|client| client.queue.as_ref())
            .inspect(|queue| queue.fast_path.reported.update(|it| it + count as u64))
        {
            Some(queue) if queue.fast_path.is_open() => queue.fast_path.completed(count),
            Some(queue) => queue.post(QueueItem::Completed(count)),
            None => {}
        }
    }

    /// Tells a queue actor whether its client actor holds deliveries that it cannot send yet.
    pub(crate) fn set_delaying(&self, connection: u64, is_delaying: bool) {
        if let Some(queue) = self
            .queue(connection)
            .filter(|queue| queue.is_delaying.replace(is_delaying) != is_delaying)
        {
            queue.post(QueueItem::WAKE);
        }
    }

    /// The connection's queue actor, if it has been started.
    pub(crate) fn queue(&self, connection: u64) -> Option<Rc<QueueMailbox>> {
        self.clients.borrow().get(&connection)?.queue.clone()
    }

    /// The shard of the connection's replicated queue, if it may have one.
    pub(crate) fn queue_shard(&self, connection: u64) -> Option<ShardId> {
        let clients = self.clients.borrow();
        clients
            .get(&connection)
            .filter(|client| client.may_have_entries)
            .map(|client| client.shard)
    }

    /// Posts to the queue actor only if it has been started.
    pub(crate) fn post_existing(&self, connection: u64, item: QueueItem) {
        if let Some(LocalClient {
            queue: Some(queue), ..
        }) = self.clients.borrow().get(&connection)
        {
            queue.post(item);
        }
    }

    /// Requests `ClientItem::Timeout` at about `due_ms` (monotonic), or sooner if that is far
    /// ahead. Returns the time that was set.
    pub(crate) fn set_timer(&self, connection: u64, due_ms: u64, now_ms: u64) -> u64 {
        self.timers.borrow_mut().set(connection, due_ms, now_ms)
    }

    pub(crate) fn mailbox(&self, connection: u64) -> Option<ClientMailbox> {
        self.clients
            .borrow()
            .get(&connection)
            .map(|c| c.mailbox.clone())
    }

    /// Whether the connection's CONNECT was accepted.
    pub(crate) fn is_registered(&self, connection: u64) -> bool {
        self.clients
            .borrow()
            .get(&connection)
            .is_some_and(LocalClient::is_registered)
    }

    fn fire_timers(&self, now_ms: u64) {
        loop {
            let due = self.timers.borrow_mut().pop_due(now_ms);
            let Some(connection) = due else { break };
            if let Some(mailbox) = self.mailbox(connection) {
                mailbox.post(ClientItem::Timeout);
            }
        }
    }
}

/// The hub yields after this many deliveries of packed messages, so that the queue actors send them
/// or apply their limits. The inboxes' budget bounds the other deliveries of a turn.
const TURN_DELIVERIES_MAX: usize = 32 * 1024;
/// The most requests of peers for a reading that wait for one hub.
const PEER_PROBES_MAX: usize = 20_000;

/// The hub actor.
pub struct Hub {
    _critical: Critical,
    local: Rc<Local>,
    inbox: Arc<Inbox<HubItem>>,
    batch: Vec<HubItem>,
    /// The rest of a batch waits for a later turn, and the inbox waits behind it.
    has_rest: bool,
    /// The retained barriers that had finished when the hub last handled all its items.
    passed_barriers: u64,
    ticks: u64,
    /// See `SocketExcess::sweeps`.
    sweeps: u32,
}

impl Hub {
    /// Starts the hub of the current arbiter.
    pub fn start(local: Rc<Local>) -> HubMailbox {
        inspection::attach(&local);
        let inbox = Arc::new(Inbox::default());
        let pressure = Arc::clone(&local.node.limits.hub_pressure);
        let bytes = Arc::clone(&local.node.memory().hub_inboxes);
        Self {
            _critical: Critical("a hub"),
            local,
            inbox: Arc::clone(&inbox),
            batch: Vec::new(),
            has_rest: false,
            passed_barriers: 0,
            ticks: 0,
            sweeps: 0,
        }
        .start();
        HubMailbox {
            mailbox: Mailbox::new(inbox),
            pressure,
            bytes,
            packer: TargetPacker::default(),
            peer_probes: Arc::new(Semaphore::new(PEER_PROBES_MAX)),
        }
    }

    /// Handles as many of the inputs as one turn allows.
    fn handle_some(&self, inputs: &mut impl Iterator<Item = HubItem>) {
        let bytes = &self.local.node.memory().hub_inboxes;
        let mut inputs = inputs
            .inspect(|input| bytes.remove(input.message_bytes()))
            .peekable();
        let mut deliveries = 0;
        while let Some(item) = inputs.next() {
            let is_packed = matches!(item, HubItem::Packed { .. });
            self.handle_item(item, &mut inputs, &mut deliveries);
            // Nothing has been peeked after a `Packed`, so no input is lost.
            if is_packed && deliveries >= TURN_DELIVERIES_MAX {
                return;
            }
        }
    }

    /// Handles the rest of a batch in later turns, and then the inbox.
    fn continue_later(&mut self, mut rest: std::vec::IntoIter<HubItem>, ctx: &mut Context<Self>) {
        self.has_rest = true;
        let pause = tokio::task::yield_now().into_actor(self);
        ctx.spawn(pause.map(move |(), hub, ctx| {
            hub.handle_some(&mut rest);
            if rest.as_slice().is_empty() {
                hub.has_rest = false;
                hub.on_mail(ctx);
            } else {
                hub.continue_later(rest, ctx);
            }
        }));
    }

    /// Handles an item, and removes from `rest` those that are handled with it. The targets of a
    /// `Packed` are added to `deliveries`.
    fn handle_item(
        &self,
        item: HubItem,
        rest: &mut Peekable<impl Iterator<Item = HubItem>>,
        deliveries: &mut usize,
    ) {
        match item {
            HubItem::Publish { message, targets } => self.publish(&message, targets),
            HubItem::Packed { message, targets } => {
                let targets = targets.unpack();
                *deliveries += targets.len();
                self.publish(&message, targets);
            }
            HubItem::Barrier { connection, seen } => self
                .local
                .post_existing(connection, QueueItem::Barrier(seen)),
            HubItem::Enqueue {
                connection,
                delivery,
            } => {
                self.local.deliver(connection, delivery);
            }
            HubItem::Dispatch {
                connection,
                delivery,
            } => {
                // If the connection is gone, the dispatcher learns that from the routing table.
                let Some(mailbox) = self.local.mailbox(connection) else {
                    return;
                };
                let same = |input: &HubItem| matches!(input, HubItem::Dispatch { connection: next, .. } if *next == connection);
                let following = iter::from_fn(|| match rest.next_if(same)? {
                    HubItem::Dispatch { delivery, .. } => Some(delivery),
                    _ => None,
                });
                mailbox.post_all(
                    iter::once(delivery)
                        .chain(following)
                        .map(ClientItem::Deliver),
                );
            }
            HubItem::Queued { connection } => self.local.post(connection, QueueItem::Queued),
            HubItem::Reconcile { shard } => self.reconcile(shard),
            HubItem::Settle { connection, done } => {
                if let Some(mailbox) = self.local.mailbox(connection) {
                    mailbox.post(ClientItem::Settle { done });
                }
            }
            HubItem::Close {
                connection,
                reason_code,
            } => {
                if let Some(mailbox) = self.local.mailbox(connection) {
                    mailbox.post(ClientItem::Close {
                        reason_code,
                        tell_shard: false,
                    });
                }
            }
            HubItem::Banned { connection, reason } => {
                if let Some(mailbox) = self.local.mailbox(connection) {
                    mailbox.post(ClientItem::Banned { reason });
                }
            }
            HubItem::Overflowed { connections } => connections
                .into_iter()
                .filter_map(|connection| self.local.mailbox(connection))
                .for_each(|mailbox| mailbox.post(ClientItem::Overflowed)),
            HubItem::CloseAll {
                reason_code,
                tell_shard,
            } => {
                let clients: Vec<ClientMailbox> = self
                    .local
                    .clients
                    .borrow()
                    .values()
                    .map(|c| c.mailbox.clone())
                    .collect();
                for mailbox in clients {
                    mailbox.post(ClientItem::Close {
                        reason_code,
                        tell_shard,
                    });
                }
            }
            HubItem::Drain {
                count,
                registered,
                drained,
                max,
            } => self.drain(count, registered, &drained, max),
        }
    }

    /// Drains connections that are not draining yet, and only registered ones if `registered` is
    /// set.
    fn drain(&self, count: usize, registered: bool, drained: &AtomicU64, max: u64) {
        let mut mailboxes = Vec::new();
        let mut clients = self.local.clients.borrow_mut();
        let candidates = clients
            .values_mut()
            .filter(|client| !client.draining && (client.is_registered() || !registered));
        for client in candidates.take(count) {
            let one_more = |drained: u64| (drained < max).then_some(drained + 1);
            if drained
                .try_update(Ordering::Relaxed, Ordering::Relaxed, one_more)
                .is_err()
            {
                break;
            }
            client.draining = true;
            mailboxes.push(client.mailbox.clone());
        }
        drop(clients);
        for mailbox in mailboxes {
            mailbox.post(ClientItem::Leave);
        }
    }

    fn reconcile(&self, shard: ShardId) {
        let node = self.local.node();
        let of_shard = |(connection, client): (&u64, &LocalClient)| {
            let grant = client
                .grant(node.connection_ref(*connection))
                .filter(|grant| grant.shard == shard)?;
            Some((*connection, client.mailbox.clone(), grant))
        };
        let local: Vec<_> = self
            .local
            .clients
            .borrow()
            .iter()
            .filter_map(of_shard)
            .collect();
        for (connection, mailbox, grant) in local {
            let current = |state: &State| {
                state
                    .stored_session(grant.client())
                    .and_then(|session| session.connection)
            };
            if node.read(shard, current).flatten() == Some(grant.connection) {
                self.local.post(connection, QueueItem::Queued);
            } else {
                mailbox.post(ClientItem::Close {
                    reason_code: ReasonCode::SessionTakenOver,
                    tell_shard: false,
                });
            }
        }
    }

    fn publish(&self, message: &Arc<Message>, targets: LocalTargets) {
        for target in targets {
            let delivery = Box::new(Delivery {
                message: Arc::clone(message),
                qos: target.qos,
                retain: target.retain,
                subscription_ids: target.subscription_ids,
                dup: false,
                earlier_deliveries: 0,
                source: Source::Local,
            });
            self.local.deliver(target.connection, delivery);
        }
    }
}

impl Actor for Hub {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        watch_inbox(ctx);
        Self::tick_later(ctx);
    }
}

impl Hub {
    fn tick_later(ctx: &mut Context<Self>) {
        let pause = sleep_aligned(timers::TICK);
        let tick = actix::fut::wrap_future::<_, Self>(pause).map(|(), hub, ctx| {
            hub.tick();
            hub.tick_corrections(ctx);
            Self::tick_later(ctx);
        });
        ctx.spawn(tick);
    }

    fn tick_corrections(&mut self, ctx: &mut Context<Self>) {
        let node = Arc::clone(&self.local.node);
        let finished = node.retained_changes.barriers.lock().finished;
        // The messages that those barriers waited for may still be in the inbox.
        if !self.inbox.is_empty() {
            self.on_mail(ctx);
        }
        if !self.has_rest {
            self.passed_barriers = finished;
        }
        self.local.compare_sent_values(self.passed_barriers);
        if node.retained_changes.barriers.lock().begin() {
            let barrier = async move {
                barrier::wait(&node).await;
                node.retained_changes.barriers.lock().finish();
            };
            ctx.spawn(barrier.into_actor(self));
        }
    }

    fn tick(&mut self) {
        self.local.fire_timers(clock::now().mono_ms);
        self.ticks += 1;
        let sweeps = self.local.node.memory().buffers.socket_excess.sweeps();
        if std::mem::replace(&mut self.sweeps, sweeps) != sweeps {
            for client in self.local.clients.borrow().values() {
                client.mailbox.post(ClientItem::RECHECK);
            }
        }
        if self.local.arbiter == 0 {
            forward::tick(&self.local.node);
        }
        if self.ticks.is_multiple_of(QUEUE_TICKS) {
            self.local
                .match_cache
                .borrow_mut()
                .remove_outdated(&self.local.node.routing);
            for connection in self.local.ticking.take() {
                self.local.post_existing(connection, QueueItem::Tick);
            }
        }
    }
}

/// Ticks between checks for expired messages, stalled receivers and outdated matches.
const QUEUE_TICKS: u64 = 5;

impl InboxHandler for Hub {
    type Item = HubItem;

    fn inbox(&self) -> &Arc<Inbox<HubItem>> {
        &self.inbox
    }

    fn on_mail(&mut self, ctx: &mut Self::Context) {
        if self.has_rest {
            return;
        }
        let mut batch = std::mem::take(&mut self.batch);
        self.local
            .node
            .limits
            .hub_pressure
            .take(&self.inbox, &mut batch);
        let mut inputs = batch.drain(..);
        self.handle_some(&mut inputs);
        if inputs.as_slice().is_empty() {
            drop(inputs);
        } else {
            self.continue_later(inputs.collect::<Vec<_>>().into_iter(), ctx);
        }
        self.batch = batch;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_takes_little_of_the_table() {
        assert!(
            size_of::<LocalClient>() <= 32,
            "{}",
            size_of::<LocalClient>()
        );
    }
}
