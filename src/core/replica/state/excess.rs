//! Decides when a queue may exceed its limit in messages, and when its excess must give way.

use bytestring::ByteString;

use super::State;
use crate::replica::command::{Command, Extension};
use crate::replica::queues::{Arrival, Bounds, Excess, Held, Queue, QueueHead, Slot};
use crate::replica::records::QueueOwner;
use crate::replica::since;

/// A subscriber that has acknowledged nothing for this long gets no more room for bursts. It
/// outlasts a failover, in which no acknowledgement is applied. Changing it needs a new cluster
/// version.
const BURST_IDLE_MAX_MS: u64 = 10_000;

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
            ..bounds
        }
    }

    /// The bounds for a message of `bytes`, and the state of the queue if it takes that message.
    pub(crate) fn plan_excess(
        &self,
        owner: &QueueOwner,
        bytes: usize,
        mut bounds: Bounds,
    ) -> Option<(Bounds, Excess)> {
        let arrival = bounds.arrival?;
        let (queue, head) = self.queue_and_head(owner)?;
        let mut excess = self.excesses.get(owner).unwrap_or(Excess {
            active_ms: self.head.last_at_ms,
            ..Excess::default()
        });
        if excess.held.entries == 0 {
            excess.base_bytes = queue.bytes();
        }
        let wanted = excess.held.plus(Held {
            entries: 1,
            bytes: bytes as u64,
        });
        if !wanted.fits(self.excesses.share(excess.held)) {
            return Some((bounds, excess));
        }
        let (idle_ms, is_offline) = self.idle_ms(owner, &excess);
        bounds.extra_entries = bounds.extra_entries.saturating_add(excess.exempt as usize);
        bounds.kept_seq = excess.burst_seq;
        let follows_burst = queue
            .entries
            .back()
            .is_some_and(|last| last.seq() <= excess.burst_seq);
        if arrival == Arrival::Burst && !is_offline && idle_ms < BURST_IDLE_MAX_MS {
            excess.exempt = excess.exempt.saturating_add(1);
            excess.burst_seq = head.next_seq;
            bounds.extra_entries = usize::MAX;
        } else if idle_ms < self.grace_ms() && queue.is_full(head, bounds) {
            excess.is_catching_up = true;
            bounds.extra_entries = usize::MAX;
        } else if follows_burst && head.discard_oldest && bounds.may_discard {
            // The newest message has a place, although no entry can be discarded for it.
            bounds.extra_entries = usize::MAX;
        }
        Some((bounds, excess))
    }

    fn grace_ms(&self) -> u64 {
        u64::from(self.rules.grace_s) * 1000
    }

    /// The time since the subscriber was last active, and whether it is known to be offline. The
    /// members of a shared subscription belong to other shards, so only their acknowledgements
    /// count.
    fn idle_ms(&self, owner: &QueueOwner, excess: &Excess) -> (u64, bool) {
        let stored = match owner {
            QueueOwner::Session(client) => self.sessions.table.stored(client),
            QueueOwner::Group(_) => None,
        };
        let is_offline = stored.is_some_and(|it| it.session.connection.is_none());
        let changed_ms = stored.map_or(0, |it| it.lifetime.changed_ms);
        let active_ms = if is_offline {
            changed_ms
        } else {
            changed_ms.max(excess.active_ms)
        };
        (self.head.last_at_ms.saturating_sub(active_ms), is_offline)
    }

    /// Whether a queue has no room for a published message of `bytes`.
    pub(super) fn is_full_for(&self, owner: &QueueOwner, bytes: usize, bounds: Bounds) -> bool {
        let plan = self.plan_excess(owner, bytes, bounds);
        let bounds = plan.map_or(bounds, |(bounds, _)| bounds);
        self.queue_and_head(owner)
            .is_some_and(|(queue, head)| queue.is_full_for(head, bytes, bounds))
    }

    /// Whether a session's queue has no room for another message of the size that it holds.
    #[doc(hidden)]
    pub fn is_full(&self, client: &ByteString) -> bool {
        let owner = QueueOwner::Session(client.clone());
        let last = self.queue_of(&owner).and_then(|queue| queue.entries.back());
        let bytes = usize::try_from(last.map_or(0, Slot::bytes)).unwrap_or(usize::MAX);
        let bounds = self.with_excess(self.queues.bounds(), false);
        self.is_full_for(&owner, bytes, self.sessions.bounds_for(client, bounds))
    }

    /// Whether an offline session's queue drops every published message until `until_ms` by the
    /// local wall clock, unless its client connects or an operator purges it.
    #[doc(hidden)]
    pub fn drops_while_offline(&self, client: &ByteString, until_ms: u64) -> bool {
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
            && last_ms.saturating_sub(stored.lifetime.changed_ms) >= self.grace_ms()
            && queue.next_expiry_ms().is_none_or(|at_ms| at_ms > until_ms)
            && beyond_limit >= self.exempt_entries(&QueueOwner::Session(client.clone())) as usize
    }

    /// Whether a queue takes a published message beyond its limit in messages.
    #[doc(hidden)]
    pub fn may_exceed_limit(&self, owner: &QueueOwner) -> bool {
        let mut bounds = self.with_excess(Bounds::NONE, false);
        if let QueueOwner::Session(client) = owner {
            bounds = self.sessions.bounds_for(client, bounds);
        }
        self.plan_excess(owner, 0, bounds)
            .is_some_and(|(_, excess)| {
                let has_room = excess.held.entries < self.excesses.share(excess.held).entries;
                has_room && self.idle_ms(owner, &excess).0 < self.grace_ms()
            })
    }

    /// The number of a queue's entries that do not count towards its limit, because of a burst.
    #[doc(hidden)]
    pub fn exempt_entries(&self, owner: &QueueOwner) -> u32 {
        self.excesses.get(owner).map_or(0, |it| it.exempt)
    }

    /// The excess of a queue that is using the grace period, and the most that it may have.
    #[doc(hidden)]
    pub fn catching_up(&self, owner: &QueueOwner) -> Option<(Held, Held)> {
        let excess = self
            .excesses
            .get(owner)
            .filter(|it| it.is_catching_up && self.idle_ms(owner, it).0 < self.grace_ms())?;
        Some((excess.held, self.excesses.share(excess.held)))
    }

    /// What the shard's queues hold beyond their limits in messages.
    #[doc(hidden)]
    pub fn excess(&self) -> Held {
        self.excesses.total()
    }

    /// The command that lets the excess grow until it equals the `free` space. `None` if the stored
    /// maximum is within a quarter of that.
    #[doc(hidden)]
    pub fn excess_max_command(&self, free: Held) -> Option<Command> {
        let wanted = free.plus(self.excess()).half();
        let is_near = |max: Held| {
            let difference = wanted.minus(max).plus(max.minus(wanted));
            difference.fits(wanted.half().half())
        };
        (!self.excesses.max.is_some_and(is_near)).then(|| Extension::SetExcessMax(wanted).into())
    }

    /// The command that makes room for other messages, if the excess has more than twice the free
    /// bytes. Abandoned queues give way first, and then the largest. With `reject`, a queue keeps
    /// all that it has accepted.
    #[doc(hidden)]
    pub fn drop_excess_command(&self, free_bytes: u64) -> Option<Command> {
        if self.excess().bytes / 2 <= free_bytes || self.queues.rejects() {
            return None;
        }
        let (owner, _) = self
            .excesses
            .iter()
            .filter(|(owner, excess)| {
                let may_drop =
                    |queue: &Queue| queue.may_discard(queue.entries.len().saturating_sub(1));
                excess.held.entries > 0 && self.queue_of(owner).is_some_and(may_drop)
            })
            .max_by_key(|(owner, excess)| {
                let is_abandoned = self.idle_ms(owner, excess).0 >= self.grace_ms();
                (is_abandoned, excess.held.bytes)
            })?;
        let drop = Extension::DropExcess {
            owner: owner.clone(),
        };
        Some(
            self.identity(owner.clone().into())?
                .guard(drop, self.rules.version),
        )
    }
}
