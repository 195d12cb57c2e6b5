//! Measures how long a log waits for its disk.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::env::clock::monotonic_ms;

/// The writes of one log that wait for a flush; cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct FlushDelay(Arc<Mutex<Writes>>);

#[derive(Debug, Default)]
struct Writes {
    pending: usize,
    /// When the last write ended, or the first pending one began.
    progress_ms: u64,
    /// The end and length of a recent long wait.
    stall: (u64, u64),
}

impl Writes {
    fn begin(&mut self, now_ms: u64) {
        if self.pending == 0 {
            self.progress_ms = now_ms;
        }
        self.pending += 1;
    }

    fn end(&mut self, now_ms: u64) {
        let waited_ms = now_ms.saturating_sub(self.progress_ms);
        let (ended_ms, stall_ms) = self.stall;
        if waited_ms >= stall_ms || now_ms > ended_ms + stall_ms {
            self.stall = (now_ms, waited_ms);
        }
        self.pending -= 1;
        self.progress_ms = now_ms;
    }

    fn exceeds(&self, limit_ms: u64, now_ms: u64) -> bool {
        let (ended_ms, stall_ms) = self.stall;
        (self.pending > 0 && now_ms > self.progress_ms + limit_ms)
            || (stall_ms > limit_ms && now_ms <= ended_ms + limit_ms)
    }
}

/// A write that is pending until this is dropped.
pub(crate) struct PendingWrite(FlushDelay);

impl FlushDelay {
    pub(crate) fn begin(&self) -> PendingWrite {
        self.0.lock().begin(monotonic_ms());
        PendingWrite(self.clone())
    }

    /// Whether the disk has made no progress for `limit_ms`, now or within the last `limit_ms`.
    pub(crate) fn exceeds(&self, limit_ms: u64, now_ms: u64) -> bool {
        self.0.lock().exceeds(limit_ms, now_ms)
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        self.0.0.lock().end(monotonic_ms());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_counts_while_it_lasts_and_shortly_afterwards() {
        let mut writes = Writes::default();
        assert!(!writes.exceeds(700, 5_000), "an idle log waits for nothing");
        writes.begin(5_000);
        writes.begin(5_600);
        assert_eq!(
            [5_700, 5_701].map(|now_ms| writes.exceeds(700, now_ms)),
            [false, true]
        );
        writes.end(8_000);
        writes.end(8_001);
        assert_eq!(
            [8_700, 8_701].map(|now_ms| writes.exceeds(700, now_ms)),
            [true, false]
        );
    }
}
