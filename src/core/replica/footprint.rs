//! The memory that stored items take on each node, at fixed prices.
//!
//! A price includes the item's entries in all tables and indexes, also in the routing table. That
//! table counts the filters and groups itself, because sessions of all shards share them.
//!
//! The counts are derived state, and nothing in `apply` may depend on them. So a price can change
//! without a cluster version. `state/footprint_test.rs` compares the prices with allocations.

use std::iter::Sum;
use std::ops::Add;

use serde::{Deserialize, Serialize};

use crate::allocation::{allocated, shared};
use crate::mqtt::{GroupId, Message, SubscriptionFilter};
use crate::routing::Table;
use crate::routing::footprint::unshared_bytes;
use crate::signal::ConnectionFacts;

/// A packed queue entry, with its share of its block.
pub const ENTRY_BYTES: u64 = 4;
/// A queue that has entries, without them.
const QUEUE_BYTES: u64 = 208;
/// Added for a queue of more than `SHORT_QUEUE_LEN` entries: the first node of its tree of blocks.
const LONG_QUEUE_BYTES: u64 = 768;
const SHORT_QUEUE_LEN: usize = 128;
/// A cursor in its session, among the followers of its backlog and among the large queues.
const BACKLOG_CURSOR_BYTES: u64 = 144;
/// A backlog without the price of its queue.
const BACKLOG_BYTES: u64 = 256;
/// A channel without messages.
pub const CHANNEL_BYTES: u64 = 1024;
/// A message in a channel's queue, with its share of the trees. An event in a store takes less.
pub const CHANNEL_ENTRY_BYTES: u64 = 112;
/// A durable group of a store.
pub const CHANNEL_GROUP_BYTES: u64 = 2048;

/// Added for an entry that can expire.
const EXPIRING_ENTRY_BYTES: u64 = 3;
/// A queue beyond its limit, in two trees.
pub(super) const EXCESS_BYTES: u64 = 448;
/// A payload in the indexes of the payload store.
pub(super) const PAYLOAD_BYTES: u64 = 288;
/// A QoS 2 Packet Identifier that awaits PUBREL.
pub(super) const PACKET_ID_BYTES: u64 = 10;

const DEADLINE_BYTES: u64 = 144;
/// The slot, facts, address and route of a session, and its entries in three tables.
const SESSION_BYTES: u64 = 656;
/// A session in the index by user name.
const USER_INDEX_BYTES: u64 = 80;
/// A subscription in its session, in its route and among its filter's subscribers.
const SUBSCRIPTION_BYTES: u64 = 192;
/// Added for a shared subscription, in the list of its client's groups.
const MEMBER_BYTES: u64 = 48;
/// The queue or the wait of a shared subscription, in the shard's maps.
const GROUP_BYTES: u64 = 448;
const MESSAGE_BYTES: u64 = 320;
const RETAINED_INDEX_BYTES: u64 = 24;
/// The first node of a session's map of retained cursors.
const CURSOR_BYTES: u64 = 1024;
const ASSIGNMENT_BYTES: u64 = 144;

/// The memory of a shard's state in bytes, by kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Footprint {
    pub sessions: u64,
    pub subscriptions: u64,
    pub wills: u64,
    pub retained: u64,
    pub queues: u64,
    pub users: u64,
    pub channels: u64,
}

impl Footprint {
    pub fn total(&self) -> u64 {
        self.sessions
            + self.subscriptions
            + self.wills
            + self.retained
            + self.queues
            + self.users
            + self.channels
    }
}

impl Add for Footprint {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            sessions: self.sessions + other.sessions,
            subscriptions: self.subscriptions + other.subscriptions,
            wills: self.wills + other.wills,
            retained: self.retained + other.retained,
            queues: self.queues + other.queues,
            users: self.users + other.users,
            channels: self.channels + other.channels,
        }
    }
}

impl Sum for Footprint {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), Add::add)
    }
}

/// A queue with this many entries, of which `expiring` can expire, and with this many cursors.
#[inline]
pub(super) fn queue_bytes(entries: usize, expiring: usize, cursors: usize) -> u64 {
    let price = |count: usize, first, each| u64::from(count > 0) * first + count as u64 * each;
    price(entries + cursors, QUEUE_BYTES, 0)
        + price(entries, 0, ENTRY_BYTES)
        + price(cursors, 0, BACKLOG_CURSOR_BYTES)
        + price(expiring, DEADLINE_BYTES, EXPIRING_ENTRY_BYTES)
        + u64::from(entries > SHORT_QUEUE_LEN) * LONG_QUEUE_BYTES
}

/// A backlog whose filter and tenant have these lengths.
pub(super) fn backlog_bytes(lengths: [usize; 2]) -> u64 {
    BACKLOG_BYTES + lengths.map(shared).iter().sum::<u64>()
}

/// A session without its subscriptions, Will and queue.
pub fn session_bytes(facts: &ConnectionFacts) -> u64 {
    let user = facts
        .username
        .as_ref()
        .map_or(0, |name| USER_INDEX_BYTES + shared(name.len()));
    let client = shared(facts.client_id.len());
    SESSION_BYTES
        + DEADLINE_BYTES
        + client
        + user
        + facts
            .details
            .get()
            .map_or(0, |it| it.allocations().map(allocated).sum())
}

/// The most that a subscription adds to a node: no other has the same filter, levels or group.
pub fn subscription_bytes(filter: &SubscriptionFilter) -> u64 {
    stored_subscription_bytes(filter) + unshared_bytes(filter)
}

/// Like `subscription_bytes`, without a filter or group that `routing` has already.
pub fn added_subscription_bytes(routing: &Table, filter: &SubscriptionFilter) -> u64 {
    stored_subscription_bytes(filter) + routing.growth_by(filter)
}

/// A subscription without its filter and group in the routing table.
pub(super) fn stored_subscription_bytes(filter: &SubscriptionFilter) -> u64 {
    let member = filter
        .share
        .as_ref()
        .map_or(0, |share| MEMBER_BYTES + allocated(share.len()));
    SUBSCRIPTION_BYTES + allocated(filter.filter.len()) + member
}

/// A message that stays in memory, such as a Will.
pub fn message_bytes(message: &Message) -> u64 {
    let texts = [
        Some(&message.topic),
        message.publisher(),
        message.content_type.as_ref(),
        message.response_topic.as_ref(),
    ];
    let data = [Some(&message.payload), message.correlation_data.as_ref()];
    let lengths = texts
        .into_iter()
        .flatten()
        .map(|text| text.len())
        .chain(data.into_iter().flatten().map(|bytes| bytes.len()));
    let properties = message.user_properties.as_slice();
    let property_lengths = properties
        .iter()
        .flat_map(|(name, value)| [name.len(), value.len()]);
    MESSAGE_BYTES
        + lengths.map(shared).sum::<u64>()
        + allocated(size_of_val(properties))
        + property_lengths.map(allocated).sum::<u64>()
}

pub fn retained_bytes(message: &Message) -> u64 {
    let deadline = message
        .message_expiry_interval
        .map_or(0, |_| DEADLINE_BYTES);
    RETAINED_INDEX_BYTES + deadline + message_bytes(message)
}

/// A shared subscription that has a queue or waits for members. Both outlast its subscriptions.
pub(super) fn group_bytes(group: &GroupId) -> u64 {
    GROUP_BYTES + shared(group.share.len()) + shared(group.filter.len())
}

/// The note that an entry of a session's queue came from a shared subscription.
pub(super) fn assignment_bytes(group: &GroupId) -> u64 {
    ASSIGNMENT_BYTES + shared(group.share.len()) + shared(group.filter.len())
}

/// The cursor of a subscription that has retained messages left to queue.
pub(super) fn cursor_bytes(filter: &str, after: Option<&str>) -> u64 {
    CURSOR_BYTES + shared(filter.len()) + shared(after.map_or(0, str::len))
}
