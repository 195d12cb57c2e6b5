//! The routing table.
//!
//! Filters without wildcards are in a hash map that is partitioned, with one lock per part.
//! Wildcard filters are in a trie under one lock. Each client entry lists its filters, so removing
//! a client visits only those.
//!
//! The lock order is clients, summaries, filters, groups. A writer holds one filter lock at a time.

use std::collections::HashMap;
use std::hash::Hash;
use std::num::NonZeroU32;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use ahash::RandomState;
use bytestring::ByteString;
use hashbrown::HashTable;
use parking_lot::RwLock;

use super::client_filters::{FilterKey, FilterSummary};
use super::collect::{MatchedNodes, Matches, collect};
use super::connected::ConnectedMembers;
use super::filter_node::{FilterNode, Group, Inserted, Keeper, Removed, Subscriber};
use super::footprint::{CONNECTED_MEMBER_BYTES, unshared_bytes};
use super::group_list::GroupList;
use super::last_members::LastMembers;
use super::route::{ClientRoute, RouteKey, RouteState};
use super::small_set::SmallSet;
use super::trie::Trie;
use crate::mqtt::packet::SubscriptionOptions;
use crate::mqtt::{GroupId, SubscriptionFilter};
use crate::signal::presence_topic;

/// Parts of each hash map.
const PARTS: usize = 64;

/// A member of a shared subscription.
#[derive(Debug, Clone)]
pub struct Member {
    pub route: Arc<ClientRoute>,
    pub options: SubscriptionOptions,
    pub identifier: Option<u32>,
}

/// All subscriptions of the cluster.
#[derive(Debug, Default)]
pub struct Table {
    clients: Clients,
    /// By client id, from the first filter that a summary includes.
    summaries: Parts<ByteString, FilterSummary>,
    exact: Parts<Arc<str>, FilterNode>,
    wildcards: RwLock<Trie>,
    /// Number of filters in `wildcards`. While it is 0, matching skips that lock.
    wildcard_filters: AtomicUsize,
    groups: RwLock<GroupList>,
    last_members: RwLock<LastMembers>,
    subscriptions: AtomicUsize,
    /// Number of subscriptions and declared groups whose filter may match an add-on topic.
    dollar: AtomicUsize,
    /// Number of those whose filter starts with `$presence`. They are not in `dollar`.
    presence: AtomicUsize,
    generation: AtomicU64,
    /// The memory of all filters and groups. `wildcards` counts its levels.
    footprint: AtomicU64,
}

/// A client and its filters. Many clients have none, so the entry is kept small.
#[derive(Debug)]
struct ClientEntry {
    route: RouteKey,
    filters: SmallSet<Box<FilterKey>>,
}

impl ClientEntry {
    fn is_of(&self, client: &str) -> bool {
        self.route.0.client == client
    }
}

impl Table {
    pub fn new() -> Self {
        Self::default()
    }

    /// Matches a topic. `publisher` leaves out that client's own No Local subscriptions
    /// [MQTT-3.8.3-3].
    pub fn matches(&self, topic: &str, publisher: Option<&ByteString>) -> Matches {
        let exact = self.exact.part(topic).read();
        let wildcards =
            (self.wildcard_filters.load(Ordering::Acquire) > 0).then(|| self.wildcards.read());
        let mut nodes: MatchedNodes<'_> = exact.get(topic).into_iter().collect();
        if let Some(wildcards) = &wildcards {
            wildcards.matching(topic, &mut nodes);
        }
        collect(nodes, publisher)
    }

    /// A counter of the changes to subscriptions and declared groups. Read it before `matches`: the
    /// result is then valid for as long as the counter has the same value. A client's `RouteState`
    /// is not part of the result.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Call it after each change to a filter, before the filter's lock is released. The counter has
    /// then changed before a reader can see the change, and before the node reports its log entry
    /// as applied.
    fn advance_generation(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Adds or replaces a subscription [MQTT-3.8.4-3], creating the client if needed.
    pub fn subscribe(
        &self,
        shard: u16,
        client: &ByteString,
        filter: &SubscriptionFilter,
        options: SubscriptionOptions,
        identifier: Option<u32>,
    ) {
        let (hash, part) = self.clients.part(client);
        let mut clients = part.write();
        let entry = self
            .clients
            .entry(hash, &mut clients, shard, client, RouteState::default());
        let subscriber = Subscriber {
            route: entry.route.clone(),
            options,
            identifier: identifier.and_then(NonZeroU32::new),
        };
        let (key, new) = self.insert(filter, subscriber);
        if new {
            if FilterSummary::includes(filter) {
                let mut summaries = self.summaries.part(client).write();
                summaries
                    .entry(entry.route.0.client.clone())
                    .or_default()
                    .add(&key, filter);
            }
            entry.filters.insert(Box::new(key));
            self.subscriptions.fetch_add(1, Ordering::Relaxed);
            self.count_of(&filter.filter)
                .map(|count| count.fetch_add(1, Ordering::AcqRel));
        }
    }

    pub fn unsubscribe(&self, client: &ByteString, filter: &SubscriptionFilter) {
        let (hash, part) = self.clients.part(client);
        let mut clients = part.write();
        let Some(entry) = clients.find_mut(hash, |entry| entry.is_of(client)) else {
            return;
        };
        let key = FilterKey {
            filter: (&*filter.filter).into(),
            share: filter.share.as_deref().map(Arc::from),
        };
        if let Some(known) = entry.filters.remove(&key) {
            self.remove(&known, &entry.route);
            if let Some(summary) = self.summaries.part(client).write().get_mut(client) {
                summary.remove(&known, filter);
            }
        }
    }

    /// Sets a client's route state, creating the client if needed.
    pub fn set_state(&self, shard: u16, client: &ByteString, state: RouteState) {
        let (hash, part) = self.clients.part(client);
        let mut clients = part.write();
        let entry = self.clients.entry(hash, &mut clients, shard, client, state);
        // In this order, a group never lists a member that has no connection.
        if state.connection.is_some() {
            entry.route.0.set_state(state);
            self.set_connected(entry, true);
        } else {
            self.set_connected(entry, false);
            entry.route.0.set_state(state);
        }
    }

    /// Updates the connected members of a client's groups.
    fn set_connected(&self, entry: &ClientEntry, is_connected: bool) {
        if entry.filters.is_empty() {
            return;
        }
        self.with_summary(&entry.route.0.client, |summary| {
            for FilterKey { filter, share } in summary.shared.iter() {
                let share = share.as_deref().unwrap_or_default();
                let set = |node: &mut FilterNode| {
                    self.counting(node, Some(share), filter, |node| {
                        node.set_connected(share, &entry.route, is_connected);
                    });
                };
                if has_wildcard(filter) {
                    self.wildcards.write().change(filter, set);
                } else if let Some(node) = self.exact.part(filter).write().get_mut(filter) {
                    set(node);
                }
            }
        });
    }

    fn with_summary<R: Default>(&self, client: &str, read: impl FnOnce(&FilterSummary) -> R) -> R {
        self.summaries
            .part(client)
            .read()
            .get(client)
            .map(read)
            .unwrap_or_default()
    }

    /// Removes a client and all its subscriptions.
    pub fn remove_client(&self, client: &ByteString) {
        let (hash, part) = self.clients.part(client);
        let mut clients = part.write();
        if let Ok(known) = clients.find_entry(hash, |entry| entry.is_of(client)) {
            let (entry, _) = known.remove();
            self.forget(&entry);
            let mut summaries = self.summaries.part(client).write();
            summaries.remove(client);
            shrink(&mut summaries);
            if is_mostly_empty(clients.capacity(), clients.len()) {
                let len = clients.len();
                clients.shrink_to(len * 2, |entry| {
                    self.clients.hasher.hash_one(&*entry.route.0.client)
                });
            }
        }
    }

    /// Ids of all clients of one shard.
    pub fn clients_of(&self, shard: u16) -> Vec<ByteString> {
        let mut found = Vec::new();
        for part in &self.clients.parts {
            let clients = part.read();
            found.extend(
                clients
                    .iter()
                    .map(|e| &e.route.0)
                    .filter(|route| route.shard == shard)
                    .map(|route| route.client.clone()),
            );
        }
        found
    }

    pub fn client(&self, client: &str) -> Option<Arc<ClientRoute>> {
        let (hash, part) = self.clients.part(client);
        part.read()
            .find(hash, |entry| entry.is_of(client))
            .map(|entry| Arc::clone(&entry.route.0))
    }

    /// Subscriptions of a client with options and Subscription Identifier, sorted by filter.
    pub fn subscriptions_of(
        &self,
        client: &str,
    ) -> Vec<(SubscriptionFilter, SubscriptionOptions, Option<u32>)> {
        let (hash, part) = self.clients.part(client);
        let clients = part.read();
        let Some(entry) = clients.find(hash, |entry| entry.is_of(client)) else {
            return Vec::new();
        };
        let mut all: Vec<_> = entry
            .filters
            .iter()
            .filter_map(|key| self.subscription(key, &entry.route))
            .collect();
        all.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        all
    }

    /// The shared subscriptions of a client, sorted.
    pub fn groups_of(&self, client: &str) -> Vec<GroupId> {
        let id = |key: &FilterKey| {
            Some(GroupId {
                share: key.share.as_deref()?.into(),
                filter: (&*key.filter).into(),
            })
        };
        let mut groups: Vec<_> = self.with_summary(client, |summary| {
            summary.shared.iter().filter_map(id).collect()
        });
        groups.sort_unstable();
        groups
    }

    /// The sum of `filter_weight` over a client's subscriptions. It is 0 only if there are none.
    pub fn weight_of(&self, client: &str) -> usize {
        let (hash, part) = self.clients.part(client);
        part.read()
            .find(hash, |entry| entry.is_of(client))
            .map_or(0, |entry| {
                entry.filters.len() + self.with_summary(client, |summary| summary.excess_weight)
            })
    }

    /// `None` if the group has no members, not even offline ones. While the caller holds a result,
    /// the next is the same `Arc` only if no connected member has changed.
    pub fn connected_members(&self, group: &GroupId) -> Option<Arc<ConnectedMembers>> {
        self.with_node(&group.filter, |node| {
            let group = node.group(&group.share)?;
            group.members().next().map(|_| Arc::clone(&group.connected))
        })?
    }

    /// Members of a shared subscription, all of them, connected or not, sorted by client id.
    pub fn members(&self, group: &GroupId) -> Vec<Member> {
        let mut members = self
            .with_node(&group.filter, |node| {
                let members = node
                    .group(&group.share)
                    .into_iter()
                    .flat_map(|group| group.members());
                members.map(Member::from).collect::<Vec<_>>()
            })
            .unwrap_or_default();
        members.sort_unstable_by(|a, b| a.route.client.cmp(&b.route.client));
        members
    }

    /// One member of a shared subscription.
    pub fn any_member(&self, group: &GroupId) -> Option<Member> {
        self.with_node(&group.filter, |node| {
            node.group(&group.share)?.members().next().map(Member::from)
        })?
    }

    /// The client that most recently left a shared subscription without members, unless it is
    /// forgotten.
    pub fn last_member(&self, share: &str, filter: &str) -> Option<String> {
        self.last_members.read().get(share, filter).cloned()
    }

    /// Chooses one of a group's `members`, round-robin. Each group has its own turn.
    pub fn next_of<'a>(&self, group: &GroupId, members: &'a [Member]) -> Option<&'a Member> {
        let advance = |node: &FilterNode| {
            Some(
                node.group(&group.share)?
                    .turn
                    .fetch_add(1, Ordering::Relaxed),
            )
        };
        members.get(
            self.with_node(&group.filter, advance)
                .flatten()
                .unwrap_or(0)
                .checked_rem(members.len())?,
        )
    }

    /// Marks a shared subscription as declared or not. A declared one matches even without members.
    pub fn set_declared(&self, group: &GroupId, declared: bool) {
        self.set_keeper(group, Keeper::Declaration, declared);
    }

    /// Sets whether a shared subscription waits for members whose sessions belong to `shard`. While
    /// it waits for any, it matches like a declared one.
    pub fn set_waiting(&self, group: &GroupId, shard: u16, is_waiting: bool) {
        self.set_keeper(group, Keeper::Wait(shard), is_waiting);
    }

    fn set_keeper(&self, group: &GroupId, keeper: Keeper, keeps: bool) {
        let GroupId { share, filter } = group;
        let set = |node: &mut FilterNode| {
            let kept = node
                .group(share)
                .is_some_and(|group| group.keepers().contains(&keeper));
            match (kept, keeps) {
                (false, true) => {
                    _ = self
                        .count_of(filter)
                        .map(|count| count.fetch_add(1, Ordering::AcqRel))
                }
                (true, false) => {
                    _ = self
                        .count_of(filter)
                        .map(|count| count.fetch_sub(1, Ordering::AcqRel))
                }
                _ => {}
            }
            let exists = self.counting(node, Some(share), filter, |node| {
                node.set_keeper(share, filter, keeper, keeps)
            });
            let mut groups = self.groups.write();
            if exists {
                groups.insert(group, self.generation());
            } else {
                groups.remove(group);
            }
        };
        if has_wildcard(filter) {
            let mut trie = self.wildcards.write();
            if keeps {
                set(&mut trie.entry(filter).node);
            } else {
                trie.change(filter, set);
            }
            self.wildcard_filters.store(trie.len(), Ordering::Release);
            self.advance_generation();
            return;
        }
        let mut part = self.exact.part(filter).write();
        if keeps && !part.contains_key(&**filter) {
            part.insert(Arc::from(&**filter), FilterNode::default());
        }
        if let Some(node) = part.get_mut(&**filter) {
            set(node);
            if node.is_empty() {
                part.remove(&**filter);
            }
            self.advance_generation();
        }
    }

    pub fn is_declared(&self, group: &GroupId) -> bool {
        self.has_keeper(group, |keeper| *keeper == Keeper::Declaration)
    }

    /// Whether the shared subscription waits for members whose sessions belong to `shard`.
    pub fn is_waiting(&self, group: &GroupId, shard: u16) -> bool {
        self.has_keeper(group, |keeper| *keeper == Keeper::Wait(shard))
    }

    /// Whether the shared subscription is declared or waits for members.
    pub fn is_kept(&self, group: &GroupId) -> bool {
        self.has_keeper(group, |_| true)
    }

    fn has_keeper(&self, group: &GroupId, is_wanted: impl Fn(&Keeper) -> bool) -> bool {
        let has = |group: &Group| group.keepers().iter().any(&is_wanted);
        self.with_node(&group.filter, |node| {
            node.group(&group.share).is_some_and(has)
        })
        .unwrap_or(false)
    }

    /// Whether the shared subscription has a member, is declared or waits for members.
    pub fn group_exists(&self, group: &GroupId) -> bool {
        self.groups.read().by_id.contains_key(group)
    }

    /// A number that changes when the shared subscription ends and begins again. It differs between
    /// nodes.
    pub fn group_generation(&self, group: &GroupId) -> Option<u64> {
        self.groups.read().by_id.get(group).copied()
    }

    /// Visits, in order, every shared subscription that has a member or is declared. It iterates
    /// over a copy, so `visit` may use the table.
    pub fn for_each_group(&self, visit: impl FnMut(&GroupId)) {
        let groups: Vec<GroupId> = self.groups.read().by_id.keys().cloned().collect();
        groups.iter().for_each(visit);
    }

    /// The first `max` wanted shared subscriptions whose full names follow `after`, with those names.
    /// `is_wanted` must not use the table.
    pub fn groups_after(
        &self,
        after: &str,
        max: usize,
        is_wanted: impl Fn(&GroupId) -> bool,
    ) -> Vec<(ByteString, GroupId)> {
        self.groups
            .read()
            .by_name
            .range::<str, _>((Bound::Excluded(after), Bound::Unbounded))
            .filter(|(_, id)| is_wanted(id))
            .take(max)
            .map(|(name, id)| (name.clone(), id.clone()))
            .collect()
    }

    /// The shared subscriptions whose filter starts with `$presence`.
    pub fn presence_groups(&self) -> Vec<GroupId> {
        self.groups.read().of_presence.iter().cloned().collect()
    }

    /// Whether any filter may match an add-on topic, which starts with `$`. A wildcard at the first
    /// level cannot [MQTT-4.7.2-1].
    pub fn has_dollar_filters(&self) -> bool {
        self.dollar.load(Ordering::Acquire) > 0
    }

    /// Whether any filter starts with `$presence`.
    pub fn has_presence_filters(&self) -> bool {
        self.presence.load(Ordering::Acquire) > 0
    }

    /// The count that includes a filter, if any does.
    fn count_of(&self, filter: &str) -> Option<&AtomicUsize> {
        if presence_topic::is_presence(filter) {
            Some(&self.presence)
        } else {
            may_match_addon_topics(filter).then_some(&self.dollar)
        }
    }

    pub fn subscription_count(&self) -> usize {
        self.subscriptions.load(Ordering::Relaxed)
    }

    pub fn client_count(&self) -> usize {
        self.clients
            .parts
            .iter()
            .map(|part| part.read().len())
            .sum()
    }

    /// The memory of the filters, trie levels and groups, in constant time. `State::footprint` has
    /// the rest of the table.
    pub fn footprint(&self) -> u64 {
        self.footprint.load(Ordering::Relaxed) + self.wildcards.read().footprint()
    }

    /// The most that a subscription would add to `footprint` now.
    pub(crate) fn growth_by(&self, filter: &SubscriptionFilter) -> u64 {
        let share = filter.share.as_deref();
        let exists = |node: &FilterNode| share.is_none_or(|share| node.group(share).is_some());
        if self.with_node(&filter.filter, exists) == Some(true) {
            share.map_or(0, |_| CONNECTED_MEMBER_BYTES)
        } else {
            unshared_bytes(filter)
        }
    }

    /// Changes one subscription or group of a filter, and updates the footprint.
    fn counting<R>(
        &self,
        node: &mut FilterNode,
        share: Option<&str>,
        filter: &str,
        change: impl FnOnce(&mut FilterNode) -> R,
    ) -> R {
        let before = node.footprint(share, filter);
        let result = change(node);
        // The addition wraps too, so this also subtracts.
        let growth = node.footprint(share, filter).wrapping_sub(before);
        self.footprint.fetch_add(growth, Ordering::Relaxed);
        result
    }

    /// Adds a subscription to its filter's node. Returns its key, and whether it is new.
    fn insert(&self, filter: &SubscriptionFilter, subscriber: Subscriber) -> (FilterKey, bool) {
        let share = filter.share.as_deref();
        let insert = |node: &mut FilterNode| {
            self.counting(node, share, &filter.filter, |node| {
                node.insert(share, &filter.filter, subscriber)
            })
        };
        let (text, inserted) = if filter.has_wildcard() {
            let mut trie = self.wildcards.write();
            let terminal = trie.entry(&filter.filter);
            let inserted = insert(&mut terminal.node);
            self.note_made(&inserted);
            let text = Arc::clone(&terminal.filter);
            self.wildcard_filters.store(trie.len(), Ordering::Release);
            self.advance_generation();
            (text, inserted)
        } else {
            let mut part = self.exact.part(&filter.filter).write();
            let text = part
                .get_key_value(&*filter.filter)
                .map_or_else(|| Arc::from(&*filter.filter), |(text, _)| Arc::clone(text));
            let inserted = insert(part.entry(Arc::clone(&text)).or_default());
            self.note_made(&inserted);
            self.advance_generation();
            (text, inserted)
        };
        (
            FilterKey {
                filter: text,
                share: inserted.share,
            },
            inserted.new,
        )
    }

    fn note_made(&self, inserted: &Inserted) {
        if let Some(group) = &inserted.group_made {
            self.groups.write().insert(group, self.generation());
        }
    }

    /// Removes a deleted client's subscriptions from their filters.
    fn forget(&self, entry: &ClientEntry) {
        for key in entry.filters.iter() {
            self.remove(key, &entry.route);
        }
        entry.route.0.set_state(RouteState::default());
    }

    fn remove(&self, key: &FilterKey, route: &RouteKey) {
        let take = |node: &mut FilterNode| {
            let share = key.share.as_deref();
            let Removed {
                existed,
                group_gone,
            } = self.counting(node, share, &key.filter, |node| node.remove(share, route));
            if existed {
                self.subscriptions.fetch_sub(1, Ordering::Relaxed);
                self.count_of(&key.filter)
                    .map(|count| count.fetch_sub(1, Ordering::AcqRel));
            }
            if let Some(share) = &key.share
                && node
                    .group(share)
                    .is_none_or(|group| group.members().next().is_none())
            {
                self.last_members
                    .write()
                    .insert(share, &key.filter, &route.0.client);
            }
            if let Some(group) = group_gone {
                self.groups.write().remove(&group);
            }
        };
        if has_wildcard(&key.filter) {
            let mut trie = self.wildcards.write();
            trie.change(&key.filter, take);
            self.wildcard_filters.store(trie.len(), Ordering::Release);
            self.advance_generation();
            return;
        }
        let mut part = self.exact.part(&key.filter).write();
        if let Some(node) = part.get_mut(&*key.filter) {
            take(node);
            if node.is_empty() {
                part.remove(&*key.filter);
                shrink(&mut part);
            }
            self.advance_generation();
        }
    }

    fn subscription(
        &self,
        key: &FilterKey,
        route: &RouteKey,
    ) -> Option<(SubscriptionFilter, SubscriptionOptions, Option<u32>)> {
        let share = key.share.as_deref();
        let (options, identifier) = self.with_node(&key.filter, |node| {
            node.get(share, route).map(|subscriber| {
                (
                    subscriber.options,
                    subscriber.identifier.map(NonZeroU32::get),
                )
            })
        })??;
        let filter = SubscriptionFilter {
            share: share.map(ByteString::from),
            filter: (&*key.filter).into(),
        };
        Some((filter, options, identifier))
    }

    fn with_node<R>(&self, filter: &str, read: impl FnOnce(&FilterNode) -> R) -> Option<R> {
        if has_wildcard(filter) {
            return self
                .wildcards
                .read()
                .get(filter)
                .map(|terminal| read(&terminal.node));
        }
        self.exact.part(filter).read().get(filter).map(read)
    }
}

impl From<&Subscriber> for Member {
    fn from(subscriber: &Subscriber) -> Self {
        Self {
            route: Arc::clone(&subscriber.route.0),
            options: subscriber.options,
            identifier: subscriber.identifier.map(NonZeroU32::get),
        }
    }
}

fn has_wildcard(filter: &str) -> bool {
    filter.bytes().any(|b| matches!(b, b'+' | b'#'))
}

/// Clients by id, partitioned with one lock per part. There is an entry per session in the cluster,
/// so the id is stored only in the route.
#[derive(Debug)]
struct Clients {
    hasher: RandomState,
    parts: Box<[RwLock<HashTable<ClientEntry>>]>,
}

impl Default for Clients {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            parts: (0..PARTS).map(|_| RwLock::default()).collect(),
        }
    }
}

impl Clients {
    /// The hash of a client id, and its part.
    fn part(&self, client: &str) -> (u64, &RwLock<HashTable<ClientEntry>>) {
        let hash = self.hasher.hash_one(client);
        // Use different hash bits than the part's own table does.
        (hash, &self.parts[((hash >> 32) % PARTS as u64) as usize])
    }

    /// The client's entry, created with `state` if needed.
    fn entry<'a>(
        &self,
        hash: u64,
        clients: &'a mut HashTable<ClientEntry>,
        shard: u16,
        client: &ByteString,
        state: RouteState,
    ) -> &'a mut ClientEntry {
        let hasher = |entry: &ClientEntry| self.hasher.hash_one(&*entry.route.0.client);
        let entry = clients
            .entry(hash, |entry| entry.is_of(client), hasher)
            .or_insert_with(|| ClientEntry {
                route: RouteKey(Arc::new(ClientRoute::new(client.clone(), shard, state))),
                filters: SmallSet::Empty,
            });
        entry.into_mut()
    }
}

type Part<K, V> = HashMap<K, V, RandomState>;

/// A partitioned hash map with one lock per part.
#[derive(Debug)]
struct Parts<K, V> {
    hasher: RandomState,
    parts: Box<[RwLock<Part<K, V>>]>,
}

impl<K, V> Default for Parts<K, V> {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            parts: (0..PARTS).map(|_| RwLock::default()).collect(),
        }
    }
}

impl<K, V> Parts<K, V> {
    #[expect(
        clippy::cast_possible_truncation,
        reason = "any bits of the hash choose a part"
    )]
    fn part(&self, key: &str) -> &RwLock<Part<K, V>> {
        &self.parts[self.hasher.hash_one(key) as usize % PARTS]
    }
}

/// Releases memory if the part is mostly empty.
fn shrink<K: Eq + Hash, V>(part: &mut Part<K, V>) {
    if is_mostly_empty(part.capacity(), part.len()) {
        part.shrink_to(part.len() * 2);
    }
}

fn is_mostly_empty(capacity: usize, len: usize) -> bool {
    capacity > 1024 && capacity / 8 > len
}

/// Filters in the broker's other `$` namespaces do not make it render add-on messages.
fn may_match_addon_topics(filter: &str) -> bool {
    filter.starts_with('$')
        && !["$kubemq/", "$reply/", "$SYS/broker/", "$sparkplug/"]
            .iter()
            .any(|other| filter.starts_with(other))
}

#[cfg(test)]
#[path = "table_test.rs"]
mod tests;
