//! The time at which a message is routed to the MongoDB sink, which stores it as `receivedAtNanos`.
//! `Message` has milliseconds only.

use std::cell::Cell;

use crate::cluster::clock::wall_ns;
use crate::mqtt::Message;
use crate::replica::consumer;
use crate::routing::ClientMatch;

/// The queues of other consumers do without the clock read and the bytes.
const TIMED_CONSUMER: &str = "mongodb";
/// A clock that has gone back by less than this is only coarse.
const CLOCK_TICK_NS: u64 = 1_000;

thread_local! {
    static LAST_NS: Cell<u64> = const { Cell::new(0) };
}

/// `QueueEntry::routing_ns` for a matched subscription.
#[inline]
pub(super) fn of(message: &Message, found: &ClientMatch) -> Option<u32> {
    (consumer::name_of(&found.route.client) == Some(TIMED_CONSUMER)).then(|| stamp(message))
}

/// The current time, as the sink's queue entry holds it.
fn stamp(message: &Message) -> u32 {
    let now_ns = after(LAST_NS.get(), wall_ns());
    LAST_NS.set(now_ns);
    let since_ns = now_ns.saturating_sub(message.received_at_ms.saturating_mul(1_000_000));
    u32::try_from(since_ns).unwrap_or(u32::MAX)
}

/// Keeps the times of one thread distinct, unless the clock was set back.
fn after(last_ns: u64, now_ns: u64) -> u64 {
    if last_ns
        .checked_sub(now_ns)
        .is_some_and(|behind_ns| behind_ns < CLOCK_TICK_NS)
    {
        last_ns + 1
    } else {
        now_ns
    }
}

#[cfg(test)]
mod tests {
    use super::after;

    #[test]
    fn a_coarse_clock_gives_distinct_times_and_a_corrected_one_is_followed() {
        assert_eq!(
            [6_000, 5_000, 4_999, 1_000].map(|now_ns| after(5_000, now_ns)),
            [6_000, 5_001, 5_001, 1_000]
        );
    }
}
