//! Status of the cluster, its members and its Raft groups, as this node sees it.

use serde::Serialize;

use crate::replica::{Incarnation, NodeId};

/// State of the cluster as this node sees it.
#[derive(Debug, Clone, Default)]
pub struct ClusterStatus {
    pub node: NodeId,
    pub node_name: String,
    pub incarnation: Incarnation,
    pub cluster_id: Option<String>,
    pub members: Vec<MemberSummary>,
    pub groups: Vec<GroupStatus>,
    /// Whether clients may connect: this node is a member, has caught up and holds its serving
    /// lease, and every group has a reachable leader.
    pub ready: bool,
    /// What the node waits for before it is ready, and since when (wall clock, ms).
    pub waiting_for: Option<(String, u64)>,
}

/// The part of a [`MemberStatus`] that is cheap to read.
#[derive(Debug, Clone)]
pub struct MemberSummary {
    pub id: NodeId,
    pub name: String,
    pub address: String,
    /// It is alive in `meta`, and connected to this node.
    pub is_reachable: bool,
}

/// State of one Raft group on this node.
#[derive(Debug, Clone, Default)]
pub struct GroupStatus {
    /// `meta` or the shard number.
    pub name: String,
    pub leader: Option<NodeId>,
    pub term: u64,
    pub last_log_index: u64,
    pub applied_index: u64,
    pub snapshot_index: u64,
    pub voters: Vec<NodeId>,
    /// Replicas without a vote.
    pub learners: Vec<NodeId>,
    /// Entries that this node knows to be committed and has not applied.
    pub lag: u64,
    /// A membership change is in progress, so `voters` is not final.
    pub changing: bool,
    /// Number of leader changes that this node has observed.
    pub leader_changes: u64,
}

/// A member, as recorded in `meta` and as seen from this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberStatus {
    pub id: NodeId,
    pub name: String,
    pub address: String,
    pub incarnation: Incarnation,
    /// Alive according to `meta`.
    pub alive: bool,
    /// This node has a link to it, or is this member.
    pub connected: bool,
    /// It is stopping or draining, and takes no leadership.
    pub draining: bool,
    /// Its program version and its (lowest, highest) protocol versions, if it has reported them.
    pub version: Option<(String, (u16, u16))>,
}

/// The result of `Cluster::accept_loss`, as lists of group names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Loss {
    /// The local replica now votes with the data it has.
    pub accepted: Vec<String>,
    /// A reachable leader is refilling the local replica, so nothing is lost.
    pub led: Vec<String>,
    /// The local replica already votes, but no leader is reachable.
    pub waiting: Vec<String>,
    /// No reachable node knows the voters, so the group cannot recover.
    pub hopeless: Vec<String>,
}

/// How close a Raft group is to losing its majority, as seen from this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Quorum {
    pub voters: usize,
    /// The voters that this node has a link to, including itself.
    pub reachable: usize,
    /// How many more voters may fail. Negative without a majority.
    pub margin: i64,
    /// The names of the other voters.
    pub unreachable: Vec<String>,
}

impl Quorum {
    /// The quorum with the smallest margin. `groups` yields the names of each group's voters.
    /// `None` if no group's voters are known.
    pub fn weakest(
        groups: impl IntoIterator<Item = Vec<String>>,
        is_reachable: impl Fn(&str) -> bool,
    ) -> Option<Self> {
        let signed = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        let of_group = |mut names: Vec<String>| {
            let voters = names.len();
            names.retain(|name| !is_reachable(name));
            names.sort_unstable();
            let reachable = voters - names.len();
            Self {
                voters,
                reachable,
                margin: signed(reachable) - signed(voters / 2 + 1),
                unreachable: names,
            }
        };
        groups
            .into_iter()
            .filter(|names| !names.is_empty())
            .map(of_group)
            .min_by_key(|quorum| quorum.margin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a voter. Capitals are reachable.
    fn weakest(groups: &[&str]) -> Option<Quorum> {
        let names = groups
            .iter()
            .map(|voters| voters.chars().map(String::from).collect());
        Quorum::weakest(names, |name| name.chars().all(char::is_uppercase))
    }

    #[test]
    fn the_margin_is_the_number_of_voters_that_may_still_fail() {
        for (voters, margin) in [
            ("A", 0),
            ("AB", 0),
            ("ABC", 1),
            ("ABc", 0),
            ("Abc", -1),
            ("ABCD", 1),
            ("ABCDE", 2),
            ("ABCde", 0),
        ] {
            assert_eq!(weakest(&[voters]).unwrap().margin, margin, "{voters}");
        }
    }

    #[test]
    fn the_group_with_the_smallest_margin_is_reported() {
        let expected = Quorum {
            voters: 5,
            reachable: 3,
            margin: 0,
            unreachable: vec!["d".to_owned(), "e".to_owned()],
        };
        assert_eq!(weakest(&["ABC", "", "ABCed"]), Some(expected));
        assert_eq!(weakest(&[""]), None);
    }
}

/// The damage that this node has found in its stored data since it started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DamageStatus {
    /// Records of messages that are damaged now, and wait for a good copy.
    pub waiting: u64,
    /// Records of messages that a good copy has repaired.
    pub repaired: u64,
    /// Messages that this node has given up, because no good copy existed.
    pub lost: u64,
    /// Groups in which the last background check found other damage.
    pub damaged_states: u64,
    /// What the background check has read, and how often it has read everything.
    pub checked_bytes: u64,
    pub passes: u64,
}
