//! Limits the connects that wait for their commit, so that stored messages do not queue behind a
//! connect storm in the shards' logs.
//!
//! The limit is a congestion window. It grows while connects are committed in time, and shrinks
//! when they are late. While it is full, the listeners start no connection and run no handshake.
//!
//! A connect counts only from its login until its outcome, so a client that is slow or has no login
//! takes no part of the window.
//!
//! The window also applies to a storm in which clients give up. The logs are first in, first out, so
//! each connect would otherwise be committed just after its client has left.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::actor::auth::queue::{Impatience, Order};

/// With a smaller window, entries hold so few connects that a storm takes longer.
const SIZE_MIN: usize = 16;
/// A connect is late after this time, and after `LATE_RATIO` times that of the fastest. So a slow
/// disk or a distant leader alone does not shrink the window.
const LATE_AFTER: Duration = Duration::from_millis(40);
const LATE_RATIO: u32 = 3;
/// Replaces `LATE_AFTER` if there are no messages to protect. It is short against a client's
/// timeout, and longer than a CPU quota suspends the node.
const LATE_WITHOUT_MESSAGES: Duration = Duration::from_millis(250);
/// A late connect shrinks the window by this much, and any other grows it by one.
const DECREASE: usize = 2;
/// After a pause of this length, `SIZE_MIN` more connects may begin. So a stalled shard cannot keep
/// clients out.
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// A storm has ended after this long without a connect.
const STORM_GAP: Duration = Duration::from_secs(1);

/// The window of one arbiter.
#[derive(Default)]
pub(crate) struct ConnectWindow {
    /// `None` while the window does not apply.
    size: Cell<Option<usize>>,
    pending: Cell<usize>,
    /// The shortest time that a connect of this storm took.
    fastest: Cell<Option<Duration>>,
    last_connect: Cell<Option<Instant>>,
    /// When a client gave up, or the last connect of that storm began.
    last_impatient: Cell<Option<Instant>>,
    impatience: Cell<Impatience>,
    changed: Notify,
}

/// A connect that counts until this is dropped.
pub(crate) struct PendingConnect {
    window: Rc<ConnectWindow>,
    began: Instant,
    has_messages: bool,
    is_committed: bool,
}

impl ConnectWindow {
    /// Counts a connect, even if the window is full. Returns `None` if there are no messages to
    /// protect, and no client of this storm has given up.
    pub(crate) fn begin(self: &Rc<Self>, has_messages: bool) -> Option<PendingConnect> {
        if self.has_impatient_clients() {
            self.last_impatient.set(Some(Instant::now()));
        } else if !has_messages {
            self.size.set(None);
            return None;
        }
        let began = Instant::now();
        let is_same_storm = is_recent(self.last_connect.replace(Some(began)));
        if !is_same_storm {
            self.fastest.set(None);
        }
        let size = self.size.get().filter(|_| is_same_storm);
        self.size.set(size.or(Some(SIZE_MIN)));
        self.pending.update(|pending| pending + 1);
        Some(PendingConnect {
            window: Rc::clone(self),
            began,
            has_messages,
            is_committed: false,
        })
    }

    /// Makes the window apply until the storm ends.
    pub(crate) fn note_abandoned(&self) {
        self.last_impatient.set(Some(Instant::now()));
        self.impatience.set(Impatience::now());
    }

    /// The order of the connections that wait. Unlike `has_impatient_clients`, it does not depend on
    /// the end of the storm, because a steady stream of connects has none.
    pub(crate) fn order(&self) -> Order {
        self.impatience.get().order()
    }

    /// Whether a client of the present storm has given up.
    pub(crate) fn has_impatient_clients(&self) -> bool {
        is_recent(self.last_impatient.get())
    }

    /// The number of connects that may begin now.
    pub(crate) fn room(&self) -> usize {
        self.size
            .get()
            .map_or(usize::MAX, |size| size.saturating_sub(self.pending.get()))
    }

    /// Returns the room, which is at least 1.
    pub(crate) async fn wait_for_room(&self) -> usize {
        if self.room() == 0 {
            let has_room = async {
                while self.room() == 0 {
                    self.changed.notified().await;
                }
            };
            if timeout(PAUSE_MAX, has_room).await.is_err() {
                self.size.set(Some(self.pending.get() + SIZE_MIN));
                self.changed.notify_waiters();
            }
        }
        self.room()
    }

    fn end(&self, took: Duration, late_after: Duration, is_committed: bool) {
        let pending = self.pending.replace(self.pending.get() - 1);
        if is_committed {
            let fastest = self.fastest.get().map_or(took, |before| before.min(took));
            self.fastest.set(Some(fastest));
        }
        let late_after = late_after.max(self.fastest.get().unwrap_or_default() * LATE_RATIO);
        let resize = |size: usize| {
            if took > late_after {
                size.saturating_sub(DECREASE).max(SIZE_MIN)
            } else {
                // A window that is mostly unused has not been tested at its size.
                size + usize::from(is_committed && 2 * pending >= size)
            }
        };
        self.size.set(self.size.get().map(resize));
        if self.room() > 0 {
            self.changed.notify_waiters();
        }
    }
}

fn is_recent(at: Option<Instant>) -> bool {
    at.is_some_and(|at| at.elapsed() < STORM_GAP)
}

impl PendingConnect {
    pub(crate) fn end(mut self, is_committed: bool) {
        self.is_committed = is_committed;
    }
}

impl Drop for PendingConnect {
    fn drop(&mut self) {
        let late_after = if self.has_messages {
            LATE_AFTER
        } else {
            LATE_WITHOUT_MESSAGES
        };
        self.window
            .end(self.began.elapsed(), late_after, self.is_committed);
    }
}

#[cfg(test)]
#[path = "connect_window_test.rs"]
mod tests;
