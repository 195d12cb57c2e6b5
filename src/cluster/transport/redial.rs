//! The pauses between a link's attempts to connect.

use std::time::Duration;

use crate::env::random;

const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// A connection that ends sooner than this counts as short.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// A link's failed attempts.
pub(super) struct Redial {
    pub attempt: usize,
    backoff: Duration,
    was_short: bool,
}

impl Redial {
    pub(crate) const FIRST: Self = Self {
        attempt: 0,
        backoff: BACKOFF_MIN,
        was_short: false,
    };

    /// Waits after a failed attempt.
    pub(crate) async fn pause(&mut self) {
        self.attempt += 1;
        tokio::time::sleep(self.backoff.mul_f64(0.75 + random::random::<f64>() / 2.0)).await;
        self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
    }

    /// Returns at once, because a refusal of the next attempt distinguishes a crash from a broken
    /// connection. Only a series of short connections counts as failed attempts.
    pub(crate) async fn connection_ended(&mut self, lasted: Duration) {
        let is_short = lasted < BACKOFF_MAX;
        if is_short && self.was_short {
            self.pause().await;
        } else {
            *self = Self {
                was_short: is_short,
                ..Self::FIRST
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    async fn wait_after(redial: &mut Redial, lasted_ms: u64) -> Duration {
        let ended = Instant::now();
        redial
            .connection_ended(Duration::from_millis(lasted_ms))
            .await;
        ended.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_crashes_soon_after_its_restart_is_dialed_at_once() {
        let mut redial = Redial::FIRST;
        for _ in 0..10 {
            redial.pause().await;
        }
        assert_eq!(
            (wait_after(&mut redial, 900).await, redial.attempt),
            (Duration::ZERO, 0)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_series_of_short_connections_backs_off_until_one_lasts() {
        let mut redial = Redial::FIRST;
        for _ in 0..10 {
            wait_after(&mut redial, 1).await;
        }
        assert!(wait_after(&mut redial, 1).await >= BACKOFF_MAX * 3 / 4);
        assert_eq!(wait_after(&mut redial, 1_000).await, Duration::ZERO);
        assert_eq!(wait_after(&mut redial, 1).await, Duration::ZERO);
    }
}
