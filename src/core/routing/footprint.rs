//! The memory of the filters, trie levels and groups in the routing table, at fixed prices.
//!
//! A node holds each of them once, however many sessions of whichever shards subscribe. The prices
//! in `replica::footprint` cover the entries of each session and subscription.

use super::trie::levels;
use crate::allocation::{allocated, shared};
use crate::mqtt::SubscriptionFilter;

/// The dispatcher of a shared subscription, with the records of its deliveries. It starts with the
/// first queued message, which may start thousands at once, and it moves with the shard's leader.
/// So every node counts it from the group's first member on.
pub(crate) const DISPATCHER_BYTES: u64 = 5120;
/// A connected member, in its group's list and in the tables of the dispatcher.
pub(super) const CONNECTED_MEMBER_BYTES: u64 = 256;

/// A filter's entry in a hash map or in the trie.
const FILTER_BYTES: u64 = 64;
/// A node of the trie.
const LEVEL_BYTES: u64 = 64;
/// A group in its filter's map and in the lists of groups.
const GROUP_BYTES: u64 = 704;
/// The reference counts of an `Arc<str>`.
const ARC_BYTES: usize = 16;

/// The most that a subscription adds: no other has its filter, levels or group.
pub(crate) fn unshared_bytes(subscription: &SubscriptionFilter) -> u64 {
    let filter = &subscription.filter;
    let mut bytes = filter_bytes(filter);
    if subscription.has_wildcard() {
        bytes += levels(filter).0.map(level_bytes).sum::<u64>();
    }
    if let Some(share) = &subscription.share {
        bytes += group_bytes(share, filter) + CONNECTED_MEMBER_BYTES;
    }
    bytes
}

pub(super) fn filter_bytes(filter: &str) -> u64 {
    FILTER_BYTES + allocated(ARC_BYTES + filter.len())
}

pub(super) fn level_bytes(level: &str) -> u64 {
    LEVEL_BYTES + allocated(level.len())
}

/// A group without its members.
pub(super) fn group_bytes(share: &str, filter: &str) -> u64 {
    // The table and the dispatcher each have the id, and the table has the full name too.
    let id = shared(share.len()) + shared(filter.len());
    GROUP_BYTES + DISPATCHER_BYTES + allocated(ARC_BYTES + share.len()) + 3 * id
}
