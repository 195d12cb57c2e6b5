//! Limits the lines about messages that slow receivers lose. A flood of them would cost as much as
//! routing the messages, and rotate all other lines out of the log within seconds.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::Event;
use crate::signal::DropReason;

pub(super) const BURST_LINES: u64 = 10_000;
pub(super) const REFILL_LINES: u64 = 100;
pub(super) const REFILL_INTERVAL: Duration = Duration::from_secs(1);

/// The used part of the burst. What exceeds it counts the lines that were left out. The writer thread
/// refills it, so that a caller reads no clock.
#[derive(Debug, Default)]
pub(super) struct DropLimit(AtomicU64);

impl DropLimit {
    /// Counts an event, and returns whether it gets a line.
    pub(super) fn admits(&self, event: &Event<'_>) -> bool {
        use DropReason::{ClientMessageQueueFull, Qos0ChannelNotWritable, Qos0MemoryExceeded};
        !matches!(event, Event::Dropped { reason: ClientMessageQueueFull | Qos0MemoryExceeded | Qos0ChannelNotWritable, .. })
            || self.0.fetch_add(1, Ordering::Relaxed) < BURST_LINES
    }

    pub(super) fn needs_refill(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    /// Allows this many more lines, and returns how many were left out since the last call.
    pub(super) fn refill(&self, lines: u64) -> u64 {
        let next = |used: u64| Some(used.min(BURST_LINES).saturating_sub(lines));
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next).unwrap_or(0).saturating_sub(BURST_LINES)
    }
}
