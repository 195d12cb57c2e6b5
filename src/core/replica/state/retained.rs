//! Searches the retained messages in steps, so that no search holds its shard's lock for long.

use super::State;
use crate::replica::message::shift;
use crate::replica::retained::cursor::RetainedRange;

/// The most topics that one step visits without a match.
const MISSES_MAX: usize = 1024;

impl State {
    /// Like `retained_range`, but with bounded work: a range may be empty and still have a
    /// successor. Also returns the number of visited topics that do not match.
    #[doc(hidden)]
    pub fn search_retained(
        &self,
        filter: &str,
        after: Option<&str>,
        max: usize,
        now_ms: u64,
    ) -> (RetainedRange, usize) {
        let (range, misses) = self.retained.tree.search(filter, after, max, MISSES_MAX);
        (self.unexpired(range, now_ms), misses)
    }

    /// Removes the expired messages, and gives the others local times.
    pub(in crate::replica) fn unexpired(
        &self,
        mut range: RetainedRange,
        now_ms: u64,
    ) -> RetainedRange {
        let now_ms = shift(now_ms, self.local_skew_ms());
        range.messages.retain(|message| !message.is_expired(now_ms));
        for message in &mut range.messages {
            *message = self.in_local_time(message);
        }
        range
    }
}
