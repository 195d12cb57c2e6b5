//! Decides from successive readings of a receiver's queue how long publishers wait for it.

use crate::cluster::QueueReading;

/// A receiver that finishes no message for this long is stalled.
const STALLED_MS: u64 = 2_000;
/// A receiver is slow if it finishes fewer than `SLOW_MESSAGES` in `SLOW_PERIOD_MS`.
const SLOW_PERIOD_MS: u64 = 500;
const SLOW_MESSAGES: u32 = 10;
/// How long a full receiver may delay messages for which another receiver has room.
const GRACE_MS: u64 = 2_000;
/// The grace is renewed once the queue has been half empty for this long. A receiver that
/// acknowledges in batches would otherwise get a new one with each batch.
const RENEW_MS: u64 = 500;
/// A renewal is followed by this many times the renewed time without another, which bounds the share of time
/// for which a receiver delays the others.
const RENEW_FACTOR: u64 = 15;
/// A fast receiver is this many messages ahead of a rate of one per millisecond.
const FAST_LEAD: u64 = 100;
/// A receiver that empties half of its queue within this time uses none of its grace, so that fast
/// receivers of a flood do not use up each other's.
const REFUND_MAX_MS: u64 = 100;
/// Publishers wait for a released receiver again once it has shared no message for this long.
const ALONE_MS: u64 = 10_000;

/// How fast a receiver empties its queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Pace {
    #[default]
    Normal,
    Slow,
    Stalled,
}

/// Measures a receiver's pace.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) pace: Pace,
    /// The receiver has been slow on average for `STALLED_MS`. A short pause does not cause that.
    pub(crate) stays_slow: bool,
    last: Option<u64>,
    idle_ms: u64,
    lead: u64,
    /// The time and the finished messages of the current periods for `pace` and `stays_slow`.
    short: (u64, u64),
    long: (u64, u64),
}

impl Progress {
    /// Whether the receiver steadily finishes 1,000 messages a second. Call it after each reading.
    pub(crate) fn is_fast(&mut self, elapsed_ms: u64) -> bool {
        self.lead = self.lead.saturating_sub(elapsed_ms).min(2 * FAST_LEAD);
        self.lead >= FAST_LEAD
    }

    /// Takes a reading after `waited_ms`. `unit` is the weight of a small message. Returns true if the
    /// receiver finished a message.
    pub(crate) fn observe(&mut self, reading: QueueReading, waited_ms: u64, unit: u32) -> bool {
        let finished = self.last.replace(reading.position).map_or(0, |last| reading.position.saturating_sub(last));
        if reading.messages == 0 {
            *self = Self { last: self.last, ..Self::default() };
            return finished > 0;
        }
        [self.short, self.long] = [self.short, self.long].map(|(ms, count)| (ms + waited_ms, count + finished));
        self.lead += finished;
        self.idle_ms = if finished > 0 { 0 } else { self.idle_ms + waited_ms };
        // A queue that is full with few messages holds large ones, which take longer.
        let enough = u64::from((reading.messages / 8).clamp(1, SLOW_MESSAGES));
        if self.short.1 >= enough {
            (self.pace, self.short) = (Pace::Normal, (0, 0));
        } else if self.idle_ms >= STALLED_MS {
            self.pace = Pace::Stalled;
        } else if self.short.0 >= SLOW_PERIOD_MS || self.pace == Pace::Stalled {
            (self.pace, self.short) = (Pace::Slow, (0, 0));
        }
        let enough = if reading.fill / reading.messages > 2 * unit { enough } else { SLOW_MESSAGES.into() };
        let period_ms = if self.stays_slow { STALLED_MS } else { self.long.0 };
        let keeps_up = self.long.1 * SLOW_PERIOD_MS >= enough * period_ms;
        if keeps_up || self.long.0 >= STALLED_MS {
            (self.stays_slow, self.long) = (!keeps_up, (0, 0));
        }
        finished > 0
    }
}

/// The time for which a full receiver has delayed other receivers. Once its grace is used up, it is
/// *released*: no publisher waits for it.
#[derive(Debug, Default)]
pub(crate) struct Grace {
    used_ms: u64,
    /// `None` while the queue is full.
    half_empty_ms: Option<u64>,
    /// The time until the release ends, unless another message is shared.
    release_ms: u64,
    renewable_in_ms: u64,
}

impl Grace {
    /// The grace of a receiver that connects with a queue at its limit. A whole one would let it delay the
    /// others at each reconnect.
    pub(crate) fn after_overflow() -> Self {
        Self { used_ms: GRACE_MS - REFUND_MAX_MS, ..Self::default() }
    }

    pub(crate) fn is_unused(&self) -> bool {
        self.used_ms == 0 && self.renewable_in_ms == 0
    }

    pub(crate) fn is_released(&self) -> bool {
        self.release_ms > 0
    }

    /// The time until the release ends.
    pub(crate) fn release_ms(&self) -> u64 {
        self.release_ms
    }

    /// Follows another node's release, unless the queue has emptied since.
    pub(crate) fn release(&mut self, for_ms: u64) {
        if self.half_empty_ms.is_none() {
            (self.used_ms, self.release_ms) = (GRACE_MS, self.release_ms.max(for_ms));
        }
    }

    /// Notes a message that has other receivers too.
    pub(crate) fn on_shared_message(&mut self) {
        if self.is_released() {
            self.release_ms = ALONE_MS;
        }
    }

    fn advance(&mut self, elapsed_ms: u64) {
        self.release_ms = self.release_ms.saturating_sub(elapsed_ms);
        self.renewable_in_ms = self.renewable_in_ms.saturating_sub(elapsed_ms);
    }

    pub(crate) fn on_full(&mut self, elapsed_ms: u64, delays_others: bool) {
        self.advance(elapsed_ms);
        self.half_empty_ms = None;
        if delays_others {
            self.used_ms += elapsed_ms;
            self.release_ms = if self.used_ms >= GRACE_MS { ALONE_MS } else { 0 };
        }
    }

    /// `queue_len_max` scales the refund, because even a slow receiver soon empties half of a short queue.
    pub(crate) fn on_half_empty(&mut self, elapsed_ms: u64, queue_len_max: u32) {
        if self.half_empty_ms.is_none() && !self.is_released() {
            self.used_ms = self.used_ms.saturating_sub(REFUND_MAX_MS.min((queue_len_max / 10).into()));
        }
        self.half_empty_ms = Some(self.half_empty_ms.map_or(0, |ms| ms + elapsed_ms));
        self.advance(elapsed_ms);
        if self.half_empty_ms >= Some(RENEW_MS) && self.renewable_in_ms == 0 {
            (self.renewable_in_ms, self.used_ms, self.release_ms) = (self.used_ms.min(GRACE_MS) * RENEW_FACTOR, 0, 0);
        }
    }
}

#[cfg(test)]
#[path = "pace_test.rs"]
mod tests;
