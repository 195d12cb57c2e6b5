//! Gives each running test its own ports. The harness in `cluster-tests` includes this file, because
//! its tests run beside those of this crate.

use std::net::TcpListener;
use std::ops::Range;
use std::sync::{LazyLock, Mutex};
use std::{env, process};

/// Below the kernel's ephemeral range, so that no outgoing connection takes the port of a stopped
/// node.
const ALL: Range<u16> = 12_000..31_900;
/// nextest runs each test in its own process, and numbers the running ones. Each gets its own
/// range.
const SLOTS: u16 = 32;

static UNUSED: LazyLock<Mutex<Vec<u16>>> = LazyLock::new(|| {
    let slot = env::var("NEXTEST_TEST_GLOBAL_SLOT")
        .ok()
        .and_then(|slot| slot.parse::<u16>().ok());
    let per_slot = (ALL.end - ALL.start) / SLOTS;
    let first = |slot| ALL.start + slot % SLOTS * per_slot;
    let mut ports: Vec<u16> = slot
        .map_or(ALL, |slot| first(slot)..first(slot) + per_slot)
        .collect();
    // Concurrent test runs, and successive tests in one slot, start at different ports.
    let start = process::id() as usize * 997 % ports.len();
    ports.rotate_left(start);
    Mutex::new(ports)
});

/// Returns a port that was free a moment ago and that no other test of this run is using.
pub(crate) fn reserve() -> u16 {
    let mut unused = UNUSED.lock().expect("the lock is not poisoned");
    std::iter::from_fn(|| unused.pop())
        .find(|&port| TcpListener::bind(("127.0.0.1", port)).is_ok())
        .expect("a free port")
}
