//! A consistent cut through all shards, and the messages that are between shards at that moment.
//!
//! Local replicas lag by different amounts. They form a consistent cut if each shard's position in
//! each outbox lies between that outbox's trimmed and last event. Then an event is either before
//! the position, and in the receiving shard's queues, or after it, and still in the outbox.

use std::sync::Arc;

use crate::replica::channel::ChannelKey;
use crate::replica::ids::{PartKey, ShardId};
use crate::replica::outbox::OutboxEvent;
use crate::replica::records::Position;
use crate::replica::state::State;

/// What a backup needs from the shards' memory, taken while none of them applies an entry.
#[derive(Debug)]
pub struct Cut {
    outboxes: Vec<Outbox>,
    /// Messages of shared subscriptions in the queues of members whose sessions are not persistent.
    returned: Vec<OutboxEvent>,
    /// For each shard, the shift from its time to the wall clock.
    to_wall_ms: Vec<i64>,
    transfers: Vec<Transfers>,
}

/// A shard's progress with the messages that move between KubeMQ queues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transfers {
    /// The number of the shard's newest transfer.
    last: u64,
    /// The shard no longer holds the messages of the transfers up to this number.
    removed: u64,
    /// The last transfer that it has accepted from each shard.
    accepted: Vec<u64>,
}

impl Transfers {
    pub fn of(state: &State, shards: u16) -> Self {
        let last = state.last_transfer();
        let accepted = (0..shards)
            .map(|source| state.accepted_transfers(ShardId(source)))
            .collect();
        Self {
            last,
            removed: state.first_transfer().map_or(last, |first| first - 1),
            accepted,
        }
    }

    fn accepted_from(&self, source: usize) -> u64 {
        self.accepted.get(source).copied().unwrap_or(0)
    }
}

#[derive(Debug)]
struct Outbox {
    events: Vec<(Position, Arc<OutboxEvent>)>,
    /// The position of each shard.
    taken: Vec<Position>,
    /// `State::partly_taken` of each shard.
    partly_taken: Vec<Option<(Position, PartKey)>>,
}

/// An event that some shard has not consumed.
#[derive(Debug, Clone, Copy)]
pub struct InTransit<'a> {
    pub event: &'a OutboxEvent,
    position: Position,
    taken: &'a [Position],
    partly_taken: &'a [Option<(Position, PartKey)>],
}

impl InTransit<'_> {
    /// Whether the shard has yet to consume the event.
    pub fn is_due_in(&self, shard: ShardId) -> bool {
        self.taken
            .get(usize::from(shard.0))
            .is_none_or(|taken| *taken < self.position)
    }

    /// Whether the shard has yet to queue it for a client id or a full shared subscription.
    pub fn is_due_for(&self, shard: ShardId, name: &str) -> bool {
        let part = self
            .partly_taken
            .get(usize::from(shard.0))
            .copied()
            .flatten();
        self.is_due_in(shard)
            && part.is_none_or(|(at, next)| at != self.position || PartKey::of(name) >= next)
    }
}

impl Cut {
    /// Returns `None` if the states, given in shard order, are not a consistent cut, or if a QoS 2
    /// message of an offline client has yet to reach its channel.
    pub fn of(states: &[&State]) -> Option<Self> {
        let mut outboxes = Vec::new();
        for source in states {
            if source.incomplete_events().len() > 0 {
                return None;
            }
            let (last, trimmed) = source.outbox_bounds();
            let taken: Vec<Position> = states
                .iter()
                .map(|state| state.taken(source.shard))
                .collect();
            if taken
                .iter()
                .any(|position| !(trimmed..=last).contains(position))
            {
                return None;
            }
            let slowest = taken.iter().min().copied().unwrap_or_default();
            outboxes.push(Outbox {
                events: source.outbox_after(slowest, usize::MAX),
                taken,
                partly_taken: (states.iter().map(|it| it.partly_taken(source.shard))).collect(),
            });
        }
        let shards = u16::try_from(states.len()).ok()?;
        let transfers: Vec<_> = states
            .iter()
            .map(|state| Transfers::of(state, shards))
            .collect();
        if transfers.iter().any(|target| {
            target
                .accepted
                .iter()
                .zip(&transfers)
                .any(|(accepted, source)| *accepted > source.last)
        }) {
            return None;
        }
        let returned = states
            .iter()
            .flat_map(|state| state.assigned_to_transient())
            .collect();
        let cut = Self {
            outboxes,
            returned,
            to_wall_ms: states.iter().map(|state| state.to_local_ms()).collect(),
            transfers,
        };
        // A backup has an offline client's Packet Identifiers, but no staged messages. After a
        // restore, the resend of such a message would be acknowledged and not stored.
        let is_stored = |state: &&State| {
            state
                .staged_by_offline_clients()
                .iter()
                .all(|staged| cut.has_accepted(state.shard, staged))
        };
        let is_complete = states.iter().all(is_stored);
        is_complete.then_some(cut)
    }

    /// Whether a moving message may have left its source shard without being in its target. The
    /// source does not remember the target, so this compares the cut with replicas that were read
    /// `before` catching up ahead of it, and `after` catching up again.
    pub fn may_lack_transfer(&self, before: &[Transfers], after: &[Transfers]) -> bool {
        let sources = self.transfers.iter().zip(before).enumerate();
        sources
            .filter(|(_, (now, before))| now.removed > before.removed)
            .any(|(source, (now, _))| {
                let mut targets =
                    self.transfers.iter().zip(after).map(|(now, after)| {
                        (now.accepted_from(source), after.accepted_from(source))
                    });
                targets.any(|(accepted, accepted_after)| {
                    accepted < now.removed && accepted < accepted_after
                })
            })
    }

    /// Whether a queue already has the message of a transfer from `source`.
    pub(super) fn has_accepted(
        &self,
        source: ShardId,
        (target, number): &(ChannelKey, u64),
    ) -> bool {
        let target = target.shard(u16::try_from(self.transfers.len()).unwrap_or(u16::MAX));
        self.transfers
            .get(usize::from(target.0))
            .is_some_and(|target| target.accepted_from(usize::from(source.0)) >= *number)
    }

    /// The events between shards, in the order of each outbox.
    pub fn in_transit(&self) -> impl Iterator<Item = InTransit<'_>> {
        let returned = self.returned.iter().map(|event| InTransit {
            event,
            position: Position::default(),
            taken: &[],
            partly_taken: &[],
        });
        returned.chain(self.outboxes.iter().flat_map(|outbox| {
            outbox.events.iter().map(|(position, event)| InTransit {
                event,
                position: *position,
                taken: &outbox.taken,
                partly_taken: &outbox.partly_taken,
            })
        }))
    }

    pub fn to_wall_ms(&self, shard: ShardId) -> i64 {
        self.to_wall_ms
            .get(usize::from(shard.0))
            .copied()
            .unwrap_or(0)
    }
}

impl State {
    /// A session that ends with its connection is not backed up, so the messages that were assigned
    /// to it return to their shared subscriptions.
    fn assigned_to_transient(&self) -> Vec<OutboxEvent> {
        let is_transient = |client: &str| {
            self.sessions
                .get(client)
                .is_some_and(|session| !session.is_persistent())
        };
        let mut returned = Vec::new();
        for (client, groups) in self
            .sessions
            .assigned
            .iter()
            .filter(|(client, _)| is_transient(client))
        {
            for (seq, group) in groups {
                let entry = self
                    .queue_after(client, seq.saturating_sub(1), 1)
                    .pop()
                    .filter(|entry| entry.seq == *seq);
                let Some(message) = entry.and_then(|entry| entry.message) else {
                    continue;
                };
                returned.push(OutboxEvent::Returned {
                    group: group.clone(),
                    message: self.in_local_time(&message),
                });
            }
        }
        returned
    }
}
