//! Lets SIGHUP end the wait of the tasks that poll files for changes. The signal belongs to the
//! process, so this state does too.

use std::time::Duration;

use tokio::sync::Notify;

static REQUESTED: Notify = Notify::const_new();

/// Makes all waiting tasks check their files now.
pub fn request() {
    REQUESTED.notify_waiters();
}

/// Waits for `period`, or until [`request`] is called.
pub async fn next_check(period: Duration) {
    let _ = tokio::time::timeout(period, REQUESTED.notified()).await;
}
