//! Polling for conditions.

use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(20);
/// The longest pause after an expensive poll, such as one that runs a command or reads all metrics.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Polls until `ask` returns a value. Panics with `what` after `within`.
#[track_caller]
pub(crate) fn until<T>(what: &str, within: Duration, mut ask: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + within;
    loop {
        let asked = Instant::now();
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(Instant::now() < deadline, "not within {within:?}: {what}");
        std::thread::sleep((5 * asked.elapsed()).clamp(POLL, PAUSE_MAX));
    }
}

/// Like `until`, for an async condition.
pub(crate) async fn until_async<T>(
    what: &str,
    within: Duration,
    mut ask: impl AsyncFnMut() -> Option<T>,
) -> T {
    let deadline = Instant::now() + within;
    loop {
        if let Some(answer) = ask().await {
            return answer;
        }
        assert!(Instant::now() < deadline, "not within {within:?}: {what}");
        tokio::time::sleep(POLL).await;
    }
}
