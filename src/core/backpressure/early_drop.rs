//! Decides when a node drops a message for a full queue itself, instead of sending it there to be
//! dropped.
//!
//! Sending costs a commit or a round trip to another node, and the publisher's acknowledgement
//! waits for that. So a flood would run at the pace of the commits for a receiver that takes almost
//! none of it.

use std::ops::Range;

use crate::routing::RouteState;

/// The pause between readings of a queue that overflows.
pub(super) const READ_INTERVAL_MS: u64 = 20;
/// Any applied entry confirms that the local replica was current when that entry was made. After
/// this time without one, the node commits its own. Readings count for twice as long after a
/// confirmation. A reading of an in-memory queue is its own confirmation.
pub(super) const CONFIRM_MS: u64 = 250;
/// Messages that are further apart on average are no flood. The readings would cost more than they
/// save.
const FLOOD_GAP_MS: u64 = 5;
/// A flood outlasts a pause of this length, such as that of publishers who wait for a commit.
const FLOOD_PAUSE_MS: u64 = 500;
/// A client could empty a shorter queue between two readings.
const MESSAGES_MIN: u32 = 500;
/// A queue begins to overflow when at most this part of it is free. Once full, it is refilled when
/// this part is free, because each refill of a replicated queue costs commits.
const FREE_PART: u32 = 16;

/// The latest of the confirmations, by the wall clock. One in the future is from before a step of
/// the clock.
pub(super) fn last_confirmed_ms(times_ms: [u64; 2], now_ms: u64) -> u64 {
    times_ms
        .into_iter()
        .filter(|at_ms| *at_ms <= now_ms)
        .max()
        .unwrap_or(0)
}

/// A reading of a queue that discards new messages when it is full.
#[derive(Debug, Clone)]
pub(super) struct Occupancy {
    pub(super) messages: u32,
    pub(super) limit: u32,
    /// When it counts, by the wall clock. A drop needs that time anyway, and a step of the clock
    /// leaves the range.
    pub(super) valid_ms: Range<u64>,
    /// The client's state before the reading. Another connection may have another queue.
    pub(super) owner: RouteState,
}

/// The state for one receiver that no publisher waits for.
#[derive(Debug, Default)]
pub(super) struct EarlyDrop {
    /// The last reading, if a flood overflowed the queue then, and how many more messages are sent.
    last: Option<(Occupancy, u32)>,
    /// How long the messages so far count as a flood.
    flood_ms: u64,
}

impl EarlyDrop {
    pub(super) fn is_active(&self) -> bool {
        self.last.is_some()
    }

    /// Counts a message, and returns whether it is dropped.
    #[inline]
    pub(super) fn drops(&mut self, owner: RouteState, now_ms: u64) -> bool {
        self.flood_ms = FLOOD_PAUSE_MS.min(self.flood_ms + FLOOD_GAP_MS);
        let is_valid =
            |reading: &Occupancy| reading.owner == owner && reading.valid_ms.contains(&now_ms);
        let Some((_, room)) = self.last.as_mut().filter(|(reading, _)| is_valid(reading)) else {
            return false;
        };
        std::mem::replace(room, room.saturating_sub(1)) == 0
    }

    /// Replaces the last reading.
    pub(super) fn record(&mut self, reading: Option<Occupancy>, elapsed_ms: u64) {
        let left_ms = self.flood_ms.checked_sub(elapsed_ms.max(READ_INTERVAL_MS));
        self.flood_ms = left_ms.unwrap_or(0);
        let unused = self.last.take().map(|(_, room)| room);
        let Some(reading) = reading.filter(|_| left_ms.is_some()) else {
            return;
        };
        let free = reading.limit.saturating_sub(reading.messages);
        let part = reading.limit / FREE_PART;
        let room = match unused {
            None if reading.messages >= MESSAGES_MIN && free <= part => free,
            Some(0) if free < part => 0,
            Some(_) if free <= reading.limit / 2 => free,
            _ => return,
        };
        self.last = Some((reading, room));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNER: RouteState = RouteState {
        connection: Some((1, 1, 1)),
        persistent: false,
    };
    const FLOOD: usize = 2_000;

    fn reading(messages: u32, limit: u32) -> Occupancy {
        Occupancy {
            messages,
            limit,
            valid_ms: 1_000..1_100,
            owner: OWNER,
        }
    }

    fn after(messages: u32, limit: u32) -> EarlyDrop {
        let mut state = EarlyDrop::default();
        assert_eq!(sent(&mut state, OWNER, 1_000), FLOOD);
        state.record(Some(reading(messages, limit)), 20);
        state
    }

    fn sent(state: &mut EarlyDrop, owner: RouteState, now_ms: u64) -> usize {
        (0..FLOOD).filter(|_| !state.drops(owner, now_ms)).count()
    }

    #[test]
    fn only_the_free_places_of_a_long_full_queue_are_filled() {
        for (messages, limit, expected) in [
            (1_000, 1_000, 0),
            (1_050, 1_000, 0),
            (938, 1_000, 62),
            (937, 1_000, FLOOD),
            (499, 499, FLOOD),
        ] {
            assert_eq!(
                sent(&mut after(messages, limit), OWNER, 1_000),
                expected,
                "{messages} of {limit}"
            );
        }
    }

    #[test]
    fn a_full_queue_is_refilled_with_its_free_places_once_a_sixteenth_is_free() {
        let mut state = after(1_000, 1_000);
        for (messages, expected) in [
            (999, 0),
            (939, 0),
            (938, 62),
            (999, 0),
            (500, 500),
            (999, 0),
        ] {
            state.record(Some(reading(messages, 1_000)), 20);
            assert_eq!(
                (sent(&mut state, OWNER, 1_000), state.is_active()),
                (expected, true),
                "{messages}"
            );
        }
        state.record(Some(reading(499, 1_000)), 20);
        assert!(!state.is_active());
    }

    #[test]
    fn a_queue_that_fills_slowly_reaches_its_limit() {
        let mut state = after(940, 1_000);
        for messages in (945..=1_000).step_by(5) {
            assert!((0..5).all(|_| !state.drops(OWNER, 1_000)), "{messages}");
            state.record(Some(reading(messages, 1_000)), 20);
        }
        assert!(state.drops(OWNER, 1_000));
    }

    #[test]
    fn a_reading_ends_with_time_with_the_connection_and_with_the_next_reading() {
        let mut state = after(1_000, 1_000);
        assert_eq!(
            [999, 1_099, 1_100].map(|now_ms| sent(&mut state, OWNER, now_ms)),
            [FLOOD, 0, FLOOD]
        );
        assert_eq!(
            sent(
                &mut state,
                RouteState {
                    connection: Some((1, 1, 2)),
                    ..OWNER
                },
                1_000
            ),
            FLOOD
        );
        state.record(None, 20);
        assert_eq!(sent(&mut state, OWNER, 1_000), FLOOD);
    }

    #[test]
    fn the_latest_confirmation_counts_unless_it_lies_in_the_future() {
        for (times_ms, expected) in [
            ([700, 900], 900),
            ([1_000, 900], 1_000),
            ([700, 1_001], 700),
            ([5_000, 1_001], 0),
        ] {
            assert_eq!(last_confirmed_ms(times_ms, 1_000), expected, "{times_ms:?}");
        }
    }

    #[test]
    fn a_flood_is_200_messages_a_second_and_ends_within_half_a_second() {
        for (messages, elapsed_ms, readings) in [
            (20, 100, 1),
            (19, 100, 0),
            (4, 0, 1),
            (3, 0, 0),
            (FLOOD, 20, 25),
        ] {
            let mut state = EarlyDrop::default();
            assert!((0..messages).all(|_| !state.drops(OWNER, 0)));
            let stays_active = |_: &u32| {
                state.record(Some(reading(1_000, 1_000)), elapsed_ms);
                state.is_active()
            };
            assert_eq!(
                (0..100).take_while(stays_active).count(),
                readings,
                "{messages} in {elapsed_ms} ms"
            );
        }
    }
}
