//! The way past a queue in which nothing waits.
//!
//! Most messages find their receiver's queue empty and its window open. The Queue actor would take a turn to hand each on, and another to learn
//! that it is acknowledged. So it leaves a passage open while it has nothing to do: the hub hands small messages straight to the Client, and
//! acknowledgements are counted here. Whatever the queue is told closes the passage until the queue has had its turn, so nothing overtakes.
//! All three are on one thread.

use std::cell::Cell;

use crate::mqtt::QoS;

/// What may wait for the Client by this way, together no more than a batch of the queue's: the limits of QoS 0 are the queue's to keep.
const WAITING_MAX: usize = 64;
const MESSAGE_BYTES_MAX: usize = 4096;

/// What a connection's queue shares with its arbiter.
#[derive(Debug, Default)]
pub(crate) struct Passage {
    /// Deliveries of QoS above 0 handed to the Client, by either way, and not done with.
    in_flight: Cell<usize>,
    /// While it is open: how many of them there may be.
    window: Cell<Option<usize>>,
}

impl Passage {
    pub(crate) fn open(&self, window: usize) {
        self.window.set(Some(window));
    }

    pub(crate) fn close(&self) {
        self.window.set(None);
    }

    pub(crate) fn is_open(&self) -> bool {
        self.window.get().is_some()
    }

    /// Whether a message passes to a Client for which `waiting` items wait; it is in flight then.
    pub(crate) fn pass(&self, qos: QoS, size_bytes: usize, waiting: usize) -> bool {
        let has_room = self.window.get().is_some_and(|window| qos == QoS::AtMostOnce || self.in_flight() < window);
        let passes = has_room && size_bytes <= MESSAGE_BYTES_MAX && waiting < WAITING_MAX;
        if passes && qos != QoS::AtMostOnce {
            self.handed_out();
        }
        passes
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.get()
    }

    pub(crate) fn handed_out(&self) {
        self.in_flight.update(|count| count + 1);
    }

    pub(crate) fn completed(&self, count: usize) {
        self.in_flight.update(|in_flight| in_flight.saturating_sub(count));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_passes_and_what_the_queue_hands_out_share_one_window() {
        let passage = Passage::default();
        let pass = |qos| passage.pass(qos, 100, 0);
        passage.handed_out();
        passage.open(2);
        assert_eq!([QoS::ExactlyOnce, QoS::AtLeastOnce, QoS::AtMostOnce].map(pass), [true, false, true]);
        passage.completed(1);
        assert_eq!([QoS::AtLeastOnce, QoS::AtLeastOnce].map(pass), [true, false]);
        assert_eq!(passage.in_flight(), 2);
    }

    #[test]
    fn nothing_passes_that_is_large_or_one_of_many_or_finds_it_closed() {
        for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
            let passage = Passage::default();
            assert!(!passage.pass(qos, 100, 0));
            passage.open(50);
            assert!(!passage.pass(qos, MESSAGE_BYTES_MAX + 1, 0) && !passage.pass(qos, 100, WAITING_MAX));
            passage.close();
            assert!(!passage.pass(qos, 100, 0));
            assert_eq!(passage.in_flight(), 0);
        }
    }
}
