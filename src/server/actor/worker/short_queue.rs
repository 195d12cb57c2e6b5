//! Decides whether the acknowledgements for a replicated queue may wait for the next log entry.

use crate::replica::State;
use crate::replica::session::{Queue, QueueHead};

const BYTES_MAX: u64 = 16 * 1024;

/// Whether the entries take so little of the queue's limits that no message needs their space soon.
pub(crate) fn is_short(state: &State, queue: &Queue, head: &QueueHead) -> bool {
    let bytes_max = state.limits().map_or(BYTES_MAX, |limits| BYTES_MAX.min(limits.queue_bytes_max / 100));
    queue.entries.len() * 100 <= head.limit as usize && queue.bytes() <= bytes_max
}
