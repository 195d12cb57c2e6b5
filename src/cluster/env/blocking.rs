//! Runs blocking work off the async threads. A simulated node has one thread and runs it inline.

use tokio::task::JoinError;

/// Runs `work` on a thread that may block, and returns its result.
pub async fn blocking<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> Result<R, JoinError> {
    #[cfg(feature = "sim")]
    if super::simulated::is_on() {
        let (result, flushed) = super::simulated::run_blocking(work);
        if let Some(flushed) = flushed {
            let _ = flushed.await;
        }
        return Ok(result);
    }
    tokio::task::spawn_blocking(work).await
}

/// Runs `work` on a thread that may block, without waiting for it.
pub fn spawn_detached(work: impl FnOnce() + Send + 'static) {
    #[cfg(feature = "sim")]
    if super::simulated::is_on() {
        return work();
    }
    tokio::task::spawn_blocking(work);
}
