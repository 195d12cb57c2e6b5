//! Decides how long the acknowledgements for a replicated queue may wait for the next log entry.

use crate::replica::State;
use crate::replica::command::QueueStep;
use crate::replica::session::{Queue, QueueHead, StoredSession};

/// Short, because a change of leader gives the waiting messages to another member.
pub(crate) const GROUP_MS: u64 = 20;
/// Long enough that a node with few messages has another command for the shard meanwhile.
pub(crate) const SESSION_MS: u64 = 100;
/// At most this part of a window waits.
const WINDOW_PART: usize = 8;
const BYTES_MAX: u64 = 16 * 1024;

/// Whether the entries take so little of the queue's limits that no message needs their space soon.
pub(crate) fn is_short(state: &State, queue: &Queue, head: &QueueHead) -> bool {
    let bytes_max = state.limits().map_or(BYTES_MAX, |limits| {
        BYTES_MAX.min(limits.queue_bytes_max / 100)
    });
    queue.entries.len() * 100 <= head.limit as usize && queue.bytes() <= bytes_max
}

/// Why a client's steps may wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MayWait {
    ShortQueue,
    /// A slow client with a backlog would otherwise cost every node a commit for each message.
    Backlog,
}

/// Whether a client's steps may wait. `window` is that of its connection.
pub(crate) fn of_session(
    state: &State,
    session: &StoredSession,
    window: u16,
    steps: &[(u64, QueueStep)],
) -> Option<MayWait> {
    let entries = &session.queue.entries;
    let seqs = entries.iter().map(|slot| slot.seq());
    let window = session.window().min(window.into());
    if steps.iter().any(|(_, step)| *step != QueueStep::Completed) {
        None
    } else if entries.len() * 2 < window && is_short(state, &session.queue, &session.queue_head) {
        Some(MayWait::ShortQueue)
    } else if leaves_most_of_window((entries.len(), seqs), window, steps) {
        Some(MayWait::Backlog)
    } else {
        None
    }
}

/// Whether a backlog fills the window, and the steps are for its first few entries. The client then
/// has the others to work on. An acknowledgement of any of those is submitted at once, and takes
/// the waiting ones with it.
fn leaves_most_of_window(
    (len, mut queued): (usize, impl Iterator<Item = u64>),
    window: usize,
    steps: &[(u64, QueueStep)],
) -> bool {
    len > window
        && queued
            .nth(window / WINDOW_PART)
            .is_some_and(|limit| steps.iter().all(|(seq, _)| *seq < limit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_eighth_of_a_window_with_a_backlog_waits() {
        for (queued, window, seqs, expected) in [
            (1_000, 50, &[1][..], true),
            (51, 50, &[5, 6], true),
            (1_000, 50, &[6, 7], false),
            (1_000, 50, &[50], false),
            (50, 50, &[1], false),
            (1_000, 8, &[1], true),
            (1_000, 7, &[1], false),
            (1_000, 1, &[1], false),
        ] {
            let steps: Vec<_> = seqs
                .iter()
                .map(|seq| (*seq, QueueStep::Completed))
                .collect();
            let queue: Vec<u64> = (1..=queued).collect();
            assert_eq!(
                leaves_most_of_window((queue.len(), queue.into_iter()), window, &steps),
                expected,
                "{seqs:?} of {queued} in {window}"
            );
        }
    }
}
