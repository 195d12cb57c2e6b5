//! The messages with which nodes grant each other serving leases. `visibility` has the rules.

use serde::{Deserialize, Serialize};

use crate::replica::{Incarnation, NodeId};

/// The term and index of the log entry that holds the voters of `meta`. A greater value is newer.
pub(crate) type VotersId = (u64, u64);

/// Asks for a lease, and reports the sender's state. Every node sends it to every peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseRequest {
    pub incarnation: Incarnation,
    /// The sender's monotonic time, from which the lease counts.
    pub sent_ms: u64,
    pub phase: Phase,
    pub voters: VotersId,
    /// The end of the sender's `meta` log. Its registration is not later than this.
    pub meta_index: u64,
    /// The sender's applied index per shard.
    pub applied: Vec<u64>,
    /// False while the sender's messages to the receiver may be getting lost. `applied` must then
    /// release no acknowledgement.
    pub is_link_whole: bool,
    /// Always true. Release 0.4.0 reads it as: the sender serves only under a majority's lease.
    pub needs_majority: bool,
    /// The sender's process has served clients, so it is not starting or being filled.
    pub has_served: bool,
    pub is_disk_slow: bool,
    /// The nodes that delay an acknowledgement of the sender.
    pub awaited: Vec<NodeId>,
    /// The nodes whose leases the sender asks about.
    pub suspects: Vec<NodeId>,
}

/// Whether an incarnation serves clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// `meta` does not list it yet.
    Unregistered,
    /// Its earlier rounds have ended, and it will not serve before the receiver's incarnation
    /// `awaits` has admitted it to this round. `awaits` is 0 if it knows no live one.
    Paused {
        round: u64,
        awaits: Incarnation,
        has_lease: bool,
    },
    Serving,
    /// It will never serve again.
    Ended,
}

/// The reply to a `LeaseRequest`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseReply {
    /// The `incarnation` and `sent_ms` of the request.
    pub to: Incarnation,
    pub sent_ms: u64,
    pub from: Incarnation,
    pub voters: VotersId,
    /// The length of the granted lease, or 0.
    pub lease_ms: u64,
    /// The suspects that hold no lease of the sender, each with the time since it last held one.
    pub unleased_ms: Vec<(NodeId, u64)>,
    pub admission: Option<RoundAdmission>,
}

/// The sender's acknowledgements wait for the receiver during this round of the receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RoundAdmission {
    pub round: u64,
    /// Per shard, an index that covers everything that the sender acknowledged without the
    /// receiver.
    pub applied: Vec<u64>,
}
