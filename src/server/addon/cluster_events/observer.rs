//! What one node sees of the cluster. It is pure.
//!
//! An observation never causes an event, because a node that is cut off sees all others fail. It
//! only supplies the times of a failover that replicated state confirms.

use std::collections::{BTreeMap, VecDeque};

use super::record::{Cause, Clients, Failover, Gap, LeaderChange};
use crate::cluster::{GroupStatus, MemberStatus};
use crate::replica::{Incarnation, NodeId};
use crate::telemetry::metrics::DropCounts;

/// An effect may be seen this long before its cause, because the two arrive on different paths.
pub const EARLY_MS: u64 = 250;
/// How long a peer has been silent when it stops being responsive, with the default timeouts.
const SILENCE_MS: u64 = 600;
/// A node that is lost again this soon, in the same incarnation, never really returned.
const RELAPSE_MS: u64 = 1_000;
/// How long a new process may have a link before its previous incarnation is declared dead.
const REPLACE_MS: u64 = 10_000;
/// A process that took no view for this long was frozen.
const FROZEN_MS: u64 = 3_000;
/// The length of each history.
const HISTORY_MAX: usize = 1024;

/// The cluster at one moment, as this node sees it.
#[derive(Debug, Clone, Default)]
pub(super) struct View {
    pub own: NodeId,
    /// The time of the record's shard, and by how much it is ahead of the wall clock.
    pub now_ms: u64,
    pub skew_ms: i64,
    pub mono_ms: u64,
    pub members: Vec<MemberStatus>,
    /// Where the record of a new member begins. A release without the record leaves no entry.
    pub first_incarnations: BTreeMap<NodeId, Incarnation>,
    /// The members that have a link but do not respond.
    pub silent: Vec<NodeId>,
    pub groups: Vec<GroupStatus>,
    pub has_majority: bool,
    /// The messages that this process has dropped.
    pub dropped: DropCounts,
}

impl View {
    pub(super) fn member(&self, node: NodeId) -> Option<&MemberStatus> {
        self.members.iter().find(|member| member.id == node)
    }

    pub(super) fn name_of(&self, node: NodeId) -> String {
        self.member(node)
            .map_or_else(|| "a former node".to_owned(), |it| it.name.clone())
    }

    pub(super) fn has_ended(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.member(node).is_none_or(|it| {
            it.incarnation > incarnation || (it.incarnation == incarnation && !it.alive)
        })
    }

    pub(super) fn is_serving(&self, member: &MemberStatus) -> bool {
        member.alive && member.connected && !member.draining && !self.silent.contains(&member.id)
    }

    /// A failover that this node begins to describe now.
    pub(super) fn new_failover(&self, node: NodeId, incarnation: Incarnation) -> Failover {
        Failover {
            node,
            name: self.name_of(node),
            incarnation,
            observer: self.name_of(self.own),
            skew_ms: self.skew_ms,
            started_ms: self.now_ms,
            ..Failover::default()
        }
    }
}

#[derive(Debug)]
struct Election {
    group: String,
    from: NodeId,
    to: NodeId,
    to_name: String,
    /// The previous leader was in service, so no failover of its node caused this.
    is_transfer: bool,
    at_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Observer {
    /// The last time that each peer seemed to be out of service.
    sightings: BTreeMap<NodeId, Failover>,
    serving: BTreeMap<NodeId, Incarnation>,
    /// The last known leader of each group.
    leaders: BTreeMap<String, NodeId>,
    elections: VecDeque<Election>,
    /// When `View::dropped` rose, and from which value.
    drops: VecDeque<(u64, DropCounts)>,
    dropped: DropCounts,
    gap: Gap,
    has_majority: bool,
    /// The last gap began because this process lost its majority, and not because it was frozen.
    pub(super) lacked_majority: bool,
    /// The monotonic time of the last view.
    viewed_ms: u64,
}

impl Observer {
    pub(super) fn observe(&mut self, view: &View) {
        self.observe_majority(view);
        self.observe_members(view);
        for group in &view.groups {
            if let Some(to) = group.leader
                && let Some(from) = self.leaders.insert(group.name.clone(), to)
                && from != to
            {
                let election = Election {
                    group: group.name.clone(),
                    from,
                    to,
                    to_name: view.name_of(to),
                    is_transfer: view.member(from).is_some_and(|it| view.is_serving(it)),
                    at_ms: view.now_ms,
                };
                push_bounded(&mut self.elections, election);
            }
        }
        if view.dropped != self.dropped {
            let before = std::mem::replace(&mut self.dropped, view.dropped.clone());
            push_bounded(&mut self.drops, (view.now_ms, before));
        }
    }

    /// Notes that nothing has changed since the last view. Returns false if a view is needed
    /// anyway, because this process was frozen.
    pub(super) fn skip(&mut self, mono_ms: u64) -> bool {
        let has_run = mono_ms.saturating_sub(self.viewed_ms) < FROZEN_MS;
        if has_run {
            self.viewed_ms = mono_ms;
        }
        has_run
    }

    fn observe_majority(&mut self, view: &View) {
        let elapsed_ms = view.mono_ms.saturating_sub(self.viewed_ms);
        if self.has_majority && (!view.has_majority || elapsed_ms >= FROZEN_MS) {
            self.has_majority = false;
            self.lacked_majority = elapsed_ms < FROZEN_MS;
            self.gap.from_ms = Some(view.now_ms.saturating_sub(elapsed_ms));
        }
        if !self.has_majority {
            self.gap.to_ms = view.now_ms;
        }
        self.has_majority = view.has_majority;
        self.viewed_ms = view.mono_ms;
    }

    fn observe_members(&mut self, view: &View) {
        for member in view.members.iter().filter(|it| it.id != view.own) {
            if view.is_serving(member) {
                self.serving.insert(member.id, member.incarnation);
            } else if let Some(incarnation) = self.serving.remove(&member.id) {
                self.begin_sighting(view, member, incarnation);
            }
        }
        self.serving.retain(|id, _| view.member(*id).is_some());
        self.sightings.retain(|id, _| view.member(*id).is_some());
        for seen in self.sightings.values_mut() {
            if may_continue(seen, view.now_ms, REPLACE_MS)
                && view.has_ended(seen.node, seen.incarnation)
            {
                seen.dead_ms = Some(view.now_ms);
                seen.returned_ms = None;
                if seen.cause == Cause::Drained {
                    seen.cause = Cause::Stopped;
                }
            }
            if seen.returned_ms.is_none() {
                seen.majority_lost |= !view.has_majority;
                seen.returned_ms = self.serving.contains_key(&seen.node).then_some(view.now_ms);
            }
        }
    }

    fn begin_sighting(&mut self, view: &View, member: &MemberStatus, incarnation: Incarnation) {
        // After a restart of all nodes, a peer's new process seems to serve in its old incarnation.
        let has_just_started =
            self.gap.from_ms.is_none() && view.now_ms < self.gap.to_ms + REPLACE_MS;
        if has_just_started && !member.alive && member.connected && !member.draining {
            return;
        }
        // Without a majority nobody is declared dead. So the new process of a drained node that
        // died then also seems to serve in the old incarnation, until that ends.
        let has_ended = view.has_ended(member.id, incarnation);
        if let Some(last) = self.sightings.get_mut(&member.id)
            && last.incarnation == incarnation
            && (last.cause == Cause::Lost || (last.majority_lost && has_ended))
            && !member.draining
            && may_continue(last, view.now_ms, RELAPSE_MS)
        {
            last.returned_ms = None;
            return;
        }
        let mut seen = view.new_failover(member.id, incarnation);
        if member.draining {
            seen.cause = Cause::Drained;
        } else if view.silent.contains(&member.id) {
            seen.started_ms = view.now_ms.saturating_sub(SILENCE_MS);
        }
        self.sightings.insert(member.id, seen);
    }

    /// How this node saw an incarnation end.
    pub(super) fn end_of(&self, node: NodeId, incarnation: Incarnation) -> Option<&Failover> {
        let seen = self.sightings.get(&node)?;
        (seen.incarnation == incarnation && seen.dead_ms.is_some()).then_some(seen)
    }

    /// The last sighting of each peer, for the times in which nothing can be recorded.
    pub(super) fn sightings(&self) -> Vec<Failover> {
        let complete = |seen: &Failover| {
            let mut seen = Failover {
                clients: Clients {
                    is_incomplete: true,
                    ..Clients::default()
                },
                ..seen.clone()
            };
            self.add_leadership(&mut seen);
            let still_led = self.leaders.iter().filter(|(_, it)| **it == seen.node);
            if seen.returned_ms.is_none() {
                seen.leadership
                    .extend(still_led.map(|(group, _)| LeaderChange {
                        group: group.clone(),
                        to: None,
                    }));
            }
            seen
        };
        self.sightings.values().map(complete).collect()
    }

    /// Adds the elections in which the node lost or regained a group.
    pub(super) fn add_leadership(&self, failover: &mut Failover) {
        for election in &self.elections {
            let has =
                |changes: &[LeaderChange]| changes.iter().any(|it| it.group == election.group);
            if election.at_ms + EARLY_MS < failover.started_ms || has(&failover.leadership_regained)
            {
                continue;
            }
            let change = || LeaderChange {
                group: election.group.clone(),
                to: Some((election.to_name.clone(), election.at_ms)),
            };
            let returned_ms = failover.returned_ms.unwrap_or(u64::MAX);
            if election.from == failover.node
                && election.at_ms <= returned_ms
                && !has(&failover.leadership)
            {
                failover.leadership.push(change());
            } else if election.is_transfer
                && election.to == failover.node
                && election.at_ms + EARLY_MS >= returned_ms
            {
                failover.leadership_regained.push(change());
            }
        }
    }

    /// The value of `View::dropped` just before a time.
    pub(super) fn dropped_before(&self, at_ms: u64) -> DropCounts {
        let first = self.drops.iter().find(|(ms, _)| ms + EARLY_MS >= at_ms);
        first.map_or(&self.dropped, |(_, before)| before).clone()
    }

    pub(super) fn gap(&self) -> Gap {
        self.gap
    }
}

fn may_continue(seen: &Failover, now_ms: u64, within_ms: u64) -> bool {
    seen.dead_ms.is_none() && seen.returned_ms.is_none_or(|ms| now_ms < ms + within_ms)
}

fn push_bounded<T>(history: &mut VecDeque<T>, item: T) {
    if history.len() == HISTORY_MAX {
        history.pop_front();
    }
    history.push_back(item);
}
