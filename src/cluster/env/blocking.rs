//! Runs blocking work off the async threads. A simulated node has one thread and runs it inline.

use std::cell::Cell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, LazyLock};

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinError;

use crate::storage::Storage;

/// Has only blocking threads. A thread cannot raise its priority again, so they are not shared with
/// other work.
static LOW_PRIORITY: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    Builder::new_current_thread()
        .thread_name("queue-read")
        .on_thread_start(lower_priority)
        .build()
        .ok()
});

thread_local! {
    /// Whether this thread belongs to a `raft_runtime`.
    static MAY_HAND_OVER: Cell<bool> = const { Cell::new(false) };
}

/// The runtime of the cluster's tasks, for a node that may use `cores` cores.
///
/// It has one thread for each shard, up to half of the cores. A shard's tasks run in turn, so a
/// second thread would only be woken to share them.
pub fn raft_runtime(shards: u16, cores: usize) -> io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(usize::from(shards).min(cores / 2).max(1))
        .thread_name("cluster")
        .on_thread_start(|| MAY_HAND_OVER.set(true))
        .enable_all()
        .build()
}

/// Runs `work`, which may block, on this thread. In a `raft_runtime`, another thread takes over the
/// other tasks, so that pings and leases do not wait.
pub(crate) fn in_place<R>(work: impl FnOnce() -> R) -> R {
    if MAY_HAND_OVER.get() {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

/// Lets threads that wake up run first, but keeps about two thirds of a thread's share of a busy
/// CPU.
fn lower_priority() {
    // Elsewhere, the priority is that of the whole process.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::nice(2);
}

/// Runs `work` on a thread that may block, and returns its result.
pub async fn blocking<R: Send + 'static>(
    work: impl FnOnce() -> R + Send + 'static,
) -> Result<R, JoinError> {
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

/// Like `blocking`, for reads of queued messages. A cached read uses the CPU throughout, and at the
/// same priority it would delay the acknowledgements and flushes that every client waits for.
pub async fn blocking_read<R: Send + 'static>(
    work: impl FnOnce() -> R + Send + 'static,
) -> Result<R, JoinError> {
    #[cfg(feature = "sim")]
    if super::simulated::is_on() {
        return blocking(work).await;
    }
    match &*LOW_PRIORITY {
        Some(threads) => threads.spawn_blocking(work).await,
        None => blocking(work).await,
    }
}

/// Runs `work` on a thread that may block, without waiting for it.
pub(crate) fn spawn_detached(work: impl FnOnce() + Send + 'static) {
    #[cfg(feature = "sim")]
    if super::simulated::is_on() {
        return work();
    }
    tokio::task::spawn_blocking(work);
}

/// Like `spawn_detached`. A panic stops the storage, because nobody else would notice it.
pub(crate) fn spawn_write(storage: Arc<Storage>, write: impl FnOnce() + Send + 'static) {
    spawn_detached(move || {
        if catch_unwind(AssertUnwindSafe(write)).is_err() {
            storage.stop("a write of the state panicked, see the log".to_owned());
        }
    });
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::storage::Mode;

    #[test]
    fn a_panic_in_a_detached_write_stops_the_storage() {
        let storage = Arc::new(Storage::open("".as_ref(), Mode::InMemory, "a", 1, 0).unwrap());
        let runtime = Builder::new_current_thread().build().unwrap();
        let (began, has_begun) = tokio::sync::oneshot::channel();
        runtime.block_on(async {
            spawn_write(Arc::clone(&storage), move || {
                began.send(()).unwrap();
                panic!("injected");
            });
            has_begun.await.unwrap();
        });
        // This waits for the blocking threads.
        drop(runtime);
        assert!(storage.failure().unwrap().contains("panicked"));
    }

    #[tokio::test]
    async fn only_reads_run_at_a_lower_priority() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let usual = niceness();
        for _ in 0..3 {
            assert_eq!(blocking_read(niceness).await.unwrap(), (usual + 2).min(19));
            assert_eq!(
                (blocking(niceness).await.unwrap(), niceness()),
                (usual, usual)
            );
        }
    }
}
