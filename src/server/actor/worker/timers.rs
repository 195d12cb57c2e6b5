//! The timers for the deadlines of an arbiter's connections.
//!
//! Every packet moves a deadline, so timers are not updated. A timer fires at the old deadline, and
//! the connection sets a new one if it has time left. A timer is only removed when it fires, so
//! distant ones are capped to keep closed connections from piling up.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

/// How often an arbiter checks its timers, which is the accuracy of Keep Alive.
pub(crate) const TICK: Duration = Duration::from_millis(100);
/// The longest timer, in ms. It bounds the entries that closed connections leave behind.
const AHEAD_MAX_MS: u64 = 120_000;

/// The timers, soonest first.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    heap: BinaryHeap<Reverse<(u64, u64)>>,
}

impl Timers {
    /// Sets a timer for about `due_ms` (monotonic), or sooner if that is far ahead. Returns the
    /// time that was set.
    pub(crate) fn set(&mut self, connection: u64, due_ms: u64, now_ms: u64) -> u64 {
        let due_ms = due_ms.min(now_ms.saturating_add(AHEAD_MAX_MS));
        self.heap.push(Reverse((due_ms, connection)));
        due_ms
    }

    /// Removes a due timer and returns its connection.
    pub(crate) fn pop_due(&mut self, now_ms: u64) -> Option<u64> {
        let Reverse((due_ms, _)) = self.heap.peek()?;
        if *due_ms > now_ms {
            return None;
        }
        self.heap.pop().map(|Reverse((_, connection))| connection)
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.heap.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hub's tick interval.
    const TICK_MS: u64 = TICK.as_millis() as u64;

    /// A model of the client actor's timer use: one timer, set again when it fires.
    struct Connection {
        timeout_ms: u64,
        received_ms: u64,
        speaks_every_ms: u64,
        silent_from_ms: u64,
        timer_ms: u64,
        closed_ms: Option<u64>,
    }

    impl Connection {
        fn due_ms(&self) -> u64 {
            self.received_ms + self.timeout_ms
        }
    }

    /// Runs a virtual clock in 1 ms steps. Ticks are up to 40 ms late, as on a busy thread.
    #[test]
    fn a_connection_is_closed_within_a_quarter_second_after_its_timeout_and_never_before() {
        let mut connections: Vec<Connection> = (1..=200_u64)
            .map(|n| Connection {
                timeout_ms: 1500 * (1 + n % 5),
                received_ms: 0,
                speaks_every_ms: 37 + n * 13 % 1400,
                silent_from_ms: n * 97 % 9_000,
                timer_ms: 0,
                closed_ms: None,
            })
            .collect();
        let mut timers = Timers::default();
        let mut next_tick_ms = TICK_MS;
        for now_ms in 0..25_000_u64 {
            for (index, connection) in connections
                .iter_mut()
                .enumerate()
                .filter(|(_, c)| c.closed_ms.is_none())
            {
                if now_ms < connection.silent_from_ms
                    && now_ms.is_multiple_of(connection.speaks_every_ms)
                {
                    connection.received_ms = now_ms;
                }
                if connection.timer_ms == 0 {
                    connection.timer_ms = timers.set(index as u64, connection.due_ms(), now_ms);
                }
            }
            if now_ms < next_tick_ms {
                continue;
            }
            next_tick_ms = now_ms + TICK_MS + now_ms % 41;
            while let Some(index) = timers.pop_due(now_ms) {
                let connection = &mut connections[usize::try_from(index).unwrap()];
                connection.timer_ms = 0;
                if now_ms >= connection.due_ms() {
                    connection.closed_ms.get_or_insert(now_ms);
                }
            }
        }
        for connection in &connections {
            let closed_ms = connection.closed_ms.unwrap();
            let late_ms = closed_ms.checked_sub(connection.due_ms()).unwrap();
            assert!(late_ms <= 250, "{late_ms} ms late");
        }
    }

    #[test]
    fn connections_that_came_and_went_leave_nothing_behind_for_long() {
        let mut timers = Timers::default();
        for second in 0..1_000_u64 {
            for connection in 0..10 {
                timers.set(
                    second * 10 + connection,
                    second * 1000 + 98_302_500,
                    second * 1000,
                );
            }
            while timers.pop_due(second * 1000).is_some() {}
        }
        assert!(timers.len() <= 10 * 121, "{}", timers.len());
    }

    #[test]
    fn a_far_deadline_is_capped_at_the_timer_horizon() {
        let mut timers = Timers::default();
        assert_eq!(timers.set(1, 98_302_500, 1_000), 1_000 + AHEAD_MAX_MS);
        assert_eq!(timers.set(2, 2_500, 1_000), 2_500);
        assert_eq!(
            (
                timers.pop_due(2_499),
                timers.pop_due(2_500),
                timers.pop_due(2_500)
            ),
            (None, Some(2), None)
        );
    }
}
