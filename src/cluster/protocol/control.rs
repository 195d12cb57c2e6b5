//! Control messages between nodes: bootstrap, membership, leadership, `meta` commands and replica
//! progress.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::replica::meta::MetaCommand;
use crate::replica::{Incarnation, NodeId, ShardId};
use crate::storage::identity::DataVersion;

use super::history::History;
use super::lease::{LeaseReply, LeaseRequest};

/// A control message. The sender repeats it until it sees the effect, so there are no
/// acknowledgements.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Control {
    /// Commands for the leader of `meta`.
    Meta(Vec<MetaCommand>),
    /// The sender asks to join all groups. Each leader adds it to the groups it leads.
    Join { name: String, address: String },
    /// Each leader removes this stopped node from the groups it leads.
    Remove { node: NodeId },
    /// The sender belongs to this cluster. Members are (name, address).
    Cluster {
        id: String,
        members: Vec<(String, String)>,
    },
    /// The bootstrap candidate asks for a durable bootstrap vote.
    PromiseRequest { bootstrap_node: String },
    /// Names the node that holds the sender's bootstrap vote.
    PromiseReply { promised_to: String },
    /// The sender's
    /// `NodeInfo`, as JSON so that fields can be added without a new variant.
    About(String),
    /// Like `Join`, from a node with empty replicas of `groups`. It does not vote in them until it
    /// has applied the index that `Counted` names.
    JoinEmpty {
        name: String,
        address: String,
        process: u64,
        groups: Vec<u16>,
    },
    /// The group's leader knows that the receiver's `process` started empty, and made it a learner
    /// at `index`.
    Counted {
        group: u16,
        index: u64,
        process: u64,
    },
    /// Asks the receiver to remove a member that is dead or has announced its own shutdown.
    Forget { node: NodeId },
    /// The final result of a `Forget`.
    Forgotten { node: NodeId, error: Option<String> },
    /// Asks a group's leader to transfer leadership to `to`, or else to the most up-to-date voter.
    Transfer { group: u16, to: Option<NodeId> },
    /// An operator chose the receiver as the group's leader, so its balancer must keep the group
    /// for a while.
    KeepLeading { group: u16 },
    /// Whether the sender is stopping or draining, and so takes no leadership. Repeated every
    /// second while true.
    Draining { draining: bool },
    /// Nodes with more than their share of clients disconnect the excess.
    Rebalance,
    /// A failure report: the sender found a member's process gone. Includes the sender's log ends
    /// for the groups that member led.
    Gone { node: NodeId, log_ends: LogEnds },
    /// Not sent any more. `LeaderIds` has replaced it.
    Terms {
        process: u64,
        groups: Vec<(u16, u64, Vec<Vec<NodeId>>)>,
    },
    /// Like `Cluster`, from the node that bootstrapped it. A receiver that gave its bootstrap vote
    /// to the sender may vote in this cluster.
    Founded {
        id: String,
        members: Vec<(String, String)>,
    },
    /// For the receiver's `process`, which started empty: (group, leader id, voter sets) as the
    /// sender knows them. See `group::empty_replica`.
    LeaderIds {
        process: u64,
        groups: Vec<(u16, LeaderId, Vec<Vec<NodeId>>)>,
    },
    /// The IP addresses at which the sender reaches nodes that advertise a host name.
    Addresses(Vec<PeerAddress>),
    /// An operator lets the connected nodes bootstrap, whatever their bootstrap policy. Sent once.
    BootstrapApproved,
    /// The groups that the sender leads without responses from a majority. Repeated while there are
    /// any.
    NoMajority { groups: Vec<u16> },
    /// Asks for `ShardTimes`, which echoes the sender's `sent_ms`.
    AskShardTimes { sent_ms: u64 },
    /// The time of each shard, if the sender has measured it.
    ShardTimes {
        sent_ms: u64,
        times_ms: Vec<Option<u64>>,
    },
    /// Like `Transfer`, from a node whose link to the leader is congested.
    Congested { group: u16, to: NodeId },
    /// The sender has damaged replicas of these groups, and waits for its turn to be refilled.
    Damaged { groups: Vec<u16> },
    /// The sender's data has at least this version.
    DataVersion(DataVersion),
    /// The sender has started with stored data, and asks for `KnownData`.
    AskKnownData { process: u64 },
    /// For the receiver's `process`: the newest version that its data is known to have had, and the
    /// last entry that it has acknowledged in each group that the sender leads, as (group, leader
    /// id, index).
    KnownData {
        process: u64,
        version: DataVersion,
        acknowledged: Vec<(u16, LeaderId, u64)>,
    },
    /// The sender's history of each group. It is sent on a new link, before `KnownData`, and when it
    /// has new samples.
    Histories(Vec<History>),
}

/// A node, and an address at which it has passed the handshake.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerAddress {
    pub name: String,
    /// The `host:port` that it advertises.
    pub advertised: String,
    pub reached_at: SocketAddr,
}

/// Identifies one leadership. A term can have several leaders, elected in the order of their node
/// ids, so a term alone does not tell which leader is newer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub(crate) struct LeaderId {
    pub term: u64,
    pub node: NodeId,
}

/// The last entry of each group, by group index. `None` for an empty log.
pub(crate) type LogEnds = BTreeMap<u16, Option<LogEnd>>;

/// The last entry of a log. A greater value is more up to date.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogEnd {
    pub term: u64,
    pub index: u64,
}

/// Messages about replica progress and serving leases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Progress {
    /// The sender has applied the shard's log up to the index.
    Applied {
        shard: ShardId,
        index: u64,
    },
    /// This and the next five variants belong to an earlier lease protocol, and are ignored. They
    /// keep the numbers of the later variants.
    Ask,
    Positions {
        counts: Incarnation,
        applied: Vec<u64>,
    },
    Renew {
        sent_ms: u64,
    },
    Renewed {
        sent_ms: u64,
        incarnation: Incarnation,
    },
    Hold,
    Held {
        incarnation: Incarnation,
    },
    LeaseRequest(Box<LeaseRequest>),
    LeaseReply(Box<LeaseReply>),
}
