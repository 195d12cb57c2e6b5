//! The subscriptions of one Topic Filter: normal ones, and the shared ones by ShareName.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use super::connected::ConnectedMembers;
use super::footprint::{CONNECTED_MEMBER_BYTES, filter_bytes, group_bytes};
use super::route::RouteKey;
use super::small_set::{Iter, SmallSet};
use crate::mqtt::packet::SubscriptionOptions;
use crate::mqtt::{GroupId, QoS};

/// One subscription of one client, found by the client's route.
#[derive(Debug)]
pub(super) struct Subscriber {
    pub(super) route: RouteKey,
    pub(super) options: SubscriptionOptions,
    pub(super) identifier: Option<NonZeroU32>,
}

impl PartialEq for Subscriber {
    fn eq(&self, other: &Self) -> bool {
        self.route == other.route
    }
}

impl Eq for Subscriber {}

impl Hash for Subscriber {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.route.hash(state);
    }
}

impl Borrow<RouteKey> for Subscriber {
    fn borrow(&self) -> &RouteKey {
        &self.route
    }
}

/// All subscriptions of one filter. The owner removes a node that became empty.
#[derive(Debug, Default)]
#[expect(
    clippy::box_collection,
    reason = "few filters have shared subscriptions: the others pay one word for them"
)]
pub(super) struct FilterNode {
    subscribers: SmallSet<Subscriber>,
    /// The groups are boxed, because the first node of the map has room for eleven.
    groups: Option<Box<BTreeMap<Arc<str>, Box<Group>>>>,
}

/// A shared subscription.
#[derive(Debug)]
pub(super) struct Group {
    id: GroupId,
    members: SmallSet<Subscriber>,
    /// Copied on a change only while a reader holds it.
    pub(super) connected: Arc<ConnectedMembers>,
    /// Member counts by granted QoS, so that matching need not visit the members.
    by_qos: [u32; 3],
    /// While it has any, the group exists even without members, and queues QoS 1 and 2 messages for
    /// future ones.
    keepers: Vec<Keeper>,
    /// Counts the QoS 0 messages that this node gave to members.
    pub(super) turn: AtomicUsize,
}

/// A reason for a group to exist without members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Keeper {
    Declaration,
    /// It waits for members whose sessions belong to this shard.
    Wait(u16),
}

/// The result of an insertion.
#[derive(Debug)]
pub(super) struct Inserted {
    /// False where a subscription was replaced.
    pub(super) new: bool,
    /// The stored ShareName, so that the caller can share the allocation.
    pub(super) share: Option<Arc<str>>,
    /// The shared subscription that got its first member.
    pub(super) group_made: Option<GroupId>,
}

/// The result of a removal.
#[derive(Debug, Default)]
pub(super) struct Removed {
    pub(super) existed: bool,
    /// The shared subscription that lost its last member.
    pub(super) group_gone: Option<GroupId>,
}

impl FilterNode {
    pub(super) fn is_empty(&self) -> bool {
        self.subscribers.is_empty() && self.groups.is_none()
    }

    /// The memory of the filter and of its group `share`. A change to one subscription or group
    /// affects nothing else.
    pub(super) fn footprint(&self, share: Option<&str>, filter: &str) -> u64 {
        if self.is_empty() {
            return 0;
        }
        let group = share.and_then(|share| self.group(share));
        filter_bytes(filter) + group.map_or(0, Group::footprint)
    }

    pub(super) fn subscriber_count(&self) -> usize {
        self.subscribers.len()
    }

    pub(super) fn subscribers(&self) -> Iter<'_, Subscriber> {
        self.subscribers.iter()
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = &Group> {
        self.groups
            .iter()
            .flat_map(|groups| groups.values())
            .map(Box::as_ref)
    }

    pub(super) fn group(&self, share: &str) -> Option<&Group> {
        self.groups.as_ref()?.get(share).map(Box::as_ref)
    }

    pub(super) fn get(&self, share: Option<&str>, route: &RouteKey) -> Option<&Subscriber> {
        match share {
            None => self.subscribers.get(route),
            Some(share) => self.group(share)?.members.get(route),
        }
    }

    /// Adds or replaces [MQTT-3.8.4-3] the subscription of a client.
    pub(super) fn insert(
        &mut self,
        share: Option<&str>,
        filter: &str,
        subscriber: Subscriber,
    ) -> Inserted {
        let Some(share) = share else {
            return Inserted {
                new: self.subscribers.insert(subscriber).is_none(),
                share: None,
                group_made: None,
            };
        };
        let groups = self.groups.get_or_insert_default();
        let (share, made) = match groups.get_key_value(share) {
            Some((name, _)) => (Arc::clone(name), false),
            None => (Arc::from(share), true),
        };
        let group = groups
            .entry(Arc::clone(&share))
            .or_insert_with(|| Box::new(Group::new(&share, filter)));
        let group_made = made.then(|| group.id.clone());
        Inserted {
            new: group.insert(subscriber),
            share: Some(share),
            group_made,
        }
    }

    /// Records that a member of a group has a new connection, or none.
    pub(super) fn set_connected(&mut self, share: &str, route: &RouteKey, is_connected: bool) {
        if let Some(group) = self
            .groups
            .as_mut()
            .and_then(|groups| groups.get_mut(share))
            && let Some(member) = group.members.get(route)
        {
            let connected = Arc::make_mut(&mut group.connected);
            if is_connected {
                connected.insert(member.into());
            } else {
                connected.remove(&route.0.client);
            }
        }
    }

    /// Adds or removes a keeper. Returns whether the group exists afterwards.
    pub(super) fn set_keeper(
        &mut self,
        share: &str,
        filter: &str,
        keeper: Keeper,
        keeps: bool,
    ) -> bool {
        if !keeps {
            let Some(groups) = &mut self.groups else {
                return false;
            };
            let Some(group) = groups.get_mut(share) else {
                return false;
            };
            group.keepers.retain(|other| *other != keeper);
            if group.members.is_empty() && group.keepers.is_empty() {
                groups.remove(share);
                if groups.is_empty() {
                    self.groups = None;
                }
                return false;
            }
            return true;
        }
        let groups = self.groups.get_or_insert_default();
        let keepers = &mut groups
            .entry(Arc::from(share))
            .or_insert_with(|| Box::new(Group::new(share, filter)))
            .keepers;
        if !keepers.contains(&keeper) {
            keepers.push(keeper);
        }
        true
    }

    pub(super) fn remove(&mut self, share: Option<&str>, route: &RouteKey) -> Removed {
        let Some(share) = share else {
            return Removed {
                existed: self.subscribers.remove(route).is_some(),
                group_gone: None,
            };
        };
        let Some(groups) = &mut self.groups else {
            return Removed::default();
        };
        let Some(group) = groups.get_mut(share) else {
            return Removed::default();
        };
        let existed = group.remove(route);
        if !group.keepers.is_empty() || !group.members.is_empty() {
            return Removed {
                existed,
                group_gone: None,
            };
        }
        let group_gone = groups.remove(share).map(|group| group.id);
        if groups.is_empty() {
            self.groups = None;
        }
        Removed {
            existed,
            group_gone,
        }
    }
}

impl Group {
    fn new(share: &str, filter: &str) -> Self {
        let id = GroupId {
            share: share.into(),
            filter: filter.into(),
        };
        Self {
            id,
            members: SmallSet::Empty,
            connected: Arc::default(),
            by_qos: [0; 3],
            keepers: Vec::new(),
            turn: AtomicUsize::new(0),
        }
    }

    pub(super) fn id(&self) -> &GroupId {
        &self.id
    }

    pub(super) fn members(&self) -> Iter<'_, Subscriber> {
        self.members.iter()
    }

    pub(super) fn keepers(&self) -> &[Keeper] {
        &self.keepers
    }

    pub(super) fn highest_qos(&self) -> QoS {
        let [_, at_least_once, exactly_once] = self.by_qos;
        if exactly_once > 0 || !self.keepers.is_empty() {
            QoS::ExactlyOnce
        } else if at_least_once > 0 {
            QoS::AtLeastOnce
        } else {
            QoS::AtMostOnce
        }
    }

    fn footprint(&self) -> u64 {
        group_bytes(&self.id.share, &self.id.filter)
            + self.connected.all().len() as u64 * CONNECTED_MEMBER_BYTES
    }

    /// Whether the member is new.
    fn insert(&mut self, member: Subscriber) -> bool {
        self.by_qos[member.options.qos as usize] += 1;
        if member.route.0.state().connection.is_some() {
            Arc::make_mut(&mut self.connected).insert((&member).into());
        }
        let replaced = self.members.insert(member);
        if let Some(replaced) = &replaced {
            self.by_qos[replaced.options.qos as usize] -= 1;
        }
        replaced.is_none()
    }

    fn remove(&mut self, route: &RouteKey) -> bool {
        let removed = self.members.remove(route);
        if let Some(removed) = &removed {
            self.by_qos[removed.options.qos as usize] -= 1;
            Arc::make_mut(&mut self.connected).remove(&route.0.client);
        }
        removed.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_with_one_subscriber_needs_no_allocation_of_its_own() {
        assert_eq!(size_of::<Subscriber>(), 16);
        assert_eq!(size_of::<FilterNode>(), 24);
    }
}
