//! The dispatcher of a shared subscription. It gives each message of the group's replicated queue
//! to one member, and runs on the leader of the group's shard.
//!
//! It reads members from the routing table and entries from the local replica, so a new leader
//! needs no handover: it offers all unacknowledged QoS 1 entries again. It delivers only entries in
//! its prefetch window (see `prefetch`). A QoS 2 message must complete with one member, so it moves
//! through the outbox into that member's own queue, exactly once (see `assign`).

mod assign;
pub mod declared;
mod offered;
mod prefetch;
mod readers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::ActorFutureExt;
use actix::{Actor, ActorContext, AsyncContext, Context, WrapFuture};
use ahash::{AHashMap, AHashSet};
use bytestring::ByteString;
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::actor::context::ServerContext;
use crate::actor::context::state::Groups;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::critical::Critical;
use crate::actor::mailbox::inbox::{Inbox, InboxHandler, Mailbox, watch_inbox};
use crate::actor::mailbox::messages::{GroupItem, GroupMailbox, HubItem};
use crate::actor::worker::fetch::{self, Fetched};
use crate::cluster::{Cluster, PeerMessage};
use crate::mqtt::{Delivery, GroupId, Message, QoS, Source};
use crate::queue::{Dispatcher, PrefetchWindow};
use crate::replica::command::{Assignment, QueueStep};
use crate::replica::large_payload::INLINE_BYTES_MAX;
use crate::replica::session::Session;
use crate::replica::{Command, ConnectionRef, Fetch, Found, Position, QueueRead, ShardId, State};
use crate::routing::Member;
use crate::telemetry::RateLimited;

use assign::Moving;
use offered::Offered;
use readers::SKIPPED_MAX;

/// The window of a member at QoS 0. No member's window is lowered below it for the sake of the others.
const MEMBER_WINDOW: u32 = 50;
/// Entries that are read from the replica and wait for a member.
const AHEAD_MAX: usize = 512;
/// Approximate byte limit for those entries. A larger entry is read alone.
const AHEAD_BYTES_MAX: usize = 1024 * 1024;
/// Those entries and the ones in flight take at most one of this many parts of the memory budget.
const BUDGET_PARTS: u64 = 16;
/// Retry delay for an entry that a member refused or that could not be sent to its node.
const RETRY: Duration = Duration::from_millis(100);
/// Retry delay when a member's own queue is full. An acknowledgement soon frees space.
const BUSY_RETRY: Duration = Duration::from_millis(10);
/// How long to wait for a remote member's result before the entry is sent again.
const RESEND: Duration = Duration::from_secs(5);
/// Limits the warnings about removed queues that clients can cause.
static ABANDONED: RateLimited = RateLimited::new(Duration::from_secs(1));

impl Groups {
    /// Returns the group's dispatcher, and starts it if needed.
    pub fn ensure(&self, node: &Arc<ServerContext>, group: &GroupId) -> GroupMailbox {
        let mut actors = self.actors.lock();
        if let Some(mailbox) = actors.get(group) {
            return mailbox.clone();
        }
        let mailbox = SharedSubscription::start_for(node, group.clone());
        actors.insert(group.clone(), mailbox.clone());
        mailbox
    }
}

/// Starts or stops a shard's dispatchers when this node gains or loses its leadership.
pub fn leadership(node: &Arc<ServerContext>, shard: ShardId, leads: bool) {
    let Some(cluster) = node.cluster() else { return };
    let groups: Vec<GroupId> =
        cluster.read(shard, |state| state.groups().map(|(id, _)| id.clone()).collect()).unwrap_or_default();
    for group in groups {
        if leads {
            node.groups.ensure(node, &group).post(GroupItem::Look);
        } else {
            node.groups.remove(&group);
        }
    }
}

/// Reports entries that a local member has finished to the dispatcher, on any node.
pub fn report(node: &ServerContext, group: &GroupId, seqs: Vec<u64>) {
    let Some(cluster) = node.cluster() else { return };
    let shard = node.shard_of_group(group);
    let reached = match cluster.leader(shard) {
        Some(leader) if leader == cluster.node() => return done(node, group, seqs),
        Some(leader) => {
            let entries = seqs.iter().map(|seq| (*seq, true)).collect();
            cluster.send(leader, PeerMessage::DispatchDone { group: group.clone(), entries })
        }
        None => false,
    };
    if !reached {
        // The leader is unreachable, so submit the acknowledgements directly. They are stored once
        // there is one.
        submit_steps(node, group, seqs.into_iter().map(|seq| (seq, QueueStep::Completed)).collect());
    }
}

/// Removes an entry that expired or was dropped at a local member. The shard raises the signal,
/// once. The dispatcher is notified only afterwards, because its own command would record the entry
/// as completed.
pub fn discard(node: &Arc<ServerContext>, group: GroupId, seq: u64, step: QueueStep, connection: ConnectionRef) {
    let Some(cluster) = node.cluster() else { return };
    let command = Command::AcknowledgeShared { group: group.clone(), steps: vec![(seq, step)] };
    let submitted = cluster.submit(node.shard_of_group(&group), command);
    let node = Arc::clone(node);
    tokio::spawn(async move {
        match submitted.await {
            Ok(_) => report(&node, &group, vec![seq]),
            Err(_) => refuse(&node, &group, seq, connection),
        }
    });
}

/// Returns an entry that a local connection cannot take, so that another member gets it.
pub fn refuse(node: &ServerContext, group: &GroupId, seq: u64, connection: ConnectionRef) {
    let Some(cluster) = node.cluster() else { return };
    match cluster.leader(node.shard_of_group(group)) {
        Some(leader) if leader == cluster.node() => refused(node, group, seq, connection),
        // If this message is lost, the dispatcher sends the entry again later.
        Some(leader) => {
            let _ = cluster.send(leader, PeerMessage::DispatchRefused { group: group.clone(), seq, connection });
        }
        None => {}
    }
}

/// Passes a member's refusal to the local dispatcher.
pub fn refused(node: &ServerContext, group: &GroupId, seq: u64, connection: ConnectionRef) {
    if let Some(mailbox) = node.groups.get(group) {
        let member = (connection.node, connection.incarnation, connection.connection);
        mailbox.post(GroupItem::Refused { seq, member });
    }
}

/// How long a member's node waits for a dispatched entry to reach its replica. After that, the
/// dispatcher sends it again.
const STORED_WAIT_MAX: Duration = Duration::from_secs(4);
const STORED_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Delivers a large message to a local member from the local replica, which may be slightly behind.
pub async fn take_stored(
    node: Arc<ServerContext>,
    connection: u64,
    (group, seq): (GroupId, u64),
    delivery: impl FnOnce(Arc<Message>, Source) -> Delivery,
) {
    let shard = node.shard_of_group(&group);
    let until = Instant::now() + STORED_WAIT_MAX;
    let message = loop {
        let read = |state: &State| state.read_group_queue(&group, seq.saturating_sub(1), 1);
        let QueueRead { mut found, fetch, .. } = node.cluster().and_then(|cluster| cluster.read(shard, read)).unwrap_or_default();
        let entry = match (found.pop().filter(|found| found.seq == seq).map(|found| found.entry), fetch) {
            (Some(None), Some(fetch)) => {
                let read = fetch::run(Arc::clone(&node.limits.fetches), fetch).await.unwrap_or_default();
                read.into_iter().find(|entry| entry.seq == seq)
            }
            (found, _) => found.flatten(),
        };
        if let Some(message) = entry.and_then(|entry| entry.message) {
            break message;
        }
        if Instant::now() >= until {
            return;
        }
        tokio::time::sleep(STORED_POLL_INTERVAL).await;
    };
    if let Some(hub) = node.hub_of(connection) {
        let delivery = Box::new(delivery(message, Source::Share { group, seq }));
        hub.post(HubItem::Dispatch { connection, delivery });
    }
}

/// Passes finished entries to the local dispatcher, or submits them if there is none.
pub fn done(node: &ServerContext, group: &GroupId, seqs: Vec<u64>) {
    match node.groups.get(group) {
        Some(mailbox) => mailbox.post(GroupItem::Done(seqs)),
        None => submit_steps(node, group, seqs.into_iter().map(|seq| (seq, QueueStep::Completed)).collect()),
    }
}

fn submit_steps(node: &ServerContext, group: &GroupId, steps: Vec<(u64, QueueStep)>) {
    if steps.is_empty() {
        return;
    }
    let Some(cluster) = node.cluster() else { return };
    let command = Command::AcknowledgeShared { group: group.clone(), steps };
    if cluster.submit_nowait(node.shard_of_group(group), command).is_err() {
        tracing::debug!(group = %group.full(), "acknowledged entries could not be stored and may be delivered again");
    }
}

/// The dispatcher actor.
pub struct SharedSubscription {
    _critical: Critical,
    node: Arc<ServerContext>,
    group: GroupId,
    shard: ShardId,
    inbox: Arc<Inbox<GroupItem>>,
    batch: Vec<GroupItem>,
    dispatcher: Dispatcher,
    /// Entries that were offered and are not finished.
    entries: Offered,
    /// Entries that were read from disk.
    fetched: Fetched,
    members: AHashMap<(u64, u64, u64), Member>,
    /// Each member's window for QoS 1 and 2.
    windows: AHashMap<(u64, u64, u64), u32>,
    /// The most entries that any member gets.
    window_max: u32,
    prefetch: PrefetchWindow,
    /// Counts batches of finished entries. `stall_from` is its value when the stall timer started.
    finished: u64,
    stall_from: Option<u64>,
    /// An expiry check of the reserved entries is scheduled.
    expiry_scheduled: bool,
    /// When entries were sent to remote members. A broken link can lose an entry or its result.
    remote: BTreeMap<u64, Instant>,
    /// QoS 2 entries that are moving to members' own queues.
    moving: BTreeMap<u64, Moving>,
    /// A retry for refused entries is scheduled.
    retrying: bool,
    /// When the group was last seen in use, no node declared it. A new leader may never have seen it in use.
    was_undeclared: bool,
    /// The barriers that precede the queue's removal are pending.
    removing: bool,
}

impl SharedSubscription {
    fn start_for(node: &Arc<ServerContext>, group: GroupId) -> GroupMailbox {
        let inbox = Arc::new(Inbox::default());
        let shard = node.shard_of_group(&group);
        let arbiter = node.arbiter(usize::from(shard.0));
        // Every delivery clones the id. A copy keeps those counter updates apart from the publishers'.
        let group = GroupId { share: (&*group.share).into(), filter: (&*group.filter).into() };
        let actor = Self {
            _critical: Critical("a shared subscription"),
            node: Arc::clone(node),
            group,
            shard,
            inbox: Arc::clone(&inbox),
            batch: Vec::new(),
            dispatcher: Dispatcher::new(),
            entries: Offered::default(),
            fetched: Fetched::default(),
            members: AHashMap::new(),
            windows: AHashMap::new(),
            window_max: MEMBER_WINDOW,
            prefetch: PrefetchWindow::default(),
            finished: 0,
            stall_from: None,
            expiry_scheduled: false,
            remote: BTreeMap::new(),
            moving: BTreeMap::new(),
            retrying: false,
            was_undeclared: false,
            removing: false,
        };
        match arbiter {
            Some(arbiter) => Self::start_in_arbiter(&arbiter, move |_| actor),
            None => actor.start(),
        };
        Mailbox::new(inbox)
    }

    fn advance(&mut self, ctx: &mut Context<Self>) {
        if !self.node.cluster().is_some_and(|c| c.leads(self.shard)) {
            return;
        }
        let all = self.node.routing.members(&self.group);
        let is_declared = self.node.routing.is_declared(&self.group);
        let is_unused = all.is_empty() && !is_declared;
        self.set_members(all);
        if is_unused {
            self.remove_queue(ctx);
            return;
        }
        self.was_undeclared = !is_declared;
        self.forget_moved();
        self.read_ahead(ctx);
        let through = self.reserve(ctx);
        let has_read_enough = !self.may_read_ahead();
        self.dispatch(through, ctx);
        if has_read_enough && self.may_read_ahead() && self.dispatcher.waiting() == 0 {
            // The members' windows take more than one read.
            Mailbox::new(Arc::clone(&self.inbox)).post(GroupItem::Look);
        }
        if !self.moving.is_empty() {
            self.retry_after(BUSY_RETRY, ctx);
        }
    }

    /// Keeps the connected members, and tells the dispatcher if they have changed. Members on a node that
    /// has probably crashed or is paused are left out, so that their messages do not wait for its death.
    fn set_members(&mut self, all: Vec<Member>) {
        let suspected = self.node.cluster().map_or_else(Vec::new, Cluster::suspected_peers);
        let connected = all.into_iter().filter_map(|member| Some((member.route.state().connection?, member)));
        let connected: Vec<_> = connected.filter(|((node, _, _), _)| !suspected.contains(node)).collect();
        let is_known = |(key, member): &(_, Member)| {
            self.members.get(key).is_some_and(|known| known.options == member.options && known.identifier == member.identifier)
        };
        if connected.len() == self.members.len() && connected.iter().all(is_known) {
            return;
        }
        self.members = connected.into_iter().collect();
        self.windows.retain(|key, _| self.members.contains_key(key));
        for (key, member) in &self.members {
            self.windows.entry(*key).or_insert_with(|| window(&self.node, member));
        }
        // A member that stops must not hold the whole queue, or much more than the others.
        let limit = self.node.settings.queue.max_queue_size;
        let lone_max = self.node.resources().max_in_flight.map_or(limit / 3 * 2, u32::from);
        let share = lone_max.min(limit / u32::try_from(self.members.len().max(1)).unwrap_or(u32::MAX));
        self.window_max = self.windows.values().copied().fold(share, u32::min).max(MEMBER_WINDOW);
        let window = |(key, member): (&(u64, u64, u64), &Member)| {
            let known = self.windows.get(key).filter(|_| member.options.qos != QoS::AtMostOnce);
            (*key, known.copied().unwrap_or(MEMBER_WINDOW).min(self.window_max))
        };
        let mut connected: Vec<_> = self.members.iter().map(window).collect();
        connected.sort_unstable();
        for seq in self.dispatcher.set_members(&connected) {
            self.remote.remove(&seq);
        }
    }

    fn forget(&mut self, seq: u64) {
        self.dispatcher.done(seq);
        self.entries.remove(seq);
        self.remote.remove(&seq);
    }

    /// Removes the queue after its last member has left, as HiveMQ does. The routing table may lag
    /// for another shard that has a member, so this first catches up with all shards. A queue from a
    /// backup may have to wait for its members.
    fn remove_queue(&mut self, ctx: &mut Context<Self>) {
        let Some(cluster) = self.node.cluster().filter(|_| !self.removing) else { return };
        let queue = |state: &State| {
            let group = state.group(&self.group).filter(|_| !state.waits_for_member(&self.group))?;
            Some((group.queue_head.next_seq, group.queue.entries.len()))
        };
        let Some((next_seq, messages)) = cluster.read(self.shard, queue).flatten() else { return };
        // A no-op that is applied here after everything that was acknowledged before it.
        let barrier = || Command::TrimOutbox { through: Position::default() };
        let barriers: Vec<_> = (0..cluster.shards()).map(|shard| cluster.submit(ShardId(shard), barrier())).collect();
        self.removing = true;
        ctx.spawn(join_all(barriers).into_actor(self).map(move |reached, actor, _| {
            actor.removing = false;
            let routing = &actor.node.routing;
            let is_unused = routing.members(&actor.group).is_empty() && !routing.is_declared(&actor.group);
            if !is_unused || reached.iter().any(Result::is_err) {
                return; // the timer checks again
            }
            let group = actor.group.full();
            if messages > 0 && actor.was_undeclared {
                crate::warn_limited!(
                    ABANDONED,
                    ?group,
                    messages,
                    "a shared subscription lost its last member; removing its queue"
                );
            } else if messages > 0 {
                tracing::warn!(?group, messages, "a shared subscription is not declared and has no members; removing its queue");
            }
            let command = Command::RemoveGroup { group: actor.group.clone(), next_seq };
            if actor.node.cluster().is_none_or(|cluster| cluster.submit_nowait(actor.shard, command).is_err()) {
                tracing::debug!(%group, "postponed removing the queue: the shard is overloaded");
            }
        }));
    }

    /// Entries in flight count only against the memory budget, so that a member that keeps its entries does
    /// not stop the others.
    fn may_read_ahead(&self) -> bool {
        self.dispatcher.waiting() < AHEAD_MAX
            && self.dispatcher.waiting_bytes() < AHEAD_BYTES_MAX
            && self.dispatcher.skipped().len() < SKIPPED_MAX
            && self.entries.bytes() < self.offered_bytes_max()
    }

    fn offered_bytes_max(&self) -> usize {
        self.node.resources().budget_share(BUDGET_PARTS).max(2 * Dispatcher::MEMBER_BYTES_MAX)
    }

    fn read_ahead(&mut self, ctx: &mut Context<Self>) {
        if self.members.is_empty() || !self.may_read_ahead() {
            return;
        }
        let (after, want) = (self.dispatcher.offered(), AHEAD_MAX - self.dispatcher.waiting());
        let Some(cluster) = self.node.cluster() else { return };
        let read = cluster.read(self.shard, |state| state.read_group_queue(&self.group, after, want));
        let QueueRead { queue, found, fetch } = read.unwrap_or_default();
        let mut found = found.into_iter();
        while self.may_read_ahead()
            && let Some(Found { seq, entry, .. }) = found.next()
        {
            let Some(entry) = entry.or_else(|| self.fetched.take(queue, seq)) else {
                // Later entries must not overtake one that is on disk.
                let last = found.take_while(|found| found.entry.is_none()).last().map_or(seq, |found| found.seq);
                if let Some(fetch) = fetch {
                    self.fetch((queue, seq), fetch.of(seq, last), ctx);
                }
                return;
            };
            if entry.message.as_ref().is_some_and(|message| message.expires_at_ms().is_some()) {
                self.prefetch.saw_expiry();
            }
            self.dispatcher.offer_sized(seq, self.entries.insert(seq, entry.message));
        }
    }

    /// Reads entries from disk, then resumes dispatch.
    fn fetch(&mut self, (queue, first): (u64, u64), fetch: Fetch, ctx: &mut Context<Self>) {
        if !self.fetched.begin(queue, first) {
            return;
        }
        let reading = fetch::run(Arc::clone(&self.node.limits.fetches), fetch).into_actor(self);
        ctx.spawn(reading.map(|read, actor, ctx| {
            if actor.fetched.end(read) {
                actor.advance(ctx);
            } else {
                actor.fetched.stop_where_missing(&actor.node);
                ctx.run_later(fetch::RETRY, |actor, ctx| {
                    actor.fetched.resume();
                    actor.advance(ctx);
                });
            }
        }));
    }

    fn dispatch(&mut self, through: u64, ctx: &mut Context<Self>) {
        let version = self.node.cluster().map_or(0, |cluster| cluster.cluster_version());
        let mut refused = None;
        let (mut assignments, mut busy) = (Vec::new(), AHashSet::new());
        for handed in self.choose_members(through) {
            let Some(message) = self.entries.message(handed.seq) else {
                if self.entries.contains(handed.seq) {
                    self.finish(handed.seq, QueueStep::Completed);
                } else {
                    self.dispatcher.done(handed.seq);
                }
                continue;
            };
            let Some(member) = self.members.get(&handed.member) else { continue };
            // Only at QoS 1 can a member already have the message. An assigned QoS 2 message has
            // left this queue.
            let nobody_has_it = version < Command::LEND_SHARED_SINCE
                || self.prefetch.is_known(handed.seq)
                || message.qos.min(member.options.qos) != QoS::AtLeastOnce;
            if nobody_has_it && message.is_expired(clock::wall_ms()) {
                self.finish(handed.seq, QueueStep::Expired);
                continue;
            }
            if message.qos.min(member.options.qos) == QoS::ExactlyOnce {
                // A busy member stays busy for this turn, so that later entries do not overtake the
                // one it could not take.
                if busy.contains(&handed.member) || self.is_busy(handed.member, member) {
                    busy.insert(handed.member);
                    self.dispatcher.give_back(handed.seq);
                    refused = Some(BUSY_RETRY);
                    continue;
                }
                let (client, shard) = (member.route.client.clone(), ShardId(member.route.shard));
                assignments.push(Assignment {
                    seq: handed.seq,
                    client: client.clone(),
                    retain: message.retain && member.options.retain_as_published,
                    subscription_ids: member.identifier.into_iter().collect(),
                });
                self.moving.insert(handed.seq, Moving { client, shard, is_stored: false });
                self.entries.remove(handed.seq);
                continue;
            }
            let delivery = self.delivery(handed.seq, message, member);
            if !self.hand_over(handed.member, &member.route.client, delivery) {
                self.dispatcher.give_back(handed.seq);
                refused = Some(RETRY);
            } else if !self.node.is_local(handed.member) {
                self.remote.insert(handed.seq, Instant::now());
            }
        }
        self.assign(assignments, ctx);
        if let Some(pause) = refused {
            self.retry_after(pause, ctx);
        }
    }

    fn retry_after(&mut self, pause: Duration, ctx: &mut Context<Self>) {
        if !std::mem::replace(&mut self.retrying, true) {
            ctx.run_later(pause, |actor, ctx| {
                actor.retrying = false;
                actor.dispatcher.retry();
                actor.advance(ctx);
            });
        }
    }

    /// Forgets all offers, so that the queue is read from its start. Members may get QoS 1
    /// duplicates.
    fn restart(&mut self) {
        self.dispatcher = Dispatcher::new();
        self.prefetch.forget_holders();
        self.entries = Offered::default();
        self.members.clear();
        self.remote.clear();
        self.moving.clear();
    }

    /// Sends overdue entries to remote members again. A member that still has the entry in flight
    /// ignores the duplicate.
    fn hand_over_again(&mut self) {
        let overdue: Vec<u64> = self.remote.iter().filter(|(_, at)| at.elapsed() >= RESEND).map(|(seq, _)| *seq).collect();
        for seq in overdue {
            // The member's node acknowledged it directly, while this node was unreachable or not
            // yet the leader.
            if !self.is_queued(seq) {
                self.dispatcher.done(seq);
                self.entries.remove(seq);
                self.remote.remove(&seq);
                continue;
            }
            let handed = self.dispatcher.holder(seq).and_then(|key| Some((key, self.members.get(&key)?)));
            let message = self.entries.message(seq);
            let (Some((key, member)), Some(message)) = (handed, message) else {
                self.remote.remove(&seq);
                continue;
            };
            if self.hand_over(key, &member.route.client, self.delivery(seq, message, member)) {
                self.remote.insert(seq, Instant::now());
            }
        }
    }

    fn is_queued(&self, seq: u64) -> bool {
        let read =
            |state: &State| state.read_group_queue(&self.group, seq.saturating_sub(1), 1).found.first().map(|found| found.seq);
        self.node.cluster().and_then(|cluster| cluster.read(self.shard, read)).flatten() == Some(seq)
    }

    fn delivery(&self, seq: u64, message: Arc<Message>, member: &Member) -> Delivery {
        Delivery {
            qos: message.qos.min(member.options.qos),
            retain: message.retain && member.options.retain_as_published,
            subscription_ids: member.identifier.into_iter().collect(),
            dup: false,
            source: Source::Share { group: self.group.clone(), seq },
            message,
        }
    }

    fn hand_over(&self, member: (u64, u64, u64), client: &ByteString, delivery: Delivery) -> bool {
        if self.node.is_local(member) {
            let Some(hub) = self.node.hub_of(member.2) else { return false };
            hub.post(HubItem::Dispatch { connection: member.2, delivery: Box::new(delivery) });
            return true;
        }
        let Source::Share { group, seq } = delivery.source else { return false };
        let client = client.clone();
        let connection = ConnectionRef { node: member.0, incarnation: member.1, connection: member.2 };
        if delivery.message.payload.len() > INLINE_BYTES_MAX {
            let dispatch = PeerMessage::DispatchStored {
                group,
                seq,
                qos: delivery.qos,
                retain: delivery.retain,
                subscription_ids: delivery.subscription_ids,
                dup: delivery.dup,
                client,
                connection,
            };
            return self.node.cluster().is_some_and(|cluster| cluster.send(member.0, dispatch));
        }
        let Some(cluster) = self.node.cluster() else { return false };
        let dispatch = PeerMessage::Dispatch {
            group,
            seq,
            message: delivery.message,
            qos: delivery.qos,
            retain: delivery.retain,
            subscription_ids: delivery.subscription_ids,
            dup: delivery.dup,
            client,
            connection,
        };
        cluster.send(member.0, dispatch)
    }

    fn finish(&mut self, seq: u64, step: QueueStep) {
        self.forget(seq);
        submit_steps(&self.node, &self.group, vec![(seq, step)]);
    }

    fn entries_done(&mut self, seqs: &[u64]) {
        if !seqs.is_empty() {
            self.finished += 1;
            self.prefetch.finished();
        }
        seqs.iter().for_each(|seq| self.forget(*seq));
        submit_steps(&self.node, &self.group, seqs.iter().map(|seq| (*seq, QueueStep::Completed)).collect());
    }
}

impl Actor for SharedSubscription {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        watch_inbox(ctx);
        ctx.run_interval(RESEND, |actor, ctx| {
            actor.hand_over_again();
            actor.advance(ctx);
        });
    }
}

impl InboxHandler for SharedSubscription {
    type Item = GroupItem;

    fn inbox(&self) -> &Arc<Inbox<GroupItem>> {
        &self.inbox
    }

    fn on_mail(&mut self, ctx: &mut Self::Context) {
        let mut batch = std::mem::take(&mut self.batch);
        self.inbox.take(&mut batch);
        let mut completed = Vec::new();
        for item in batch.drain(..) {
            match item {
                GroupItem::Look => {}
                GroupItem::Done(mut entries) => completed.append(&mut entries),
                GroupItem::Refused { seq, member } => {
                    // The entry may have gone to another member meanwhile.
                    if self.dispatcher.holder(seq) == Some(member) {
                        self.dispatcher.refuse(seq);
                        self.remote.remove(&seq);
                        self.retry_after(RETRY, ctx);
                    }
                }
                GroupItem::Stop => {
                    ctx.stop();
                    return;
                }
            }
        }
        self.batch = batch;
        self.entries_done(&completed);
        self.advance(ctx);
    }
}

/// A member's window, according to its session. The member refuses further entries.
fn window(node: &ServerContext, member: &Member) -> u32 {
    let window = |state: &State| state.session(&member.route.client).map(Session::window);
    let read = node.cluster().and_then(|cluster| cluster.read(ShardId(member.route.shard), window)).flatten();
    read.and_then(|window| u32::try_from(window).ok()).unwrap_or(MEMBER_WINDOW)
}
