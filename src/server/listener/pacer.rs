//! Runs the handshakes of new connections at a lower priority than established clients.
//!
//! An arbiter runs its tasks in wake order, so in a storm a message would wait behind thousands of
//! TLS handshakes. Instead, the handshakes share one short time slice per scheduler pass, oldest
//! connection first. An arbiter with no other work starts the next slice at once, so no timer or
//! CPU estimate is needed.
//!
//! A slice also waits for room in the arbiter's [`ConnectWindow`], and has no more steps than that.
//!
//! A *step* is one poll of a handshake. A handshake that waits for its peer has no step to run, and
//! delays nobody.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::time::Instant;

use crate::actor::worker::connect_window::ConnectWindow;

/// The slice of an arbiter with little other work. It is enough for a few TLS handshakes.
const SLICE_MIN: Duration = Duration::from_micros(500);
/// A pass also looks long if the process was suspended or had used up its CPU quota.
const SLICE_MAX: Duration = Duration::from_millis(20);
/// Other work gets this many times as long as the handshakes, so a busy arbiter still admits
/// clients.
const OTHER_WORK_RATIO: u32 = 3;
/// One handshake is woken for each such part of a slice. Those that find the slice used up keep
/// their position.
const SHORT_STEP: Duration = Duration::from_micros(50);
/// While this many handshakes wait, new connections stay in the listener's `Backlog`, where no
/// timeout of ours runs.
const WAITING_MAX: usize = 64;
/// After this many steps, each further one goes last. A client that sends its handshake in tiny pieces
/// would otherwise go first in every slice.
const STEPS_IN_ORDER: u32 = 8;

thread_local! {
    static CURRENT: Rc<HandshakePacer> = Rc::default();
    static TIME_QUEUED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// How long the handshake whose step is running has waited for its turns. 0 outside a step.
pub(super) fn time_queued() -> Duration {
    TIME_QUEUED.get()
}

/// Schedules the handshakes of all listeners on one arbiter.
#[derive(Default)]
pub(super) struct HandshakePacer {
    last_ticket: Cell<u64>,
    /// The handshakes that have a step to run, by ticket number.
    waiting: RefCell<BTreeMap<u64, Waker>>,
    /// The time that the last pass spent on anything but handshakes.
    other_work: Cell<Duration>,
    /// The used part of the current slice.
    used: Cell<Duration>,
    /// The steps that the current slice may still run. `None` before the first has ended.
    steps_left: Cell<Option<usize>>,
    window: RefCell<Rc<ConnectWindow>>,
    /// Plain connections since the last one that waited for the window.
    plain_starts: Cell<usize>,
    /// Whether `run` is running. It is while the slice is used up or a handshake waits.
    is_running: Cell<bool>,
}

/// A connection's position in the order of handshakes.
pub(super) struct Ticket {
    pacer: Rc<HandshakePacer>,
    number: u64,
    steps: u32,
    has_waited: bool,
}

impl HandshakePacer {
    /// The pacer of the current arbiter.
    pub(super) fn current() -> Rc<Self> {
        CURRENT.with(Rc::clone)
    }

    pub(super) fn set_window(&self, window: &Rc<ConnectWindow>) {
        self.window.replace(Rc::clone(window));
    }

    pub(super) fn window(&self) -> Rc<ConnectWindow> {
        Rc::clone(&self.window.borrow())
    }

    pub(super) fn ticket(self: &Rc<Self>) -> Ticket {
        Ticket {
            pacer: Rc::clone(self),
            number: self.next_number(),
            steps: 0,
            has_waited: false,
        }
    }

    fn next_number(&self) -> u64 {
        self.last_ticket.update(|number| number + 1);
        self.last_ticket.get()
    }

    fn has_waiting(&self) -> bool {
        !self.waiting.borrow().is_empty()
    }

    /// Whether a new connection may start now. `is_plain` says that it has no handshake.
    pub(super) fn try_start(&self, is_plain: bool) -> bool {
        if !is_plain {
            // Handshakes beyond the limit wait elsewhere, so a higher number would never be reached.
            let waiting_max = WAITING_MAX.min(super::handshake_limit::share().div_ceil(2));
            return self.waiting.borrow().len() < waiting_max;
        }
        let has_room = self.plain_starts.get() < self.window.borrow().room();
        self.plain_starts
            .update(|count| count.saturating_add(has_room.into()));
        has_room
    }

    /// Returns when a new connection may start.
    pub(super) async fn wait_to_start(self: &Rc<Self>, is_plain: bool) {
        if self.try_start(is_plain) {
            return;
        }
        if is_plain {
            // The started connections enter the window once they have been read.
            tokio::task::yield_now().await;
            self.window().wait_for_room().await;
            self.plain_starts.set(1);
        } else {
            // The handshakes that wait now have their turn first.
            let mut ticket = self.ticket();
            poll_fn(|cx| ticket.poll_turn(cx)).await;
        }
    }

    fn slice(&self) -> Duration {
        (self.other_work.get() / OTHER_WORK_RATIO).clamp(SLICE_MIN, SLICE_MAX)
    }

    fn is_slice_used_up(&self) -> bool {
        self.used.get() >= self.slice() || self.steps_left.get() == Some(0)
    }

    fn charge(self: &Rc<Self>, step: Duration) {
        self.used.update(|used| used + step);
        self.steps_left
            .update(|left| left.map(|left| left.saturating_sub(1)));
        if self.is_slice_used_up() && !self.is_running.replace(true) {
            actix_rt::spawn(Rc::clone(self).run());
        }
    }

    /// Starts one slice per pass, until no handshake waits.
    async fn run(self: Rc<Self>) {
        loop {
            let began = Instant::now();
            // This polls the sockets, and returns after the tasks that are ready have run.
            tokio::task::yield_now().await;
            let last_pass = began.elapsed();
            let room = self.window().wait_for_room().await;
            self.start_slice(last_pass, room);
            if !self.has_waiting() {
                break;
            }
        }
        self.is_running.set(false);
    }

    fn start_slice(&self, last_pass: Duration, room: usize) {
        self.steps_left.set(Some(room));
        self.other_work
            .set(last_pass.saturating_sub(self.used.take()));
        let steps = usize::try_from(self.slice().as_micros() / SHORT_STEP.as_micros())
            .unwrap_or(usize::MAX);
        self.waiting
            .borrow()
            .values()
            .take(steps.min(room))
            .for_each(Waker::wake_by_ref);
    }
}

impl Ticket {
    /// Runs each step of a handshake in its turn. The caller pins it, so that the task holds only
    /// one copy.
    pub(super) async fn pace<F: Future>(&mut self, mut handshake: Pin<&mut F>) -> F::Output {
        let mut queued = Duration::ZERO;
        let mut queued_since = None;
        poll_fn(|cx| {
            if self.poll_turn(cx).is_pending() {
                queued_since.get_or_insert_with(Instant::now);
                return Poll::Pending;
            }
            let began = Instant::now();
            if let Some(since) = queued_since.take() {
                queued += began - since;
            }
            TIME_QUEUED.set(queued);
            let outcome = handshake.as_mut().poll(cx);
            TIME_QUEUED.set(Duration::ZERO);
            self.pacer.charge(began.elapsed());
            self.steps = self.steps.saturating_add(1);
            if self.steps >= STEPS_IN_ORDER {
                self.number = self.pacer.next_number();
            }
            outcome
        })
        .await
    }

    pub(super) fn has_waited(&self) -> bool {
        self.has_waited
    }

    fn poll_turn(&mut self, cx: &Context<'_>) -> Poll<()> {
        let mut waiting = self.pacer.waiting.borrow_mut();
        let is_oldest = waiting
            .keys()
            .next()
            .is_none_or(|oldest| self.number <= *oldest);
        if is_oldest && !self.pacer.is_slice_used_up() {
            waiting.remove(&self.number);
            return Poll::Ready(());
        }
        waiting.insert(self.number, cx.waker().clone());
        self.has_waited = true;
        Poll::Pending
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.pacer.waiting.borrow_mut().remove(&self.number);
    }
}

#[cfg(test)]
#[path = "pacer_test.rs"]
mod tests;
