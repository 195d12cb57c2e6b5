//! Detects pauses of this process. A node that was stopped or starved of CPU has read nothing
//! meanwhile, so that time does not count as a peer's silence.

use parking_lot::Mutex;

/// A longer gap between two ticks is a pause.
const PAUSE_MS: u64 = 300;

/// Tracks since when this process has run without a pause.
#[derive(Default)]
pub(crate) struct Pauses(Mutex<Option<Run>>);

#[derive(Clone, Copy)]
struct Run {
    since_ms: u64,
    ticked_ms: u64,
}

impl Run {
    fn lasts(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.ticked_ms) <= PAUSE_MS
    }
}

impl Pauses {
    /// Records that the process runs. Must be called several times per `PAUSE_MS`.
    pub(crate) fn tick(&self, now_ms: u64) {
        let mut run = self.0.lock();
        let since_ms = run
            .filter(|run| run.lasts(now_ms))
            .map_or(now_ms, |run| run.since_ms);
        *run = Some(Run {
            since_ms,
            ticked_ms: now_ms,
        });
    }

    /// Time since the last pause ended. 0 if the next tick is overdue.
    pub(crate) fn running_ms(&self, now_ms: u64) -> u64 {
        self.0
            .lock()
            .filter(|run| run.lasts(now_ms))
            .map_or(0, |run| now_ms.saturating_sub(run.since_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_restarts_the_count_even_before_the_next_tick() {
        let pauses = Pauses::default();
        assert_eq!(pauses.running_ms(100), 0);
        (1_000..=2_000)
            .step_by(50)
            .for_each(|now_ms| pauses.tick(now_ms));
        assert_eq!(pauses.running_ms(2_000 + PAUSE_MS), 1_000 + PAUSE_MS);
        assert_eq!(pauses.running_ms(2_001 + PAUSE_MS), 0);
        pauses.tick(3_000);
        assert_eq!(pauses.running_ms(3_040), 40);
    }
}
