//! Durable groups of subscribers to a store. The members claim events from one position, which
//! outlives them.
//!
//! A gRPC client acknowledges nothing, and discards its buffers when its stream ends. So a claim
//! stays unconfirmed long after it was sent, and is delivered again if its member leaves or loses
//! its node. The SDKs then subscribe again at the sequence after the last one that they saw. The
//! group waits a moment for that, because it confirms everything that the member got up to that
//! event.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::apply::Applied;
use super::command::{ChannelOutcome, ChannelRefusal, HolderId, Start};
use super::group::{Group, GroupTurn, MEMBERS_MAX};
use super::message::Traffic;
use super::table::{Channel, Edit};
use super::unconfirmed::{Returned, Unconfirmed};
use crate::fault_injection::{ChannelFault, is_channel_fault};
use crate::replica::records::ChannelRecord;

/// The groups of one channel. A further one replaces the one that has been without members longest.
/// Changing it needs a new cluster version, as does `RESUME_WAIT_MS`.
pub const GROUPS_MAX: usize = 1024;

/// How long a former member's events wait for its client, before the other members get them.
pub(super) const RESUME_WAIT_MS: u64 = 5_000;

/// The durable groups of one channel.
#[derive(Debug, Default)]
pub(crate) struct DurableGroups {
    pub by_name: BTreeMap<ByteString, DurableGroup>,
    /// The earliest `DurableGroup::due_ms`.
    pub due_ms: Option<u64>,
}

/// The record of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DurableGroup {
    /// The first sequence that was never claimed.
    next_sequence: u64,
    /// The sequence that the first member asked for. Members that ask for it too are not resuming.
    began_at: Option<u64>,
    members: BTreeMap<HolderId, Member>,
    /// Former members with unconfirmed events, and when each left.
    former: Vec<(u64, Member)>,
    returned: Returned,
    last_served: Option<HolderId>,
    /// When a member last left.
    left_at_ms: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Member {
    /// The hash of its client id, inverted if other members share that id. 0 if it cannot resume.
    owner: u64,
    /// The sequence that it asked for.
    joined_at: Option<u64>,
    /// Other members may have seen its events before this sequence.
    returned_end: u64,
    claims: u64,
    last_claim: Range<u64>,
    unconfirmed: Unconfirmed,
}

impl DurableGroups {
    pub(super) fn members(&self) -> usize {
        self.by_name.values().map(|group| group.members.len()).sum()
    }

    pub(super) fn reschedule(&mut self) {
        self.due_ms = self.by_name.values().filter_map(DurableGroup::due_ms).min();
    }
}

impl DurableGroup {
    /// The first sequence that may have to be delivered.
    pub(crate) fn first_unconfirmed(&self) -> u64 {
        self.held()
            .chain(self.returned.first())
            .map(|range| range.start)
            .fold(self.next_sequence, u64::min)
    }

    fn held(&self) -> impl Iterator<Item = Range<u64>> + '_ {
        let former = self.former.iter().map(|(_, member)| member);
        self.members
            .values()
            .chain(former)
            .flat_map(|member| member.unconfirmed.ranges())
    }

    /// When the members get the events of a former member.
    fn due_ms(&self) -> Option<u64> {
        self.former
            .first()
            .filter(|_| !self.members.is_empty())
            .map(|(left_ms, _)| left_ms.saturating_add(RESUME_WAIT_MS))
    }

    fn remove(&mut self, id: HolderId, now_ms: u64) {
        let Some(member) = self.members.remove(&id) else {
            return;
        };
        self.left_at_ms = now_ms;
        if member.unconfirmed.is_empty() || is_channel_fault(ChannelFault::SentEventsForgotten) {
            return;
        }
        if member.owner == 0 {
            self.returned.add(member.unconfirmed.ranges());
        } else {
            self.former.push((now_ms, member));
        }
    }

    /// Returns the events of the members that left at or before this time.
    fn release(&mut self, left_by_ms: u64) {
        let count = self
            .former
            .partition_point(|(left_ms, _)| *left_ms <= left_by_ms);
        let released: Vec<(u64, Member)> = self.former.drain(..count).collect();
        self.returned.add(
            released
                .iter()
                .flat_map(|(_, member)| member.unconfirmed.ranges()),
        );
    }

    fn add(&mut self, id: HolderId, mut owner: u64, sequence: Option<u64>) {
        let resumes_at = sequence.filter(|_| sequence != self.began_at);
        if !resumes_at.is_some_and(|sequence| self.resume(owner, sequence)) {
            // Clients that share an id cannot be told apart, so none of them confirms by resuming.
            let shared = !owner;
            if owner != 0
                && self
                    .members
                    .values()
                    .any(|other| other.owner == owner || other.owner == shared)
            {
                self.members
                    .values_mut()
                    .filter(|other| other.owner == owner)
                    .for_each(|other| other.owner = shared);
                owner = shared;
            }
            self.release(u64::MAX);
            if let Some(sequence) = resumes_at {
                let held = self
                    .members
                    .values()
                    .flat_map(|member| member.unconfirmed.exact_ranges())
                    .collect();
                self.returned.add_except(sequence..self.next_sequence, held);
            }
        }
        self.members.insert(
            id,
            Member {
                owner,
                joined_at: sequence,
                ..Member::default()
            },
        );
    }

    /// Ends the earlier membership of a client that has seen the event before `sequence`, and
    /// returns what it got after that event. False if the group cannot identify that membership.
    fn resume(&mut self, owner: u64, sequence: u64) -> bool {
        // A client that asks for the same sequence again has seen nothing in between.
        let confirms = |member: &mut Member| {
            let is_same = owner != 0 && member.owner == owner && member.joined_at != Some(sequence);
            is_same
                && member
                    .unconfirmed
                    .confirm_through(sequence.saturating_sub(1))
        };
        let earlier = if let Some(at) = self
            .former
            .iter_mut()
            .position(|(_, member)| confirms(member))
        {
            Some(self.former.remove(at).1)
        } else {
            // The client may notice the failure before the cluster does.
            let mut live = self
                .members
                .iter_mut()
                .filter(|(_, member)| sequence > member.returned_end);
            let id = live.find_map(|(id, member)| confirms(member).then_some(*id));
            id.and_then(|id| self.members.remove(&id))
        };
        earlier
            .map(|member| self.returned.add(member.unconfirmed.ranges()))
            .is_some()
    }

    fn next_member(&self) -> Option<HolderId> {
        let after = self.last_served.map_or(Bound::Unbounded, Bound::Excluded);
        self.members
            .range((after, Bound::Unbounded))
            .chain(&self.members)
            .next()
            .map(|(member, _)| *member)
    }
}

impl Edit<'_> {
    pub(super) fn join_durable(
        &mut self,
        name: &ByteString,
        member: HolderId,
        owner: u64,
        start: Start,
    ) -> Applied {
        if self.groups.members() >= MEMBERS_MAX {
            return Err(ChannelRefusal::TooManyMembers);
        }
        let sequence = if let Start::Sequence(sequence) = start {
            Some(sequence)
        } else {
            None
        };
        let outcome = self.ensure_group(name, start, sequence)?;
        self.change_group(name, |group| {
            if !group.members.contains_key(&member) {
                group.add(member, owner, sequence);
            }
        });
        self.register(member);
        self.count(Traffic::default());
        Ok(outcome)
    }

    pub(super) fn restore_group(&mut self, name: &ByteString, sequence: u64) -> Applied {
        if self.groups.by_name.contains_key(name) || self.head.groups.contains_key(name) {
            return Ok(ChannelOutcome::Done);
        }
        if self.groups.by_name.len() >= GROUPS_MAX {
            return Err(ChannelRefusal::TooManyMembers);
        }
        self.ensure_group(name, Start::Sequence(sequence), None)
    }

    /// Creates a group unless it exists. It continues a group of cluster version 6, whose members
    /// join again.
    fn ensure_group(&mut self, name: &ByteString, start: Start, began_at: Option<u64>) -> Applied {
        let mut outcome = ChannelOutcome::Done;
        if !self.groups.by_name.contains_key(name) && self.groups.by_name.len() >= GROUPS_MAX {
            let unused = self
                .groups
                .by_name
                .iter()
                .filter(|(_, group)| group.members.is_empty());
            let oldest = unused
                .min_by_key(|(_, group)| group.left_at_ms)
                .ok_or(ChannelRefusal::TooManyMembers)?
                .0
                .clone();
            self.groups.by_name.remove(&oldest);
            self.dirty
                .gone(ChannelRecord::Group(self.id, oldest).into());
            outcome = ChannelOutcome::Purged {
                messages: 0,
                rest_before: None,
            };
        }
        let fresh = match self.head.groups.remove(name).map(Group::into_position) {
            Some((next_sequence, unconfirmed)) => {
                let mut returned = Returned::default();
                returned.add(unconfirmed);
                DurableGroup {
                    next_sequence,
                    returned,
                    ..DurableGroup::default()
                }
            }
            None => {
                let next_sequence = self.log.position(self.head, start, self.now_ms);
                DurableGroup {
                    next_sequence,
                    began_at,
                    ..DurableGroup::default()
                }
            }
        };
        self.groups
            .by_name
            .entry(name.clone())
            .or_insert(DurableGroup {
                left_at_ms: self.now_ms,
                ..fresh
            });
        self.dirty
            .mark(ChannelRecord::Group(self.id, name.clone()).into());
        Ok(outcome)
    }

    pub(super) fn claim_durable(
        &mut self,
        name: &ByteString,
        id: HolderId,
        received: u64,
        confirmed: u64,
        max: u32,
    ) -> Applied {
        let group = self
            .groups
            .by_name
            .get_mut(name)
            .ok_or(ChannelRefusal::UnknownHolder)?;
        let members = group.members.len() as u64;
        let member = group
            .members
            .get_mut(&id)
            .ok_or(ChannelRefusal::UnknownHolder)?;
        self.dirty
            .mark(ChannelRecord::Group(self.id, name.clone()).into());
        member.unconfirmed.confirm(confirmed.min(received));
        if member.claims > received {
            return Ok(ChannelOutcome::Claimed {
                channel: self.id,
                sequences: member.last_claim.clone(),
            });
        }
        group.returned.remove_below(self.head.first_sequence);
        let returned = group.returned.first();
        let waiting = returned
            .clone()
            .unwrap_or(group.next_sequence.max(self.head.first_sequence)..self.head.next_sequence);
        let share = waiting
            .end
            .saturating_sub(waiting.start)
            .div_ceil(members)
            .min(max.into());
        let page = self
            .log
            .page(self.head, waiting.start..waiting.start + share);
        if !page.is_empty() {
            if returned.is_some() {
                group.returned.remove_below(page.end);
                member.returned_end = member.returned_end.max(page.end);
            } else {
                group.next_sequence = page.end;
            }
            member.unconfirmed.push(member.claims, page.clone());
            member.claims += 1;
            member.last_claim = page.clone();
            group.last_served = Some(id);
        }
        Ok(ChannelOutcome::Claimed {
            channel: self.id,
            sequences: page,
        })
    }

    pub(super) fn leave_durable(&mut self, name: &ByteString, member: HolderId) {
        let now_ms = self.now_ms;
        self.change_group(name, |group| group.remove(member, now_ms));
    }

    pub(super) fn remove_durable_members(&mut self, has_ended: impl Fn(HolderId) -> bool) {
        for (name, group) in &mut self.groups.by_name {
            for member in group
                .members
                .keys()
                .copied()
                .filter(|member| has_ended(*member))
                .collect::<Vec<_>>()
            {
                group.remove(member, self.now_ms);
                self.dirty
                    .mark(ChannelRecord::Group(self.id, name.clone()).into());
            }
        }
        self.groups.reschedule();
    }

    /// Gives the members the events of former members whose clients did not resume in time.
    pub(super) fn release_former_members(&mut self) {
        for (name, group) in &mut self.groups.by_name {
            if group.due_ms().is_some_and(|due_ms| due_ms <= self.now_ms) {
                group.release(self.now_ms.saturating_sub(RESUME_WAIT_MS));
                self.dirty
                    .mark(ChannelRecord::Group(self.id, name.clone()).into());
            }
        }
        self.groups.reschedule();
    }

    pub(super) fn delete_groups(&mut self) {
        for name in std::mem::take(self.groups).by_name.into_keys() {
            self.dirty.gone(ChannelRecord::Group(self.id, name).into());
        }
    }

    fn change_group(&mut self, name: &ByteString, change: impl FnOnce(&mut DurableGroup)) {
        let Some(group) = self.groups.by_name.get_mut(name) else {
            return;
        };
        change(group);
        self.dirty
            .mark(ChannelRecord::Group(self.id, name.clone()).into());
        self.groups.reschedule();
    }
}

impl Channel {
    pub(crate) fn durable_turn(&self, group: &str, member: HolderId, received: u64) -> GroupTurn {
        let Some(group) = self.groups.by_name.get(group) else {
            return GroupTurn::NotMember;
        };
        let Some(Member { claims, .. }) = group.members.get(&member) else {
            return GroupTurn::NotMember;
        };
        let events = self
            .head
            .next_sequence
            .saturating_sub(group.next_sequence.max(self.head.first_sequence));
        if *claims > received || group.returned.first().is_some() {
            return GroupTurn::Own;
        }
        GroupTurn::of(
            events,
            group.members.len(),
            group.next_member() == Some(member),
        )
    }
}
