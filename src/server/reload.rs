//! Lets SIGHUP end the wait of the tasks that poll files for changes. The signal belongs to the
//! process, so this state does too.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;

static REQUESTED: Notify = Notify::const_new();
/// The number of requests so far, for threads, which must not miss one while they read files.
static COUNT: Mutex<u64> = Mutex::new(0);
static COUNTED: Condvar = Condvar::new();

/// Makes all waiting tasks check their files now.
pub fn request() {
    REQUESTED.notify_waiters();
    *COUNT.lock() += 1;
    COUNTED.notify_all();
}

/// Blocks for `period`, or until there are more requests than `seen`, which it updates. Returns
/// whether there was a new request.
#[doc(hidden)]
pub fn wait_for_request(seen: &mut u64, period: Duration) -> bool {
    let mut count = COUNT.lock();
    COUNTED.wait_while_for(&mut count, |count| *count == *seen, period);
    std::mem::replace(seen, *count) != *count
}

/// Waits for `period`, or until [`request`] is called.
pub async fn next_check(period: Duration) {
    let _ = tokio::time::timeout(period, REQUESTED.notified()).await;
}
