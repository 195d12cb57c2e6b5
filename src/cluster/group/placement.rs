//! Chooses the voters and the preferred leader of a group.

use std::collections::{BTreeMap, BTreeSet};

use crate::replica::NodeId;

/// More voters would only slow down commits. Further members replicate as learners, so that every
/// node can route locally.
pub(crate) const VOTERS_MAX: usize = 5;
/// The smallest group that keeps its majority without one voter. Acknowledged data is then always
/// on two disks.
pub(crate) const VOTERS_MIN: usize = 3;

/// The zone of each node that has one. All other nodes count as one further zone.
pub(crate) type Zones = BTreeMap<NodeId, String>;

/// The input of `placement`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Candidates {
    /// The nodes that can vote.
    pub members: BTreeSet<NodeId>,
    /// The nodes that vote at present.
    pub voters: BTreeSet<NodeId>,
    /// The voters that are declared dead.
    pub dead: BTreeSet<NodeId>,
    /// This voter keeps its vote.
    pub leader: Option<NodeId>,
    pub zones: Zones,
}

/// Chooses up to `VOTERS_MAX` voters, spread over the zones as evenly as possible. A voter is
/// replaced only if that makes the spread more even.
///
/// Four voters tolerate one failure, as three do. So three vote if only they tolerate the loss of a
/// zone.
pub(crate) fn placement(group: u16, candidates: &Candidates) -> BTreeSet<NodeId> {
    let placed = spread(group, candidates, VOTERS_MAX);
    if placed.len() == 4 && critical_zone(&placed, &candidates.zones).is_some() {
        let three = spread(group, candidates, 3);
        if critical_zone(&three, &candidates.zones).is_none() && three.is_disjoint(&candidates.dead)
        {
            return three;
        }
    }
    placed
}

/// Takes each voter from a zone that has the fewest so far. Ties go to present voters, and then
/// follow an order that differs per group.
fn spread(group: u16, candidates: &Candidates, count: usize) -> BTreeSet<NodeId> {
    let Candidates {
        members,
        voters,
        dead,
        leader,
        zones,
    } = candidates;
    let mut placed = BTreeSet::new();
    while placed.len() < count {
        let rank = |node: &NodeId| {
            let preference = (
                !voters.contains(node),
                *leader != Some(*node),
                dead.contains(node),
            );
            (
                in_zone_of(*node, &placed, zones),
                preference,
                weight(group, *node),
            )
        };
        let Some(next) = members.difference(&placed).copied().min_by_key(rank) else {
            break;
        };
        placed.insert(next);
    }
    placed
}

/// A zone without which the other voters are no majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CriticalZone<'a> {
    /// `None` for the nodes without a zone.
    pub name: Option<&'a str>,
    pub voters: usize,
}

/// The zone that holds half of the voters or more, if there is one.
pub(crate) fn critical_zone<'a>(
    voters: &BTreeSet<NodeId>,
    zones: &'a Zones,
) -> Option<CriticalZone<'a>> {
    let zone_of = |node: &NodeId| CriticalZone {
        name: zones.get(node).map(String::as_str),
        voters: in_zone_of(*node, voters, zones),
    };
    voters
        .iter()
        .map(zone_of)
        .filter(|zone| zone.voters * 2 >= voters.len())
        .min_by_key(|zone| zone.name)
}

/// How many of `nodes` are in the same zone as `node`.
fn in_zone_of(node: NodeId, nodes: &BTreeSet<NodeId>, zones: &Zones) -> usize {
    nodes
        .iter()
        .filter(|other| zones.get(other) == zones.get(&node))
        .count()
}

/// The voter that should lead, so that leadership is spread evenly.
pub(crate) fn preferred_leader(group: u16, voters_alive: &BTreeSet<NodeId>) -> Option<NodeId> {
    let count = voters_alive.len();
    (count > 0)
        .then(|| voters_alive.iter().nth(usize::from(group) % count).copied())
        .flatten()
}

fn weight(group: u16, node: NodeId) -> u64 {
    (node ^ (u64::from(group) << 48 | u64::from(group)))
        .wrapping_mul(0x9e37_79b9_7f4a_7c15)
        .rotate_left(31)
}

#[cfg(test)]
#[path = "placement_test.rs"]
pub(crate) mod tests;
