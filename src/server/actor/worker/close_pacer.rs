//! Connections of an arbiter that end in the same moment take turns with those that go on.
//!
//! An end costs several times what a message does, and an arbiter runs its tasks in the order they were woken: behind a fleet whose gateway went
//! away, every other client would wait for thousands of ends. So where many have come in one pass over the tasks, the next ones step aside, and a
//! part of them goes on in each pass. No time is waited for: an arbiter that has nothing else to do is through as soon as without this.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Waker;

/// Ends in one pass, a millisecond or two of work.
const PASS_ENDS: usize = 32;
/// Or one part in so many of those that wait: on a busy arbiter passes are long, and ends must keep up with accepts.
const PASS_PART: usize = 64;

/// The ends of an arbiter.
#[derive(Debug, Default)]
pub(crate) struct Ebb {
    /// Since the pass began.
    ends: Cell<usize>,
    waiting: RefCell<VecDeque<Waker>>,
    /// Somebody looks after them.
    attended: Cell<bool>,
}

impl Ebb {
    /// A connection has had a turn in which its end began, or in which it was closed.
    pub(crate) fn count_end(self: &Rc<Self>) {
        self.ends.update(|ends| ends + 1);
        if !self.attended.replace(true) {
            actix_rt::spawn(Rc::clone(self).attend());
        }
    }

    /// Whether a connection that ends is to step aside.
    pub(crate) fn is_on(&self) -> bool {
        self.ends.get() > PASS_ENDS || !self.waiting.borrow().is_empty()
    }

    /// Has the task woken when its turn has come. Only while it `is_on`.
    pub(crate) fn step_aside(&self, task: &Waker) {
        self.waiting.borrow_mut().push_back(task.clone());
    }

    /// Runs once in each pass, for as long as somebody waits.
    async fn attend(self: Rc<Self>) {
        while self.let_some_go_on() {
            tokio::task::yield_now().await;
        }
        self.attended.set(false);
    }

    /// Whether others still wait.
    fn let_some_go_on(&self) -> bool {
        self.ends.set(0);
        let mut waiting = self.waiting.borrow_mut();
        let count = (waiting.len() / PASS_PART).max(PASS_ENDS).min(waiting.len());
        waiting.drain(..count).for_each(Waker::wake);
        if waiting.is_empty() {
            *waiting = VecDeque::new();
        }
        !waiting.is_empty()
    }
}
