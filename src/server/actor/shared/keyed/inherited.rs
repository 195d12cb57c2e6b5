//! Keeps keys in order behind QoS 2 entries that an earlier dispatcher has assigned.
//!
//! An assigned entry waits in its member's own queue until the client has received it. After a
//! change of leader, the new dispatcher has no record of such an *inherited* entry. If its key now
//! hashes to another member, the next message with that key would overtake it.
//!
//! So when the dispatcher starts, and whenever its members change, it does this:
//!
//! 1. It finds the members with unreceived entries that it did not assign itself.
//! 2. It reads the keys of those entries from each member's queue, and dispatches nothing meanwhile.
//! 3. It keeps those keys with that member, and assigns it no further entries, until the member has
//!    received them or has left.
//!
//! A member that hangs therefore delays only those keys and its own.
//!
//! The key of a damaged entry is unknown until its repair, and the group does not wait for that.
//! Later messages with the key still hash to the same member and wait there, unless a new member
//! has taken the key over.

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
use crate::replica::{QueueRead, ReadError, ShardId, State};
use crate::routing::Member;
use crate::routing::affinity::Affinity;

/// The members that have inherited entries, and the keys of those entries.
#[derive(Debug, Default)]
pub(super) struct Inherited {
    /// Step 1 is done for the current members.
    pub(super) has_checked_members: bool,
    /// The keys are `None` while they are being read.
    keys_by_member: BTreeMap<MemberKey, Option<BTreeSet<u64>>>,
}

impl Inherited {
    /// Whether the member has inherited entries.
    pub(super) fn contains(&self, member: MemberKey) -> bool {
        self.keys_by_member.contains_key(&member)
    }

    /// The members that have yet to receive an entry with this key.
    pub(super) fn holders(&self, key: u64) -> impl Iterator<Item = MemberKey> {
        self.keys_by_member
            .iter()
            .filter(move |(_, keys)| keys.as_ref().is_some_and(|keys| keys.contains(&key)))
            .map(|(member, _)| *member)
    }
}

impl SharedSubscription {
    /// Runs step 1 if it is due, and starts step 2. Returns false while keys are being read, and
    /// nothing must be dispatched.
    ///
    /// It must follow `offer_returned`, which waits for the entries that are on their way to a
    /// member. Step 1 would not find those.
    pub(super) fn knows_inherited_keys(&mut self, ctx: &mut Context<Self>) -> bool {
        let Some(mut keyed) = self.keyed.take() else {
            return false;
        };
        let inherited = &mut keyed.inherited;
        if !std::mem::replace(&mut inherited.has_checked_members, true) {
            for (id, member) in &self.members {
                let is_assigned_here = || {
                    let mut moving = self.moving.values();
                    moving.any(|it| it.client == member.route.client)
                };
                if self.has_unreceived(member) && !is_assigned_here() && !inherited.contains(*id) {
                    inherited.keys_by_member.insert(*id, None);
                    self.start_reading_keys(*id, member, keyed.affinity, ctx);
                }
            }
        }
        let are_known = inherited.keys_by_member.values().all(Option::is_some);
        self.keyed = Some(keyed);
        are_known
    }

    /// Ends step 3 for the members that have received their entries or have left.
    pub(super) fn forget_inherited(&mut self) {
        let Some(mut keyed) = self.keyed.take() else {
            return;
        };
        let by_member = &mut keyed.inherited.keys_by_member;
        let before = by_member.len();
        by_member.retain(|id, _| {
            self.members
                .get(id)
                .is_some_and(|member| self.has_unreceived(member))
        });
        if by_member.len() < before {
            // The entries of a member that has left may be on their way back to the group's queue.
            keyed.returns.are_complete = false;
        }
        self.keyed = Some(keyed);
    }

    /// Whether the member's own queue has entries of this group that the client has not received.
    fn has_unreceived(&self, member: &Member) -> bool {
        self.is_receiving(&member.route.client, ShardId(member.route.shard))
    }

    /// Runs step 2 for one member. The read is repeated if it fails or skips a damaged entry.
    fn start_reading_keys(
        &self,
        id: MemberKey,
        member: &Member,
        affinity: Affinity,
        ctx: &mut Context<Self>,
    ) {
        // Entries are assigned only while the member's queue is shorter than its window.
        let count = self
            .windows
            .get(&id)
            .map_or(0, |window| *window as usize)
            .max(AHEAD_MAX);
        let reading = read_keys(
            Arc::clone(&self.node),
            self.group.clone(),
            member.clone(),
            affinity,
            count,
        )
        .into_actor(self);
        ctx.spawn(reading.map(move |keys, actor, ctx| {
            let Some(known) = actor
                .keyed
                .as_mut()
                .and_then(|keyed| keyed.inherited.keys_by_member.get_mut(&id))
            else {
                return; // the member has received its entries meanwhile, or has left
            };
            let is_complete = keys.as_ref().is_some_and(|keys| !keys.has_damage);
            if let Some(keys) = keys {
                known.get_or_insert_default().extend(keys.found);
                actor.advance(ctx);
            }
            if !is_complete {
                ctx.run_later(fetch::RETRY, move |actor, ctx| {
                    if let Some(member) = actor.members.get(&id) {
                        actor.start_reading_keys(id, member, affinity, ctx);
                    }
                });
            }
        }));
    }
}

/// The keys of a member's unreceived QoS 2 messages on the group's topics.
#[derive(Debug, Default)]
struct Keys {
    found: BTreeSet<u64>,
    /// Some entries were skipped.
    has_damage: bool,
    /// The last entry that was read or skipped, and the number of those.
    through: u64,
    entries: usize,
}

impl Keys {
    /// Adds the result of a read that began at entry `first`. Returns `None` if it failed for
    /// another reason than damage.
    fn add(
        &mut self,
        first: u64,
        read: Result<Vec<QueueEntry>, ReadError>,
        filter: &str,
        affinity: Affinity,
    ) -> Option<()> {
        if read.as_ref().is_err_and(ReadError::is_damaged) {
            self.has_damage = true;
            self.through = first;
            self.entries += 1;
            return Some(());
        }
        let entries = read.ok()?;
        self.through = entries.last()?.seq;
        self.entries += entries.len();
        let unreceived = entries
            .into_iter()
            .filter(|entry| entry.qos == QoS::ExactlyOnce)
            .filter_map(|entry| entry.message);
        let of_group = unreceived.filter(|message| topic_filter::matches(filter, &message.topic));
        self.found
            .extend(of_group.map(|message| affinity.key(&message)));
        Some(())
    }
}

/// Reads the first `count` entries of a member's queue.
async fn read_keys(
    node: Arc<ServerContext>,
    group: GroupId,
    member: Member,
    affinity: Affinity,
    count: usize,
) -> Option<Keys> {
    let mut keys = Keys::default();
    while keys.entries < count {
        let read = |state: &State| {
            state.read_queue(
                &member.route.client,
                keys.through,
                (count - keys.entries).min(AHEAD_MAX),
            )
        };
        let QueueRead { found, fetch, .. } = node.read(ShardId(member.route.shard), read)?;
        let Some(first) = found.first().map(|found| found.seq) else {
            break;
        };
        let entries = match fetch.filter(|fetch| fetch.first() == first) {
            Some(fetch) => fetch::run(Arc::clone(&node.limits.fetches), fetch).await,
            None => Ok(found.into_iter().map_while(|found| found.entry).collect()),
        };
        keys.add(first, entries, &group.filter, affinity)?;
    }
    Some(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_entry_is_skipped_and_any_other_failure_ends_the_read() {
        let mut keys = Keys::default();
        assert_eq!(
            keys.add(7, Err(ReadError::damaged("a bit")), "#", Affinity::Topic),
            Some(())
        );
        assert_eq!((keys.has_damage, keys.through, keys.entries), (true, 7, 1));
        assert_eq!(
            keys.add(8, Err(ReadError("closed".to_owned())), "#", Affinity::Topic),
            None
        );
        assert_eq!(keys.add(8, Ok(Vec::new()), "#", Affinity::Topic), None);
    }
}
