//! A bounded timeline: the first events of a connection and the most recent ones.

use std::collections::VecDeque;

use crate::event::Event;

/// The handshake and the first subscriptions fit into so many events.
const FIRST_EVENTS_MAX: usize = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimelineLimit {
    /// The events kept per connection.
    pub(crate) events_max: usize,
}

#[derive(Debug)]
pub(super) struct Timeline {
    first: Vec<Event>,
    recent: VecDeque<Event>,
    len_max: usize,
    omitted: u64,
}

impl Timeline {
    pub(super) fn new(timeline_limit: TimelineLimit) -> Self {
        Self {
            first: Vec::new(),
            recent: VecDeque::new(),
            len_max: timeline_limit.events_max,
            omitted: 0,
        }
    }

    pub(super) fn push(&mut self, event: Event) {
        if self.first.len() < FIRST_EVENTS_MAX.min(self.len_max / 4) {
            // Most connections of a large fleet have few events.
            self.first.reserve_exact(1);
            return self.first.push(event);
        }
        if self.first.len() + self.recent.len() >= self.len_max {
            self.omitted += 1;
            if self.recent.pop_front().is_none() {
                return;
            }
        }
        if self.recent.len() == self.recent.capacity() {
            // Double the capacity, but not beyond the limit.
            self.recent.reserve_exact(
                self.recent
                    .len()
                    .clamp(1, self.len_max - self.first.len() - self.recent.len()),
            );
        }
        self.recent.push_back(event);
    }

    /// Returns the kept events, the index at which events were omitted, and their number.
    pub(super) fn finish(mut self) -> (Vec<Event>, usize, u64) {
        let gap = self.first.len();
        self.first.extend(self.recent);
        (self.first, gap, self.omitted)
    }
}
