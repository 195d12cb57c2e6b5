//! Limits the time for which one receiver delays the others.

/// How long a full receiver may delay messages for which another receiver has room.
const ALLOWANCE_MS: u64 = 2_000;
/// The allowance is renewed once the queue has been half empty for this long. A receiver that
/// acknowledges in batches would otherwise get a new one with each batch.
const RENEW_MS: u64 = 500;
/// A renewal is followed by this many times the renewed time without another, which bounds the
/// share of time for which a receiver delays the others.
const RENEW_FACTOR: u64 = 15;
/// A receiver that empties half of its queue within this time uses none of its allowance, so that fast
/// receivers of a flood do not use up each other's.
const REFUND_MAX_MS: u64 = 100;
/// Publishers wait for a released receiver again once it has shared no message for this long.
const ALONE_MS: u64 = 10_000;

/// The time for which a full receiver has delayed other receivers. Once its allowance is used up, it is
/// *released*: no publisher waits for it.
#[derive(Debug, Default)]
pub(super) struct WaitAllowance {
    used_ms: u64,
    /// `None` while the queue is full.
    half_empty_ms: Option<u64>,
    /// The time until the release ends, unless another message is shared.
    release_ms: u64,
    renewable_in_ms: u64,
}

impl WaitAllowance {
    /// The allowance of a receiver that connects with a queue at its limit. A whole one would let it
    /// delay the others at each reconnect.
    pub(super) fn for_full_queue() -> Self {
        Self {
            used_ms: ALLOWANCE_MS - REFUND_MAX_MS,
            ..Self::default()
        }
    }

    pub(super) fn is_unused(&self) -> bool {
        self.used_ms == 0 && self.renewable_in_ms == 0
    }

    pub(super) fn is_released(&self) -> bool {
        self.release_ms > 0
    }

    /// The time until the release ends.
    pub(super) fn release_ms(&self) -> u64 {
        self.release_ms
    }

    /// Follows another node's release, unless the queue has emptied since.
    pub(super) fn release(&mut self, for_ms: u64) {
        if self.half_empty_ms.is_none() {
            self.used_ms = ALLOWANCE_MS;
            self.release_ms = self.release_ms.max(for_ms);
        }
    }

    /// Notes a message that has other receivers too.
    pub(super) fn on_shared_message(&mut self) {
        if self.is_released() {
            self.release_ms = ALONE_MS;
        }
    }

    fn advance(&mut self, elapsed_ms: u64) {
        self.release_ms = self.release_ms.saturating_sub(elapsed_ms);
        self.renewable_in_ms = self.renewable_in_ms.saturating_sub(elapsed_ms);
    }

    pub(super) fn on_full(&mut self, elapsed_ms: u64, delays_others: bool) {
        self.advance(elapsed_ms);
        self.half_empty_ms = None;
        if delays_others {
            self.used_ms += elapsed_ms;
            self.release_ms = if self.used_ms >= ALLOWANCE_MS {
                ALONE_MS
            } else {
                0
            };
        }
    }

    /// `queue_len_max` scales the refund, because even a slow receiver soon empties half of a short
    /// queue.
    pub(super) fn on_half_empty(&mut self, elapsed_ms: u64, queue_len_max: u32) {
        if self.half_empty_ms.is_none() && !self.is_released() {
            self.used_ms = self
                .used_ms
                .saturating_sub(REFUND_MAX_MS.min((queue_len_max / 10).into()));
        }
        self.half_empty_ms = Some(self.half_empty_ms.map_or(0, |ms| ms + elapsed_ms));
        self.advance(elapsed_ms);
        if self.half_empty_ms >= Some(RENEW_MS) && self.renewable_in_ms == 0 {
            self.renewable_in_ms = self.used_ms.min(ALLOWANCE_MS) * RENEW_FACTOR;
            self.used_ms = 0;
            self.release_ms = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_allowance_counts_only_while_others_are_delayed_and_returns_at_half_empty() {
        let mut allowance = WaitAllowance::default();
        allowance.on_full(60_000, false);
        allowance.on_full(1_900, true);
        assert!(!allowance.is_released());
        allowance.on_full(100, true);
        for _ in 0..5 {
            allowance.on_half_empty(100, 1000);
            assert!(allowance.is_released());
        }
        allowance.on_half_empty(100, 1000);
        assert!(!allowance.is_released());
        allowance.on_half_empty(30_000, 1000);
        assert!(allowance.is_unused());
    }

    #[test]
    fn batches_do_not_renew_the_allowance_and_a_fast_receiver_keeps_it() {
        for (full_ms, queue_len_max, is_released) in
            [(500, 1000, true), (80, 1000, false), (80, 20, true)]
        {
            let mut allowance = WaitAllowance::default();
            for _ in 0..100 {
                allowance.on_full(full_ms, true);
                allowance.on_half_empty(5, queue_len_max);
            }
            assert_eq!(
                allowance.is_released(),
                is_released,
                "{full_ms} ms, {queue_len_max} messages"
            );
        }
    }

    #[test]
    fn a_receiver_that_is_left_alone_is_waited_for_again_without_a_new_allowance() {
        let mut allowance = WaitAllowance::for_full_queue();
        allowance.on_full(100, true);
        for _ in 0..3 {
            allowance.on_shared_message();
            allowance.on_full(9_000, false);
            assert!(allowance.is_released());
        }
        allowance.on_full(1_000, false);
        assert!(!allowance.is_released());
        allowance.on_full(1, true);
        assert!(allowance.is_released());
    }

    #[test]
    fn a_receiver_that_fills_and_empties_in_turn_delays_others_for_less_than_a_tenth_of_the_time() {
        let mut allowance = WaitAllowance::default();
        let mut delayed = 0;
        for step in 0..3_000 {
            allowance.on_shared_message();
            if step % 20 < 10 {
                allowance.on_half_empty(100, 1000);
            } else {
                delayed += u32::from(!allowance.is_released());
                allowance.on_full(100, !allowance.is_released());
            }
        }
        assert!((20..300).contains(&delayed), "{delayed} of 3,000");
    }
}
