//! Identifiers for nodes, shards and connections.

use serde::{Deserialize, Serialize};

use crate::mqtt::GroupId;

/// A node, by the hash of its stable name.
pub type NodeId = u64;

/// One period in which a node counts as alive; it grows with each start. Connections and commands
/// of an earlier incarnation are void.
pub type Incarnation = u64;

/// The factor for a limit that each shard has for itself. Those limits are sized for three shards,
/// so a single shard gets the limit of all three.
pub const fn limit_factor(shards: u16) -> u8 {
    if shards == 1 { 3 } else { 1 }
}

/// A Raft group that owns a part of the clients, shared subscriptions and retained messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShardId(pub u16);

impl ShardId {
    /// The shard that owns a key: a client id, a retained topic or a full shared subscription.
    ///
    /// The hash is part of the data format: FNV-1a 64, XORed with its upper half, modulo `shards`.
    pub fn of(key: &str, shards: u16) -> Self {
        Self::of_bytes(key.bytes(), shards)
    }

    /// The shard that owns a shared subscription's queue.
    pub fn of_group(group: &GroupId, shards: u16) -> Self {
        Self::of_bytes(name_of_group(group), shards)
    }

    fn of_bytes(key: impl Iterator<Item = u8>, shards: u16) -> Self {
        Self(u16::try_from(hash(key) % u64::from(shards.max(1))).unwrap_or(0))
    }
}

/// Selects the part of a broadcast that has a receiver (see `broadcast`). It is part of the data
/// format: the high bits of the hash of `ShardId::of`, after a multiplication.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartKey(pub u16);

impl PartKey {
    pub(crate) const MAX: Self = Self(u16::MAX);

    /// The key of a client id or a full shared subscription.
    pub fn of(name: &str) -> Self {
        Self::of_bytes(name.bytes())
    }

    pub(crate) fn of_group(group: &GroupId) -> Self {
        Self::of_bytes(name_of_group(group))
    }

    fn of_bytes(name: impl Iterator<Item = u8>) -> Self {
        let [high, low, ..] = hash(name).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
        Self(u16::from_be_bytes([high, low]))
    }
}

fn name_of_group(group: &GroupId) -> impl Iterator<Item = u8> {
    "$share/"
        .bytes()
        .chain(group.share.bytes())
        .chain(*b"/")
        .chain(group.filter.bytes())
}

fn hash(key: impl Iterator<Item = u8>) -> u64 {
    let hash = key.fold(0xcbf2_9ce4_8422_2325_u64, |h, b| {
        (h ^ u64::from(b)).wrapping_mul(0x0100_0000_01b3)
    });
    hash ^ (hash >> 32)
}

/// The lowest bits of a connection number hold the index of its arbiter.
const ARBITER_BITS: u32 = 8;
const ARBITER_MASK: u64 = (1 << ARBITER_BITS) - 1;

/// One network connection in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ConnectionRef {
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// Unique within the incarnation.
    pub connection: u64,
}

impl ConnectionRef {
    /// Lets `Subscribe` and `Unsubscribe` change a session whatever its connection is. The value is
    /// part of the data format.
    pub const OPERATOR: Self = Self {
        node: u64::MAX,
        incarnation: u64::MAX,
        connection: u64::MAX,
    };

    /// A value for the field `connection`. It includes the index of the connection's arbiter, so a
    /// delivery finds the arbiter without a lookup.
    #[inline]
    pub fn number(counter: u64, arbiter: usize) -> u64 {
        (counter << ARBITER_BITS) | (arbiter as u64 & ARBITER_MASK)
    }

    /// The arbiter's index in a result of `number`.
    #[inline]
    pub fn arbiter_of(number: u64) -> usize {
        usize::try_from(number & ARBITER_MASK).unwrap_or(usize::MAX)
    }

    /// The index of the arbiter that runs the connection.
    #[inline]
    pub fn arbiter(self) -> usize {
        Self::arbiter_of(self.connection)
    }

    /// The tuple by which the routing table and the dispatcher identify a connection.
    #[inline]
    pub fn key(self) -> (NodeId, Incarnation, u64) {
        (self.node, self.incarnation, self.connection)
    }

    /// The inverse of `key`.
    #[inline]
    pub fn from_key((node, incarnation, connection): (NodeId, Incarnation, u64)) -> Self {
        Self {
            node,
            incarnation,
            connection,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ConnectionRef, ShardId};

    #[test]
    fn a_connection_number_includes_its_arbiter() {
        let connection = ConnectionRef {
            node: 1,
            incarnation: 2,
            connection: ConnectionRef::number(3, 63),
        };
        assert_eq!(connection.arbiter(), 63);
        assert_eq!(connection.key(), (1, 2, 0x33F));
        assert_eq!(ConnectionRef::from_key(connection.key()), connection);
    }

    #[test]
    fn the_owner_of_a_key_never_changes() {
        // Stored data relies on these.
        let cases = [
            ("", 6, 3),
            ("client-1", 6, 0),
            ("$share/g/t/+", 6, 1),
            ("client-1", 1, 0),
            ("client-1", 0, 0),
        ];
        for (key, shards, owner) in cases {
            assert_eq!(ShardId::of(key, shards), ShardId(owner), "{key}");
        }
    }

    #[test]
    fn a_group_belongs_to_the_owner_of_its_full_name() {
        let group = crate::mqtt::GroupId {
            share: "g".into(),
            filter: "t/+".into(),
        };
        assert_eq!(
            ShardId::of_group(&group, u16::MAX),
            ShardId::of(&group.full(), u16::MAX)
        );
    }

    #[test]
    fn keys_spread_evenly() {
        let mut owned = [0_u32; 6];
        for n in 0..6000 {
            owned[usize::from(ShardId::of(&format!("device-{n:06}"), 6).0)] += 1;
        }
        assert!(
            owned.iter().all(|count| (850..1150).contains(count)),
            "{owned:?}"
        );
    }
}
