//! Limits how many brokers run at once.
//!
//! Under `cargo test`, tests are threads and wait here for their share of the machine. nextest runs
//! each test in its own process, so `.config/nextest.toml` sets the limits there, by module name.

use std::env;
use std::sync::{Condvar, Mutex};

/// The number of shares of the machine.
const CAPACITY: usize = 6;

/// The share of the machine that a test needs.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Weight {
    /// One node.
    Node = 1,
    /// Three nodes.
    Cluster = 2,
    /// The test saturates the CPU or asserts a latency, and runs alone.
    Whole = CAPACITY as isize,
}

struct State {
    free: usize,
    next_ticket: u64,
    serving: u64,
}

static STATE: Mutex<State> = Mutex::new(State {
    free: CAPACITY,
    next_ticket: 0,
    serving: 0,
});
static CHANGED: Condvar = Condvar::new();

/// A share of the machine, released on drop.
#[derive(Debug)]
pub(crate) struct Permit(usize);

/// Waits for a share, first come, first served.
pub(crate) fn acquire(weight: Weight) -> Permit {
    if let (Weight::Whole, Ok(group)) = (weight, env::var("NEXTEST_TEST_GROUP")) {
        assert_eq!(
            group, "alone",
            "a test that takes `Weight::Whole` must be in a module named `alone`"
        );
    }
    let wanted = weight as usize;
    let mut state = STATE.lock().expect("the lock is not poisoned");
    let ticket = state.next_ticket;
    state.next_ticket += 1;
    while state.serving != ticket || state.free < wanted {
        state = CHANGED.wait(state).expect("the lock is not poisoned");
    }
    state.serving += 1;
    state.free -= wanted;
    CHANGED.notify_all();
    Permit(wanted)
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Ok(mut state) = STATE.lock() {
            state.free += self.0;
        }
        CHANGED.notify_all();
    }
}
