//! Groups of subscribers to a store. The members share one position, and claim events from it.
//!
//! A claim lasts until its member confirms it. If the member leaves or its node dies first, another
//! member gets the events. A group ends with its last member. From cluster version 7 on,
//! subscribers use `durable_group` instead.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::apply::Applied;
use super::command::{ChannelOutcome, ChannelRefusal, HolderId, Start};
use super::message::Traffic;
use super::table::{Channel, Edit};

/// The members of all groups of one channel.
pub const MEMBERS_MAX: usize = 1024;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Group {
    /// The first sequence that was never claimed.
    next_sequence: u64,
    /// Each member's unconfirmed claim.
    members: BTreeMap<HolderId, Option<Range<u64>>>,
    /// The unconfirmed claims of former members.
    returned: VecDeque<Range<u64>>,
    last_served: Option<HolderId>,
}

/// Whether a member of a group should claim events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupTurn {
    NotMember,
    /// There are no events to claim.
    Idle,
    /// There are only a few events, and another member is next.
    Other,
    Own,
}

impl GroupTurn {
    /// The turn of one of `members` while this many new events wait.
    pub(super) fn of(events: u64, members: usize, is_next: bool) -> Self {
        if events == 0 {
            Self::Idle
        } else if events >= members as u64 || is_next {
            Self::Own
        } else {
            Self::Other
        }
    }
}

impl Group {
    /// The first sequence that was never claimed, and the unconfirmed claims.
    pub(super) fn into_position(self) -> (u64, Vec<Range<u64>>) {
        (
            self.next_sequence,
            self.members
                .into_values()
                .flatten()
                .chain(self.returned)
                .collect(),
        )
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    fn remove(&mut self, member: HolderId) {
        self.returned.extend(self.members.remove(&member).flatten());
    }

    #[cfg(test)]
    fn next_member(&self) -> Option<HolderId> {
        use std::ops::Bound;

        let after = self.last_served.map_or(Bound::Unbounded, Bound::Excluded);
        self.members
            .range((after, Bound::Unbounded))
            .chain(&self.members)
            .next()
            .map(|(member, _)| *member)
    }
}

impl Edit<'_> {
    pub(super) fn join(&mut self, name: &ByteString, member: HolderId, start: Start) -> Applied {
        if self.head.groups.values().map(Group::len).sum::<usize>() >= MEMBERS_MAX {
            return Err(ChannelRefusal::TooManyMembers);
        }
        let next_sequence = self.log.position(self.head, start, self.now_ms);
        let group = self
            .head
            .groups
            .entry(name.clone())
            .or_insert_with(|| Group {
                next_sequence,
                ..Group::default()
            });
        group.members.entry(member).or_default();
        self.register(member);
        self.count(Traffic::default());
        Ok(ChannelOutcome::Done)
    }

    pub(super) fn claim(
        &mut self,
        name: &ByteString,
        member: HolderId,
        done: Option<u64>,
        wants_more: bool,
    ) -> Applied {
        let (name, mut group) = self
            .head
            .groups
            .remove_entry(name)
            .ok_or(ChannelRefusal::UnknownHolder)?;
        let claimed = group.members.get(&member).cloned().map(|claim| {
            let kept = claim.filter(|claim| Some(claim.start) != done);
            let claim = if kept.is_none() && wants_more {
                self.next_claim(&mut group, member)
            } else {
                kept
            };
            group.members.insert(member, claim.clone());
            claim.unwrap_or_default()
        });
        self.head.groups.insert(name, group);
        Ok(ChannelOutcome::Claimed {
            channel: self.id,
            sequences: claimed.ok_or(ChannelRefusal::UnknownHolder)?,
        })
    }

    /// A returned claim, or else an equal share of the new events, up to one page.
    fn next_claim(&self, group: &mut Group, member: HolderId) -> Option<Range<u64>> {
        if let Some(returned) = group.returned.pop_front() {
            return Some(returned);
        }
        let start = group.next_sequence.max(self.head.first_sequence);
        let share = self
            .head
            .next_sequence
            .saturating_sub(start)
            .div_ceil(group.len().max(1) as u64);
        let page = self.log.page(self.head, start..start + share);
        group.next_sequence = page.end;
        if page.is_empty() {
            return None;
        }
        group.last_served = Some(member);
        Some(page)
    }

    pub(super) fn leave(&mut self, name: &ByteString, member: HolderId) {
        let Some(group) = self.head.groups.get_mut(name) else {
            return;
        };
        group.remove(member);
        if group.members.is_empty() {
            self.head.groups.remove(name);
        }
    }

    pub(super) fn remove_members(&mut self, has_ended: impl Fn(HolderId) -> bool) {
        self.head.groups.retain(|_, group| {
            let ended: Vec<HolderId> = group
                .members
                .keys()
                .copied()
                .filter(|member| has_ended(*member))
                .collect();
            ended.into_iter().for_each(|member| group.remove(member));
            !group.members.is_empty()
        });
    }
}

impl Channel {
    #[cfg(test)]
    pub(crate) fn group_turn(&self, group: &str, member: HolderId, done: Option<u64>) -> GroupTurn {
        let Some(group) = self.head.groups.get(group) else {
            return GroupTurn::NotMember;
        };
        let Some(claim) = group.members.get(&member) else {
            return GroupTurn::NotMember;
        };
        let events = self
            .head
            .next_sequence
            .saturating_sub(group.next_sequence.max(self.head.first_sequence));
        if claim
            .as_ref()
            .is_some_and(|claim| Some(claim.start) != done)
            || !group.returned.is_empty()
        {
            return GroupTurn::Own;
        }
        GroupTurn::of(events, group.len(), group.next_member() == Some(member))
    }
}
