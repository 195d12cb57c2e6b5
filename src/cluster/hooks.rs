//! Callbacks from the cluster to the server, which implements them.

use crate::protocol::peer_message::PeerMessage;
use crate::replica::access::AccessChanges;
use crate::replica::event::Event;
use crate::replica::{NodeId, ShardId, State, StoredLimits};

/// Called from the cluster's threads. Methods must return quickly and never block on a client.
pub trait Hooks: Send + Sync + 'static {
    /// The local replica of the shard was loaded at startup or replaced by a snapshot.
    fn shard_loaded(&self, shard: ShardId, state: &State);
    /// Follows `shard_loaded` if a snapshot has replaced `former`. The entries in between have no
    /// events.
    fn shard_replaced(&self, _shard: ShardId, _former: &State, _state: &State) {}
    /// Events of applied entries, in log order. Never called concurrently for one shard. `leads` is
    /// true if this node leads the shard. Local submissions complete after this returns, so routing
    /// is up to date when a CONNACK or SUBACK is sent.
    fn applied(&self, shard: ShardId, events: &[Event], leads: bool);
    /// Applied entries have changed the access table. Peers learn that this node has applied them
    /// after this returns.
    fn access_changed(&self, _changes: &AccessChanges) {}
    /// An outbox event that could not be consumed may be complete now.
    fn outbox_repaired(&self) {}
    /// A shard that this node leads has given up a damaged message that was in no client's queue.
    fn message_lost(&self, _topic: &str) {}
    /// This node gained or lost leadership of the shard.
    fn leadership(&self, shard: ShardId, leads: bool);
    /// A message from a peer. The cluster handles `Commands` itself.
    fn peer_message(&self, from: NodeId, message: PeerMessage);
    /// Like `peer_message`, with the sessions that the peer gave to `Cluster::send_for`.
    fn peer_message_for(&self, from: NodeId, message: PeerMessage, _sessions: &[u64]) {
        self.peer_message(from, message);
    }
    /// Whether this node is backpressured, so that reads from peers should pause briefly.
    fn pressed(&self) -> bool {
        false
    }
    /// Whether a report of an expired message may have a subscriber. If not, expiry reads no
    /// payloads.
    fn reports_expiry(&self) -> bool {
        true
    }
    /// How many bytes of ended sessions a shard remembers for readers of presence. `None` if there
    /// is no reader.
    fn presence_bytes(&self) -> Option<usize> {
        None
    }
    /// The queue limits for the shards that this node leads. `None` leaves them as they are.
    fn stored_limits(&self) -> Option<StoredLimits> {
        None
    }
    /// Like `stored_limits`, for `Command::SetMemberWait`.
    fn member_wait_s(&self) -> Option<u32> {
        None
    }
    /// Like `stored_limits`, for `Command::Configure`.
    fn grace_period_s(&self) -> Option<u32> {
        None
    }
    /// Like `stored_limits`, for `Command::SetUnlimited`.
    fn has_unlimited_queues(&self) -> Option<bool> {
        None
    }
    /// Follows `applied`, with the index of the last entry that caused the events.
    fn applied_through(&self, _index: u64, _events: &[Event]) {}
    /// `Cluster::suspected_peers` has changed.
    fn suspects_changed(&self) {}
    /// An operator asked nodes with more than their share of clients to disconnect the excess.
    fn rebalance(&self) {}
    /// This node's incarnation was declared dead, or it had no majority or stayed behind for too
    /// long. All connections must close. A new incarnation is already in force, unless the disk is
    /// slow to store it: then this is called again once it is.
    fn incarnation_lost(&self);
}
