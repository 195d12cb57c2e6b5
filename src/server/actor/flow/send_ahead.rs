//! Decides how far a connection may send ahead of its stored acknowledgements.
//!
//! A shard assumes that only the *stored window* at the head of a queue may have been sent. That
//! window starts as the client's own, which allows one window of messages per commit. It is widened
//! while the client is faster than that. The client never has more than its own window in flight.

/// The widest stored window. It bounds the QoS 1 duplicates after a node's crash.
const WINDOW_MAX: u16 = 1000;
/// The window is widened after this many entries since the last tick, and narrowed at a tick after
/// a quarter of them or less.
const FAST_ENTRIES: u16 = 100;

/// Half of the queue stays unprotected, so that `discard-oldest` finds entries to discard.
fn wide_window(queue_limit: u32) -> u16 {
    u16::try_from(queue_limit / 2).map_or(WINDOW_MAX, |half| half.min(WINDOW_MAX))
}

/// The entries that do not count when a node decides whether publishers wait. A fast client has
/// usually acknowledged them, which no replica shows before the next commit.
///
/// If it has not, they take most of the quarter that publishers leave for Wills. So this applies
/// only to a queue that takes Wills beyond its limit.
pub(crate) fn uncounted_entries(stored_window: usize, queue_limit: u32) -> u32 {
    let wide = wide_window(queue_limit);
    if stored_window == usize::from(wide) {
        u32::from(wide) * 3 / 8
    } else {
        0
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Narrow,
    /// A command has no outcome yet.
    Changing,
    Wide,
    /// A command has failed, and may or may not be applied.
    Unknown,
}

/// The state of one connection. The caller submits each window that it returns.
#[derive(Debug, Default)]
pub(crate) struct SendAhead {
    phase: Phase,
    /// Entries sent since the last tick.
    sent: u16,
}

impl SendAhead {
    /// The entries at the head of the queue that may be sent. `own` is the client's window.
    pub(crate) fn limit(&self, own: u16, stored: usize) -> usize {
        match self.phase {
            Phase::Narrow | Phase::Wide => stored,
            Phase::Changing | Phase::Unknown => stored.min(own.into()),
        }
    }

    pub(crate) fn count_sent(&mut self) {
        self.sent = self.sent.saturating_add(1);
    }

    /// Lets the next `widen` succeed for a slow client, whose window holds entries that stay unsent.
    pub(crate) fn waive_speed(&mut self) {
        self.sent = self.sent.max(FAST_ENTRIES);
    }

    /// Call this when only the stored window holds an entry back.
    pub(crate) fn widen(&mut self, own: u16, queue_limit: u32) -> Option<u16> {
        let wide = wide_window(queue_limit);
        (self.phase == Phase::Narrow && self.sent >= FAST_ENTRIES && wide > own).then(|| {
            self.phase = Phase::Changing;
            wide
        })
    }

    pub(crate) fn needs_tick(&self) -> bool {
        self.phase != Phase::Narrow
    }

    /// `unremoved` returns the number of sent entries that are still in the queue.
    pub(crate) fn tick(&mut self, own: u16, unremoved: impl FnOnce() -> usize) -> Option<u16> {
        let is_slow = std::mem::take(&mut self.sent) <= FAST_ENTRIES / 4;
        let is_due = self.phase == Phase::Unknown || (self.phase == Phase::Wide && is_slow);
        (is_due && unremoved() <= own.into()).then(|| {
            self.phase = Phase::Changing;
            own
        })
    }

    /// Takes the window that the shard has applied, or `None` if the command failed.
    pub(crate) fn finish(&mut self, own: u16, applied: Option<u16>) {
        debug_assert_eq!(
            self.phase,
            Phase::Changing,
            "one command is submitted at a time"
        );
        self.phase = match applied {
            Some(window) if window > own => Phase::Wide,
            Some(_) => Phase::Narrow,
            None => Phase::Unknown,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(entries: u16) -> SendAhead {
        let mut ahead = SendAhead::default();
        (0..entries).for_each(|_| ahead.count_sent());
        ahead
    }

    #[test]
    fn a_fast_client_gets_half_of_its_queue_up_to_the_maximum() {
        for (sent, own, queue_limit, expected) in [
            (99, 50, 1000, None),
            (100, 50, 1000, Some(500)),
            (100, 20, 1_000_000, Some(1000)),
            (100, 50, 100, None),
            (100, 2000, 1_000_000, None),
        ] {
            assert_eq!(after(sent).widen(own, queue_limit), expected);
        }
    }

    #[test]
    fn less_than_a_quarter_of_a_fast_clients_queue_is_not_counted() {
        assert_eq!(uncounted_entries(50, 1000), 0);
        assert_eq!(uncounted_entries(500, 1000), 187);
        for limit in 1..3_000 {
            assert!(4 * uncounted_entries(wide_window(limit).into(), limit) < limit);
        }
    }

    #[test]
    fn the_window_narrows_only_when_it_would_cover_all_sent_entries() {
        let mut ahead = after(100);
        let wide = ahead.widen(50, 1000);
        assert_eq!(ahead.widen(50, 1000), None);
        ahead.finish(50, wide);
        assert_eq!(ahead.tick(50, || 0), None, "the client is fast");
        assert_eq!(ahead.tick(50, || 51), None);
        assert_eq!(ahead.limit(50, 500), 500);
        assert_eq!(ahead.tick(50, || 50), Some(50));
        assert_eq!(ahead.limit(50, 500), 50, "the shard may have applied it");
        ahead.finish(50, None);
        assert_eq!(ahead.limit(50, 500), 50);
        assert_eq!(ahead.tick(50, || 50), Some(50));
        ahead.finish(50, Some(50));
        assert!(!ahead.needs_tick());
    }
}
