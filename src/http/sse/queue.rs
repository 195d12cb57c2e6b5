//! The live messages that wait for one stream.
//!
//! A client could not notice a gap between two events. So a queue that has dropped an event takes no
//! later one, and its stream ends. The client then reconnects, and gets the last values.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use troupemq_mqtt::QoS;
use troupemq_server::actor::memory::buffers::scale::BufferScale;

use super::event::Event;

#[derive(Clone, Copy)]
pub(super) struct StreamLimits {
    pub(super) len: usize,
    pub(super) bytes: usize,
}

impl StreamLimits {
    /// Adds the number of such events that a socket would take if memory were plentiful. The
    /// queue's pointers to them stay within the socket's allowance.
    pub(super) fn with_displaced(mut self, room: &BufferScale, event: &Event) -> Self {
        let events = room.displaced_bytes() / event.size_bytes().max(1);
        self.len += events.min(room.send_bytes() / size_of::<Arc<Event>>());
        self
    }
}

pub(super) struct Queue {
    pub(super) qos: QoS,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The cached messages that precede `events`. `None` once the stream has started.
    replay: Option<Vec<Arc<Event>>>,
    events: VecDeque<Arc<Event>>,
    bytes: usize,
    waker: Option<Waker>,
    /// The socket takes no more bytes.
    is_blocked: bool,
    is_closed: bool,
    dropped: u64,
}

impl Queue {
    pub(super) fn new(qos: QoS, replay: Vec<Arc<Event>>) -> Self {
        Self {
            qos,
            state: Mutex::new(State {
                replay: Some(replay),
                ..State::default()
            }),
        }
    }

    /// Replaces the replay and discards the events, unless the stream has started.
    pub(super) fn restart(&self, replay: &[Arc<Event>]) {
        let mut state = self.state.lock();
        if state.replay.is_some() {
            state.replay = Some(replay.to_vec());
            state.events = VecDeque::new();
            state.bytes = 0;
            state.dropped = 0;
        }
    }

    /// Returns the cached messages that the stream begins with.
    pub(super) fn start(&self) -> Vec<Arc<Event>> {
        self.state.lock().replay.take().unwrap_or_default()
    }

    /// Adds an event, or drops it and returns how many this queue has dropped. The limit on the
    /// length applies only while the socket is full, so no burst ends a stream that keeps up.
    pub(super) fn push(&self, event: &Arc<Event>, limits: StreamLimits) -> Result<(), u64> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Ok(());
        }
        state.waker.take().into_iter().for_each(Waker::wake);
        let is_too_long = state.is_blocked && state.events.len() >= limits.len;
        if state.dropped > 0
            || is_too_long
            || (!state.events.is_empty() && state.bytes + event.size_bytes() > limits.bytes)
        {
            state.dropped += 1;
            return Err(state.dropped);
        }
        state.bytes += event.size_bytes();
        state.events.push_back(Arc::clone(event));
        Ok(())
    }

    pub(super) fn pop(&self) -> Option<Arc<Event>> {
        let mut state = self.state.lock();
        let Some(event) = state.events.pop_front() else {
            // An idle stream owns no buffer.
            state.events.shrink_to(4);
            return None;
        };
        state.bytes -= event.size_bytes();
        Some(event)
    }

    pub(super) fn waiting(&self) -> Vec<Arc<Event>> {
        self.state.lock().events.iter().cloned().collect()
    }

    pub(super) fn set_blocked(&self, is_blocked: bool) {
        self.state.lock().is_blocked = is_blocked;
    }

    /// Ends the stream once it has sent the waiting events.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.waker.take().into_iter().for_each(Waker::wake);
    }

    /// Resolves to true if an event waits, and to false if the stream must end.
    pub(super) fn poll_ready(&self, cx: &Context<'_>) -> Poll<bool> {
        let mut state = self.state.lock();
        if !state.events.is_empty() || state.is_closed || state.dropped > 0 {
            return Poll::Ready(!state.events.is_empty());
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::super::event::test_message;
    use super::*;

    fn event(payload: &str) -> Arc<Event> {
        Arc::new(Event::new(
            Arc::new(test_message("a", payload, 0)),
            QoS::AtLeastOnce,
            false,
        ))
    }

    fn poll(queue: &Queue) -> Poll<bool> {
        queue.poll_ready(&Context::from_waker(Waker::noop()))
    }

    #[test]
    fn a_stream_ends_before_the_first_event_that_it_would_miss() {
        let limits = StreamLimits {
            len: 2,
            bytes: usize::MAX,
        };
        for overflows in [true, false] {
            let queue = Queue::new(QoS::AtLeastOnce, Vec::new());
            queue.set_blocked(true);
            queue.push(&event("1"), limits).unwrap();
            queue.push(&event("2"), limits).unwrap();
            if overflows {
                assert_eq!(queue.push(&event("3"), limits), Err(1));
            } else {
                queue.close();
            }
            queue.set_blocked(false);
            for expected in ["1", "2"] {
                assert_eq!(poll(&queue), Poll::Ready(true));
                assert_eq!(queue.pop().unwrap().message.payload, expected);
                assert_eq!(queue.push(&event("later"), limits).is_err(), overflows);
            }
            assert_eq!(poll(&queue), Poll::Ready(false));
        }
    }

    #[test]
    fn only_a_stream_that_has_not_started_is_restarted() {
        let queue = Queue::new(QoS::AtLeastOnce, Vec::new());
        let limits = StreamLimits {
            len: 256,
            bytes: usize::MAX,
        };
        queue.push(&event("1"), limits).unwrap();
        queue.restart(&[event("2")]);
        queue.push(&event("3"), limits).unwrap();
        assert_eq!(queue.start()[0].message.payload, "2");
        queue.restart(&[]);
        assert_eq!(queue.pop().unwrap().message.payload, "3");
    }

    #[test]
    fn bytes_are_limited_but_one_message_always_fits() {
        let queue = Queue::new(QoS::AtLeastOnce, Vec::new());
        let limits = StreamLimits {
            len: 256,
            bytes: 1000,
        };
        assert_eq!(queue.push(&event(&"x".repeat(5000)), limits), Ok(()));
        assert_eq!(queue.push(&event("x"), limits), Err(1));
    }
}
