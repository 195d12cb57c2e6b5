//! The timeout of a step before MQTT. It counts only the time that the peer takes.
//!
//! In a storm, a handshake waits for its permit and for its turns at the pacer. If that counted, the
//! node would close healthy clients, and their retries would prolong the storm.

use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::pacer::time_queued;

/// Use it within one handshake, because it is on that handshake's clock.
pub(super) struct Deadline(Instant);

/// A clock that stops while the running handshake waits for the pacer.
fn now() -> Instant {
    Instant::now() - time_queued()
}

impl Deadline {
    pub(super) fn after(limit: Duration) -> Self {
        Self(now() + limit)
    }

    /// Fails with `TimedOut` at the deadline.
    pub(super) async fn run<F: Future>(&self, step: F) -> io::Result<F::Output> {
        let mut step = pin!(step);
        loop {
            if let Ok(outcome) = timeout_at(self.0 + time_queued(), &mut step).await {
                return Ok(outcome);
            }
            if now() >= self.0 {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "timed out"));
            }
        }
    }

    /// Waits for the node, and postpones the deadline by that time.
    pub(super) async fn exclude<F: Future>(&mut self, wait: F) -> F::Output {
        let began = now();
        let outcome = wait.await;
        self.0 += now().saturating_duration_since(began);
        outcome
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_waits_for_the_peer_share_the_limit_and_a_wait_for_the_node_is_free() {
        let seconds = Duration::from_secs;
        let began = Instant::now();
        let mut deadline = Deadline::after(seconds(10));
        deadline.run(sleep(seconds(4))).await.unwrap();
        deadline.exclude(sleep(seconds(60))).await;
        let error = deadline.run(pending::<()>()).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(began.elapsed().as_secs(), 70);
    }
}
