//! Measures event-loop lag with a timer on each thread.
//!
//! Occasional lag is harmless, but constant lag delays every client. So the overload level uses the
//! mean of about the last second, while the histogram records every sample.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::actor::mailbox::clock;
use crate::cluster::clock::{aligned_deadline, sleep_until_aligned};
use crate::telemetry::Metrics;

/// Interval between samples.
const PERIOD_MS: u64 = 100;
const PERIOD: Duration = Duration::from_millis(PERIOD_MS);
/// Samples in the mean.
const SAMPLES: u32 = 10;

/// The lag of all watched threads.
#[derive(Debug, Default)]
pub struct LoopLags(Mutex<Vec<Arc<Lag>>>);

/// The lag of one thread.
#[derive(Debug)]
struct Lag {
    /// Mean of the recent samples, in microseconds.
    mean_us: AtomicU64,
    /// When the next sample is due, in monotonic ms.
    due_ms: AtomicU64,
}

impl Lag {
    /// The mean lag. An overdue sample counts with its delay so far, or a blocked thread would show
    /// none.
    fn mean(&self, now_ms: u64) -> Duration {
        let overdue_ms = now_ms.saturating_sub(self.due_ms.load(Ordering::Relaxed));
        let mean = Duration::from_micros(self.mean_us.load(Ordering::Relaxed));
        mean.max(Duration::from_millis(overdue_ms / u64::from(SAMPLES)))
    }
}

impl LoopLags {
    /// The highest mean lag of any thread.
    pub(crate) fn worst(&self, now_ms: u64) -> Duration {
        self.0
            .lock()
            .iter()
            .map(|lag| lag.mean(now_ms))
            .max()
            .unwrap_or_default()
    }

    /// Returns a future that samples the lag of the thread or runtime that polls it.
    pub fn watch(
        &self,
        arbiter: &str,
        metrics: &Metrics,
    ) -> impl Future<Output = ()> + Send + 'static {
        let due_ms = clock::now().mono_ms + PERIOD_MS;
        let lag = Arc::new(Lag {
            mean_us: AtomicU64::new(0),
            due_ms: AtomicU64::new(due_ms),
        });
        self.0.lock().push(Arc::clone(&lag));
        let histogram = metrics.vitals.loop_lag.with_label_values(&[arbiter]);
        async move {
            let mut samples = [Duration::ZERO; SAMPLES as usize];
            for place in (0..samples.len()).cycle() {
                let due = aligned_deadline(PERIOD);
                lag.due_ms
                    .store(clock::now().mono_ms + PERIOD_MS, Ordering::Relaxed);
                sleep_until_aligned(due).await;
                let late = due.elapsed();
                histogram.observe(late.as_secs_f64());
                if let Some(sample) = samples.get_mut(place) {
                    *sample = late;
                }
                let mean = samples.iter().sum::<Duration>() / SAMPLES;
                lag.mean_us.store(
                    u64::try_from(mean.as_micros()).unwrap_or(u64::MAX),
                    Ordering::Relaxed,
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overdue_sample_counts_as_lag() {
        let lag = Lag {
            mean_us: AtomicU64::new(20_000),
            due_ms: AtomicU64::new(1_000),
        };
        for (now_ms, mean_ms) in [
            (500, 20),
            (1_000, 20),
            (1_150, 20),
            (2_000, 100),
            (11_000, 1_000),
        ] {
            assert_eq!(lag.mean(now_ms), Duration::from_millis(mean_ms), "{now_ms}");
        }
    }

    #[actix_rt::test]
    async fn a_thread_that_is_kept_busy_is_late() {
        let lags = LoopLags::default();
        let metrics = Metrics::new().unwrap();
        let watched = actix_rt::spawn(lags.watch("0", &metrics));
        let busy = async {
            // Block until the lag shows, not for a fixed time, because the machine may be busy.
            while lags.worst(clock::now().mono_ms) < Duration::from_millis(50) {
                #[expect(clippy::disallowed_methods, reason = "it is to block the thread")]
                std::thread::sleep(Duration::from_millis(250));
                tokio::task::yield_now().await;
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), busy)
            .await
            .unwrap();
        watched.abort();
        assert!(
            metrics
                .vitals
                .loop_lag
                .with_label_values(&["0"])
                .get_sample_sum()
                > 0.4
        );
    }
}
