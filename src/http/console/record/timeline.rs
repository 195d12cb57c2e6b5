//! The failover timeline, as the API shows it.
//!
//! Its entries come from the cluster's replicated record. A node adds others only where there can
//! be no such record: for the time before cluster version 9, and while it reaches no majority.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use troupemq_core::replica::Incarnation;
use troupemq_server::addon::cluster_events::{self as recorded, Cause, EARLY_MS, UnseenStart};
use utoipa::ToSchema;

use super::{Recorder, Timestamp};

/// The most failovers that are listed.
pub(crate) const FAILOVERS_MAX: usize = 100;

/// A failover and its outcome. An entry from before cluster version 9, or from a node
/// without a majority, has no `id` and no outcome.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TimelineEntry {
    /// As `failover` on `$cluster-events`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    #[serde(flatten)]
    pub failover: Failover,
    /// What `startedAt` is, if no other node saw the failover begin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<FailoverStart>,
    /// When all clients were back, or none had returned for a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Timestamp>,
    /// In the whole cluster, from the start to the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_dropped: Option<u64>,
    /// The same by reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub dropped_by_reason: BTreeMap<String, u64>,
    /// The clients that had no persistent session. Those with an id that the broker has assigned
    /// cannot return, so `clients` leaves them out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions_ended: Option<u64>,
    /// The clients that have not connected since. They are known for a day.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clients_missing: Option<usize>,
}

/// One period in which a node was out of service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Failover {
    /// The node that left.
    pub node: String,
    pub incarnation: u64,
    pub cause: FailoverCause,
    /// When the loss or the drain was noticed. For a silent node, when it was last heard.
    pub started_at: Timestamp,
    /// When the cluster ended the node's incarnation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared_dead_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returned_at: Option<Timestamp>,
    /// When the node was removed from the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_at: Option<Timestamp>,
    /// The groups that the node led, and their next leaders.
    pub leadership: Vec<LeaderChange>,
    /// The groups that the node took over after its return.
    pub leadership_regained: Vec<LeaderChange>,
    pub clients: FailoverClients,
    /// The node that recorded this. All times are by its clock.
    pub observer: String,
    /// Whether a majority of the nodes was out of reach at some point.
    pub majority_lost: bool,
}

/// Why a node was out of service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum FailoverCause {
    /// It crashed, froze or was cut off.
    Lost,
    /// It was drained, and kept running at least until its failover had ended.
    Drained,
    /// It drained and then stopped.
    Stopped,
}

/// The meaning of a start that no other node saw.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum FailoverStart {
    /// It is the node's last known sign of life, so the durations are upper bounds.
    Estimated,
    /// The node kept running, but reached no majority from then on.
    MajorityLost,
}

/// A new leader of a Raft group. `to` and `at` are absent while the group has none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LeaderChange {
    /// `meta` or a shard number.
    pub group: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Timestamp>,
}

/// The clients that were connected to the node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailoverClients {
    pub disconnected: u64,
    /// Those that connected again with the same client id within ten minutes.
    pub reconnected: u64,
    /// The reconnected clients by their new node.
    pub reconnected_to: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_disconnected_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_disconnected_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_reconnected_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub median_reconnected_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_reconnected_at: Option<Timestamp>,
    /// Not all clients could be followed, so the counts are lower bounds.
    pub incomplete: bool,
}

impl Failover {
    pub(super) fn is_open(&self) -> bool {
        self.returned_at.is_none() && self.removed_at.is_none()
    }

    pub(super) fn end_ms(&self) -> u64 {
        self.returned_at
            .or(self.removed_at)
            .map_or(u64::MAX, |at| at.0)
    }

    /// Whether a connection of the node that ended at `at_ms` was ended by this failover.
    pub(crate) fn ended_connection(&self, incarnation: Incarnation, at_ms: u64) -> bool {
        let in_time = at_ms <= self.end_ms() || self.declared_dead_at.is_some();
        incarnation == self.incarnation && self.started_at.0 <= at_ms + EARLY_MS && in_time
    }
}

impl From<&recorded::Failover> for Failover {
    fn from(it: &recorded::Failover) -> Self {
        let at = |at_ms| Timestamp(it.wall_ms(at_ms));
        let change = |change: &recorded::LeaderChange| LeaderChange {
            group: change.group.clone(),
            to: change.to.as_ref().map(|(name, _)| name.clone()),
            at: change.to.as_ref().map(|(_, at_ms)| at(*at_ms)),
        };
        Self {
            node: it.name.clone(),
            incarnation: it.incarnation,
            cause: match it.cause {
                Cause::Lost => FailoverCause::Lost,
                Cause::Stopped => FailoverCause::Stopped,
                Cause::Drained => FailoverCause::Drained,
            },
            started_at: at(it.started_ms),
            declared_dead_at: it.dead_ms.map(at),
            returned_at: it.returned_ms.map(at),
            removed_at: it.removed_ms.map(at),
            leadership: it.leadership.iter().map(change).collect(),
            leadership_regained: it.leadership_regained.iter().map(change).collect(),
            clients: FailoverClients {
                disconnected: it.clients.cut_off,
                reconnected: it.clients.back,
                reconnected_to: it.clients.back_on.clone(),
                first_disconnected_at: it.clients.first_cut_off_ms.map(at),
                last_disconnected_at: it.clients.last_cut_off_ms.map(at),
                first_reconnected_at: it.clients.first_back_ms.map(at),
                median_reconnected_at: it.clients.median_back_ms.map(at),
                last_reconnected_at: it.clients.last_back_ms.map(at),
                incomplete: it.clients.is_incomplete,
            },
            observer: it.observer.clone(),
            majority_lost: it.majority_lost,
        }
    }
}

impl From<Failover> for TimelineEntry {
    fn from(failover: Failover) -> Self {
        Self {
            id: None,
            failover,
            start: None,
            ended_at: None,
            messages_dropped: None,
            dropped_by_reason: BTreeMap::new(),
            sessions_ended: None,
            clients_missing: None,
        }
    }
}

impl Recorder {
    /// The timeline, newest first.
    pub(crate) fn timeline(&self) -> Vec<TimelineEntry> {
        self.timeline_with(|seen| seen.majority_lost)
    }

    /// The failovers that may have ended a connection, newest first. A client can move before its
    /// node is declared dead, so they include the peers that are only out of reach.
    pub(crate) fn possible_failovers(&self) -> Vec<Failover> {
        let entries = self.timeline_with(|_| true).into_iter();
        entries.map(|entry| entry.failover).collect()
    }

    /// `is_wanted` chooses among the peers that are out of reach and have no entry.
    fn timeline_with(&self, is_wanted: fn(&Failover) -> bool) -> Vec<TimelineEntry> {
        let Some(cluster) = self.context.node().cluster() else {
            return Vec::new();
        };
        let events = self.context.client().cluster_events();
        let missing = events.missing_counts(cluster);
        let mut entries = Vec::new();
        for it in events.record(cluster).failovers.values() {
            entries.push(TimelineEntry {
                id: Some(it.id),
                failover: it.into(),
                start: it.unseen_start.map(|start| match start {
                    UnseenStart::Estimated => FailoverStart::Estimated,
                    UnseenStart::MajorityLost => FailoverStart::MajorityLost,
                }),
                ended_at: it.ended_ms.map(|at_ms| Timestamp(it.wall_ms(at_ms))),
                messages_dropped: Some(it.messages_dropped()),
                dropped_by_reason: it.dropped_by_reason(),
                sessions_ended: Some(it.clients.sessions_ended),
                clients_missing: missing.get(&it.id).copied(),
            });
        }
        let mut old = self.old_failovers.lock().clone();
        old.retain(|old| !entries.iter().any(|it| it.failover.is_same(old)));
        entries.extend(old.into_iter().map(TimelineEntry::from));
        for seen in events.sightings().iter().map(Failover::from) {
            let covers = |it: &Failover| {
                (&it.node, it.incarnation) == (&seen.node, seen.incarnation)
                    && (it.is_open() || it.declared_dead_at.is_some())
            };
            if seen.is_open() && is_wanted(&seen) && !entries.iter().any(|it| covers(&it.failover))
            {
                entries.push(seen.into());
            }
        }
        entries.sort_by_key(|entry| entry.failover.started_at);
        entries.reverse();
        entries.truncate(FAILOVERS_MAX);
        entries
    }
}
