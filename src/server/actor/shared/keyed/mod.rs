//! The dispatcher's turn for a group that keeps each publisher or topic with one member.
//!
//! The key of an entry chooses its member (`routing::affinity`). An entry therefore waits for that
//! member, even if others are idle. To find entries for an idle member, the dispatcher reads past
//! the backlogs of the others.
//!
//! When members join or leave, some keys move. A key moves only once its old member has no entry of
//! it left. The `Dispatcher` ensures that for entries in flight. A QoS 2 entry has left the group's
//! queue by then, so two files here keep its key in place.
//!
//! | File | Contents |
//! | --- | --- |
//! | `mod.rs` | The turn |
//! | `reload.rs` | Keeps only the keys of a long backlog, and reads its messages again |
//! | `returns.rs` | The order behind QoS 2 entries that this dispatcher has assigned |
//! | `inherited.rs` | The order behind QoS 2 entries that an earlier dispatcher has assigned |
//! | `stalled.rs` | Keeps entries that cannot be sent from filling the group's queue |

mod inherited;
mod reload;
mod returns;
mod stalled;

use std::collections::BTreeMap;
use std::sync::Arc;

use actix::Context;
use ahash::AHashMap;

use crate::actor::publish::Readers;
use crate::actor::worker::fetch::Fetched;
use crate::mqtt::{Message, QoS};
use crate::queue::Dispatched;
use crate::queue::dispatch::{MemberKey, Path};
use crate::replica::large_payload::INLINE_BYTES_MAX;
use crate::replica::{ConnectionRef, NodeId, State};
use crate::routing::affinity::{self, Affinity};

use super::read_ahead::{AHEAD_BYTES_MAX, AHEAD_MAX, AheadLimit};
use super::{BUSY_RETRY, MEMBER_WINDOW, RETRY, SharedSubscription};
use inherited::Inherited;
use returns::Returns;
use stalled::Stalls;

/// The approximate memory of a waiting entry that has a key of its own, without its message.
const ENTRY_BYTES: usize = 512;

pub(super) struct Keyed {
    affinity: Affinity,
    /// The connected members, with the hashes of their client ids.
    members: Vec<(MemberKey, u64)>,
    /// The last known `Cluster::link_epoch` of their nodes.
    links: BTreeMap<NodeId, u64>,
    /// The entries that a member could take, but whose messages are unloaded.
    wanted: Vec<u64>,
    /// Reads those from disk.
    fetched: Fetched,
    /// An entry for a member waits until that member has received earlier ones at QoS 2.
    has_busy_member: bool,
    returns: Returns,
    inherited: Inherited,
    stalls: Stalls,
}

impl Keyed {
    pub(super) fn new(affinity: Affinity) -> Box<Self> {
        Box::new(Self {
            affinity,
            members: Vec::new(),
            links: BTreeMap::new(),
            wanted: Vec::new(),
            fetched: Fetched::default(),
            has_busy_member: false,
            returns: Returns::default(),
            inherited: Inherited::default(),
            stalls: Stalls::default(),
        })
    }
}

impl SharedSubscription {
    pub(super) fn advance_keyed(&mut self, ctx: &mut Context<Self>) {
        self.forget_received();
        self.forget_inherited();
        if !self.offer_returned() || !self.knows_inherited_keys(ctx) {
            return self.retry_after(BUSY_RETRY, ctx);
        }
        self.resend_lost(ctx);
        let offered = self.dispatcher.offered();
        self.ahead_max = self.keyed_ahead_max();
        self.read_ahead(ctx);
        let through = self.reserve(ctx);
        let waiting = self.dispatcher.waiting();
        self.dispatch(through, ctx);
        let has_advanced =
            self.dispatcher.offered() > offered || self.dispatcher.waiting() < waiting;
        self.trim_if_grown();
        self.unload_if_large();
        // Members that turned out to be idle allow a further read.
        let may_read_more = self.ahead_max.entries < self.keyed_ahead_max().entries;
        if self.reload_wanted(ctx) || has_advanced || may_read_more {
            self.schedule_turn();
        }
        self.watch_held(ctx);
        if !self.moving.is_empty()
            || self
                .keyed
                .as_ref()
                .is_some_and(|keyed| keyed.has_busy_member)
        {
            self.retry_after(BUSY_RETRY, ctx);
        }
    }

    pub(super) fn keyed_members_changed(&mut self) {
        let Some(keyed) = &mut self.keyed else { return };
        keyed.members = self
            .members
            .iter()
            .map(|(id, member)| (*id, affinity::hash(&member.route.client)))
            .collect();
        keyed.members.sort_unstable();
        let nodes = keyed
            .members
            .iter()
            .map(|(id, _)| ConnectionRef::from_key(*id).node);
        let epoch = |node| self.cluster.link_epoch(node);
        keyed.links = nodes
            .map(|node| {
                (
                    node,
                    keyed
                        .links
                        .get(&node)
                        .copied()
                        .unwrap_or_else(|| epoch(node)),
                )
            })
            .collect();
        keyed.returns.are_complete = false;
        keyed.inherited.has_checked_members = false;
    }

    /// Adds an entry that was read ahead, unless `offer_returned` is responsible for it.
    pub(super) fn offer_keyed(
        &mut self,
        seq: u64,
        message: Option<Arc<Message>>,
        is_returned: bool,
    ) {
        self.dispatcher.set_offered(seq);
        if let Some(keyed) = self.keyed.as_ref().filter(|_| !is_returned) {
            let key = message
                .as_ref()
                .map_or(0, |message| keyed.affinity.key(message));
            self.dispatcher
                .offer_keyed(seq, key, self.entries.insert(seq, message), 0);
        }
    }

    /// Assigns the entries up to `through` by their keys, among the members that may read them.
    pub(super) fn choose_by_key(
        &mut self,
        through: u64,
        mut readers: Option<&mut Readers<'_>>,
    ) -> Vec<Dispatched> {
        let Some(mut keyed) = self.keyed.take() else {
            return Vec::new();
        };
        let mut dispatcher = std::mem::take(&mut self.dispatcher);
        // A key stays with a member that still has entries of it. Otherwise its hash decides.
        let choose = |seq: u64, key: u64| {
            // An entry that is unloaded now is checked again before it is sent.
            let message = readers.as_ref().and_then(|_| self.entries.message(seq));
            let mut may_read = |id: &MemberKey| match (readers.as_mut(), &message) {
                (Some(readers), Some(message)) => {
                    (self.parked).may_take(&self.members, readers, *id, seq, message)
                }
                _ => true,
            };
            let kept = keyed
                .stalls
                .kept
                .get(&key)
                .copied()
                .filter(|member| self.members.contains_key(member));
            let holder = keyed.inherited.holders(key).chain(kept).find(&mut may_read);
            holder.or_else(|| {
                affinity::choose(
                    key,
                    keyed
                        .members
                        .iter()
                        .copied()
                        .filter(|(member, _)| may_read(member)),
                )
            })
        };
        let mut wanted = Vec::new();
        let mut free_slots = AHashMap::<MemberKey, u32>::new();
        // How an entry reaches its member, or `None` if it must wait.
        let path = |seq: u64, id: MemberKey| {
            let member = self.members.get(&id)?;
            let message = self.entries.message(seq);
            let qos = message
                .as_ref()
                .map(|message| message.qos)
                .or_else(|| Some(self.entries.unloaded(seq)?.0));
            let Some(qos) = qos.map(|qos| qos.min(member.options.qos)) else {
                return Some(Path::Direct);
            };
            if qos == QoS::ExactlyOnce {
                let takes_batch = || !keyed.inherited.contains(id) && self.takes_batch(id, member);
                let free = free_slots
                    .entry(id)
                    .or_insert_with(|| if takes_batch() { MEMBER_WINDOW } else { 0 });
                *free = free.checked_sub(1)?;
            }
            let Some(message) = message else {
                wanted.push(seq);
                return None;
            };
            if qos == QoS::ExactlyOnce {
                return Some(Path::Session);
            }
            let is_large = message.payload.len() > INLINE_BYTES_MAX && !self.node.is_local(id);
            Some(if is_large {
                Path::Replica
            } else {
                Path::Direct
            })
        };
        let mut dispatched = dispatcher.dispatch_keyed(through, choose, path);
        keyed.wanted = wanted;
        keyed.has_busy_member = free_slots.values().any(|free| *free == 0);
        self.dispatcher = dispatcher;
        self.keyed = Some(keyed);
        if self.forget_removed(dispatched.iter().map(|handed| handed.seq)) {
            dispatched.retain(|handed| self.entries.contains(handed.seq));
        }
        dispatched
    }

    /// Forgets those of `seqs` that have left the queue while they waited. Returns true if there
    /// were any.
    fn forget_removed(&mut self, seqs: impl Iterator<Item = u64>) -> bool {
        let read = |state: &State| state.missing_in_group(&self.group, seqs);
        let missing = self.node.read(self.shard, read).unwrap_or_default();
        missing.iter().for_each(|seq| self.forget(*seq));
        !missing.is_empty()
    }

    /// Allows one further read while a member is idle. The backlogs of members that hang have their
    /// own limits.
    fn keyed_ahead_max(&self) -> AheadLimit {
        if !self.dispatcher.has_idle_member() {
            return AheadLimit::DEFAULT;
        }
        let exempt = self
            .keyed
            .as_ref()
            .map_or(0, |keyed| keyed.stalls.exempt_entries);
        let entries = (self.dispatcher.waiting() + AHEAD_MAX)
            .min(self.offered_bytes_max() / ENTRY_BYTES + exempt);
        let bytes = self.dispatcher.waiting_bytes() + AHEAD_BYTES_MAX;
        AheadLimit { entries, bytes }
    }

    /// Resends the entries that a link may have lost when it broke, before any later ones.
    fn resend_lost(&mut self, ctx: &mut Context<Self>) {
        let Some(keyed) = &self.keyed else {
            return;
        };
        let broken = keyed.links.iter().filter_map(|(node, known)| {
            let epoch = self.cluster.link_epoch(*node);
            (epoch != *known).then_some((*node, epoch))
        });
        for (node, epoch) in broken.collect::<Vec<_>>() {
            let is_lost = |seq: &u64| {
                self.dispatcher
                    .holder(*seq)
                    .is_some_and(|id| ConnectionRef::from_key(id).node == node)
            };
            let lost: Vec<u64> = self.unconfirmed.keys().copied().filter(is_lost).collect();
            if !lost.into_iter().all(|seq| self.resend(seq)) {
                self.dispatcher.skip_nodes(|other| other == node);
                self.retry_after(RETRY, ctx);
            } else if let Some(keyed) = &mut self.keyed {
                keyed.links.insert(node, epoch);
            }
        }
    }
}
