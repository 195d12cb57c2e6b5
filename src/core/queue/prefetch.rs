//! How far the dispatcher of a shared subscription may hand out entries of the group's queue.
//!
//! The shard is not to discard or expire what a member has in flight, and does not know what that is. So it *lends* its dispatcher the first
//! entries, up to a number: the dispatcher hands out no others, and what of them expires in its hands it takes out itself.
//!
//! To be lent something takes a command. A command for each message, or a round trip before each, would be dear, so the dispatcher asks ahead:
//! for what its members can take now and some more (`SURPLUS_MAX`), numbers of entries that are still to come included, and again when a part of
//! it is used up. What no member takes is asked for in vain: with `discard-oldest` the shard would discard younger messages, or the new one,
//! in its place. There the surplus is a part of the queue, while members make progress, and what nobody takes is given back once they make none.
//!
//! Where nothing is discarded but new messages, and nothing has an expiry, there is nothing to be lent.

use super::dispatch::Dispatcher;

/// Entries asked for beyond those that members have: what they take in the time that a command takes.
pub const PREFETCH_MAX: usize = 1024;
/// Of these, beyond what members can take.
const SURPLUS_MAX: usize = 768;
/// The same of a queue whose oldest is discarded: one in so many of its limit, and nothing of a small one.
const SURPLUS_DIVISOR: usize = 4;
const SMALL_MAX: usize = 64;

/// The group's queue as the shard has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SharedQueueView {
    /// Entries up to this one are lent.
    pub through: u64,
    pub limit: usize,
    pub discard_oldest: bool,
}

/// What is to be asked for: `through` instead of `from`, which is what is lent now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReserveRequest {
    pub from: u64,
    pub through: u64,
}

/// What one dispatcher was lent. Nothing at first: what another was lent before, on another node, it asks for anew.
#[derive(Debug, Default)]
pub struct PrefetchWindow {
    through: u64,
    pending: Option<ReserveRequest>,
    /// A message with an expiry was seen.
    expiring: bool,
    /// Members finish entries.
    progressing: bool,
    /// Of the entries up to this one, which were lent before, members may have some that this dispatcher does not know of.
    inherited: Option<u64>,
}

impl PrefetchWindow {
    /// Notes what was lent when the dispatcher began.
    pub fn observe(&mut self, view: SharedQueueView) {
        self.inherited.get_or_insert(view.through);
    }

    /// The dispatcher begins anew: members have entries that it does not know of.
    pub fn forget_holders(&mut self) {
        self.inherited = None;
    }

    /// Whether the dispatcher knows if a member has the entry. Where it does not it hands the entry out, expired or not: a member that has it takes no
    /// notice, another finds it expired.
    pub fn is_known(&self, seq: u64) -> bool {
        self.inherited.is_some_and(|inherited| seq > inherited)
    }

    /// Entries up to this one may be handed out.
    pub fn through(&self, view: SharedQueueView) -> u64 {
        if self.is_needed(view) { self.through.min(view.through) } else { u64::MAX }
    }

    /// Whether entries have to be lent at all.
    pub fn is_needed(&self, view: SharedQueueView) -> bool {
        view.discard_oldest || self.expiring || view.through > 0
    }

    /// The queue has, or had, messages that expire.
    pub fn saw_expiry(&mut self) {
        self.expiring = true;
    }

    /// A member is done with an entry.
    pub fn finished(&mut self) {
        self.progressing = true;
    }

    /// Nobody was done with anything for a while, although more is lent than members take (`is_idle_loan`).
    pub fn stall(&mut self) {
        self.progressing = false;
    }

    /// Whether entries are lent that wait and that the shard could discard.
    pub fn has_unused_reservation(&self, view: SharedQueueView, dispatcher: &Dispatcher) -> bool {
        view.discard_oldest && view.through.min(dispatcher.offered()) > reach(dispatcher, dispatcher.free_capacity())
    }

    /// What to ask for now; not while an answer is awaited.
    pub fn next_request(&self, view: SharedQueueView, dispatcher: &Dispatcher) -> Option<ReserveRequest> {
        if self.pending.is_some() {
            return None;
        }
        let request = |through| Some(ReserveRequest { from: view.through, through });
        if !dispatcher.has_members() {
            // The shard is to discard and to expire.
            return if view.through > 0 { request(0) } else { None };
        }
        if !self.is_needed(view) {
            return None;
        }
        let (capacity, surplus) = (dispatcher.free_capacity(), self.surplus(view));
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

    /// It is asked for. What is given back is not handed out from now on.
    pub fn request_sent(&mut self, request: ReserveRequest) {
        self.through = self.through.min(request.from).min(request.through);
        if request.through == 0 {
            self.inherited = Some(0); // no member is there
        }
        self.pending = Some(request);
    }

    /// The command was applied, or not; `lender` is the queue since. Entries behind the number returned were not lent before: those that are gone are
    /// not to be handed out.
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

/// The number up to which `count` more entries are, and all that members have.
fn reach(dispatcher: &Dispatcher, count: usize) -> u64 {
    dispatcher.reach(count.min(PREFETCH_MAX))
}

#[cfg(test)]
#[path = "prefetch_test.rs"]
mod tests;
