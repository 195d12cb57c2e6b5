//! The dispatcher of a shared subscription gives each message of the group's replicated queue to one
//! member. It runs on the leader of the group's shard, and reads the members from the routing table
//! and the entries from the local replica.
//!
//! The actor, [`SharedSubscription`], does the reading and sending. A pure [`Dispatcher`] inside it
//! chooses the members. Both keep their state in memory only, so a new leader starts from the queue
//! and from what the members' nodes report.
//!
//! # The path of an entry
//!
//! An *entry* is a message in the group's queue, and `seq` is its position there.
//!
//! 1. The actor reads the entry and *offers* it to the `Dispatcher`, where it *waits*.
//! 2. It *reserves* the entry at the shard, which then neither discards nor expires it.
//! 3. The `Dispatcher` chooses a member with free space in its *window*. The entry is now *in
//!    flight*, and that member is its *holder*.
//! 4. At QoS 0 and 1, the actor sends the entry to the member's connection. The entry stays in the
//!    group's queue until the member has *finished* it. It waits again if the member refuses it or
//!    leaves.
//! 5. At QoS 2, the message must stay with one member. So the actor *assigns* the entry, which moves
//!    it through an outbox into the queue of the member's session. If the member leaves before the
//!    entry is sent, it *returns* to the end of the group's queue.
//!
//! A group with a hash strategy is *keyed*. The *key* of an entry is a hash of its publisher or
//! topic, and the entries of one key go to one member, in order. A `MemberKey` is unrelated to that:
//! it identifies the connection of a member.
//!
//! # Reading order
//!
//! | File | Contents |
//! | --- | --- |
//! | `mod.rs` | The actor. `advance` is one turn, which runs steps 1 to 5. |
//! | `members.rs` | The members and their windows |
//! | `read_ahead.rs`, `offered.rs` | Step 1: reads entries, and keeps them until they are finished |
//! | `prefetch.rs` | Step 2 |
//! | `readers.rs` | Step 3, among the members that may read the message |
//! | `hand_over.rs`, `arrivals.rs` | Step 4: sends entries, and takes them on the member's node |
//! | `reports.rs`, `finish.rs` | Step 4: reports the results, and removes finished entries |
//! | `assign.rs` | Step 5 |
//!
//! The other files handle special cases:
//!
//! | File | Case |
//! | --- | --- |
//! | `parked.rs` | Many entries wait that only offline members may read. |
//! | `held.rs` | A member keeps its entries for long. |
//! | `blocked.rs` | A member cannot send, because its other subscriptions fill its connection's window. |
//! | `returning.rs` | A message crashes each member that gets it. |
//! | `recovery.rs`, `in_flight.rs`, `queries.rs` | A new leader must learn which entries the members have. |
//! | `keyed/` | The group is keyed. |
//! | `purge.rs` | An operator purges the queue. |
//! | `declared.rs`, `removal.rs` | The group has no members, and its queue is kept or removed. |

pub(crate) mod arrivals;
mod assign;
mod blocked;
pub mod declared;
mod finish;
mod hand_over;
mod held;
mod in_flight;
mod keyed;
mod members;
mod offered;
mod parked;
mod prefetch;
mod purge;
pub(crate) mod queries;
mod read_ahead;
mod readers;
mod recovery;
mod removal;
mod reports;
mod returning;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, ActorContext, AsyncContext, Context};
use ahash::AHashMap;
use tokio::time::Instant;

use crate::actor::context::ServerContext;
use crate::actor::context::state::Groups;
use crate::actor::mailbox::critical::Critical;
use crate::actor::mailbox::inbox::{Inbox, InboxHandler, Mailbox, watch_inbox};
use crate::actor::mailbox::messages::{GroupItem, GroupMailbox};
use crate::actor::worker::fetch::Fetched;
use crate::cluster::Cluster;
use crate::mqtt::{Delivery, GroupId};
use crate::queue::dispatch::MemberKey;
use crate::queue::{Dispatched, Dispatcher, PrefetchWindow};
use crate::replica::{Command, Incarnation, NodeId, ShardId};
use crate::routing::{Member, SeenMembers};

use assign::Moving;
use blocked::SendCheck;
use keyed::Keyed;
use members::Windows;
use offered::Offered;
use parked::Parked;
use purge::Purges;
pub use purge::purge;
use read_ahead::AheadLimit;
use recovery::Recovery;
use removal::Removing;
pub(crate) use removal::review_backlog;
pub(crate) use reports::discard_by;
pub(crate) use reports::report;
pub(crate) use reports::withhold;
pub(crate) use reports::{discard, done, refuse, refused};

/// The window of a member at QoS 0. No member's window is lowered below it for the sake of the
/// others.
const MEMBER_WINDOW: u32 = 50;
/// Retry delay for an entry that a member refused or that could not be sent to its node.
const RETRY: Duration = Duration::from_millis(100);
/// Retry delay when a member's own queue is full. An acknowledgement soon frees space.
const BUSY_RETRY: Duration = Duration::from_millis(10);
/// How long to wait for a remote member's result before the entry is sent again.
const RESEND: Duration = Duration::from_secs(5);
/// By this time, a new leader has applied the queues that its predecessor created. The dispatcher
/// of a later queue has nothing to recover.
const NEW_LEADER: Duration = Duration::from_secs(10);

impl Groups {
    /// Returns the group's dispatcher, and starts it if needed.
    ///
    /// While the node starts, the mailbox has no actor. `leadership` starts the dispatchers of all
    /// groups once the cluster is connected.
    pub(crate) fn ensure(&self, node: &Arc<ServerContext>, group: &GroupId) -> GroupMailbox {
        let mut actors = self.actors.lock();
        if let Some(mailbox) = actors.get(group) {
            return mailbox.clone();
        }
        let Some(cluster) = node.cluster() else {
            return Mailbox::new(Arc::default());
        };
        let mailbox = SharedSubscription::start_for(node, cluster.clone(), group.clone());
        actors.insert(group.clone(), mailbox.clone());
        mailbox
    }
}

/// Starts or stops a shard's dispatchers when this node gains or loses its leadership.
pub(crate) fn leadership(node: &Arc<ServerContext>, shard: ShardId, leads: bool) {
    if leads {
        node.groups.led_since.lock().insert(shard, Instant::now());
    } else {
        node.groups.led_since.lock().remove(&shard);
    }
    let groups: Vec<GroupId> = node
        .read(shard, |state| {
            state.groups().map(|(id, _)| id.clone()).collect()
        })
        .unwrap_or_default();
    for group in groups {
        if leads {
            node.groups.ensure(node, &group).post(GroupItem::Look);
        } else {
            node.groups.remove(&group);
        }
    }
}

/// The dispatcher actor.
pub(crate) struct SharedSubscription {
    _critical: Critical,
    node: Arc<ServerContext>,
    cluster: Cluster,
    group: GroupId,
    shard: ShardId,
    /// The node's incarnation in the last turn.
    incarnation: Option<Incarnation>,
    inbox: Arc<Inbox<GroupItem>>,
    batch: Vec<GroupItem>,
    dispatcher: Dispatcher,
    /// Set if the group keeps each publisher or topic with one member.
    keyed: Option<Box<Keyed>>,
    ahead_max: AheadLimit,
    /// Entries that were offered and are not finished.
    entries: Offered,
    parked: Parked,
    /// Entries that members finished before this dispatcher read them. They may still be queued.
    finished_unread: BTreeSet<u64>,
    recovery: Recovery,
    /// Entries that were read from disk.
    fetched: Fetched,
    members: AHashMap<MemberKey, Member>,
    /// The list and the suspected nodes that `members` was made from.
    seen_members: SeenMembers,
    suspected: Vec<NodeId>,
    /// Former members that are still connected and have entries.
    unsubscribed: BTreeMap<MemberKey, Member>,
    /// What is known about whether each member at QoS 2 can send.
    send_checks: BTreeMap<MemberKey, SendCheck>,
    windows: Windows,
    /// The most entries that any member gets.
    window_max: u32,
    prefetch: PrefetchWindow,
    /// Counts batches of finished entries.
    finished: u64,
    /// The value of `finished` when the timer started that frees unused reservations.
    stall_from: Option<u64>,
    /// An expiry check of the reserved entries is scheduled.
    expiry_scheduled: bool,
    /// A check for entries that members hold for long is scheduled.
    watches_held: bool,
    /// A member may have QoS 2 entries of this group in its own queue.
    has_assigned: bool,
    /// The last acknowledgements were submitted to wait for the next log entry.
    holds_acknowledgements: bool,
    /// Commands that remove forgotten entries, and that an overloaded shard has refused. Nothing is
    /// dispatched until it accepts them, which bounds their number.
    postponed: Vec<Command>,
    /// Space for a turn's deliveries to local members.
    local: Vec<(Dispatched, Box<Delivery>)>,
    /// When entries were sent to remote members, or recovered. Such an entry or its result can be
    /// lost.
    unconfirmed: BTreeMap<u64, Instant>,
    /// QoS 2 entries that are moving to members' own queues.
    moving: BTreeMap<u64, Moving>,
    /// A retry for refused entries is scheduled.
    retrying: bool,
    /// When the group was last seen in use, no node declared it. A new leader may never have seen
    /// it in use.
    was_undeclared: bool,
    /// The last member may have left without a wait for the backlog.
    owes_wait: bool,
    /// The progress of the queue's removal.
    removing: Option<Removing>,
    has_logged_removal: bool,
    purges: Purges,
}

impl SharedSubscription {
    fn start_for(node: &Arc<ServerContext>, cluster: Cluster, group: GroupId) -> GroupMailbox {
        let inbox = Arc::new(Inbox::default());
        let shard = node.shard_of_group(&group);
        let arbiter = node.arbiter(Groups::arbiter_number(&group));
        // Every delivery clones the id. A copy keeps those counter updates apart from the
        // publishers'.
        let group = GroupId {
            share: (&*group.share).into(),
            filter: (&*group.filter).into(),
        };
        let keyed = node.affinity(&group).map(Keyed::new);
        let led_since = node.groups.led_since.lock().get(&shard).copied();
        let is_new_leader = led_since.is_none_or(|at| at.elapsed() < NEW_LEADER);
        let owes_wait = node.routing.connected_members(&group).is_some()
            || (is_new_leader && !node.routing.is_kept(&group));
        let actor = Self {
            _critical: Critical("a shared subscription"),
            node: Arc::clone(node),
            cluster,
            group,
            shard,
            incarnation: None,
            inbox: Arc::clone(&inbox),
            batch: Vec::new(),
            dispatcher: if keyed.is_some() {
                Dispatcher::keyed()
            } else {
                Dispatcher::new()
            },
            keyed,
            ahead_max: AheadLimit::DEFAULT,
            entries: Offered::default(),
            parked: Parked::default(),
            finished_unread: BTreeSet::new(),
            recovery: Recovery::new(is_new_leader),
            fetched: Fetched::default(),
            members: AHashMap::new(),
            seen_members: SeenMembers::default(),
            suspected: Vec::new(),
            unsubscribed: BTreeMap::new(),
            send_checks: BTreeMap::new(),
            windows: Windows::default(),
            window_max: MEMBER_WINDOW,
            prefetch: PrefetchWindow::default(),
            finished: 0,
            stall_from: None,
            expiry_scheduled: false,
            watches_held: false,
            has_assigned: true,
            holds_acknowledgements: false,
            postponed: Vec::new(),
            local: Vec::new(),
            unconfirmed: BTreeMap::new(),
            moving: BTreeMap::new(),
            retrying: false,
            was_undeclared: false,
            owes_wait,
            removing: None,
            has_logged_removal: false,
            purges: Purges::default(),
        };
        match arbiter {
            Some(arbiter) => Self::start_in_arbiter(&arbiter, move |_| actor),
            None => actor.start(),
        };
        Mailbox::new(inbox)
    }

    /// One turn. It runs after each message to the actor, and after each timer.
    fn advance(&mut self, ctx: &mut Context<Self>) {
        if !self.cluster.leads(self.shard) {
            return;
        }
        let incarnation = self.cluster.incarnation();
        if self
            .incarnation
            .replace(incarnation)
            .is_some_and(|last| last != incarnation)
        {
            // The pending acknowledgements ended with the old incarnation, so finished entries may
            // still be queued.
            self.restart();
        }
        if !self.submit_postponed() {
            return self.retry_after(RETRY, ctx);
        }
        if self.removing == Some(Removing::Step) {
            return; // a member that has joined must not get the entries that are being dropped
        }
        if !self.recover(ctx) {
            return self.retry_after(BUSY_RETRY, ctx);
        }
        if self.run_purge(ctx) {
            return;
        }
        let connected = self.node.routing.connected_members(&self.group);
        let has_members = connected.is_some();
        let is_unused = !has_members && !self.node.routing.is_kept(&self.group);
        self.set_members(connected);
        self.owes_wait |= has_members;
        if self.owes_wait && !has_members && self.unsubscribed.is_empty() {
            self.await_backlog(ctx);
        }
        if is_unused && self.unsubscribed.is_empty() {
            self.remove_queue(ctx);
            return;
        }
        self.was_undeclared = !self.node.routing.is_declared(&self.group);
        self.has_logged_removal = false;
        if self.keyed.is_some() {
            return self.advance_keyed(ctx);
        }
        self.forget_moved();
        let loaded = self.reload(ctx);
        self.read_ahead(ctx);
        let through = self.reserve(ctx).min(loaded);
        let has_read_enough = !self.may_read_ahead();
        self.dispatch(through, ctx);
        self.watch_held(ctx);
        if has_read_enough && self.may_read_ahead() && self.dispatcher.waiting() == 0 {
            // The members' windows take more than one read.
            self.schedule_turn();
        }
        if !self.moving.is_empty() {
            self.retry_after(BUSY_RETRY, ctx);
        }
    }

    /// Schedules another turn.
    fn schedule_turn(&self) {
        Mailbox::new(Arc::clone(&self.inbox)).post(GroupItem::Look);
    }

    /// Removes an entry from the dispatcher's memory, but not from the queue.
    fn forget(&mut self, seq: u64) {
        self.dispatcher.done(seq);
        self.entries.remove(seq);
        self.unconfirmed.remove(&seq);
    }

    /// Schedules a turn in which members that have refused an entry get another chance.
    fn retry_after(&mut self, pause: Duration, ctx: &mut Context<Self>) {
        if !std::mem::replace(&mut self.retrying, true) {
            ctx.run_later(pause, |actor, ctx| {
                actor.retrying = false;
                actor.dispatcher.retry();
                actor.advance(ctx);
            });
        }
    }

    /// Starts again like a new dispatcher.
    fn restart(&mut self) {
        self.forget_offers();
        self.recovery.is_due = true;
    }

    /// Forgets all offers, so that the queue is read from its start.
    fn forget_offers(&mut self) {
        self.keyed = self.node.affinity(&self.group).map(Keyed::new);
        self.dispatcher = if self.keyed.is_some() {
            Dispatcher::keyed()
        } else {
            Dispatcher::new()
        };
        self.prefetch.forget_holders();
        self.entries = Offered::default();
        self.parked.clear();
        self.finished_unread.clear();
        self.members.clear();
        self.seen_members = SeenMembers::default();
        self.windows = Windows::default();
        self.unsubscribed.clear();
        self.send_checks.clear();
        self.unconfirmed.clear();
        self.moving.clear();
    }
}

impl Actor for SharedSubscription {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        watch_inbox(ctx);
        ctx.run_interval(RESEND, |actor, ctx| {
            actor.hand_over_again();
            actor.review_parked();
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
        let mut stops = false;
        for item in batch.drain(..) {
            match item {
                GroupItem::Look => {}
                GroupItem::Done(entries) if completed.is_empty() => completed = entries,
                GroupItem::Done(mut entries) => completed.append(&mut entries),
                GroupItem::Refused { seq, member } => {
                    self.recovery.note_refusal(seq, member);
                    // The entry may have gone to another member meanwhile.
                    if self.dispatcher.holder(seq) == Some(member) {
                        self.dispatcher.take_refused(seq);
                        self.unconfirmed.remove(&seq);
                        self.retry_after(RETRY, ctx);
                    }
                }
                GroupItem::Purge { before_seq, reply } => {
                    self.purges.waiting.push_back((before_seq, reply));
                }
                GroupItem::Stop => stops = true,
            }
        }
        self.batch = batch;
        self.entries_done(completed);
        if stops {
            self.release_acknowledgements();
            ctx.stop();
        } else {
            self.advance(ctx);
        }
    }
}
