//! The replicated record of cluster events.
//!
//! The JSON of these types is a data format. A later release may add fields that have a default.
//! All times are on the clock of the shard that stores the record.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::replica::{CutOff, Incarnation, NodeId};

/// The most failovers that are kept.
pub(crate) const FAILOVERS_MAX: u64 = 100;
/// A connection may seem to end this long before its failover starts, because two nodes date them.
const CUT_OFF_EARLY_MS: u64 = 1_500;
/// The reason of the drops that a release without `drop_reasons` has counted.
const UNKNOWN_REASON: &str = "Unknown";

/// Numbers of messages by the text of their reason.
pub(super) type Reasons = BTreeMap<String, u64>;

/// Everything that has been reported.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    pub(super) head: Head,
    /// By id, and so oldest first.
    pub failovers: BTreeMap<u64, Failover>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    pub reporter: Option<(NodeId, Incarnation)>,
    pub last_event: u64,
    pub last_failover: u64,
    /// No outage of the majority that ended before this time remains to be reported.
    pub majority_ms: u64,
    pub members: BTreeMap<NodeId, Member>,
}

/// A member as the events so far describe it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Member {
    pub name: String,
    pub incarnation: Incarnation,
    pub has_ended: bool,
    /// The failover that keeps it out of service.
    pub out: Option<(u64, Cause)>,
    /// When it joined, or was last seen to go out of service.
    pub witnessed_ms: u64,
}

/// Why a node went out of service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Cause {
    #[default]
    Lost,
    Stopped,
    Drained,
}

/// One period in which a node was out of service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    /// 0 if this is only one node's observation.
    pub id: u64,
    pub node: NodeId,
    pub name: String,
    pub incarnation: Incarnation,
    pub cause: Cause,
    /// The node that began this record.
    pub observer: String,
    /// By how much the shard's clock was ahead of that node's wall clock.
    pub skew_ms: i64,
    pub started_ms: u64,
    /// `None` if a node saw the start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unseen_start: Option<UnseenStart>,
    pub dead_ms: Option<u64>,
    /// From this time on, no more clients are cut off.
    pub emptied_ms: Option<u64>,
    /// When the summary was published.
    pub ended_ms: Option<u64>,
    pub returned_ms: Option<u64>,
    pub removed_ms: Option<u64>,
    pub majority_lost: bool,
    /// The groups that the node led, and those that it took over after its return.
    pub leadership: Vec<LeaderChange>,
    pub leadership_regained: Vec<LeaderChange>,
    pub clients: Clients,
    /// The messages that each node dropped between the start and the end.
    pub dropped: BTreeMap<NodeId, u64>,
    /// The same by reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub drop_reasons: BTreeMap<NodeId, Reasons>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderChange {
    pub group: String,
    /// The new leader and when it was elected. `None` while the group has none.
    pub to: Option<(String, u64)>,
}

/// The sum of a failover's cut-offs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clients {
    /// Without those that cannot return. See `CutOff::clients`.
    pub cut_off: u64,
    pub sessions_ended: u64,
    pub back: u64,
    pub back_on: BTreeMap<String, u64>,
    pub first_cut_off_ms: Option<u64>,
    pub last_cut_off_ms: Option<u64>,
    pub first_back_ms: Option<u64>,
    pub median_back_ms: Option<u64>,
    pub last_back_ms: Option<u64>,
    /// The counts are lower bounds.
    pub is_incomplete: bool,
}

/// What only a node itself knows. Each incarnation stores its first notice when it is ready.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Notice {
    pub incarnation: Incarnation,
    pub draining_since_ms: Option<u64>,
    /// The node kept running during its gap.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacked_majority: bool,
    pub gap: Gap,
    /// The messages that the node has dropped during each failover that has not ended.
    pub dropped: BTreeMap<u64, u64>,
    /// The same by reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub drop_reasons: BTreeMap<u64, Reasons>,
}

/// The last period in which a node did not run or reached no majority.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Gap {
    /// `None` if the node does not know when its previous process ended.
    pub from_ms: Option<u64>,
    pub to_ms: u64,
}

/// What the start of a failover is, if no other node saw it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UnseenStart {
    /// The node's last known sign of life.
    Estimated,
    /// The node kept running, but reached no majority from then on.
    MajorityLost,
}

/// A node's last planned stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stop {
    pub incarnation: Incarnation,
    pub at_ms: u64,
}

impl Record {
    /// The sequence number of the last event.
    pub fn last_event(&self) -> u64 {
        self.head.last_event
    }

    /// The node that last wrote the record.
    pub fn reporter(&self) -> Option<NodeId> {
        self.head.reporter.map(|(node, _)| node)
    }

    /// The id of the failover that caused a cut-off. A rebalance causes one without a failover.
    pub(super) fn failover_of(&self, cut_off: &CutOff) -> Option<u64> {
        let caused = |it: &&Failover| {
            (it.node, it.incarnation) == (cut_off.node, cut_off.incarnation)
                && it.started_ms <= cut_off.last_ms + CUT_OFF_EARLY_MS
                && (it.dead_ms.is_some() || it.returned_ms.is_none_or(|ms| cut_off.first_ms <= ms))
        };
        self.failovers.values().find(caused).map(|it| it.id)
    }
}

impl Failover {
    /// Converts one of its times to Unix time, with the same result on every node.
    pub fn wall_ms(&self, at_ms: u64) -> u64 {
        at_ms.saturating_add_signed(-self.skew_ms)
    }

    pub fn messages_dropped(&self) -> u64 {
        self.dropped.values().sum()
    }

    /// Its counts add up to [`Self::messages_dropped`].
    pub fn dropped_by_reason(&self) -> BTreeMap<String, u64> {
        let mut all = Reasons::new();
        for (reason, count) in self.drop_reasons.values().flatten() {
            *all.entry(reason.clone()).or_default() += count;
        }
        let unknown = self.messages_dropped().saturating_sub(all.values().sum());
        all.extend((unknown > 0).then(|| (UNKNOWN_REASON.to_owned(), unknown)));
        all
    }
}

impl Clients {
    /// Whether these counts are of a later state. A replica may be behind the one that the previous
    /// reporter read.
    pub(super) fn is_after(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|it| [it.cut_off, it.back, it.sessions_ended]);
        own != other && own.iter().zip(&other).all(|(own, other)| own >= other)
    }

    pub(super) fn of(cut_offs: &[CutOff], name_of: impl Fn(NodeId) -> String) -> Self {
        let mut sum = Self {
            first_cut_off_ms: cut_offs.iter().map(|it| it.first_ms).min(),
            last_cut_off_ms: cut_offs.iter().map(|it| it.last_ms).max(),
            ..Self::default()
        };
        let mut returns = BTreeMap::<u64, u64>::new();
        for part in cut_offs {
            sum.cut_off += part.clients;
            sum.sessions_ended += part.sessions_ended;
            sum.is_incomplete |= part.untracked > 0;
            for (node, count) in &part.returned_to {
                sum.back += count;
                *sum.back_on.entry(name_of(*node)).or_default() += count;
            }
            for (after_ms, count) in &part.returns {
                *returns.entry(part.first_ms + after_ms).or_default() += count;
            }
            let last_ms = part.first_ms + part.last_return_after_ms;
            sum.last_back_ms = sum
                .last_back_ms
                .max((!part.returns.is_empty()).then_some(last_ms));
        }
        sum.first_back_ms = returns.keys().next().copied();
        let mut so_far = 0;
        sum.median_back_ms = returns.into_iter().find_map(|(at_ms, count)| {
            so_far += count;
            (so_far * 2 >= sum.back).then_some(at_ms)
        });
        sum
    }
}
