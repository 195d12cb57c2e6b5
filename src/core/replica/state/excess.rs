//! Decides when a queue may exceed its limit in messages.
//!
//! During the grace period, a queue takes messages while the cluster has room. Releases up to 0.6.0
//! also removed excess afterwards, which the replay of their logs repeats.

use bytestring::ByteString;

use super::State;
use crate::fault_injection::{QueueFault, is_queue_fault};
use crate::replica::command::Command;
use crate::replica::queues::{
    Arrival, Bounds, Excess, GraceClock, GracePeriod, Held, Queue, QueueHead,
};
use crate::replica::records::QueueOwner;
use crate::replica::since;
use crate::signal::shortage::Shortage;

/// A subscriber that has acknowledged nothing for this long gets no more room for bursts. It
/// outlasts a failover, in which no acknowledgement is applied. Changing it needs a new cluster
/// version.
const BURST_IDLE_MAX_MS: u64 = 10_000;

/// How a queue treats one message.
pub(crate) struct Plan {
    pub bounds: Bounds,
    /// The state of the queue if it takes the message.
    pub excess: Excess,
    /// Why it would drop a message, unless that is its limit in messages.
    pub shortage: Option<Shortage>,
}

/// What a queue in its grace period offers to publishers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grace {
    /// The entries beyond its limit that it takes in any case, because it has held them before.
    pub beyond_limit: u32,
    /// It can grow further, and that will last for a while.
    pub can_grow: bool,
    /// The subscriber is offline, or has returned to a backlog.
    pub is_recovering: bool,
}

fn takes_bursts(clock: GraceClock, active_ms: u64, is_offline: bool) -> bool {
    !is_offline && clock.now_ms.saturating_sub(active_ms) < BURST_IDLE_MAX_MS
}

impl State {
    pub(crate) fn queue_and_head(&self, owner: &QueueOwner) -> Option<(&Queue, &QueueHead)> {
        match owner {
            QueueOwner::Session(client) => self
                .sessions
                .get(client)
                .map(|it| (&*it.queue, &it.queue_head)),
            QueueOwner::Group(group) => {
                self.groups.get(group).map(|it| (&it.queue, &it.queue_head))
            }
            QueueOwner::Backlog(_) => None,
        }
    }

    /// The bounds for a routed message.
    pub(crate) fn with_excess(&self, bounds: Bounds, is_burst: bool) -> Bounds {
        let arrival = if is_burst {
            Arrival::Burst
        } else {
            Arrival::Published
        };
        Bounds {
            arrival: self.rules.has(since::QUEUE_EXCESS).then_some(arrival),
            is_lifted: self.rules.unlimited,
            ..bounds
        }
    }

    /// Decides on a message of `bytes`. `None` if the bounds allow no excess.
    pub(crate) fn plan_excess(
        &self,
        owner: &QueueOwner,
        bytes: usize,
        mut bounds: Bounds,
    ) -> Option<Plan> {
        let arrival = bounds.arrival?;
        let (queue, head) = self.queue_and_head(owner)?;
        let mut excess = self.excess_of(owner);
        if excess.held.entries == 0 {
            excess.base_bytes = queue.bytes();
        }
        let has_periods = self.rules.has(since::GRACE_PERIODS);
        if !has_periods && !self.fits_share(&excess, bytes) {
            return Some(Plan {
                bounds,
                excess,
                shortage: None,
            });
        }
        let (active_ms, is_offline) = self.activity(owner, &excess);
        let clock = self.grace_clock();
        bounds.extra_entries = bounds.extra_entries.saturating_add(excess.exempt as usize);
        bounds.kept_seq = excess.burst_seq;
        let lacks_bytes = queue.lacks_bytes(bytes, bounds);
        let no_room = self.excesses.shortage;
        let is_in_grace = !clock.has_passed(active_ms) && !excess.is_used_up();
        let is_burst = arrival == Arrival::Burst && takes_bursts(clock, active_ms, is_offline);
        let follows_burst = (queue.entries.back()).is_some_and(|it| it.seq() <= excess.burst_seq);
        let len = self.len_for_limit(owner, queue, &excess);
        let is_at_limit = if has_periods {
            len >= head.limit
        } else {
            queue.is_full(head, bounds)
        };
        let mut lacks_room = is_burst && no_room.is_some();
        let may_exceed = if is_burst && no_room.is_none() {
            excess.exempt = excess.exempt.saturating_add(1);
            excess.burst_seq = head.next_seq;
            true
        } else if is_in_grace && is_at_limit {
            excess.is_catching_up = true;
            if has_periods {
                let period = excess
                    .period
                    .get_or_insert(GracePeriod::new(active_ms, len));
                if len >= period.peak || lacks_bytes {
                    period.fall_behind(clock);
                    lacks_room |= no_room.is_some() && !period.is_used_up;
                }
            }
            !lacks_room && !excess.is_used_up()
        } else {
            // The newest message has a place, although no entry can be discarded for it.
            follows_burst && head.discard_oldest && bounds.may_discard && no_room.is_none()
        };
        if may_exceed {
            bounds.extra_entries = usize::MAX;
        }
        if has_periods && is_in_grace && !excess.is_used_up() {
            bounds.may_discard &= !is_offline && excess.period.is_none();
        }
        let shortage = if queue.is_full(head, bounds) {
            no_room.filter(|_| lacks_room)
        } else {
            (has_periods && lacks_bytes).then_some(Shortage::QueueBytes)
        };
        Some(Plan {
            bounds,
            excess,
            shortage,
        })
    }

    /// In cluster version 9, whether a queue's share of the excess has room for a message.
    fn fits_share(&self, excess: &Excess, bytes: usize) -> bool {
        let message = Held {
            entries: 1,
            bytes: bytes as u64,
        };
        (excess.held.plus(message)).fits(self.excesses.share(excess.held))
    }

    /// A queue's state, or the one with which it begins.
    pub(crate) fn excess_of(&self, owner: &QueueOwner) -> Excess {
        let has_periods = self.rules.has(since::GRACE_PERIODS);
        let Some(mut excess) = self.excesses.get(owner) else {
            let mut new = Excess {
                active_ms: self.head.last_at_ms,
                ..Excess::default()
            };
            if has_periods {
                (new.active_ms, _) = self.activity(owner, &new);
            }
            return new;
        };
        if has_periods && excess.is_catching_up && excess.period.is_none() {
            // The queue passed its limit in cluster version 9.
            let (active_ms, _) = self.activity(owner, &excess);
            let len = (self.queue_of(owner)).map_or(0, |it| self.len_for_limit(owner, it, &excess));
            excess.period = Some(GracePeriod::new(active_ms, len));
        }
        excess
    }

    /// The entries of a queue that count towards its limit.
    pub(crate) fn len_for_limit(&self, owner: &QueueOwner, queue: &Queue, excess: &Excess) -> u32 {
        let held = match owner {
            QueueOwner::Session(_) | QueueOwner::Backlog(_) => 0,
            QueueOwner::Group(group) => self.groups.held(group).entries,
        };
        let counted = u32::try_from(queue.counted()).unwrap_or(u32::MAX);
        counted.saturating_sub(held).saturating_sub(excess.exempt)
    }

    pub(crate) fn grace_clock(&self) -> GraceClock {
        let divisor = 1 + u64::from(is_queue_fault(QueueFault::GraceEndsEarly));
        GraceClock {
            now_ms: self.head.last_at_ms,
            grace_ms: u64::from(self.rules.grace_s) * 1000 / divisor,
        }
    }

    /// When the subscriber was last active, and whether it is known to be offline. The members of a
    /// shared subscription belong to other shards, so only their acknowledgements count.
    fn activity(&self, owner: &QueueOwner, excess: &Excess) -> (u64, bool) {
        let stored = match owner {
            QueueOwner::Session(client) => self.sessions.table.stored(client),
            QueueOwner::Group(_) | QueueOwner::Backlog(_) => None,
        };
        let changed_ms = stored.map_or(0, |it| it.lifetime.changed_ms);
        if stored.is_some_and(|it| it.session.connection.is_none()) {
            (changed_ms, true)
        } else {
            (changed_ms.max(excess.active_ms), false)
        }
    }

    /// Whether a queue has no room for a published message of `bytes`.
    pub(super) fn is_full_for(&self, owner: &QueueOwner, bytes: usize, bounds: Bounds) -> bool {
        let plan = self.plan_excess(owner, bytes, bounds);
        let bounds = plan.map_or(bounds, |plan| plan.bounds);
        self.queue_and_head(owner)
            .is_some_and(|(queue, head)| queue.is_full_for(head, bytes, bounds))
    }

    /// Whether a session's queue has no room for another message of the size that it holds.
    #[cfg(test)]
    pub(crate) fn is_full(&self, client: &ByteString) -> bool {
        self.is_queue_full(&QueueOwner::Session(client.clone()))
    }

    /// Like `is_full`, for any queue.
    pub fn is_queue_full(&self, owner: &QueueOwner) -> bool {
        let last = self.queue_of(owner).and_then(|queue| queue.entries.back());
        let bytes = usize::try_from(last.map_or(0, |it| it.bytes())).unwrap_or(usize::MAX);
        let bounds = self.with_excess(self.queues.bounds(), false);
        let bounds = match owner {
            QueueOwner::Session(client) => self.sessions.bounds_for(client, bounds),
            QueueOwner::Group(group) => self.groups.bounds_for(group, bounds),
            QueueOwner::Backlog(_) => return false,
        };
        self.is_full_for(owner, bytes, bounds)
    }

    /// Whether an offline session's queue drops every published message until `until_ms` by the
    /// local wall clock, unless its client connects or an operator purges it.
    pub fn drops_while_offline(&self, client: &ByteString, until_ms: u64) -> bool {
        if self.is_session_unlimited(client) {
            return false;
        }
        let Some(stored) = self.sessions.table.stored(client) else {
            return false;
        };
        let (queue, head) = (&*stored.session.queue, &stored.session.queue_head);
        let Some(beyond_limit) = queue.counted().checked_sub(head.limit as usize) else {
            return false;
        };
        let last_ms = self.head.last_at_ms;
        let until_ms = last_ms.saturating_add(until_ms.saturating_sub(self.last_at_local_ms()));
        stored.session.connection.is_none()
            && !head.discard_oldest
            && !self.queues.rejects()
            && self.grace_clock().has_passed(stored.lifetime.changed_ms)
            && queue.next_expiry_ms().is_none_or(|at_ms| at_ms > until_ms)
            && beyond_limit >= self.exempt_entries(&QueueOwner::Session(client.clone())) as usize
    }

    /// `None` if a queue has no grace period, or that has ended.
    pub fn grace(&self, owner: &QueueOwner) -> Option<Grace> {
        let mut bounds = self.with_excess(Bounds::NONE, false);
        if let QueueOwner::Session(client) = owner {
            bounds = self.sessions.bounds_for(client, bounds);
        }
        let arrival = bounds.arrival.filter(|_| !bounds.is_lifted);
        let (_, head) = arrival.and(self.queue_and_head(owner))?;
        let excess = self.excess_of(owner);
        let (active_ms, is_offline) = self.activity(owner, &excess);
        let clock = self.grace_clock();
        if clock.has_passed(active_ms) || excess.is_used_up() {
            return None;
        }
        if !self.rules.has(since::GRACE_PERIODS) {
            let share = self.excesses.share(excess.held);
            return excess.held.fits(share.half()).then_some(Grace {
                beyond_limit: 0,
                can_grow: true,
                is_recovering: excess.is_catching_up,
            });
        }
        let period = excess.period.unwrap_or(GracePeriod::new(active_ms, 0));
        // The second half of the period leaves time to slow the publishers of a subscriber that
        // is still falling behind.
        let is_early = clock.now_ms.saturating_sub(period.began_ms) < clock.grace_ms / 2;
        Some(Grace {
            beyond_limit: period.peak.saturating_sub(head.limit),
            can_grow: (is_early || is_offline) && self.excesses.shortage.is_none(),
            is_recovering: is_offline || period.has_returned,
        })
    }

    /// When a queue that takes messages beyond its limit will stop doing so, unless its subscriber
    /// catches up. The time is by the local wall clock, and on an idle shard it can be in the past.
    /// `None` if the queue is below its limit, or may drop messages already.
    pub fn grace_end_ms(&self, owner: &QueueOwner) -> Option<u64> {
        let (queue, head) = self.queue_and_head(owner)?;
        let excess = self.excess_of(owner);
        let len = self.len_for_limit(owner, queue, &excess);
        if len < head.limit || self.grace(owner).is_none() || self.is_queue_full(owner) {
            return None;
        }
        let clock = self.grace_clock();
        let (active_ms, _) = self.activity(owner, &excess);
        let began_ms = excess.period.map_or(active_ms, |period| period.began_ms);
        // After the period, a queue may keep its backlog, but it drops as soon as that must grow.
        if clock.has_passed(began_ms) {
            return None;
        }
        let left_ms = (began_ms.saturating_add(clock.grace_ms)).saturating_sub(clock.now_ms);
        Some(self.last_at_local_ms().saturating_add(left_ms))
    }

    /// The number of a queue's entries that do not count towards its limit, because of a burst.
    pub fn exempt_entries(&self, owner: &QueueOwner) -> u32 {
        self.excesses.get(owner).map_or(0, |it| it.exempt)
    }

    /// The number of a queue's entries that `Command::DropExcess` removes. With
    /// `reject`, a queue keeps all that it has accepted.
    pub(crate) fn expired_excess(&self, owner: &QueueOwner) -> u32 {
        let (Some((queue, head)), Some(mut excess)) =
            (self.queue_and_head(owner), self.excesses.get(owner))
        else {
            return 0;
        };
        let (active_ms, is_offline) = self.activity(owner, &excess);
        let clock = self.grace_clock();
        if self.queues.rejects() || !(excess.is_used_up() || clock.has_passed(active_ms)) {
            return 0;
        }
        if !takes_bursts(clock, active_ms, is_offline) {
            excess.exempt = 0;
        }
        (self.len_for_limit(owner, queue, &excess)).saturating_sub(head.limit)
    }

    /// The command that clears a shortage that a leader of an earlier release has set.
    pub fn clear_shortage_command(&self) -> Option<Command> {
        self.excesses.shortage.map(|_| Command::SetShortage(None))
    }

    /// See `Queue::bytes`. It is 0 for a queue that does not exist.
    pub fn queue_bytes(&self, owner: &QueueOwner) -> u64 {
        self.queue_of(owner).map_or(0, Queue::bytes)
    }

    /// Whether a further message would be excess.
    pub fn is_at_message_limit(&self, owner: &QueueOwner) -> bool {
        self.queue_and_head(owner)
            .is_some_and(|(queue, head)| queue.counted() >= head.limit as usize)
    }
}
