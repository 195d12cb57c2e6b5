//! Tracks the longest gap in service that a client saw.

use super::clock::Clock;

/// The longest gap between two progress events, among gaps that began while measuring.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ServiceGap {
    last_ns: u64,
    longest_ns: u64,
}

impl ServiceGap {
    pub(crate) fn progress(&mut self, clock: &Clock, now_ns: u64) {
        if clock.counts(self.last_ns) {
            self.longest_ns = self.longest_ns.max(now_ns.saturating_sub(self.last_ns));
        }
        self.last_ns = now_ns;
    }

    /// Includes the gap from the last progress event to the end of the measurement.
    pub(crate) fn longest_ns(&self, begin_ns: u64, end_ns: u64) -> u64 {
        self.longest_ns.max(end_ns.saturating_sub(self.last_ns.max(begin_ns)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_pause_counts_also_where_it_does_not_end() {
        let clock = Clock::new();
        let begin = clock.begin();
        let mut service_gap = ServiceGap::default();
        service_gap.progress(&clock, begin + 10);
        service_gap.progress(&clock, begin + 40);
        service_gap.progress(&clock, begin + 50);
        assert_eq!(service_gap.longest_ns(begin, begin + 60), 30);
        assert_eq!(service_gap.longest_ns(begin, begin + 500), 450);
        assert_eq!(ServiceGap::default().longest_ns(begin, begin + 70), 70);
    }
}
