//! The prefetch window: the entries of a shared queue that its dispatcher may hand out.
//!
//! The shard must not discard or expire an entry that a member has in flight, but it does not know
//! which those are. So the dispatcher *reserves* the entries up to a sequence number. It hands out
//! only reserved entries, and expires those itself.
//!
//! A reservation takes a replicated command, which is too slow to do per message. So the dispatcher
//! reserves ahead: the members' free capacity plus a surplus (`SURPLUS_MAX`), including entries not
//! yet queued. It extends the window when part of it is used up.
//!
//! An unused reservation has a cost under `discard-oldest`: the shard would discard newer messages
//! in its place. For such queues the surplus is a fraction of the limit while members make
//! progress, and unused entries are released when they stall.
//!
//! A queue that discards only new messages and holds none that expire needs no reservation.

use super::dispatch::Dispatcher;

/// Limit on entries reserved beyond those in flight. It covers what members consume while a command
/// commits.
pub const PREFETCH_MAX: usize = 1024;
/// Limit on entries reserved beyond the members' free capacity.
const SURPLUS_MAX: usize = 768;
/// Under `discard-oldest`, the surplus is the queue limit divided by this, or 0 for a limit up to
/// `SMALL_MAX`.
const SURPLUS_DIVISOR: usize = 4;
const SMALL_MAX: usize = 64;

/// The shared queue's state in the shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SharedQueueView {
    /// Entries up to this `seq` are reserved.
    pub through: u64,
    pub limit: usize,
    pub discard_oldest: bool,
}

/// A request to move the end of the reservation from `from` to `through`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReserveRequest {
    pub from: u64,
    pub through: u64,
}

/// The reservation of one dispatcher. It starts empty: a new dispatcher requests again what its
/// predecessor had reserved.
#[derive(Debug, Default)]
pub struct PrefetchWindow {
    through: u64,
    pending: Option<ReserveRequest>,
    /// A message with an expiry was seen.
    expiring: bool,
    /// Members are finishing entries.
    progressing: bool,
    /// End of the reservation that existed when this dispatcher started. Members may hold entries
    /// up to it that this dispatcher does not know of.
    inherited: Option<u64>,
}

impl PrefetchWindow {
    /// Records the reservation that existed when the dispatcher started.
    pub fn observe(&mut self, view: SharedQueueView) {
        self.inherited.get_or_insert(view.through);
    }

    /// Call this when the dispatcher restarts and no longer knows which entries members hold.
    pub fn forget_holders(&mut self) {
        self.inherited = None;
    }

    /// Whether the dispatcher knows if a member holds the entry. If not, it dispatches the entry
    /// even when expired: a member that holds it ignores it, and any other finds it expired.
    pub fn is_known(&self, seq: u64) -> bool {
        self.inherited.is_some_and(|inherited| seq > inherited)
    }

    /// Entries up to this one may be handed out.
    pub fn through(&self, view: SharedQueueView) -> u64 {
        if self.is_needed(view) {
            self.through.min(view.through)
        } else {
            u64::MAX
        }
    }

    /// Whether this queue needs a reservation at all.
    pub(crate) fn is_needed(&self, view: SharedQueueView) -> bool {
        view.discard_oldest || self.expiring || view.through > 0
    }

    /// The queue has, or had, messages that expire.
    pub fn saw_expiry(&mut self) {
        self.expiring = true;
    }

    /// Records that a member finished an entry.
    pub fn finished(&mut self) {
        self.progressing = true;
    }

    /// Records that no member has finished an entry for a while, although `has_unused_reservation`
    /// is true.
    pub fn stall(&mut self) {
        self.progressing = false;
    }

    /// Whether the reservation covers waiting entries that members cannot take and the shard could
    /// otherwise discard.
    pub fn has_unused_reservation(&self, view: SharedQueueView, dispatcher: &Dispatcher) -> bool {
        view.discard_oldest
            && view.through.min(dispatcher.offered())
                > reach(dispatcher, dispatcher.free_capacity())
    }

    /// The request to submit now, if any. Returns `None` while one is pending.
    pub fn next_request(
        &self,
        view: SharedQueueView,
        dispatcher: &Dispatcher,
    ) -> Option<ReserveRequest> {
        if self.pending.is_some() {
            return None;
        }
        let request = |through| {
            Some(ReserveRequest {
                from: view.through,
                through,
            })
        };
        if !dispatcher.has_members() {
            // Release everything, so that the shard can discard and expire entries.
            return if view.through > 0 { request(0) } else { None };
        }
        if !self.is_needed(view) {
            return None;
        }
        let capacity = dispatcher.free_capacity();
        let surplus = self.surplus(view);
        let takeable = reach(dispatcher, capacity).min(dispatcher.offered());
        let needed = takeable.max(reach(dispatcher, capacity / 2 + surplus / 4 * 3));
        if self.through.min(view.through) < needed && !dispatcher.is_idle() {
            return request(reach(dispatcher, capacity.saturating_add(surplus)));
        }
        if surplus == 0 && self.has_unused_reservation(view, dispatcher) {
            return request(reach(dispatcher, capacity));
        }
        None
    }

    /// Records a submitted request. Entries that it releases are no longer handed out.
    pub fn request_sent(&mut self, request: ReserveRequest) {
        self.through = self.through.min(request.from).min(request.through);
        if request.through == 0 {
            self.inherited = Some(0); // no member is connected
        }
        self.pending = Some(request);
    }

    /// Records that the pending request was applied or failed. `view` is the queue's state
    /// afterwards.
    ///
    /// If the window grew, returns its previous end. Later entries were unprotected until now, so
    /// the caller must skip those that are gone.
    pub fn request_finished(&mut self, view: Option<SharedQueueView>) -> Option<u64> {
        let pending = self.pending.take()?;
        let before = self.through;
        if view?.through != pending.through || pending.through <= before {
            return None;
        }
        self.through = pending.through;
        Some(before)
    }

    fn surplus(&self, view: SharedQueueView) -> usize {
        if !view.discard_oldest {
            SURPLUS_MAX
        } else if !self.progressing || view.limit <= SMALL_MAX {
            0
        } else {
            (view.limit / SURPLUS_DIVISOR).min(SURPLUS_MAX)
        }
    }
}

/// The `seq` that covers all in-flight entries and `count` more.
fn reach(dispatcher: &Dispatcher, count: usize) -> u64 {
    dispatcher.reach(count.min(PREFETCH_MAX))
}

#[cfg(test)]
#[path = "prefetch_test.rs"]
mod tests;
