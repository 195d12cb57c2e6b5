//! The budget for messages that wait for room in the stored queues.
//!
//! Their publishers must still be read, so nothing but their own windows limits what they send.
//! Beyond the budget, reading pauses until the next sample has closed the largest holders. Those
//! have got no acknowledgement, and send their messages again.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Weak};
use std::task::Waker;

use parking_lot::Mutex;

use super::byte_budget::{BufferCharge, ByteBudget};

#[derive(Debug)]
pub(crate) struct WaitingBudget {
    bytes: Arc<ByteBudget>,
    holders: Mutex<Vec<Weak<Holder>>>,
}

/// A connection that has such messages.
#[derive(Debug)]
pub(crate) struct Holder {
    budget: Arc<ByteBudget>,
    bytes: AtomicUsize,
    is_paused: AtomicBool,
    must_close: AtomicBool,
    waker: Option<Waker>,
}

/// Counts one message until it is dropped.
#[derive(Debug)]
pub(crate) struct WaitingCharge {
    holder: Arc<Holder>,
    bytes: usize,
    _in_budget: Option<BufferCharge>,
}

impl WaitingBudget {
    pub(crate) fn new(max: usize) -> Self {
        Self {
            bytes: ByteBudget::new(max),
            holders: Mutex::default(),
        }
    }

    /// `waker` wakes the connection when it may read again, or must close.
    pub(crate) fn add_holder(&self, waker: Option<Waker>) -> Arc<Holder> {
        let holder = Arc::new(Holder {
            budget: Arc::clone(&self.bytes),
            bytes: AtomicUsize::new(0),
            is_paused: AtomicBool::new(false),
            must_close: AtomicBool::new(false),
            waker,
        });
        self.holders.lock().push(Arc::downgrade(&holder));
        holder
    }

    /// Sets the limit, and tells the largest holders to close until the others fit.
    pub(crate) fn sample(&self, max: usize) {
        self.bytes.set_max(max);
        let mut holders = Vec::new();
        self.holders.lock().retain(|holder| {
            let open = holder.upgrade().filter(|it| !it.must_close());
            open.map(|it| holders.push((it.bytes(), it))).is_some()
        });
        let mut total: usize = holders.iter().map(|(bytes, _)| bytes).sum();
        if total > max {
            holders.sort_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        }
        let has_room = !self.bytes.is_exceeded();
        for (bytes, holder) in holders {
            let must_close = total > max;
            if must_close {
                total -= bytes;
                holder.must_close.store(true, Relaxed);
            }
            if must_close || (has_room && holder.is_paused.swap(false, Relaxed)) {
                holder.waker.iter().for_each(Waker::wake_by_ref);
            }
        }
    }
}

impl Holder {
    /// `bytes` includes `storing::OVERHEAD_BYTES`, so that no message is too small to count.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> WaitingCharge {
        self.bytes.fetch_add(bytes, Relaxed);
        WaitingCharge {
            holder: Arc::clone(self),
            bytes,
            _in_budget: self.budget.charge(bytes),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Whether the connection must not be read now. A sample then wakes it.
    pub(crate) fn must_pause(&self) -> bool {
        let must_pause = self.budget.is_exceeded();
        self.is_paused.fetch_or(must_pause, Relaxed);
        must_pause
    }

    pub(crate) fn must_close(&self) -> bool {
        self.must_close.load(Relaxed)
    }
}

impl Drop for WaitingCharge {
    fn drop(&mut self) {
        self.holder.bytes.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beyond_the_budget_all_holders_pause_and_only_the_largest_close() {
        let budget = WaitingBudget::new(10_000);
        let holders = [(); 4].map(|()| budget.add_holder(None));
        let charge = |index: usize, bytes| holders[index].charge(bytes);
        let _small = [charge(0, 1_000), charge(2, 4_000)];
        budget.sample(10_000);
        assert!(!holders[0].must_pause());
        let large = [charge(1, 6_000), charge(3, 7_000)];
        assert!(holders[0].must_pause());
        for _ in 0..2 {
            budget.sample(10_000);
            let closing = holders.each_ref().map(|it| it.must_close());
            assert_eq!(closing, [false, true, false, true]);
        }
        drop(large);
        assert!(!holders[0].must_pause());
    }
}
