//! A node-wide count of the bytes that pass through one stage, such as the hubs' inboxes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Smaller messages are not counted. Each stage also has a limit in messages, which bounds them,
/// and a counter that all threads write would slow them down.
pub(super) const COUNTED_BYTES_MIN: usize = 512;

/// Never refuses bytes. Their sources pause while it is exceeded.
#[derive(Debug)]
pub struct ByteBudget {
    max: AtomicUsize,
    used: AtomicUsize,
}

impl ByteBudget {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self {
            max: AtomicUsize::new(max),
            used: AtomicUsize::new(0),
        })
    }

    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub(crate) fn max(&self) -> usize {
        self.max.load(Ordering::Relaxed)
    }

    pub(crate) fn set_max(&self, max: usize) {
        self.max.store(max, Ordering::Relaxed);
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.used() > self.max()
    }

    /// Counts one message.
    pub(crate) fn add(&self, bytes: usize) {
        if bytes >= COUNTED_BYTES_MIN {
            self.used.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Undoes one `add` of the same size.
    pub(crate) fn remove(&self, bytes: usize) {
        if bytes >= COUNTED_BYTES_MIN {
            self.used.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    /// Counts one message until the result is dropped.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Option<BufferCharge> {
        (bytes >= COUNTED_BYTES_MIN).then(|| {
            self.add(bytes);
            BufferCharge {
                budget: Arc::clone(self),
                bytes,
            }
        })
    }
}

/// Bytes that are counted until this is dropped.
#[derive(Debug)]
pub(crate) struct BufferCharge {
    budget: Arc<ByteBudget>,
    bytes: usize,
}

impl Drop for BufferCharge {
    fn drop(&mut self) {
        self.budget.remove(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_is_exceeded_until_a_charge_ends_and_ignores_small_messages() {
        let budget = ByteBudget::new(1500);
        let first = budget.charge(1000);
        let small = budget.charge(100);
        assert_eq!((budget.used(), budget.is_exceeded()), (1000, false));
        let second = budget.charge(1000);
        assert!(budget.is_exceeded());
        drop((first, small));
        assert_eq!((budget.used(), budget.is_exceeded()), (1000, false));
        drop(second);
        assert_eq!(budget.used(), 0);
    }
}
