//! An adaptive limit on open requests.
//!
//! A service that queues requests internally can miss the timeout for all of them, and then works
//! only on abandoned ones. So timeouts lower the limit, and prompt answers restore it.

use std::time::Duration;

/// Prompt answers that raise the limit by one. The limit then grows by half per round trip, so a
/// prompt response time does not grow beyond the timeout.
const ANSWERS_PER_STEP: usize = 2;

#[derive(Clone)]
pub(super) struct Concurrency {
    open: usize,
    /// The limit, times `ANSWERS_PER_STEP`.
    credit: usize,
    max: usize,
    timeout: Duration,
    /// The shortest response time since the limit was last lowered.
    fastest: Duration,
}

impl Concurrency {
    pub(super) fn new(max: usize, timeout: Duration) -> Self {
        Self {
            open: 0,
            credit: max * ANSWERS_PER_STEP,
            max,
            timeout,
            fastest: timeout,
        }
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.free() > 0
    }

    pub(super) fn open(&self) -> usize {
        self.open
    }

    pub(super) fn free(&self) -> usize {
        (self.credit / ANSWERS_PER_STEP).saturating_sub(self.open)
    }

    /// Like `end`, while another limit allows no further request. A timeout then lowers this limit
    /// below the requests that are open.
    pub(super) fn end_at_other_limit(&mut self, elapsed: Duration) {
        if elapsed >= self.timeout {
            self.credit = self.credit.min(self.open * ANSWERS_PER_STEP);
        }
        self.end(elapsed);
    }

    pub(super) fn begin(&mut self) {
        self.open += 1;
    }

    pub(super) fn end(&mut self, elapsed: Duration) {
        if elapsed < self.timeout {
            self.fastest = self.fastest.min(elapsed);
            if elapsed <= self.fastest + (self.timeout - self.fastest) / 4 {
                self.credit = (self.credit + 1).min(self.max * ANSWERS_PER_STEP);
            }
        } else if !self.has_capacity() {
            self.credit = (self.credit - ANSWERS_PER_STEP).max(ANSWERS_PER_STEP);
            self.fastest = self.timeout;
        }
        self.open -= 1;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const TIMEOUT_MS: u64 = 5000;

    /// The answers in ten minutes of overload. `service` maps the time of a request to that of its
    /// answer.
    fn answers(mut service: impl FnMut(u64) -> u64) -> u64 {
        let mut limit = Concurrency::new(32, Duration::from_millis(TIMEOUT_MS));
        let mut open = VecDeque::new();
        let mut now_ms = 0;
        let mut answers = 0;
        while now_ms < 600_000 {
            while limit.has_capacity() {
                limit.begin();
                open.push_back((now_ms, service(now_ms).min(now_ms + TIMEOUT_MS)));
            }
            let (sent_ms, ended_ms) = open.pop_front().unwrap();
            now_ms = now_ms.max(ended_ms);
            answers += u64::from(ended_ms - sent_ms < TIMEOUT_MS);
            limit.end(Duration::from_millis(ended_ms - sent_ms));
        }
        answers
    }

    #[test]
    fn a_service_that_answers_one_request_at_a_time_keeps_its_rate() {
        for each_ms in [10, 200, 300, 500, 700, 1000] {
            let mut free_ms = 0;
            let answers = answers(|now_ms| {
                free_ms = now_ms.max(free_ms) + each_ms;
                free_ms
            });
            assert!(
                answers * each_ms >= 540_000,
                "{answers} answers of {each_ms} ms"
            );
        }
    }

    #[test]
    fn a_slow_parallel_service_gets_the_whole_limit_back_after_an_outage() {
        assert!(
            answers(|now_ms| now_ms + if now_ms < 20_000 { TIMEOUT_MS } else { 4000 }) >= 32 * 135
        );
    }

    #[test]
    fn timeouts_below_the_limit_do_not_lower_it() {
        let mut limit = Concurrency::new(2, Duration::from_secs(1));
        limit.begin();
        limit.end(Duration::from_secs(1));
        limit.begin();
        assert!(limit.has_capacity());
    }
}
