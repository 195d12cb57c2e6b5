//! The read and write loop of a connection.
//!
//! It is polled once per wake-up of the actor, and writes last, so that all output of a turn leaves
//! in one write.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use actix::fut::ActorFuture;
use actix::{AsyncContext, Context};
use actix_rt::time::{Sleep, sleep};

use crate::actor::mailbox::clock;
use crate::actor::mailbox::transport::BadFrame;

use super::output::HIGH_WATER_BYTES;
use super::state::Lifecycle;
use super::{Client, OWED_ACKS_MAX, TURN_PACKETS_MAX, TimedOut, buffers};

/// Size of the thread's read buffer.
const READ_BUFFER_BYTES: usize = 64 * 1024;
/// Consecutive reads before the actor yields.
const READS_MAX: usize = 4;
/// How long a closing connection waits for the peer to accept the remaining bytes.
const LINGER: Duration = Duration::from_secs(5);
/// For how long, and how much, input is read and discarded after the last packet.
const DRAIN: Duration = Duration::from_millis(500);
const DRAIN_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Delay between a timer and its effect, in which the reactor polls the socket again.
const TIMEOUT_DELAY: Duration = Duration::from_millis(20);
/// Size of a limited read, enough for a PINGREQ behind some earlier data. It is used before an
/// unwritable client times out, and periodically while reads are paused.
const PROBE_BYTES: usize = 512;
/// A client with this many unsent bytes gets no limited read before its timeout, because the
/// responses would pile up.
const PROBED_BYTES_MAX: usize = 2 * HIGH_WATER_BYTES;

/// The shortest timer.
const TURN: Duration = Duration::from_millis(1);

thread_local! {
    static READ_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BUFFER_BYTES]);
}

/// The I/O state of one connection.
pub(super) struct IoLoop {
    /// The teardown has been counted by the `ClosePacer`.
    ending: bool,
    /// During a mass disconnect a connection yields once, and once more if the peer closes after
    /// the broker did.
    has_yielded: bool,
    /// The connection yielded to the `ClosePacer` before its turn, and has not run since.
    owes_turn: bool,
    /// A write failed, and the timer that ends the connection is running.
    broken: bool,
    /// The timer that ends the wait for owed acknowledgements is running.
    owes_acks: bool,
    lingering: bool,
    /// The timer that sets `flush_due` is running.
    flush_timer_set: bool,
    /// Set once the sending side is shut down.
    drain: Option<Box<Drain>>,
}

/// The limits on discarding input after the last packet.
struct Drain {
    /// The loop polls this itself, because a timer of the context makes actix poll the loop again.
    timer: Pin<Box<Sleep>>,
    bytes: usize,
}

impl IoLoop {
    pub(super) fn new() -> Self {
        Self {
            ending: false,
            has_yielded: false,
            owes_turn: false,
            broken: false,
            owes_acks: false,
            lingering: false,
            flush_timer_set: false,
            drain: None,
        }
    }

    /// Yields to other tasks if the connection is ending and the `ClosePacer` is active. Any
    /// wake-up ends the wait.
    fn yields_to_pacer(&mut self, client: &Client, cx: &TaskContext<'_>, ends: impl FnOnce() -> bool) -> bool {
        let yields_to_pacer = !self.has_yielded && client.local.close_pacer.is_active() && ends();
        if yields_to_pacer {
            self.has_yielded = true;
            client.local.close_pacer.defer(cx.waker());
        }
        yields_to_pacer
    }

    /// Shuts down the sending side, then keeps reading briefly. Closing a socket with unread bytes
    /// would reset the connection, and the peer could lose the final DISCONNECT. Returns true when
    /// done.
    fn shut_down(&mut self, client: &mut Client, cx: &mut TaskContext<'_>) -> bool {
        if self.drain.is_none() {
            match client.transport.poll_shutdown(cx) {
                Poll::Pending => return false,
                Poll::Ready(Err(_)) => return true,
                Poll::Ready(Ok(())) => {}
            }
            self.has_yielded = false;
            if client.extras.get().is_some() || !client.deferred.is_empty() {
                cx.waker().wake_by_ref(); // a takeover flush or a request may be waiting for a turn
            }
        }
        let drain = self.drain.get_or_insert_with(|| Box::new(Drain { timer: Box::pin(sleep(DRAIN)), bytes: 0 }));
        READ_BUFFER.with_borrow_mut(|buffer| {
            while drain.bytes < DRAIN_BYTES_MAX {
                match client.transport.poll_read(cx, buffer) {
                    Poll::Ready(Ok(0) | Err(_)) => return true,
                    Poll::Ready(Ok(count)) => drain.bytes += count,
                    Poll::Pending => return drain.timer.as_mut().poll(cx).is_ready(),
                }
            }
            true
        })
    }

    /// Writes the buffered bytes. Returns false if the socket failed.
    fn write(client: &mut Client, cx: &mut TaskContext<'_>) -> bool {
        if client.flags.write_failed || !client.write_out(cx) {
            return false;
        }
        client.written();
        !matches!(client.transport.poll_flush(cx), Poll::Ready(Err(_)))
    }

    /// Completes pending takeover flushes once all input is read. The reactor may not know yet of
    /// bytes that have arrived, so this waits for a timer: when that fires, the reactor has polled
    /// the socket.
    fn finish_takeover_flush(&mut self, client: &mut Client, ctx: &mut Context<Client>, will_read: bool) {
        if client.extras.get().is_none_or(|extras| extras.takeover_flushes.is_empty()) {
            return;
        }
        if client.flags.flush_due || client.lifecycle.is_closing() || client.flags.peer_gone {
            if !will_read {
                client.extras.get_mut().takeover_flushes.clear();
                (client.flags.flush_due, self.flush_timer_set) = (false, false);
            }
        } else if !self.flush_timer_set {
            self.flush_timer_set = true;
            ctx.run_later(TURN, |client, _| {
                client.flags.flush_due = client.extras.get().is_some_and(|extras| !extras.takeover_flushes.is_empty());
                client.wake();
            });
        }
    }

    /// Ends a connection that waits for owed acknowledgements, once none can follow or in time.
    fn limit_owed_acks(&mut self, client: &mut Client, ctx: &mut Context<Client>) {
        if client.machine.closing_code().is_none() {
            return;
        }
        if client.flags.peer_gone || client.deferred.is_empty() {
            client.machine.close_now(&mut client.effects);
            client.run_effects(ctx);
        } else if !std::mem::replace(&mut self.owes_acks, true) {
            Client::close_within(OWED_ACKS_MAX, ctx);
        }
    }

    /// Reads a few times. Returns true if more input may be waiting.
    fn read(client: &mut Client, ctx: &mut Context<Client>, cx: &mut TaskContext<'_>) -> bool {
        let local = Rc::clone(&client.local);
        let Some(throttle) = &local.node().throttle else {
            return (0..READS_MAX).all(|_| client.takes_responses() && Self::read_once(client, READ_BUFFER_BYTES, ctx, cx) > 0);
        };
        if !client.takes_responses() || !client.takes_packets() {
            return false;
        }
        // Read only once, because other connections may be waiting for the same bandwidth.
        let allowed = throttle.take(READ_BUFFER_BYTES, client.now.mono_ms);
        if allowed == 0 {
            client.pause_reads();
            return false;
        }
        let count = Self::read_once(client, allowed, ctx, cx);
        throttle.give_back(allowed - count);
        count > 0
    }

    /// Ends the connection after a failed write. The peer may have sent DISCONNECT before it
    /// closed, which discards its will [MQTT-3.14.4-3], so the socket is read first.
    fn end_after_failed_write(client: &mut Client, ctx: &mut Context<Client>) {
        if !client.has_ended() && (client.flags.awaits_will || client.has_packet_to_take()) {
            ctx.run_later(TIMEOUT_DELAY, Self::end_after_failed_write);
            return client.wake();
        }
        if let Some(waker) = client.waker.clone().filter(|_| !client.local.node().is_stale()) {
            client.turn_packets = 0;
            let cx = &mut TaskContext::from_waker(&waker);
            let reads = (0..READS_MAX).take_while(|_| Self::read_once(client, READ_BUFFER_BYTES, ctx, cx) > 0).count();
            if client.has_rate_backlog(reads > 0) {
                ctx.run_later(TIMEOUT_DELAY, Self::end_after_failed_write);
                return client.wake();
            }
        }
        client.on_closed(ctx);
        client.wake();
    }

    /// Reads up to `max` bytes. Returns 0 if none are available or the stream has ended.
    fn read_once(client: &mut Client, max: usize, ctx: &mut Context<Client>, cx: &mut TaskContext<'_>) -> usize {
        if !client.may_read() {
            return 0;
        }
        let max = client.rate_read_bytes(max);
        let outcome = READ_BUFFER.with_borrow_mut(|buffer| {
            let buffer = buffer.get_mut(..max.min(READ_BUFFER_BYTES)).unwrap_or_default();
            match client.poll_input(cx, buffer) {
                Poll::Ready(Ok(count)) => {
                    if count > 0 {
                        // Refresh the time, because Keep Alive counts from the arrival of the
                        // bytes.
                        client.now = clock::now();
                        client.on_bytes(buffer.get(..count).unwrap_or_default(), ctx);
                    }
                    Some(count)
                }
                Poll::Ready(Err(error)) => {
                    tracing::debug!(peer = ?client.accepted.peer(), %error, "socket read failed");
                    if BadFrame::is(&error) {
                        client.on_bad_frame(ctx);
                    }
                    Some(0)
                }
                Poll::Pending => {
                    if client.transport.take_heard() {
                        client.machine.handle_bytes(client.now);
                    }
                    None
                }
            }
        });
        if outcome == Some(0) {
            client.on_closed(ctx);
        }
        outcome.unwrap_or(0)
    }

    /// Handles a timeout of the machine. An unwritable client is normally not read, but may have
    /// sent a PINGREQ, so it gets one limited read first.
    fn check_timer(client: &mut Client, ctx: &mut Context<Client>, cx: &mut TaskContext<'_>) {
        if !client.flags.writable && client.out.len() < PROBED_BYTES_MAX {
            Self::read_once(client, PROBE_BYTES, ctx, cx);
        }
        client.machine.handle_timeout(client.now, &mut client.effects);
        client.count_login_timeout();
        client.run_effects(ctx);
    }
}

impl ActorFuture<Client> for IoLoop {
    type Output = ();

    fn poll(
        mut self: Pin<&mut Self>,
        client: &mut Client,
        ctx: &mut Context<Client>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<Self::Output> {
        if client.waker.as_ref().is_none_or(|waker| !waker.will_wake(cx.waker())) {
            if let Some(sequence) = &client.sequence {
                sequence.register(cx.waker());
            }
            client.inbox.register(cx.waker());
            client.waker = Some(cx.waker().clone());
        }
        if self.yields_to_pacer(client, cx, || client.transport.is_closed_by_peer() && client.inbox.is_empty()) {
            self.owes_turn = true;
            return Poll::Pending;
        }
        let _span = tracing::debug_span!(
            "connection",
            client_id = client.logged_id(),
            peer = client.accepted.peer().map(tracing::field::display)
        )
        .entered();
        client.now = clock::now();
        if client.effects.capacity() == 0 {
            client.effects = buffers::effects();
        }
        if std::mem::take(&mut self.owes_turn) {
            // Items that arrived while the connection yielded must not overtake the client's
            // DISCONNECT.
            cx.waker().wake_by_ref();
        } else if !client.inbox.is_empty() {
            client.on_mail(ctx);
        }
        client.turn_packets = 0;
        client.poll_deferred(ctx, cx);
        client.poll_held(ctx, cx);
        client.close_if_broken(ctx);
        client.flags.awaits_lease = client.flags.awaits_lease && client.local.node().is_stale();
        // Packets buffered while the machine accepted no input, or after the limit per turn.
        if !client.partial.is_empty() && !client.flags.peer_gone && client.wants_input() {
            client.on_partial(ctx);
        }
        let mut more = false;
        let timed_out = std::mem::replace(&mut client.timed_out, TimedOut::No);
        if timed_out == TimedOut::Seen {
            ctx.run_later(TIMEOUT_DELAY, |client, _| {
                client.timer_ms = 0;
                client.timed_out = TimedOut::Due;
                client.wake();
            });
        }
        if !client.lifecycle.is_closing() && !client.flags.peer_gone {
            if client.paused_since_ms.is_some() {
                // `ClientItem::Read` resumes normal reads.
                if std::mem::take(&mut client.flags.limited_read) && !client.local.node().is_stale() {
                    Self::read_once(client, PROBE_BYTES, ctx, cx);
                }
            } else if client.is_node_paused() || client.is_spent() {
                client.pause_reads();
            } else {
                client.flags.may_defer_disconnect = !self.has_yielded && client.local.close_pacer.is_active();
                more = Self::read(client, ctx, cx);
                client.flags.may_defer_disconnect = false;
                if std::mem::take(&mut client.flags.defers_disconnect) {
                    (self.has_yielded, self.owes_turn) = (true, true);
                    client.local.close_pacer.defer(cx.waker());
                    client.run_effects(ctx);
                    buffers::give_back_effects(std::mem::take(&mut client.effects));
                    return Poll::Pending;
                }
                if client.is_spent() {
                    client.pause_reads();
                }
            }
            if client.paused_since_ms.is_some() {
                more |= READ_BUFFER.with_borrow_mut(|buffer| client.read_ahead(cx, buffer));
            }
            more |= client.turn_packets >= TURN_PACKETS_MAX;
            // Credits that ran out in this turn may be back by its end. The client is then not
            // paused, and no socket event would wake it.
            more |= client.has_packet_to_take();
            if timed_out == TimedOut::Due && !client.is_paused() && !client.awaits_lease() {
                Self::check_timer(client, ctx, cx);
            }
            if client.awaits_lease() {
                client.pause_reads();
            }
        }
        // A paused client will be read shortly.
        let will_read = more || (client.paused_since_ms.is_some() && !client.lifecycle.is_closing() && !client.flags.peer_gone);
        let is_unfinished = client.machine.closing_code().is_some() || (client.flags.awaits_will && !client.machine.is_closed());
        let could_read = client.may_read();
        client.poll_held(ctx, cx);
        self.finish_takeover_flush(client, ctx, will_read || is_unfinished);
        let was_busy = client.holds_messages() && client.is_busy_storing();
        client.poll_deferred(ctx, cx);
        if was_busy && !client.is_busy_storing() {
            cx.waker().wake_by_ref(); // held messages may have their turn
        }
        client.end_abandoned_login(ctx, cx);
        self.limit_owed_acks(client, ctx);
        if is_unfinished && client.machine.is_closed() {
            cx.waker().wake_by_ref(); // a takeover flush may be waiting
        }
        if !could_read && client.may_read() {
            // A result that just arrived allows reading again. The socket was not polled, so it
            // would not wake the task.
            cx.waker().wake_by_ref();
        }
        if client.lifecycle == Lifecycle::Draining
            && !client.holds_messages()
            && client.deferred.get().is_none_or(VecDeque::is_empty)
        {
            client.disconnect_for_drain();
            client.run_effects(ctx);
        }
        let was_unwritable = !client.flags.writable;
        if !client.flags.peer_gone && !self.broken && !Self::write(client, cx) {
            (self.broken, client.flags.write_failed) = (true, true);
            // When the timer fires, the reactor has polled the socket.
            ctx.run_later(TURN, Self::end_after_failed_write);
        }
        if was_unwritable && client.flags.writable {
            client.run_effects(ctx); // send the delayed deliveries
            cx.waker().wake_by_ref(); // there may be more to read and write
        }
        if client.lifecycle.is_closing() {
            client.partial.take_all();
            let begins = !std::mem::replace(&mut self.ending, true);
            if begins {
                client.local.close_pacer.count_teardown();
            }
            if self.yields_to_pacer(client, cx, || begins) {
                // Yielded, because closing the socket is the most expensive part of a teardown.
            } else if client.flags.peer_gone || (client.out.is_empty() && self.shut_down(client, cx)) {
                if !begins {
                    client.local.close_pacer.count_teardown();
                }
                client.now_stop(ctx);
                return Poll::Ready(());
            } else if !self.lingering && self.drain.is_none() {
                self.lingering = true;
                ctx.run_later(LINGER, |client, ctx| client.now_stop(ctx));
            }
        } else if more {
            cx.waker().wake_by_ref();
        }
        client.schedule();
        if client.effects.is_empty() {
            buffers::give_back_effects(std::mem::take(&mut client.effects));
        }
        Poll::Pending
    }
}
