//! Searches the retained messages in steps, so that no search holds its shard's lock for long.

use bytestring::ByteString;

use super::State;
use crate::mqtt::Message;
use crate::replica::message::shift;
use crate::replica::records::Position;
use crate::replica::retained::cursor::RetainedRange;

impl State {
    /// The most topics that one step of a search visits without a match.
    pub const SEARCH_MISSES_MAX: usize = 1024;

    /// Like `retained_range`, but with bounded work: a range may be empty and still have a
    /// successor. Also returns the number of visited topics that do not match.
    pub fn search_retained(
        &self,
        filter: &str,
        after: Option<&str>,
        max: usize,
        now_ms: u64,
    ) -> (RetainedRange, usize) {
        let (range, misses) =
            self.retained
                .tree
                .search(filter, after, max, Self::SEARCH_MISSES_MAX);
        (self.unexpired(range, now_ms), misses)
    }

    /// Like `search_retained`, for the outbox's wanted messages with RETAIN, including deletions and
    /// expired ones. It searches after the first of `bounds`, up to and including the second.
    pub fn search_to_retain(
        &self,
        filter: &str,
        bounds: (Option<&str>, Option<&str>),
        max: usize,
        is_wanted: impl Fn(Position, &Message) -> bool,
    ) -> (RetainedRange, usize) {
        let (mut range, misses) =
            self.outbox
                .to_retain()
                .search(filter, bounds, max, Self::SEARCH_MISSES_MAX, is_wanted);
        for message in &mut range.messages {
            *message = self.in_local_time(message);
        }
        (range, misses)
    }

    /// The first `max` topics with a retained message that begin with `start`.
    pub fn retained_topics_from(&self, start: &str, max: usize) -> Vec<ByteString> {
        self.retained
            .tree
            .topics_starting_with(start)
            .take(max)
            .cloned()
            .collect()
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
