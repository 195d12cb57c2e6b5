//! The encoding of Raft's types on disk and between nodes.
//!
//! openraft does not promise a stable serialisation, so its types are never serialised directly.
//! Each is converted to a type of this module, whose layout is that of commit 5cd2421 and never
//! changes. For a field, use `#[serde(with = "encoding")]`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteResponse,
};
use openraft::type_config::alias::LeaderIdOf;
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, Membership};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::protocol::codec;
use crate::replica::NodeId;

use super::type_config::{
    Entry, LogId, Payload, PeerNode, SnapshotMeta, StoredMembership, TypeConfig, Vote,
};

/// A type of openraft that has a stable encoding.
pub(crate) trait Encoded: Sized {
    type Wire: Serialize + DeserializeOwned;

    fn to_wire(&self) -> Self::Wire;
    fn from_wire(wire: Self::Wire) -> io::Result<Self>;
}

/// Like `codec::encode`, for a type of openraft.
pub(crate) fn encode<T: Encoded>(value: &T) -> io::Result<Vec<u8>> {
    codec::encode(&value.to_wire())
}

/// Like `codec::decode`, for a type of openraft.
pub(crate) fn decode<T: Encoded>(bytes: &[u8]) -> io::Result<T> {
    T::from_wire(codec::decode(bytes)?)
}

pub(crate) fn serialize<T: Encoded, S: Serializer>(
    value: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    value.to_wire().serialize(serializer)
}

pub(crate) fn deserialize<'de, T: Encoded, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    T::from_wire(T::Wire::deserialize(deserializer)?).map_err(D::Error::custom)
}

impl<T: Encoded> Encoded for Option<T> {
    type Wire = Option<T::Wire>;

    fn to_wire(&self) -> Self::Wire {
        self.as_ref().map(T::to_wire)
    }

    fn from_wire(wire: Self::Wire) -> io::Result<Self> {
        wire.map(T::from_wire).transpose()
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireVote {
    term: u64,
    node: NodeId,
    committed: bool,
}

impl Encoded for Vote {
    type Wire = WireVote;

    fn to_wire(&self) -> WireVote {
        WireVote {
            term: self.leader_id.term,
            node: self.leader_id.node_id,
            committed: self.committed,
        }
    }

    fn from_wire(
        WireVote {
            term,
            node,
            committed,
        }: WireVote,
    ) -> io::Result<Self> {
        Ok(if committed {
            Self::new_committed(term, node)
        } else {
            Self::new(term, node)
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireLogId {
    term: u64,
    node: NodeId,
    index: u64,
}

impl Encoded for LogId {
    type Wire = WireLogId;

    fn to_wire(&self) -> WireLogId {
        WireLogId {
            term: self.leader_id.term,
            node: self.leader_id.node_id,
            index: self.index,
        }
    }

    fn from_wire(WireLogId { term, node, index }: WireLogId) -> io::Result<Self> {
        Ok(Self::new(
            LeaderIdOf::<TypeConfig>::new(term, node).to_committed(),
            index,
        ))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireMembership {
    /// Two sets during joint consensus, and none before the group is initialised.
    voters: Vec<BTreeSet<NodeId>>,
    /// Voters and learners.
    nodes: BTreeMap<NodeId, PeerNode>,
}

impl Encoded for Membership<NodeId, PeerNode> {
    type Wire = WireMembership;

    fn to_wire(&self) -> WireMembership {
        let nodes = self.nodes().map(|(id, node)| (*id, node.clone())).collect();
        WireMembership {
            voters: self.get_joint_config().clone(),
            nodes,
        }
    }

    fn from_wire(WireMembership { voters, nodes }: WireMembership) -> io::Result<Self> {
        Self::new(voters, nodes)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireStoredMembership {
    log_id: Option<WireLogId>,
    membership: WireMembership,
}

impl Encoded for StoredMembership {
    type Wire = WireStoredMembership;

    fn to_wire(&self) -> WireStoredMembership {
        WireStoredMembership {
            log_id: self.log_id().to_wire(),
            membership: self.membership().to_wire(),
        }
    }

    fn from_wire(wire: WireStoredMembership) -> io::Result<Self> {
        Ok(Self::new(
            Encoded::from_wire(wire.log_id)?,
            Encoded::from_wire(wire.membership)?,
        ))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireEntry {
    log_id: WireLogId,
    payload: WirePayload,
}

#[derive(Serialize, Deserialize)]
enum WirePayload {
    Blank,
    Normal(Payload),
    Membership(WireMembership),
}

/// The start of a `WireEntry`.
#[derive(Deserialize)]
struct WireHeader {
    log_id: WireLogId,
    kind: WireKind,
}

#[derive(Deserialize)]
enum WireKind {
    Blank,
    Normal,
    Membership(WireMembership),
}

/// Decodes an entry without its commands, as `type_config::header` returns it.
pub(crate) fn decode_header(bytes: &[u8]) -> io::Result<Entry> {
    let WireHeader { log_id, kind } = codec::decode_prefix(bytes)?;
    let payload = match kind {
        WireKind::Blank | WireKind::Normal => WirePayload::Blank,
        WireKind::Membership(membership) => WirePayload::Membership(membership),
    };
    Entry::from_wire(WireEntry { log_id, payload })
}

impl Encoded for Entry {
    type Wire = WireEntry;

    fn to_wire(&self) -> WireEntry {
        let payload = match &self.payload {
            EntryPayload::Blank => WirePayload::Blank,
            EntryPayload::Normal(payload) => WirePayload::Normal(payload.clone()),
            EntryPayload::Membership(membership) => WirePayload::Membership(membership.to_wire()),
        };
        WireEntry {
            log_id: self.log_id.to_wire(),
            payload,
        }
    }

    fn from_wire(wire: WireEntry) -> io::Result<Self> {
        let payload = match wire.payload {
            WirePayload::Blank => EntryPayload::Blank,
            WirePayload::Normal(payload) => EntryPayload::Normal(payload),
            WirePayload::Membership(membership) => {
                EntryPayload::Membership(Encoded::from_wire(membership)?)
            }
        };
        Ok(Self {
            log_id: Encoded::from_wire(wire.log_id)?,
            payload,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireSnapshotMeta {
    last_log_id: Option<WireLogId>,
    membership: WireStoredMembership,
    /// Always empty.
    snapshot_id: String,
}

impl Encoded for SnapshotMeta {
    type Wire = WireSnapshotMeta;

    fn to_wire(&self) -> WireSnapshotMeta {
        WireSnapshotMeta {
            last_log_id: self.last_log_id.to_wire(),
            membership: self.last_membership.to_wire(),
            snapshot_id: String::new(),
        }
    }

    fn from_wire(wire: WireSnapshotMeta) -> io::Result<Self> {
        Ok(Self {
            last_log_id: Encoded::from_wire(wire.last_log_id)?,
            last_membership: Encoded::from_wire(wire.membership)?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireAppend {
    vote: WireVote,
    prev_log_id: Option<WireLogId>,
    entries: Vec<WireEntry>,
    leader_commit: Option<WireLogId>,
}

impl Encoded for AppendEntriesRequest<TypeConfig> {
    type Wire = WireAppend;

    fn to_wire(&self) -> WireAppend {
        WireAppend {
            vote: self.vote.to_wire(),
            prev_log_id: self.prev_log_id.to_wire(),
            entries: self.entries.iter().map(Encoded::to_wire).collect(),
            leader_commit: self.leader_commit.to_wire(),
        }
    }

    fn from_wire(wire: WireAppend) -> io::Result<Self> {
        Ok(Self {
            vote: Encoded::from_wire(wire.vote)?,
            prev_log_id: Encoded::from_wire(wire.prev_log_id)?,
            entries: wire
                .entries
                .into_iter()
                .map(Entry::from_wire)
                .collect::<io::Result<_>>()?,
            leader_commit: Encoded::from_wire(wire.leader_commit)?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireVoteResponse {
    vote: WireVote,
    granted: bool,
    last_log_id: Option<WireLogId>,
}

impl Encoded for VoteResponse<TypeConfig> {
    type Wire = WireVoteResponse;

    fn to_wire(&self) -> WireVoteResponse {
        WireVoteResponse {
            vote: self.vote.to_wire(),
            granted: self.vote_granted,
            last_log_id: self.last_log_id.to_wire(),
        }
    }

    fn from_wire(wire: WireVoteResponse) -> io::Result<Self> {
        Ok(Self {
            vote: Encoded::from_wire(wire.vote)?,
            vote_granted: wire.granted,
            last_log_id: Encoded::from_wire(wire.last_log_id)?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireTransfer {
    from: WireVote,
    to: NodeId,
    last_log_id: Option<WireLogId>,
}

impl Encoded for TransferLeaderRequest<TypeConfig> {
    type Wire = WireTransfer;

    fn to_wire(&self) -> WireTransfer {
        WireTransfer {
            from: self.from_leader().to_wire(),
            to: *self.to_node_id(),
            last_log_id: self.last_log_id().map(Encoded::to_wire),
        }
    }

    fn from_wire(wire: WireTransfer) -> io::Result<Self> {
        Ok(Self::new(
            Encoded::from_wire(wire.from)?,
            wire.to,
            Encoded::from_wire(wire.last_log_id)?,
        ))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum WireTransferError {
    VoteChanged {
        expected: WireVote,
        actual: WireVote,
    },
    LogNotFlushed {
        expected: Option<WireLogId>,
        actual: Option<WireLogId>,
    },
}

impl Encoded for TransferLeaderResponse<TypeConfig> {
    type Wire = Result<(), WireTransferError>;

    fn to_wire(&self) -> Self::Wire {
        self.as_ref().copied().map_err(|error| match error {
            TransferLeaderError::VoteChanged { expected, actual } => {
                WireTransferError::VoteChanged {
                    expected: expected.to_wire(),
                    actual: actual.to_wire(),
                }
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                WireTransferError::LogNotFlushed {
                    expected: expected.to_wire(),
                    actual: actual.to_wire(),
                }
            }
        })
    }

    fn from_wire(wire: Self::Wire) -> io::Result<Self> {
        Ok(match wire {
            Ok(()) => Ok(()),
            Err(WireTransferError::VoteChanged { expected, actual }) => {
                Err(TransferLeaderError::VoteChanged {
                    expected: Encoded::from_wire(expected)?,
                    actual: Encoded::from_wire(actual)?,
                })
            }
            Err(WireTransferError::LogNotFlushed { expected, actual }) => {
                Err(TransferLeaderError::LogNotFlushed {
                    expected: Encoded::from_wire(expected)?,
                    actual: Encoded::from_wire(actual)?,
                })
            }
        })
    }
}

impl Encoded for SnapshotResponse<TypeConfig> {
    type Wire = WireVote;

    fn to_wire(&self) -> WireVote {
        self.vote.to_wire()
    }

    fn from_wire(wire: WireVote) -> io::Result<Self> {
        Ok(Self::new(Encoded::from_wire(wire)?))
    }
}

#[cfg(test)]
#[path = "encoding_test.rs"]
mod tests;
