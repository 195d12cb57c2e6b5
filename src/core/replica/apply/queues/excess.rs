//! Adds to and removes from the queues that may exceed their limit in messages.

use bytestring::ByteString;

use super::removal::one_step;
use crate::replica::apply::identity::SessionChange;
use crate::replica::apply::scope::Scope;
use crate::replica::queues::{Bounds, Excess, GracePeriod, Pushed, QueueEntry, QueueStep};
use crate::replica::records::QueueOwner;
use crate::replica::since;
use crate::replica::state::{State, queue_mut};
use crate::signal::DropReason;
use crate::signal::shortage::Shortage;

/// An acknowledgement after this long without one is the subscriber's return. Changing it needs a
/// new cluster version.
const STALL_MS: u64 = 2_000;

impl State {
    /// Like `Queues::push`, for a queue whose excess matters. It sets `Scope::shortage`.
    pub(super) fn push_beyond_limit(
        &mut self,
        scope: &mut Scope,
        owner: &QueueOwner,
        entry: QueueEntry,
        bounds: Bounds,
    ) -> Pushed {
        let plan = self.plan_excess(owner, entry.size_bytes(), bounds);
        let queue = match owner {
            QueueOwner::Session(client) => self
                .sessions
                .get_mut(client)
                .map(|it| (&mut *it.queue, &mut it.queue_head)),
            QueueOwner::Group(group) => self
                .groups
                .get_mut(group)
                .map(|it| (&mut it.queue, &mut it.queue_head)),
            QueueOwner::Backlog(_) => None,
        };
        let Some((queue, plan)) = queue.zip(plan) else {
            return Pushed::Refused;
        };
        scope.shortage = plan.shortage;
        let pushed = self
            .queues
            .push(queue, entry, plan.bounds, || owner.clone(), &mut self.due);
        if pushed != Pushed::Refused {
            self.store_excess(owner, plan.excess);
        } else if plan.excess.period.is_some() {
            // A subscriber also falls behind by a message that its queue does not take.
            let excess = Excess {
                period: plan.excess.period,
                is_catching_up: true,
                ..self.excess_of(owner)
            };
            self.store_excess(owner, excess);
        }
        pushed
    }

    /// Updates a queue's state after its subscriber's delivery steps.
    pub(super) fn note_progress(
        &mut self,
        scope: &Scope,
        owner: &QueueOwner,
        steps: &[(u64, QueueStep)],
    ) {
        if self.excesses.get(owner).is_none() {
            return;
        }
        let mut excess = self.excess_of(owner);
        let mut is_active = false;
        for (_, step) in steps {
            is_active |= matches!(step, QueueStep::Received | QueueStep::Completed);
            if *step != QueueStep::Received {
                excess.exempt = excess.exempt.saturating_sub(1);
            }
        }
        if is_active {
            let active_ms = std::mem::replace(&mut excess.active_ms, scope.now_ms);
            let (len, limit) = self.len_and_limit(owner, &excess);
            if let Some(period) = &mut excess.period {
                if scope.now_ms.saturating_sub(active_ms) >= STALL_MS {
                    period.on_return(self.grace_clock(), active_ms, len);
                }
                period.on_acknowledgement(self.grace_clock(), len, limit);
            }
        }
        self.store_excess(owner, excess);
    }

    /// Updates the state of a session's queue after its connect or disconnect.
    pub(in crate::replica::apply) fn note_session_change(
        &mut self,
        client: &ByteString,
        change: SessionChange,
    ) {
        if change == SessionChange::Resumed {
            self.lift_kept_limit(client);
        }
        if self.excesses.is_empty() || !self.rules.has(since::GRACE_PERIODS) {
            return;
        }
        let owner = QueueOwner::Session(client.clone());
        if self.excesses.get(&owner).is_none() {
            return;
        }
        let mut excess = self.excess_of(&owner);
        let clock = self.grace_clock();
        let active_ms = std::mem::replace(&mut excess.active_ms, clock.now_ms);
        let (len, _) = self.len_and_limit(&owner, &excess);
        match &mut excess.period {
            Some(period) if change == SessionChange::Disconnected => {
                period.on_disconnect(clock, active_ms, len)
            }
            Some(period) => period.on_return(clock, active_ms, len),
            None => {}
        }
        self.store_excess(&owner, excess);
    }

    /// Begins new grace periods for the subscribers that an outage has kept away.
    pub(in crate::replica::apply) fn restart_grace_periods(&mut self, now_ms: u64) {
        if !self.rules.has(since::GRACE_PERIODS) {
            return;
        }
        let is_interrupted = |owner: &&QueueOwner| match owner {
            QueueOwner::Session(client) => self.sessions.interrupted.contains(client),
            QueueOwner::Group(group) => self.waits.has_any(group),
            QueueOwner::Backlog(_) => false,
        };
        let owners = self.excesses.owners().filter(is_interrupted);
        for owner in owners.cloned().collect::<Vec<_>>() {
            let mut excess = self.excess_of(&owner);
            let (len, _) = self.len_and_limit(&owner, &excess);
            excess.active_ms = now_ms;
            excess.period = excess.period.map(|_| GracePeriod::new(now_ms, len));
            self.store_excess(&owner, excess);
        }
    }

    /// Updates a queue's state after entries were removed without a delivery.
    pub(in crate::replica::apply) fn recount_excess(&mut self, owner: &QueueOwner) {
        if self.excesses.get(owner).is_some() {
            self.store_excess(owner, self.excess_of(owner));
        }
    }

    fn len_and_limit(&self, owner: &QueueOwner, excess: &Excess) -> (u32, u32) {
        self.queue_and_head(owner).map_or((0, 0), |(queue, head)| {
            (self.len_for_limit(owner, queue, excess), head.limit)
        })
    }

    fn store_excess(&mut self, owner: &QueueOwner, mut excess: Excess) {
        if let Some(mut period) = excess.period {
            let (len, limit) = self.len_and_limit(owner, &excess);
            period.peak = period.peak.max(len);
            excess.is_catching_up = !GracePeriod::ends_at(len, limit);
            excess.period = excess.is_catching_up.then_some(period);
        }
        let next = self
            .queue_and_head(owner)
            .and_then(|(queue, head)| excess.recounted(queue, head));
        self.excesses.set(owner, next, &mut self.dirty);
    }

    /// Drops the messages that the queue's strategy would have dropped at its limit. The subscriber
    /// may have returned since the command was proposed, so its grace period is checked here.
    pub(in crate::replica::apply) fn drop_excess(&mut self, scope: &mut Scope, owner: &QueueOwner) {
        self.recount_excess(owner);
        let Some(((queue, head), excess)) =
            self.queue_and_head(owner).zip(self.excesses.get(owner))
        else {
            return;
        };
        let has_periods = self.rules.has(since::GRACE_PERIODS);
        let entries = if has_periods {
            self.expired_excess(owner)
        } else {
            excess.held.entries
        };
        let slots = queue.excess_slots();
        let mut seqs = if head.discard_oldest {
            one_step(slots.take(entries as usize))
        } else {
            one_step(slots.rev().take(entries as usize))
        };
        // Entries are read from the disk in ascending order.
        seqs.sort_unstable();
        let step = |seq: &u64| (*seq, QueueStep::Dropped(DropReason::ClientMessageQueueFull));
        let steps: Vec<_> = seqs.iter().map(step).collect();
        let Some(queue) = queue_mut(&mut self.sessions, &mut self.groups, owner) else {
            return;
        };
        let lost = self.queues.apply_steps(
            queue,
            owner,
            &steps,
            &mut self.due,
            &mut self.dirty,
            &mut self.payloads,
        );
        if has_periods {
            self.recount_excess(owner);
            scope.shortage = Some(Shortage::GraceEnded);
        } else {
            self.note_progress(scope, owner, &steps);
        }
        self.report_lost(scope, owner, lost);
        scope.shortage = None;
        for seq in seqs {
            self.sessions.forget_assigned(owner, seq, &mut self.dirty);
        }
    }
}
