//! Bounds the memory that snapshots take. A shard's old and new state exist together while one is
//! installed, so the shards of a node take turns, and a large old state is dropped beforehand.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::telemetry::memory_use;

/// A state below this size fits twice under any limit with which a node runs.
const SMALL_BYTES: u64 = 1024 * 1024;
/// The part of the memory limit that stored state leaves free.
const RESERVE_PART: u64 = 8;
/// What the links, logs and memtables of a node take while it catches up at full speed.
const CATCH_UP_BYTES: u64 = 96 * 1024 * 1024;
/// The allocator returns freed memory within this time. Until then, only the threads that share its
/// arena can use it.
const RELEASE_TIME: Duration = Duration::from_millis(600);

/// Shared by the shards of a node.
#[derive(Default)]
pub(crate) struct InstallTurns(Mutex<()>);

/// No other shard installs a snapshot while this exists.
pub(super) struct Turn<'a> {
    _guard: MutexGuard<'a, ()>,
}

impl InstallTurns {
    /// Blocks while another shard installs a snapshot.
    pub(super) fn wait(&self) -> Turn<'_> {
        Turn {
            _guard: self.0.lock(),
        }
    }
}

impl Turn<'_> {
    /// If more than half of the memory is in use, blocks until the next shard can use the memory of
    /// the state that was freed.
    #[expect(
        clippy::disallowed_methods,
        reason = "a blocking thread waits for the allocator"
    )]
    pub(super) fn end(self, freed_bytes: u64) {
        if freed_bytes >= SMALL_BYTES
            && memory_use().is_some_and(|memory| memory.used_bytes > memory.limit_bytes / 2)
        {
            std::thread::sleep(RELEASE_TIME);
        }
    }
}

/// Whether the free memory is too small for catching up at full speed.
pub(crate) fn is_memory_short() -> bool {
    memory_use().is_some_and(|memory| memory.used_bytes + CATCH_UP_BYTES > memory.limit_bytes)
}

/// Whether a state of this size may stay in memory while its successor loads. The size of the
/// successor is unknown, and it may take all memory but the reserve.
pub(crate) fn fits_beside_snapshot(state_bytes: u64) -> bool {
    state_bytes < SMALL_BYTES
        || memory_use().is_none_or(|memory| {
            let free_bytes = memory
                .limit_bytes
                .saturating_sub(memory.used_bytes + CATCH_UP_BYTES);
            state_bytes <= (memory.limit_bytes / RESERVE_PART).min(free_bytes / 2)
        })
}
