//! Limits connection teardowns per scheduler pass, so a mass disconnect does not starve live
//! clients.
//!
//! A teardown costs several times as much as a message, and an arbiter runs tasks in wake order. If
//! a gateway with thousands of clients fails, every other client would wait behind their teardowns.
//! So after many teardowns in one pass, further ones yield, and some of them resume in each pass.
//! No timer is involved, so an otherwise idle arbiter finishes just as soon.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Waker;

/// Teardowns per pass, which is 1 to 2 ms of work.
const PASS_TEARDOWNS: usize = 32;
/// Or this fraction of the waiting ones, if that is more. Passes are long on a busy arbiter, and
/// teardowns must keep up with accepts.
const PASS_PART: usize = 64;

/// Paces the teardowns of one arbiter.
#[derive(Debug, Default)]
pub(crate) struct ClosePacer {
    /// Teardowns in the current pass.
    teardowns: Cell<usize>,
    waiting: RefCell<VecDeque<Waker>>,
    /// The task that resumes waiting connections is running.
    running: Cell<bool>,
}

impl ClosePacer {
    /// Counts a turn in which a connection began its teardown or was closed.
    pub(crate) fn count_teardown(self: &Rc<Self>) {
        self.teardowns.update(|teardowns| teardowns + 1);
        if !self.running.replace(true) {
            actix_rt::spawn(Rc::clone(self).run());
        }
    }

    /// Whether an ending connection should yield.
    pub(crate) fn is_active(&self) -> bool {
        self.teardowns.get() > PASS_TEARDOWNS || !self.waiting.borrow().is_empty()
    }

    /// Wakes the task in a later pass. Call it only while `is_active`.
    pub(crate) fn defer(&self, task: &Waker) {
        self.waiting.borrow_mut().push_back(task.clone());
    }

    /// Runs once per pass while connections are waiting.
    async fn run(self: Rc<Self>) {
        while self.wake_batch() {
            tokio::task::yield_now().await;
        }
        self.running.set(false);
    }

    /// Wakes the next batch. Returns true if more are waiting.
    fn wake_batch(&self) -> bool {
        self.teardowns.set(0);
        let mut waiting = self.waiting.borrow_mut();
        let count = (waiting.len() / PASS_PART).max(PASS_TEARDOWNS).min(waiting.len());
        waiting.drain(..count).for_each(Waker::wake);
        if waiting.is_empty() {
            *waiting = VecDeque::new();
        }
        !waiting.is_empty()
    }
}
