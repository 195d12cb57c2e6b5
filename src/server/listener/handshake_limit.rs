//! Limits the number of unfinished handshakes, and thereby their memory. rustls and tungstenite
//! each buffer up to 64 KiB of an incomplete message.
//!
//! Slow handshakes have a separate limit, so that stalled clients do not keep others out.

use std::cell::Cell;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::deadline::Deadline;
use crate::actor::context::resources::Resources;

/// The most new handshakes of an arbiter, and also the most slow ones.
pub(super) const HANDSHAKES_MAX: usize = 1024;
/// A node's limit is this many for each arbiter that its memory budget is enough for. New and slow
/// handshakes together then buffer at most a sixth of the budget.
const BUDGETED_HANDSHAKES: usize = 128;
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// If both limits are reached, a new handshake fails after this long. Those that count as slow keep
/// their whole timeout, so a storm of slow devices still makes progress.
const EVICT_AFTER: Duration = Duration::from_secs(3);

thread_local! {
    static SHARE: Cell<usize> = const { Cell::new(HANDSHAKES_MAX) };
}

/// Gives this arbiter its share of the node's limit. Call it before the first handshake.
pub(super) fn set_share(resources: &Resources, arbiters: usize) {
    let of_node = BUDGETED_HANDSHAKES.saturating_mul(resources.budgeted_arbiters());
    SHARE.set((of_node / arbiters.max(1)).clamp(1, HANDSHAKES_MAX));
}

/// The most new handshakes of one kind on this arbiter.
pub(super) fn share() -> usize {
    SHARE.get()
}

/// The limit for one kind of handshake on one arbiter.
#[derive(Clone)]
pub(super) struct HandshakeLimit {
    new: Arc<Semaphore>,
    slow: Arc<Semaphore>,
}

/// Permission to run one handshake.
pub(super) struct HandshakePermit {
    limit: HandshakeLimit,
    new: OwnedSemaphorePermit,
}

impl HandshakeLimit {
    /// Allows `max` handshakes, or this arbiter's share if that is lower.
    pub(super) fn new(max: usize) -> Self {
        let max = max.min(share());
        Self {
            new: Arc::new(Semaphore::new(max)),
            slow: Arc::new(Semaphore::new(max)),
        }
    }

    /// Waits for a permit. The caller excludes this from the handshake's timeout.
    pub(super) async fn acquire(self) -> io::Result<HandshakePermit> {
        let new = Arc::clone(&self.new)
            .acquire_owned()
            .await
            .map_err(io::Error::other)?;
        Ok(HandshakePermit { limit: self, new })
    }
}

impl HandshakePermit {
    /// Runs the handshake. Fails with `TimedOut` if it is evicted.
    pub(super) async fn run<F: Future + Unpin>(self, mut handshake: F) -> io::Result<F::Output> {
        let Self { limit, new } = self;
        let mut taken = Duration::ZERO;
        let _slow = loop {
            if let Ok(outcome) = Deadline::after(SLOW_AFTER).run(&mut handshake).await {
                return Ok(outcome);
            }
            taken += SLOW_AFTER;
            if let Ok(slow) = limit.slow.try_acquire() {
                break slow;
            }
            if taken >= EVICT_AFTER && limit.new.available_permits() == 0 {
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "too many slow handshakes",
                ));
            }
        };
        drop(new);
        Ok(handshake.await)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    const MAX: usize = 2;

    /// Starts handshakes of these lengths at once. Returns the second at which each succeeded, and
    /// the most that ran at a time.
    async fn run_all(seconds: &[u64]) -> (Vec<Option<u64>>, usize) {
        let limit = &HandshakeLimit::new(MAX);
        let began = Instant::now();
        let running = &Cell::new(0);
        let most = &Cell::new(0);
        let handshake = |seconds: u64| async move {
            let permit = limit.clone().acquire().await.unwrap();
            running.set(running.get() + 1);
            most.set(usize::max(most.get(), running.get()));
            let outcome = permit.run(pin!(sleep(Duration::from_secs(seconds)))).await;
            running.set(running.get() - 1);
            outcome.ok().map(|()| began.elapsed().as_secs())
        };
        let ends = join_all(seconds.iter().copied().map(handshake)).await;
        assert_eq!(limit.new.available_permits(), MAX);
        assert_eq!(limit.slow.available_permits(), MAX);
        (ends, most.get())
    }

    #[tokio::test(start_paused = true)]
    async fn slow_handshakes_continue_without_keeping_others_out() {
        let (ends, _) = run_all(&[60, 60, 60, 0]).await;
        assert_eq!(ends, [Some(60), Some(60), Some(61), Some(1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_handshakes_beyond_both_limits_are_evicted() {
        let (ends, most) = run_all(&[60, 60, 60, 60, 60, 0]).await;
        assert_eq!(ends, [Some(60), Some(60), None, None, Some(64), Some(4)]);
        assert_eq!(most, 2 * MAX);
    }

    #[test]
    fn the_handshakes_of_a_pod_take_128_mib_with_any_number_of_arbiters() {
        let resources =
            Resources::for_memory_limit(&Default::default(), Default::default(), 1 << 30);
        for arbiters in [64, 32, 8, 1] {
            set_share(&resources, arbiters);
            let HandshakeLimit { new, slow } = HandshakeLimit::new(HANDSHAKES_MAX);
            let each = new.available_permits() + slow.available_permits();
            assert_eq!(arbiters * each * 64 * 1024, 128 << 20);
        }
    }
}
