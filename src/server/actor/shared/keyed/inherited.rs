//! Keeps keys in order behind QoS 2 entries that this dispatcher has no record of, as after a change of leader.
//!
//! It reads their keys from the member's own queue. Those keys stay with that member until it has received the entries,
//! and it gets no further batch before then. A member that hangs therefore delays only those keys and its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use actix::fut::ActorFutureExt;
use actix::{AsyncContext, Context, WrapFuture};

use crate::actor::context::ServerContext;
use crate::actor::shared::SharedSubscription;
use crate::actor::shared::read_ahead::AHEAD_MAX;
use crate::actor::worker::fetch;
use crate::mqtt::{GroupId, QoS, topic_filter};
use crate::queue::dispatch::MemberKey;
use crate::replica::session::QueueEntry;
use crate::replica::{QueueRead, ShardId, State};
use crate::routing::Member;
use crate::routing::affinity::Affinity;

#[derive(Debug, Default)]
pub(super) struct Inherited {
    /// The current members have been checked for such entries.
    pub(super) is_checked: bool,
    /// The keys of each member that has some, or `None` while they are being read.
    keys: BTreeMap<MemberKey, Option<BTreeSet<u64>>>,
}

impl Inherited {
    pub(super) fn contains(&self, member: MemberKey) -> bool {
        self.keys.contains_key(&member)
    }

    /// The members that have yet to receive an entry with this key.
    pub(super) fn holders(&self, key: u64) -> impl Iterator<Item = MemberKey> {
        self.keys.iter().filter(move |(_, keys)| keys.as_ref().is_some_and(|keys| keys.contains(&key))).map(|(member, _)| *member)
    }
}

impl SharedSubscription {
    /// Frees the keys of the members that have received their entries or have left.
    pub(super) fn release_inherited(&mut self) {
        let Some(mut keyed) = self.keyed.take() else { return };
        let before = keyed.inherited.keys.len();
        keyed.inherited.keys.retain(|key, _| self.members.get(key).is_some_and(|member| self.has_unreceived(member)));
        if keyed.inherited.keys.len() < before {
            // The entries may be on their way back.
            keyed.returns.are_complete = false;
        }
        self.keyed = Some(keyed);
    }

    /// Returns false while keys are being read, and nothing must be dispatched. It must follow `offer_returned`, which
    /// waits for the entries that are on their way to a member.
    pub(super) fn find_inherited(&mut self, ctx: &mut Context<Self>) -> bool {
        let Some(mut keyed) = self.keyed.take() else { return false };
        if !std::mem::replace(&mut keyed.inherited.is_checked, true) {
            for (key, member) in &self.members {
                if self.has_unreceived(member) && self.moving.values().all(|moving| moving.client != member.route.client) {
                    keyed.inherited.keys.entry(*key).or_insert_with(|| {
                        self.read_inherited(*key, member, keyed.affinity, ctx);
                        None
                    });
                }
            }
        }
        let are_known = keyed.inherited.keys.values().all(Option::is_some);
        self.keyed = Some(keyed);
        are_known
    }

    fn has_unreceived(&self, member: &Member) -> bool {
        self.is_receiving(&member.route.client, ShardId(member.route.shard))
    }

    fn read_inherited(&self, key: MemberKey, member: &Member, affinity: Affinity, ctx: &mut Context<Self>) {
        // Entries are assigned only while the member's queue is shorter than its window.
        let count = self.windows.get(&key).map_or(0, |window| *window as usize).max(AHEAD_MAX);
        let reading = read_keys(Arc::clone(&self.node), self.group.clone(), member.clone(), affinity, count).into_actor(self);
        ctx.spawn(reading.map(move |keys, actor, ctx| {
            let Some(known) = actor.keyed.as_mut().and_then(|keyed| keyed.inherited.keys.get_mut(&key)) else { return };
            if let Some(keys) = keys {
                known.get_or_insert_default().extend(keys);
                actor.advance(ctx);
            } else {
                ctx.run_later(fetch::RETRY, move |actor, ctx| {
                    if let Some(member) = actor.members.get(&key) {
                        actor.read_inherited(key, member, affinity, ctx);
                    }
                });
            }
        }));
    }
}

/// The keys of the unreceived QoS 2 messages on the group's topics, among the first `count` entries of a member's queue.
/// Returns `None` if a read fails.
async fn read_keys(
    node: Arc<ServerContext>,
    group: GroupId,
    member: Member,
    affinity: Affinity,
    mut count: usize,
) -> Option<BTreeSet<u64>> {
    let (mut keys, mut after) = (BTreeSet::new(), 0);
    while count > 0 {
        let read = |state: &State| state.read_queue(&member.route.client, after, count.min(AHEAD_MAX));
        let QueueRead { found, fetch, .. } = node.cluster()?.read(ShardId(member.route.shard), read)?;
        let Some(first) = found.first().map(|found| found.seq) else { break };
        let entries: Vec<QueueEntry> = match fetch.filter(|fetch| fetch.first() == first) {
            Some(fetch) => fetch::run(Arc::clone(&node.limits.fetches), fetch).await.into_iter().flatten().collect(),
            None => found.into_iter().map_while(|found| found.entry).collect(),
        };
        after = entries.last()?.seq;
        count = count.saturating_sub(entries.len());
        let unreceived = entries.into_iter().filter(|entry| entry.qos == QoS::ExactlyOnce).filter_map(|entry| entry.message);
        let of_group = unreceived.filter(|message| topic_filter::matches(&group.filter, &message.topic));
        keys.extend(of_group.map(|message| affinity.key(&message)));
    }
    Some(keys)
}
