//! Decides when a node drops a message for a full queue itself, instead of sending it there to be dropped.
//!
//! Sending costs a commit or a round trip to another node, and the publisher's acknowledgement waits
//! for that. So a flood would run at the pace of the commits for a receiver that takes almost none of it.

use crate::routing::RouteState;

/// The pause between readings of a queue that overflows.
pub(crate) const READ_INTERVAL_MS: u64 = 20;
/// A reading counts for this long after it was requested.
const VALID_MS: u64 = 100;
/// Below this rate of messages, the readings would cost more than they save.
const FLOOD_PER_S: u64 = 200;
/// A client could empty a shorter queue between two readings.
const MESSAGES_MIN: u32 = 500;
/// A queue overflows if at most this part of it is free. A faster receiver gets every message sent.
const FREE_PART_MAX: u32 = 16;

/// A reading that includes all of this node's earlier messages, of a queue that discards new messages when it is full.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Occupancy {
    pub(crate) messages: u32,
    pub(crate) limit: u32,
    pub(crate) requested_ms: u64,
    /// The client's state before the reading. Another connection may have another queue.
    pub(crate) owner: RouteState,
}

impl Occupancy {
    /// The free places, if the queue overflows.
    pub(crate) fn room(self) -> Option<u32> {
        let free = self.limit.saturating_sub(self.messages);
        (self.messages >= MESSAGES_MIN && free <= self.limit / FREE_PART_MAX).then_some(free)
    }
}

/// The state for one receiver that no publisher waits for.
#[derive(Debug, Default)]
pub(crate) struct Overflow {
    /// The last reading, if the queue overflowed then, and the places that are not taken since.
    last: Option<(Occupancy, u32)>,
    offered: u64,
}

impl Overflow {
    /// Counts a message, and returns whether it is dropped.
    pub(crate) fn drops(&mut self, owner: RouteState, now_ms: u64) -> bool {
        self.offered += 1;
        let is_valid = |reading: &Occupancy| reading.owner == owner && now_ms < reading.requested_ms + VALID_MS;
        let Some((_, room)) = self.last.as_mut().filter(|(reading, _)| is_valid(reading)) else { return false };
        std::mem::replace(room, room.saturating_sub(1)) == 0
    }

    /// Replaces the last reading. Returns whether the messages since then were a flood.
    pub(crate) fn record(&mut self, reading: Option<Occupancy>, elapsed_ms: u64) -> bool {
        self.last = reading.and_then(|reading| Some((reading, reading.room()?)));
        std::mem::take(&mut self.offered) * 1000 >= FLOOD_PER_S * elapsed_ms.max(READ_INTERVAL_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNER: RouteState = RouteState { connection: Some((1, 1, 1)), persistent: false };

    fn after(messages: u32, limit: u32) -> Overflow {
        let mut overflow = Overflow::default();
        overflow.record(Some(Occupancy { messages, limit, requested_ms: 1_000, owner: OWNER }), 20);
        overflow
    }

    fn sent(overflow: &mut Overflow, owner: RouteState, now_ms: u64) -> usize {
        (0..200).filter(|_| !overflow.drops(owner, now_ms)).count()
    }

    #[test]
    fn only_the_free_places_of_a_long_full_queue_are_filled() {
        for (messages, limit, expected) in
            [(1_000, 1_000, 0), (1_050, 1_000, 0), (938, 1_000, 62), (937, 1_000, 200), (499, 499, 200)]
        {
            assert_eq!(sent(&mut after(messages, limit), OWNER, 1_000), expected, "{messages} of {limit}");
        }
    }

    #[test]
    fn a_reading_ends_with_time_with_the_connection_and_with_the_next_reading() {
        let mut overflow = after(1_000, 1_000);
        assert_eq!([1_099, 1_100].map(|now_ms| sent(&mut overflow, OWNER, now_ms)), [0, 200]);
        assert_eq!(sent(&mut overflow, RouteState { connection: Some((1, 1, 2)), ..OWNER }, 1_000), 200);
        overflow.record(None, 20);
        assert_eq!(sent(&mut overflow, OWNER, 1_000), 200);
    }

    #[test]
    fn a_flood_is_200_messages_a_second() {
        for (messages, elapsed_ms, expected) in [(20, 100, true), (19, 100, false), (4, 0, true), (3, 0, false)] {
            let mut overflow = Overflow::default();
            assert!((0..messages).all(|_| !overflow.drops(OWNER, 0)));
            assert_eq!(overflow.record(None, elapsed_ms), expected, "{messages} in {elapsed_ms} ms");
        }
    }
}
