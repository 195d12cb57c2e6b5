//! The openraft type configuration, shared by the `meta` group and all shards.

use std::fmt;
use std::sync::Arc;

use openraft::EntryPayload;
use openraft::type_config::alias::{EntryOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf};
use serde::{Deserialize, Serialize};

use crate::replica::meta::MetaCommand;
use crate::replica::{NodeId, Proposal};

use super::estimate::{command_bytes, property_overhead_bytes};
use super::runtime::Runtime;
use super::state_machine::StateMachine;

openraft::declare_raft_types!(
    /// One configuration for all groups.
    pub(crate) TypeConfig:
        D = Payload,
        R = (),
        NodeId = NodeId,
        Node = PeerNode,
        AsyncRuntime = Runtime,
);

pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;
pub(crate) type Entry = EntryOf<TypeConfig>;
pub(crate) type LogId = LogIdOf<TypeConfig>;
pub(crate) type Vote = VoteOf<TypeConfig>;
pub(crate) type StoredMembership = StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = SnapshotMetaOf<TypeConfig>;

/// Lists the voters without allocating. openraft's `voter_ids` copies each set several times.
pub(crate) trait Voters {
    /// In ascending order. In joint consensus, these are the old and the new voters.
    fn voters(&self) -> impl Iterator<Item = NodeId>;
}

impl Voters for StoredMembership {
    fn voters(&self) -> impl Iterator<Item = NodeId> {
        let sets = self.membership().get_joint_config();
        self.membership()
            .nodes()
            .map(|(id, _)| *id)
            .filter(|id| sets.iter().any(|set| set.contains(id)))
    }
}

/// An entry without its commands: blank, unless it changes the membership.
pub(crate) fn header(entry: &Entry) -> Entry {
    match entry.payload {
        EntryPayload::Normal(_) => Entry {
            log_id: entry.log_id,
            payload: EntryPayload::Blank,
        },
        EntryPayload::Blank | EntryPayload::Membership(_) => entry.clone(),
    }
}

/// What an entry counts towards the limits on decoded entries. Short user properties take far more
/// than their encoding.
pub(super) fn counted_bytes(entry: &Entry, encoded_bytes: usize) -> usize {
    let EntryPayload::Normal(Payload::Shard(proposal)) = &entry.payload else {
        return encoded_bytes;
    };
    let commands = proposal
        .batches
        .iter()
        .flat_map(|batch| batch.commands.iter());
    encoded_bytes + commands.map(property_overhead_bytes).sum::<usize>()
}

/// The payload of a log entry. openraft clones entries for each follower, so the content is shared.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Payload {
    Shard(Arc<Proposal>),
    Meta(Vec<MetaCommand>),
    /// For `meta`: sets or clears the zones of members. Needs cluster version 7.
    Zones(Vec<(NodeId, Option<String>)>),
}

impl Payload {
    /// The number of commands and their approximate size in bytes.
    pub(crate) fn weight(&self) -> (usize, usize) {
        match self {
            Self::Shard(proposal) => {
                let commands = proposal
                    .batches
                    .iter()
                    .flat_map(|batch| batch.commands.iter());
                commands.fold((0, 0), |(count, bytes), command| {
                    (count + 1, bytes + command_bytes(command))
                })
            }
            Self::Meta(commands) => (commands.len(), 0),
            Self::Zones(zones) => (zones.len(), 0),
        }
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shard(proposal) => write!(f, "{} batches", proposal.batches.len()),
            Self::Meta(commands) => write!(f, "{} meta commands", commands.len()),
            Self::Zones(zones) => write!(f, "{} zones", zones.len()),
        }
    }
}

/// A member as the Raft configuration names it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct PeerNode {
    pub name: String,
    /// `host:port` of the peer transport.
    pub address: String,
}

impl fmt::Display for PeerNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.address)
    }
}
