//! Wakes a submitter.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

#[derive(Default)]
pub(super) struct Bell {
    notify: Notify,
    /// A `Ringer` exists.
    is_due: AtomicBool,
}

impl Bell {
    pub(super) fn ring(&self) {
        self.notify.notify_one();
    }

    /// Rings when the tasks that are ready on this thread have had their turn. Woken at once, the submitter would take the processor from them and
    /// send one command where they bring dozens. No time is waited for.
    pub(super) fn ring_after_turn(self: &Arc<Self>) {
        if self.is_due.swap(true, Ordering::AcqRel) {
            return;
        }
        let ringer = Ringer(Arc::clone(self));
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move { drop(ringer) });
        }
    }

    pub(super) fn rung(&self) -> Notified<'_> {
        self.notify.notified()
    }
}

/// Rings as it is dropped: so also where there is no runtime, or it stops.
struct Ringer(Arc<Bell>);

impl Drop for Ringer {
    fn drop(&mut self) {
        // A swap, to see all that those submitted who found it due.
        self.0.is_due.swap(false, Ordering::AcqRel);
        self.0.ring();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn has_rung(bell: &Bell) -> bool {
        bell.rung().now_or_never().is_some()
    }

    #[tokio::test]
    async fn it_rings_once_after_each_turn() {
        let bell = Arc::new(Bell::default());
        for _ in 0..2 {
            bell.ring_after_turn();
            bell.ring_after_turn();
            assert!(!has_rung(&bell));
            tokio::task::yield_now().await;
            assert_eq!([has_rung(&bell), has_rung(&bell)], [true, false]);
        }
    }

    #[test]
    fn it_rings_where_the_runtime_stops_or_there_is_none() {
        let bell = Arc::new(Bell::default());
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async { bell.ring_after_turn() });
        assert!(has_rung(&bell));
        bell.ring_after_turn();
        assert!(has_rung(&bell));
    }
}
