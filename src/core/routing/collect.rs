//! Merges the matching filters into one copy for each client and Subscription Identifier.
//!
//! MQTT also allows one copy with all identifiers. But clients such as Node-RED read only one
//! identifier, and discard a message that has several.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use ahash::RandomState;
use bytestring::ByteString;
use smallvec::SmallVec;

use super::filter_node::{FilterNode, Subscriber};
use super::route::{ClientRoute, RouteKey};
use crate::mqtt::{GroupId, QoS, SubscriptionIds};

/// A client gets at most this many copies of a message, which bounds the work that it can cause.
/// Only 47 filters can match a topic of four levels.
pub const COPIES_MAX: usize = 64;

/// One copy for a client. It stands for the matching subscriptions that have the same identifier,
/// or for those that have none.
#[derive(Debug, Clone)]
pub struct ClientMatch {
    pub route: Arc<ClientRoute>,
    pub qos: QoS,
    pub retain_as_published: bool,
    /// Has several identifiers only in a client's copy number `COPIES_MAX`.
    pub subscription_ids: SubscriptionIds,
}

/// A shared subscription that is to receive one copy.
#[derive(Debug, Clone)]
pub struct GroupMatch {
    pub group: GroupId,
    /// Highest QoS granted to any member.
    pub qos: QoS,
}

/// The result of a match.
#[derive(Debug, Clone, Default)]
pub struct Matches {
    /// The copies of a client are adjacent, and the first has the highest QoS.
    pub clients: Vec<ClientMatch>,
    pub groups: Vec<GroupMatch>,
    /// Whether any filter matched, before No Local is applied. A message with no match is a dead
    /// message.
    pub any: bool,
}

impl Matches {
    /// The copies of each client, with the index of the first.
    pub fn by_client(&self) -> impl Iterator<Item = (usize, &[ClientMatch])> + Clone {
        let runs = self
            .clients
            .chunk_by(|a, b| Arc::ptr_eq(&a.route, &b.route));
        runs.scan(0, |next, copies| {
            Some((std::mem::replace(next, *next + copies.len()), copies))
        })
    }
}

/// Filters that match a topic; eight fit without allocation.
pub(super) type MatchedNodes<'a> = SmallVec<&'a FilterNode, 8>;

/// Finds the copies of a message. Filter nodes are never empty, so any node is a match.
///
/// Only the smaller nodes are indexed. Each subscriber of the largest node then costs one lookup in
/// a small index, or none if no other filter matched.
pub(super) fn collect(mut nodes: MatchedNodes<'_>, publisher: Option<&ByteString>) -> Matches {
    let mut matches = Matches {
        any: !nodes.is_empty(),
        ..Matches::default()
    };
    for group in nodes.iter().flat_map(|node| node.groups()) {
        matches.groups.push(GroupMatch {
            group: group.id().clone(),
            qos: group.highest_qos(),
        });
    }
    nodes.retain(|node| node.subscriber_count() > 0);
    nodes.sort_unstable_by_key(|node| node.subscriber_count());
    let Some((largest, smaller)) = nodes.split_last() else {
        return matches;
    };

    let wanted = |subscriber: &&Subscriber| {
        // [MQTT-3.8.3-3]
        !subscriber.options.no_local
            || publisher.is_none_or(|publisher| *publisher != subscriber.route.0.client)
    };
    let clients = &mut matches.clients;
    clients.reserve_exact(
        smaller
            .iter()
            .map(|node| node.subscriber_count())
            .sum::<usize>()
            + largest.subscriber_count(),
    );
    let mut index = Index::default();
    // The subscriptions whose identifier is not that of their client's first match.
    let mut further = Vec::new();
    let mut add_to = |at: usize, known: &mut ClientMatch, copy: ClientMatch| {
        if known.subscription_ids == copy.subscription_ids {
            known.merge(&copy);
        } else {
            further.push((at, copy));
        }
    };
    for subscriber in smaller
        .iter()
        .flat_map(|node| node.subscribers())
        .filter(wanted)
    {
        let copy = ClientMatch::new(subscriber);
        match index.find(clients, &subscriber.route) {
            Some(at) => add_to(at, &mut clients[at], copy),
            None => {
                clients.push(copy);
                index.extend(clients);
            }
        }
    }
    for subscriber in largest.subscribers().filter(wanted) {
        let copy = ClientMatch::new(subscriber);
        match index.find(clients, &subscriber.route) {
            Some(at) => add_to(at, &mut clients[at], copy),
            None => clients.push(copy),
        }
    }
    if !further.is_empty() {
        insert_further(clients, further);
    }
    matches
}

/// Each of `further` has the index of its client's match.
fn insert_further(clients: &mut Vec<ClientMatch>, mut further: Vec<(usize, ClientMatch)>) {
    further.sort_unstable_by_key(|(at, _)| *at);
    let capacity = clients.len() + further.len();
    let firsts = std::mem::replace(clients, Vec::with_capacity(capacity));
    let mut further = further.into_iter().peekable();
    let mut copies = Vec::new();
    for (at, first) in firsts.into_iter().enumerate() {
        copies.push(first);
        while let Some((_, copy)) = further.next_if(|(of, _)| *of == at) {
            copies.push(copy);
        }
        merge_copies(&mut copies);
        clients.append(&mut copies);
    }
}

/// Turns a match for each subscription of one client into that client's copies.
pub fn merge_copies(copies: &mut Vec<ClientMatch>) {
    copies.sort_unstable_by(|a, b| a.subscription_ids.cmp(&b.subscription_ids));
    copies.dedup_by(|copy, known| {
        let is_same = known.subscription_ids == copy.subscription_ids;
        if is_same {
            known.merge(copy);
        }
        is_same
    });
    if let Some([last, rest @ ..]) = copies.get_mut(COPIES_MAX - 1..) {
        for copy in &*rest {
            last.merge(copy);
            // [MQTT-3.3.4-4]
            last.subscription_ids.extend(&copy.subscription_ids);
        }
    }
    copies.truncate(COPIES_MAX);
    // A bridge that keeps only the first copy then has the highest QoS.
    copies.sort_by_key(|copy| Reverse(copy.qos));
}

impl ClientMatch {
    fn new(subscriber: &Subscriber) -> Self {
        Self {
            route: Arc::clone(&subscriber.route.0),
            qos: subscriber.options.qos,
            retain_as_published: subscriber.options.retain_as_published,
            subscription_ids: subscriber.identifier.iter().map(|id| id.get()).collect(),
        }
    }

    /// Adds the options of an overlapping subscription [MQTT-3.3.4-2].
    fn merge(&mut self, other: &Self) {
        self.qos = self.qos.max(other.qos);
        self.retain_as_published |= other.retain_as_published;
    }
}

/// Finds a client among the first `indexed` matches, by linear search if they are few and by hash
/// otherwise.
#[derive(Default)]
struct Index {
    indexed: usize,
    /// Created on demand, because a new hasher updates a counter that all threads share.
    by_address: Option<HashMap<usize, usize, RandomState>>,
}

impl Index {
    const SEARCHED_MAX: usize = 8;

    fn find(&self, clients: &[ClientMatch], route: &RouteKey) -> Option<usize> {
        if self.indexed <= Self::SEARCHED_MAX {
            return clients
                .get(..self.indexed)?
                .iter()
                .position(|known| Arc::ptr_eq(&known.route, &route.0));
        }
        self.by_address.as_ref()?.get(&route.address()).copied()
    }

    /// Adds the last of `clients` to the index.
    fn extend(&mut self, clients: &[ClientMatch]) {
        self.indexed = clients.len();
        if self.indexed <= Self::SEARCHED_MAX {
            return;
        }
        let by_address = self.by_address.get_or_insert_default();
        let known = by_address.len();
        for (at, client) in clients.iter().enumerate().skip(known) {
            by_address.insert(Arc::as_ptr(&client.route).addr(), at);
        }
    }
}
