//! The facts about this node on which the `Tracker` decides.

use std::collections::BTreeMap;

use crate::protocol::control::LeaderId;
use crate::replica::{Incarnation, NodeId};

use super::lease::Voters;

/// A snapshot of this node's state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Local {
    pub id: NodeId,
    pub now_ms: u64,
    pub incarnation: Incarnation,
    /// `meta` lists this incarnation as alive.
    pub is_registered: bool,
    /// The other members, each with its last incarnation and whether that is alive.
    pub members: BTreeMap<NodeId, (Incarnation, bool)>,
    /// An index of `meta` that `members` includes.
    pub meta_applied: u64,
    /// The end of the `meta` log, read after `is_registered`.
    pub meta_index: u64,
    /// The leader of `meta`, if everything that its predecessors committed is applied here.
    pub meta_leader: Option<LeaderId>,
    pub voters: Voters,
    /// False for an empty replica of `meta`, which may have forgotten newer voters.
    pub may_vote: bool,
    /// How long this node's grants last.
    pub lease_ms: u64,
    /// The applied index per shard.
    pub applied: Vec<u64>,
    /// The leader of each shard.
    pub leaders: Vec<Option<NodeId>>,
    /// The peers that delay an acknowledgement of this node.
    pub awaited: Vec<NodeId>,
    pub is_disk_slow: bool,
}

impl Local {
    pub(crate) fn is_dead(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.members.get(&node).is_some_and(|(last, is_alive)| {
            *last > incarnation || (*last == incarnation && !is_alive)
        })
    }
}
