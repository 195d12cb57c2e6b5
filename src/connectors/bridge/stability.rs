//! Tells a message that ends the connection from a connection that ends by itself.
//!
//! Only the first may be overtaken. So before such a message is repeated, the new connection stays
//! idle for a while. If it ends then too, the message's next failure counts as an outage.

use std::time::Duration;

/// The idle time doubles from the first value to the second. With a constant one, a connection
/// with a fixed lifetime could always end just after it.
const IDLE_TIME: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(800));

#[derive(Default)]
pub(super) struct Stability {
    idle_time: Duration,
    must_idle: bool,
    has_ended_idle: bool,
}

impl Stability {
    /// How long the connection must stay idle before the next write.
    pub(crate) fn idle_time(&self) -> Option<Duration> {
        self.must_idle.then_some(self.idle_time)
    }

    pub(crate) fn idled(&mut self, has_ended: bool) {
        self.must_idle = false;
        self.has_ended_idle = has_ended;
    }

    /// The connection has ended during a single message. Returns whether that may be the cause.
    pub(crate) fn ended_during_message(&mut self) -> bool {
        self.idle_time = (self.idle_time * 2).clamp(IDLE_TIME.0, IDLE_TIME.1);
        self.must_idle = true;
        !std::mem::take(&mut self.has_ended_idle)
    }
}
