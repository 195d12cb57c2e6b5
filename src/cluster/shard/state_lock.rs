//! The lock of a shard's state.

use std::ops::Deref;
use std::time::Duration;

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::env::blocking::in_place;

/// Most holders release the lock long before this, and a change of threads would cost more.
const BRIEF: Duration = Duration::from_millis(5);

/// A lock that does not stop the Raft thread while a long apply or an installation holds it.
pub struct StateLock<T>(RwLock<T>);

impl<T> StateLock<T> {
    pub(super) fn new(state: T) -> Self {
        Self(RwLock::new(state))
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, T> {
        self.0
            .try_read_for(BRIEF)
            .unwrap_or_else(|| in_place(|| self.0.read()))
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, T> {
        self.0
            .try_write_for(BRIEF)
            .unwrap_or_else(|| in_place(|| self.0.write()))
    }
}

impl<T> Deref for StateLock<T> {
    type Target = RwLock<T>;

    fn deref(&self) -> &RwLock<T> {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use super::*;
    use crate::env::blocking::raft_runtime;

    #[test]
    fn other_tasks_of_the_only_raft_thread_run_while_one_waits_for_the_lock() {
        let runtime = raft_runtime(1, 16).unwrap();
        assert_eq!(runtime.metrics().num_workers(), 1);
        for writes in [false, true] {
            let lock = Arc::new(StateLock::new(()));
            let held = lock.write();
            let (ran, has_run) = mpsc::channel();
            let waiter = Arc::clone(&lock);
            let waiting = runtime.spawn(async move {
                tokio::spawn(async move { ran.send(()) });
                if writes {
                    drop(waiter.write());
                } else {
                    drop(waiter.read());
                }
            });
            let other_task = has_run.recv_timeout(Duration::from_secs(60));
            drop(held);
            runtime.block_on(waiting).unwrap();
            assert_eq!(other_task, Ok(()));
        }
    }
}
