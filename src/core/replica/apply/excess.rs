//! Adds to and removes from the queues that may exceed their limit in messages.

use super::removal::one_step;
use super::scope::Scope;
use crate::replica::queues::{Bounds, Excess, Pushed, QueueEntry, QueueStep};
use crate::replica::records::QueueOwner;
use crate::replica::state::{State, queue_mut};
use crate::signal::DropReason;

impl State {
    /// Like `Queues::push`, for a queue of which `Bounds::may_exceed` holds.
    pub(super) fn push_beyond_limit(
        &mut self,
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
        };
        let Some((queue, (bounds, excess))) = queue.zip(plan) else {
            return Pushed::Refused;
        };
        let pushed = self
            .queues
            .push(queue, entry, bounds, || owner.clone(), &mut self.due);
        if pushed != Pushed::Refused {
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
        let Some(mut excess) = self.excesses.get(owner) else {
            return;
        };
        for (_, step) in steps {
            if matches!(step, QueueStep::Received | QueueStep::Completed) {
                excess.active_ms = scope.now_ms;
            }
            if *step != QueueStep::Received {
                excess.exempt = excess.exempt.saturating_sub(1);
            }
        }
        self.store_excess(owner, excess);
    }

    /// Updates a queue's state after entries were removed without a delivery.
    pub(super) fn recount_excess(&mut self, owner: &QueueOwner) {
        if let Some(excess) = self.excesses.get(owner) {
            self.store_excess(owner, excess);
        }
    }

    fn store_excess(&mut self, owner: &QueueOwner, excess: Excess) {
        let next = self
            .queue_and_head(owner)
            .and_then(|(queue, head)| excess.recounted(queue, head));
        self.excesses.set(owner, next, &mut self.dirty);
    }

    /// Drops the messages that the queue's strategy would have dropped at its limit.
    pub(super) fn drop_excess(&mut self, scope: &mut Scope, owner: &QueueOwner) {
        self.recount_excess(owner);
        let Some(((queue, head), excess)) =
            self.queue_and_head(owner).zip(self.excesses.get(owner))
        else {
            return;
        };
        let excess = excess.held.entries as usize;
        let slots = (queue.entries.iter().enumerate())
            .filter(|(index, slot)| queue.may_discard(*index) && !slot.is_retained_origin())
            .map(|(_, slot)| slot);
        let mut seqs = if head.discard_oldest {
            one_step(slots.take(excess))
        } else {
            one_step(slots.rev().take(excess))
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
        self.note_progress(scope, owner, &steps);
        self.report_lost(scope, owner, lost);
        for seq in seqs {
            self.sessions.forget_assigned(owner, seq, &mut self.dirty);
        }
    }
}
