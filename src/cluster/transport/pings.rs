//! Matches pongs to pings, which tells a node when a peer last heard it, and the round trip.
//!
//! A pong carries no id, but pongs arrive in order. If the peer drops one, later pongs are matched
//! to earlier pings, which only underestimates the time.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Maximum unanswered pings per connection.
const UNANSWERED_MAX: usize = 1024;

/// The send times of a connection's unanswered pings.
#[derive(Default)]
pub(super) struct Pings(Mutex<VecDeque<(u64, Instant)>>);

impl Pings {
    /// Records a ping. Returns false if too many are unanswered, and it must not be sent.
    pub(crate) fn record(&self, now_ms: u64) -> bool {
        let mut unanswered = self.0.lock();
        let has_room = unanswered.len() < UNANSWERED_MAX;
        if has_room {
            unanswered.push_back((now_ms, Instant::now()));
        }
        has_room
    }

    /// Records a pong. Returns a time at or after which the peer received a ping, and the round
    /// trip of that ping.
    pub(crate) fn answer(&self) -> Option<(u64, Duration)> {
        let (sent_ms, sent) = self.0.lock().pop_front()?;
        Some((sent_ms, sent.elapsed()))
    }
}

/// The smoothed round trip of a link, as TCP computes it (RFC 6298).
#[derive(Default)]
pub(super) struct RoundTrip(Mutex<Option<Duration>>);

impl RoundTrip {
    pub(crate) fn observe(&self, sample: Duration) {
        let mut smoothed = self.0.lock();
        *smoothed = Some(smoothed.map_or(sample, |before| (before * 7 + sample) / 8));
    }

    pub(crate) fn reset(&self) {
        *self.0.lock() = None;
    }

    /// `None` until the first pong.
    pub(crate) fn get(&self) -> Option<Duration> {
        *self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pong_answers_the_oldest_ping() {
        let pings = Pings::default();
        assert!(pings.record(100) && pings.record(200));
        assert_eq!(
            [pings.answer(), pings.answer(), pings.answer()].map(|it| Some(it?.0)),
            [Some(100), Some(200), None]
        );
    }

    #[test]
    fn unanswered_pings_are_bounded() {
        let pings = Pings::default();
        assert_eq!(
            (0..2_000).filter(|now_ms| pings.record(*now_ms)).count(),
            UNANSWERED_MAX
        );
        assert_eq!(pings.answer().unwrap().0, 0);
        assert!(pings.record(2_000));
    }

    #[tokio::test(start_paused = true)]
    async fn one_late_pong_moves_the_round_trip_by_an_eighth() {
        let pings = Pings::default();
        let round_trip = RoundTrip::default();
        for (delay_ms, expected_ms) in [(10, 10), (90, 20)] {
            pings.record(0);
            tokio::time::advance(Duration::from_millis(delay_ms)).await;
            round_trip.observe(pings.answer().unwrap().1);
            assert_eq!(round_trip.get(), Some(Duration::from_millis(expected_ms)));
        }
    }
}
