//! Compares the record with the cluster, and returns the next record with its events. It is pure.

use std::collections::BTreeMap;

use super::event::{Event, Kind};
use super::observer::{EARLY_MS, Observer, View};
use super::record::{Cause, Clients, FAILOVERS_MAX, Failover, Member, Notice, Record, Stop};
use crate::cluster::{GroupStatus, MemberStatus};
use crate::replica::{CutOff, Incarnation, NodeId};

/// A failover ends this long after its last client is back, so that all drops are counted.
const SETTLE_MS: u64 = 1_500;
/// It also ends when no client has returned for this long.
const PATIENCE_MS: u64 = 60_000;
/// The record follows late clients for this long after that.
const FOLLOW_MS: u64 = 10 * 60_000;
/// Leadership that a node gains this soon after its return belongs to its failover.
const REBALANCE_MS: u64 = 120_000;
/// How long the report of a ready node waits for its votes and its link, which change the
/// tolerated failures.
const PROMOTION_MS: u64 = 5_000;
/// How long the report of a stop waits for the notice of a node that was ready just before it.
const NOTICE_MS: u64 = 500;
/// How long a reporter that has just started waits for the nodes that started with it.
const RESTART_MS: u64 = 2_000;
/// After an outage, the nodes that have not returned are declared dead within this time.
const ALL_DOWN_MS: u64 = 15_000;

/// What the local replicas know of an incarnation's clients.
pub(super) trait Shards {
    fn cut_offs(&self, node: NodeId, incarnation: Incarnation) -> Vec<CutOff>;
    fn has_clients(&self, node: NodeId, incarnation: Incarnation) -> bool;
}

#[derive(Clone, Copy)]
pub(super) struct Facts<'a> {
    pub view: &'a View,
    pub observer: &'a Observer,
    pub notices: &'a BTreeMap<NodeId, Notice>,
    pub stops: &'a BTreeMap<NodeId, Stop>,
    pub shards: &'a dyn Shards,
}

impl<'a> Facts<'a> {
    /// The notice of a member's current incarnation.
    fn notice(self, member: &MemberStatus) -> Option<&'a Notice> {
        let notice = self.notices.get(&member.id)?;
        (notice.incarnation == member.incarnation).then_some(notice)
    }

    fn stop_ms(self, node: NodeId, incarnation: Incarnation) -> Option<u64> {
        let stop = self.stops.get(&node)?;
        (stop.incarnation == incarnation).then_some(stop.at_ms)
    }

    /// When an incarnation began to go out of service, if a node saw that.
    fn witnessed_ms(self, node: NodeId, incarnation: Incarnation) -> Option<u64> {
        let seen = self.observer.end_of(node, incarnation);
        self.stop_ms(node, incarnation)
            .or(seen.map(|seen| seen.started_ms))
    }

    /// Whether this node has restarted a moment ago, and no other node was there to report that.
    fn has_just_restarted(self, record: &Record) -> bool {
        let view = self.view;
        let known = record.head.members.get(&view.own);
        view.members.len() > 1
            && known.is_some_and(|it| view.has_ended(view.own, it.incarnation))
            && view.now_ms.abs_diff(self.observer.gap().to_ms) < RESTART_MS
    }

    fn alive(self) -> impl Iterator<Item = &'a MemberStatus> {
        self.view.members.iter().filter(|member| member.alive)
    }
}

/// The node that writes the record. It keeps that role until its incarnation ends, so its successor
/// has seen every change of membership that it has seen. The oldest incarnation has observed most.
pub(super) fn reporter(record: &Record, view: &View) -> Option<(NodeId, Incarnation)> {
    let current = record.head.reporter;
    current
        .filter(|(node, incarnation)| !view.has_ended(*node, *incarnation))
        .or_else(|| {
            let alive = view.members.iter().filter(|member| member.alive);
            let oldest = alive.min_by_key(|member| (member.incarnation, member.id))?;
            Some((oldest.id, oldest.incarnation))
        })
}

pub(super) fn advance(record: &Record, facts: Facts<'_>) -> (Record, Vec<Event>) {
    let view = facts.view;
    if facts.has_just_restarted(record) {
        return (record.clone(), Vec::new());
    }
    let mut report = Report {
        record: record.clone(),
        events: Vec::new(),
        facts,
    };
    if record.head.reporter.is_none() {
        report.record.head.majority_ms = view.now_ms;
        view.members.iter().for_each(|member| report.add(member));
    }
    report.record.head.reporter = reporter(record, view);
    for change in changes(record, facts) {
        match change {
            Change::Departure(node, known) => report.follow(node, known),
            Change::Arrival(member) => report.admit(member),
        }
    }
    report.check_majority();
    for id in report.record.failovers.keys().copied().collect::<Vec<_>>() {
        report.update(id);
    }
    (report.record, report.events)
}

enum Change<'a> {
    Departure(NodeId, &'a Member),
    Arrival(&'a MemberStatus),
}

/// What may have happened since the record was written, in the order in which it would have.
fn changes<'a>(record: &'a Record, facts: Facts<'a>) -> impl Iterator<Item = Change<'a>> {
    let departure_ms = |node: NodeId| {
        let known = record.head.members.get(&node)?;
        Some(facts.witnessed_ms(node, known.incarnation)? + EARLY_MS)
    };
    let mut all = Vec::new();
    for (node, known) in &record.head.members {
        all.push((departure_ms(*node), Change::Departure(*node, known)));
    }
    for member in &facts.view.members {
        let ready_ms = facts.notices.get(&member.id).map(|it| it.gap.to_ms);
        all.push((
            ready_ms.max(departure_ms(member.id)),
            Change::Arrival(member),
        ));
    }
    all.sort_by_key(|(at_ms, _)| *at_ms);
    all.into_iter().map(|(_, change)| change)
}

struct Report<'a> {
    record: Record,
    events: Vec<Event>,
    facts: Facts<'a>,
}

impl Report<'_> {
    /// Adds a member with its first incarnation. If that has ended, the next step reports it.
    fn add(&mut self, member: &MemberStatus) {
        let first = self.facts.view.first_incarnations.get(&member.id);
        let known = Member {
            name: member.name.clone(),
            incarnation: *first.unwrap_or(&member.incarnation),
            // The nodes' own files have the failovers of a release without the record.
            has_ended: first.is_none() && !member.alive,
            witnessed_ms: self.facts.view.now_ms,
            ..Member::default()
        };
        self.record.head.members.insert(member.id, known);
    }

    fn join(&mut self, member: &MemberStatus) {
        self.add(member);
        self.emit(Kind::Joined, member.id);
    }

    /// Reports a member that has joined, or is back with a new incarnation.
    fn admit(&mut self, member: &MemberStatus) {
        let view = self.facts.view;
        let first = view.first_incarnations.get(&member.id);
        // A new member may have served clients and ended before it stored a notice.
        if !self.record.head.members.contains_key(&member.id)
            && first.is_some_and(|first| view.has_ended(member.id, *first))
        {
            return self.join(member);
        }
        let Some(notice) = self.facts.notices.get(&member.id) else {
            return;
        };
        let votes = view.groups.iter().all(|it| it.voters.contains(&member.id));
        if member.alive
            && !(votes && member.connected)
            && view.now_ms.abs_diff(notice.gap.to_ms) < PROMOTION_MS
        {
            return;
        }
        match self.record.head.members.get_mut(&member.id) {
            None if notice.incarnation == member.incarnation => self.join(member),
            Some(known) if known.has_ended && notice.incarnation > known.incarnation => {
                known.incarnation = notice.incarnation;
                known.has_ended = false;
                self.bring_back(member.id);
            }
            Some(_) | None => {}
        }
    }

    /// Reports a member that has gone out of service, or has left.
    fn follow(&mut self, node: NodeId, known: &Member) {
        let view = self.facts.view;
        let stop_ms = self.facts.stop_ms(node, known.incarnation);
        let is_early = stop_ms.is_some_and(|ms| view.now_ms.abs_diff(ms) < NOTICE_MS);
        match view.member(node) {
            _ if known.has_ended => {}
            Some(member) if is_early || !view.has_ended(node, known.incarnation) => {
                self.follow_running(member, known);
            }
            _ => self.end_incarnation(node, known),
        }
        if view.member(node).is_none() {
            self.remove(node);
        }
    }

    /// Follows the drains of a running member, and the beginning of its stop.
    fn follow_running(&mut self, member: &MemberStatus, known: &Member) {
        let stop_ms = self.facts.stop_ms(member.id, known.incarnation);
        let drain_ms = self.facts.notice(member).map(|it| it.draining_since_ms);
        match (known.out, stop_ms, drain_ms) {
            (None, _, Some(Some(since_ms))) => {
                self.take_out(member.id, Cause::Drained, since_ms, true);
                self.emit(Kind::Drained, member.id);
            }
            (None, Some(at_ms), _) => self.take_out(member.id, Cause::Stopped, at_ms, true),
            (Some(_), None, Some(None)) => self.bring_back(member.id),
            _ => {}
        }
    }

    fn end_incarnation(&mut self, node: NodeId, known: &Member) {
        let Facts { view, observer, .. } = self.facts;
        let stop_ms = self.facts.stop_ms(node, known.incarnation);
        let seen = observer.end_of(node, known.incarnation);
        let witnessed_ms = self.facts.witnessed_ms(node, known.incarnation);
        let successor = view.member(node).filter(|it| it.alive || it.connected);
        let notice = self
            .facts
            .notices
            .get(&node)
            .filter(|it| it.incarnation > known.incarnation);
        if witnessed_ms.is_none() && successor.is_some() && notice.is_none() {
            // Only the node itself can say how it ended, once it is ready.
            return;
        }
        // A node cannot store its stop without a majority, but its peers see it drain.
        let seemed_planned = seen.is_some_and(|it| it.cause == Cause::Stopped && it.majority_lost);
        let (cause, kind) = if stop_ms.is_some() || (seemed_planned && known.out.is_none()) {
            (Cause::Stopped, Kind::Stopped)
        } else {
            (Cause::Lost, Kind::Lost)
        };
        let started_ms = witnessed_ms
            .or_else(|| notice?.gap.from_ms)
            .or_else(|| self.own_recent_gap_ms())
            .unwrap_or_else(|| self.first_recent_cut_off_ms(node, known.incarnation));
        self.take_out(node, cause, started_ms, witnessed_ms.is_some());
        if let Some(failover) = self.failover_of(node) {
            if witnessed_ms.is_none() && failover.started_ms == started_ms {
                failover.unseen_start = Some(if notice.is_some_and(|it| it.lacked_majority) {
                    super::UnseenStart::MajorityLost
                } else {
                    super::UnseenStart::Estimated
                });
            }
            failover.dead_ms = seen.map_or(Some(view.now_ms), |seen| seen.dead_ms);
            failover.majority_lost |= seen.is_some_and(|seen| seen.majority_lost);
        }
        if let Some(known) = self.record.head.members.get_mut(&node) {
            known.has_ended = true;
        }
        if cause == Cause::Lost || view.member(node).is_some() {
            self.emit(kind, node);
        }
    }

    /// When this node went down, if it has just returned. A node whose end it has not seen probably
    /// went down with it.
    fn own_recent_gap_ms(&self) -> Option<u64> {
        let view = self.facts.view;
        let gap = self.facts.notice(view.member(view.own)?)?.gap;
        gap.from_ms
            .filter(|_| view.now_ms < gap.to_ms + ALL_DOWN_MS)
    }

    /// The best start for a failover that no node saw begin.
    fn first_recent_cut_off_ms(&self, node: NodeId, incarnation: Incarnation) -> u64 {
        let now_ms = self.facts.view.now_ms;
        let cut_offs = self.facts.shards.cut_offs(node, incarnation);
        let times = cut_offs.iter().map(|it| it.first_ms);
        times
            .filter(|at_ms| at_ms + PATIENCE_MS > now_ms)
            .fold(now_ms, u64::min)
    }

    /// Begins a failover. A drained node has one, whose cause changes unless it has ended.
    fn take_out(&mut self, node: NodeId, cause: Cause, started_ms: u64, is_witnessed: bool) {
        let Record { head, failovers } = &mut self.record;
        let Some(known) = head.members.get_mut(&node) else {
            return;
        };
        let id = known.out.map_or(head.last_failover + 1, |(id, _)| id);
        if known.out.replace((id, cause)).is_none() {
            head.last_failover = id;
            let failover = Failover {
                id,
                name: known.name.clone(),
                started_ms,
                ..self.facts.view.new_failover(node, known.incarnation)
            };
            failovers.insert(id, failover);
            failovers.retain(|older, _| older + FAILOVERS_MAX > id);
        }
        if let Some(failover) = failovers.get_mut(&id).filter(|it| it.ended_ms.is_none()) {
            failover.cause = cause;
        }
        if is_witnessed {
            known.witnessed_ms = started_ms;
        }
    }

    fn bring_back(&mut self, node: NodeId) {
        let now_ms = self.facts.view.now_ms;
        if let Some(failover) = self.failover_of(node) {
            failover.returned_ms = Some(now_ms);
        }
        self.emit(Kind::Back, node);
        if let Some(known) = self.record.head.members.get_mut(&node) {
            known.out = None;
        }
    }

    fn remove(&mut self, node: NodeId) {
        let now_ms = self.facts.view.now_ms;
        if let Some(failover) = self.failover_of(node) {
            failover.removed_ms = Some(now_ms);
        }
        self.emit(Kind::Left, node);
        self.record.head.members.remove(&node);
    }

    /// Reports an outage if there was a time at which none of the live members had a majority.
    fn check_majority(&mut self) {
        let Some((from_ms, to_ms, is_dated)) = self.common_gap() else {
            return;
        };
        let view = self.facts.view;
        self.record.head.majority_ms = view.now_ms;
        let mut last_out = None;
        for failover in self.record.failovers.values_mut() {
            let over_ms = failover.returned_ms.or(failover.removed_ms);
            if over_ms.is_none_or(|ms| ms >= to_ms) {
                failover.majority_lost = true;
                last_out = last_out.max(Some((failover.started_ms, failover.id)));
            }
        }
        let kind = Kind::MajorityRestored {
            outage_ms: is_dated.then_some(to_ms - from_ms),
        };
        match last_out.and_then(|(_, id)| self.record.failovers.get(&id)) {
            Some(last) => self.push(kind, last.name.clone(), Some((last.id, last.cause))),
            None => self.push(kind, view.name_of(view.own), None),
        }
    }

    /// The overlap of the live members' gaps unless it has been reported, and whether any of them
    /// knows when its gap began.
    fn common_gap(&self) -> Option<(u64, u64, bool)> {
        let head = &self.record.head;
        let (mut from_ms, mut to_ms, mut is_dated) = (0, u64::MAX, false);
        let mut last_ms = 0;
        for member in self.facts.alive() {
            let gap = self.facts.notice(member)?.gap;
            let known = head.members.get(&member.id)?;
            // The first start of a node is no outage.
            let mut failovers = self.record.failovers.values();
            if gap.from_ms.is_none() && !failovers.any(|it| it.node == member.id) {
                return None;
            }
            last_ms = last_ms.max(gap.to_ms);
            from_ms = from_ms.max(gap.from_ms.unwrap_or(0).max(known.witnessed_ms));
            to_ms = to_ms.min(gap.to_ms);
            is_dated |= gap.from_ms.is_some();
        }
        // Old gaps come to overlap when the nodes that had a majority at the time are removed.
        let is_recent = self.facts.view.now_ms < last_ms + PATIENCE_MS;
        (is_recent && self.facts.alive().count() > 1 && from_ms.max(head.majority_ms) < to_ms)
            .then_some((from_ms, to_ms, is_dated))
    }

    /// Adds what has happened since to a recent failover.
    fn update(&mut self, id: u64) {
        let Facts { view, observer, .. } = self.facts;
        let is_within = |at_ms: Option<u64>, ms| at_ms.is_some_and(|at| view.now_ms < at + ms);
        let Some(failover) = self.record.failovers.get(&id) else {
            return;
        };
        let is_going_on = failover.ended_ms.is_none();
        let is_awaiting = failover.clients.back < failover.clients.cut_off
            && is_within(failover.ended_ms, FOLLOW_MS);
        let clients = (is_going_on || is_awaiting).then(|| self.clients_of(failover));
        let mut later = self.record.failovers.range(id + 1..);
        let has_elections = (is_going_on || is_within(failover.returned_ms, REBALANCE_MS))
            && !later.any(|(_, it)| failover.returned_ms.is_some_and(|ms| it.started_ms >= ms));
        let Some(failover) = self.record.failovers.get_mut(&id) else {
            return;
        };
        if let Some(clients) = clients.filter(|it| it.is_after(&failover.clients)) {
            failover.clients = clients;
        }
        if has_elections {
            observer.add_leadership(failover);
        }
        if is_going_on && try_end(failover, self.facts) {
            let (name, out) = (failover.name.clone(), Some((id, failover.cause)));
            let kind = Kind::FailoverEnded((&*failover).into());
            self.push(kind, name, out);
        }
    }

    fn clients_of(&self, failover: &Failover) -> Clients {
        let Facts { view, shards, .. } = self.facts;
        let mut cut_offs = shards.cut_offs(failover.node, failover.incarnation);
        cut_offs.retain(|it| self.record.failover_of(it) == Some(failover.id));
        Clients::of(&cut_offs, |node| view.name_of(node))
    }

    /// The failover that keeps a node out of service.
    fn failover_of(&mut self, node: NodeId) -> Option<&mut Failover> {
        let (id, _) = self.record.head.members.get(&node)?.out?;
        self.record.failovers.get_mut(&id)
    }

    fn emit(&mut self, kind: Kind, node: NodeId) {
        if let Some(known) = self.record.head.members.get(&node) {
            self.push(kind, known.name.clone(), known.out);
        }
    }

    fn push(&mut self, kind: Kind, node: String, failover: Option<(u64, Cause)>) {
        let view = self.facts.view;
        let wall_ms = view.now_ms.saturating_add_signed(-view.skew_ms);
        // A watcher that is restored from another cluster's backup has seen that cluster's numbers,
        // including those after the backup. They are all below the current time.
        self.record.head.last_event = match self.record.head.last_event {
            0 => wall_ms.max(1),
            last => last + 1,
        };
        self.events.push(Event {
            sequence: self.record.head.last_event,
            kind,
            node,
            failover,
            wall_ms,
            tolerated_failures: self.tolerated_failures(),
        });
    }

    /// By the events so far. The link to a node that has stopped may still be up.
    fn tolerated_failures(&self) -> usize {
        let view = self.facts.view;
        let is_up = |node: &&NodeId| {
            let known = self.record.head.members.get(*node);
            known.is_some_and(|it| !it.has_ended)
                && view.member(**node).is_some_and(|it| it.connected)
        };
        let margin = |GroupStatus { voters, .. }: &GroupStatus| {
            let up = voters.iter().filter(is_up).count();
            up.saturating_sub(voters.len() / 2 + 1)
        };
        view.groups.iter().map(margin).min().unwrap_or(0)
    }
}

/// Collects the drops of a failover, and ends it if nothing more is expected.
fn try_end(failover: &mut Failover, facts: Facts<'_>) -> bool {
    let now_ms = facts.view.now_ms;
    for (node, notice) in facts.notices {
        if let Some(count) = notice.dropped.get(&failover.id).filter(|it| **it > 0) {
            failover.dropped.insert(*node, *count);
        }
        if let Some(reasons) = notice.drop_reasons.get(&failover.id) {
            failover.drop_reasons.insert(*node, reasons.clone());
        }
    }
    let is_empty = || {
        !facts
            .shards
            .has_clients(failover.node, failover.incarnation)
    };
    let is_emptied = match (failover.dead_ms, failover.cause) {
        (Some(_), _) => is_empty(),
        (None, Cause::Drained) => failover.returned_ms.is_some() || is_empty(),
        (None, Cause::Lost | Cause::Stopped) => false,
    };
    if !is_emptied {
        return false;
    }
    let emptied_ms = *failover.emptied_ms.get_or_insert(now_ms);
    let clients = &failover.clients;
    let quiet_ms = now_ms.abs_diff(emptied_ms.max(clients.last_back_ms.unwrap_or(0)));
    let has_all_drops = facts.alive().all(|member| {
        let notice = facts.notice(member);
        notice.is_some_and(|it| it.dropped.contains_key(&failover.id))
    });
    let is_complete = clients.back >= clients.cut_off && has_all_drops;
    let has_ended = quiet_ms >= if is_complete { SETTLE_MS } else { PATIENCE_MS };
    failover.ended_ms = has_ended.then_some(now_ms);
    has_ended
}

#[cfg(test)]
#[path = "report_test.rs"]
mod tests;
