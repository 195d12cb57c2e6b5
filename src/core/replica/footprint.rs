//! The memory that stored items take on each node, at fixed prices.
//!
//! A price includes the item's share of all tables and indexes, also of the routing table. The
//! counts are derived state, and nothing in `apply` may depend on them. So a price can change
//! without a cluster version. `state/footprint_test.rs` compares the prices with allocations.

use std::iter::Sum;
use std::ops::Add;

use serde::{Deserialize, Serialize};

use crate::mqtt::{GroupId, Message, SubscriptionFilter};
use crate::signal::ConnectionFacts;

/// A queue entry whose message is on disk, with its share of the queue's spare capacity.
pub const ENTRY_BYTES: u64 = 40;
/// A queue that has entries, without them.
pub const QUEUE_BYTES: u64 = 160;
/// A channel without messages.
pub const CHANNEL_BYTES: u64 = 1024;
/// A message in a channel's queue, with its share of the trees. An event in a store takes less.
pub const CHANNEL_ENTRY_BYTES: u64 = 112;
/// A durable group of a store.
pub const CHANNEL_GROUP_BYTES: u64 = 2048;

/// Added for an entry that can expire.
pub(super) const EXPIRING_ENTRY_BYTES: u64 = 48;
/// Added for a queue with such entries: the first node of its index, and its deadline.
pub(super) const EXPIRING_QUEUE_BYTES: u64 = 192 + DEADLINE_BYTES;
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
const SUBSCRIPTION_BYTES: u64 = 256;
/// A node of the wildcard trie.
const LEVEL_BYTES: u64 = 72;
const GROUP_BYTES: u64 = 1152;
const MESSAGE_BYTES: u64 = 320;
const RETAINED_INDEX_BYTES: u64 = 24;
/// The first node of a session's map of retained cursors.
const CURSOR_BYTES: u64 = 1024;
const ASSIGNMENT_BYTES: u64 = 144;
/// The reference count of a shared string.
const COUNT_BYTES: u64 = 32;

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

/// A session without its subscriptions, Will and queue.
pub fn session_bytes(facts: &ConnectionFacts) -> u64 {
    let user = facts
        .username
        .as_ref()
        .map_or(0, |name| USER_INDEX_BYTES + shared(name.len()));
    // A connection or a queue's deadline may hold a second copy of the client id.
    let client = 2 * shared(facts.client_id.len());
    SESSION_BYTES
        + DEADLINE_BYTES
        + client
        + user
        + facts.tls.allocations().map(allocated).sum::<u64>()
}

/// A subscription. The price assumes that no other has the same filter, levels or group.
pub fn subscription_bytes(filter: &SubscriptionFilter) -> u64 {
    let text = &filter.filter;
    // The session and the routing table each have the text.
    let mut bytes = SUBSCRIPTION_BYTES + allocated(text.len()) + shared(text.len());
    if filter.has_wildcard() {
        bytes += text.split('/').count() as u64 * LEVEL_BYTES + allocated(text.len());
    }
    if let Some(share) = &filter.share {
        bytes += GROUP_BYTES + 4 * allocated(share.len()) + 2 * allocated(text.len());
    }
    bytes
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
    let properties = message.user_properties.as_slice();
    let property_texts = properties.iter().flat_map(|(name, value)| [name, value]);
    let lengths = texts
        .into_iter()
        .flatten()
        .chain(property_texts)
        .map(|text| text.len())
        .chain(data.into_iter().flatten().map(|bytes| bytes.len()));
    MESSAGE_BYTES + allocated(size_of_val(properties)) + lengths.map(shared).sum::<u64>()
}

pub fn retained_bytes(message: &Message) -> u64 {
    let deadline = message
        .message_expiry_interval
        .map_or(0, |_| DEADLINE_BYTES);
    RETAINED_INDEX_BYTES + deadline + message_bytes(message)
}

/// A shared subscription that has a queue or waits for members. Both outlast its subscriptions.
pub(super) fn group_bytes(group: &GroupId) -> u64 {
    GROUP_BYTES + 3 * (allocated(group.share.len()) + allocated(group.filter.len()))
}

/// The note that an entry of a session's queue came from a shared subscription.
pub(super) fn assignment_bytes(group: &GroupId) -> u64 {
    ASSIGNMENT_BYTES + shared(group.share.len()) + shared(group.filter.len())
}

/// The cursor of a subscription that has retained messages left to queue.
pub(super) fn cursor_bytes(filter: &str, after: Option<&str>) -> u64 {
    CURSOR_BYTES + shared(filter.len()) + shared(after.map_or(0, str::len))
}

/// A string with a reference count.
fn shared(len: usize) -> u64 {
    if len == 0 {
        0
    } else {
        allocated(len) + COUNT_BYTES
    }
}

/// The size class of an allocation. jemalloc has four for each doubling, at least 16 bytes apart.
fn allocated(len: usize) -> u64 {
    let len = len as u64;
    len.next_multiple_of((len.next_power_of_two() / 8).max(16))
}
