//! Reads the socket. `block` decides whether it is read, and `decode` turns the bytes into packets.
//!
//! The bytes go into a buffer that is borrowed from the thread, so an idle connection owns none.
//! `pause`, `rate_limit` and `storing_limit` slow the reads, and `takeover_flush` reads a connection
//! to its end.

mod block;
#[cfg(test)]
mod block_test;
mod decode;
mod pause;
mod rate_limit;
mod storing_limit;
mod takeover_flush;

use std::num::NonZeroU64;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};

use actix::Context;
use tokio::sync::oneshot;

use crate::actor::flow::credits::Spent;
use crate::actor::flow::rate_limit::RateUsage;
use crate::actor::flow::read_ahead::ReadAhead;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::transport::BadFrame;
use crate::actor::memory::buffers::read_budget::{PartialPacket, ReadBudget};

use super::Client;
use super::buffers::{READ_BUFFER, READ_BUFFER_BYTES};
use super::timer::TIMEOUT_DELAY;
pub(super) use block::Input;
use block::ReadBlock;
use takeover_flush::FlushTimer;

/// Packets handled before the actor yields. One read can hold thousands of small packets.
const TURN_PACKETS_MAX: u16 = 512;
/// Consecutive reads before the actor yields.
const READS_MAX: usize = 4;
/// Size of the periodic read while reads are paused, enough for a PINGREQ behind some earlier data.
const PROBE_BYTES: usize = 512;

pub(super) struct Reader {
    /// Bytes of an incomplete packet, or of packets that could not be handled yet.
    partial: PartialPacket,
    /// When reads were paused by backpressure or throttling, in monotonic ms.
    paused_since_ms: Option<NonZeroU64>,
    /// Packets handled since the actor last yielded.
    turn_packets: u16,
    /// One small read is allowed although reads are paused.
    may_probe: bool,
    /// The buffered bytes were read without a serving lease, and wait until the node has caught up.
    awaits_lease: bool,
    /// Packets wait until the first window of a resumed session is sent.
    awaits_first_window: bool,
    /// During one read of a mass disconnect: a DISCONNECT may stay buffered for a later turn, and
    /// one does.
    may_defer_disconnect: bool,
    defers_disconnect: bool,
    flush_timer: FlushTimer,
}

#[derive(Debug, Default)]
pub(super) struct Extras {
    /// Credits used in the current tick, while credits are limited.
    spent: Spent,
    /// The use of `<client-rate-limits>`.
    rate: RateUsage,
    /// Input behind `partial` that waits for those limits.
    read_ahead: Option<Box<ReadAhead>>,
    /// Set while a large PUBLISH waits for the node's budget.
    turn: Option<storing_limit::Turn>,
    /// Pending takeover flushes. The senders are dropped once there is nothing left to read.
    takeover_flushes: Vec<oneshot::Sender<()>>,
}

/// How the reading of one turn ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadOutcome {
    /// The socket, or the end of a `ReadBlock`, will wake the task.
    Waiting,
    MoreInput,
    /// A DISCONNECT stays buffered, and the connection must yield to the `ClosePacer`.
    DeferredDisconnect,
}

impl Reader {
    pub(super) fn new(budget: Arc<ReadBudget>) -> Self {
        Self {
            partial: PartialPacket::new(budget),
            paused_since_ms: None,
            turn_packets: 0,
            may_probe: false,
            awaits_lease: false,
            awaits_first_window: false,
            may_defer_disconnect: false,
            defers_disconnect: false,
            flush_timer: FlushTimer::Unset,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partial.is_empty()
    }

    pub(super) fn discard(&mut self) {
        self.partial.take_all();
    }

    pub(super) fn awaits_first_window(&self) -> bool {
        self.awaits_first_window
    }

    pub(super) fn set_awaits_first_window(&mut self, awaits: bool) {
        self.awaits_first_window = awaits;
    }

    /// Allows one small read, if reads are paused.
    pub(super) fn allow_probe(&mut self) {
        self.may_probe = self.paused_since_ms.is_some();
    }
}

impl Client {
    /// Handles buffered packets, new input and then a timeout. `may_yield` allows it to defer a
    /// DISCONNECT.
    pub(super) fn drive_read(
        &mut self,
        may_yield: bool,
        ctx: &mut Context<Self>,
        cx: &mut TaskContext<'_>,
    ) -> ReadOutcome {
        self.reader.turn_packets = 0;
        self.reader.awaits_lease = self.reader.awaits_lease && self.local.node().is_stale();
        if !self.reader.partial.is_empty() && !self.lifecycle.is_peer_gone() && self.wants_input() {
            self.on_partial(ctx);
        }
        let has_timed_out = self.take_timeout(ctx);
        if self.lifecycle.is_closing() || self.lifecycle.is_peer_gone() {
            return ReadOutcome::Waiting;
        }
        let mut more = false;
        match self.read_block(Input::FirstRead) {
            Some(ReadBlock::Paused) => self.probe_if_allowed(ctx, cx),
            Some(ReadBlock::Overload | ReadBlock::Rate) => self.pause_reads(),
            Some(_) => {}
            None => {
                self.reader.may_defer_disconnect = may_yield && self.local.close_pacer.is_active();
                more = self.read_socket(ctx, cx);
                self.reader.may_defer_disconnect = false;
                if std::mem::take(&mut self.reader.defers_disconnect) {
                    return ReadOutcome::DeferredDisconnect;
                }
                if self.is_spent() {
                    self.pause_reads();
                }
            }
        }
        if self.reader.paused_since_ms.is_some() {
            more |= READ_BUFFER.with_borrow_mut(|buffer| self.read_ahead(cx, buffer));
        }
        more |= self.reader.turn_packets >= TURN_PACKETS_MAX;
        // Credits that ran out in this turn may be back by its end. The client is then not paused,
        // and no socket event would wake it.
        more |= self.has_packet_to_take();
        if has_timed_out && !self.is_paused() && !self.awaits_lease() {
            self.time_out(ctx);
        }
        if self.awaits_lease() {
            self.pause_reads();
        }
        if more {
            ReadOutcome::MoreInput
        } else {
            ReadOutcome::Waiting
        }
    }

    /// Reads a few times. Returns true if more input may be waiting.
    fn read_socket(&mut self, ctx: &mut Context<Self>, cx: &mut TaskContext<'_>) -> bool {
        let local = Rc::clone(&self.local);
        let Some(throttle) = &local.node().throttle else {
            return self.read_once(READ_BUFFER_BYTES, ctx, cx) > 0
                && (1..READS_MAX).all(|_| {
                    self.may_take(Input::NextRead) && self.read_once(READ_BUFFER_BYTES, ctx, cx) > 0
                });
        };
        // Read only once, because other connections may be waiting for the same bandwidth.
        let allowed = throttle.take(READ_BUFFER_BYTES, self.now.mono_ms);
        if allowed == 0 {
            self.pause_reads();
            return false;
        }
        let count = self.read_once(allowed, ctx, cx);
        throttle.give_back(allowed - count);
        count > 0
    }

    fn probe_if_allowed(&mut self, ctx: &mut Context<Self>, cx: &mut TaskContext<'_>) {
        if std::mem::take(&mut self.reader.may_probe) && !self.local.node().is_stale() {
            self.probe(PROBE_BYTES, ctx, cx);
        }
    }

    /// Reads once, even if the client is paused or unwritable.
    fn probe(&mut self, max: usize, ctx: &mut Context<Self>, cx: &mut TaskContext<'_>) -> usize {
        if self.may_take(Input::Probe) {
            self.read_once(max, ctx, cx)
        } else {
            0
        }
    }

    /// Reads up to `max` bytes. Returns 0 if none are available, they must wait, or the stream has
    /// ended.
    fn read_once(
        &mut self,
        max: usize,
        ctx: &mut Context<Self>,
        cx: &mut TaskContext<'_>,
    ) -> usize {
        let Poll::Ready(limit) = self.poll_read_limit(cx) else {
            return 0;
        };
        let max = self.rate_read_bytes(max.min(limit));
        let outcome = READ_BUFFER.with_borrow_mut(|buffer| {
            let buffer = buffer
                .get_mut(..max.min(READ_BUFFER_BYTES))
                .unwrap_or_default();
            match self.poll_input(cx, buffer) {
                Poll::Ready(Ok(count)) => {
                    if count > 0 {
                        // Refresh the time, because Keep Alive counts from the arrival of the
                        // bytes.
                        self.now = clock::now();
                        self.on_bytes(buffer.get(..count).unwrap_or_default(), ctx);
                    }
                    Some(count)
                }
                Poll::Ready(Err(error)) => {
                    tracing::debug!(peer = ?self.accepted.peer(), %error, "socket read failed");
                    if BadFrame::is(&error) {
                        self.on_bad_frame(ctx);
                    }
                    Some(0)
                }
                Poll::Pending => {
                    if self.transport.take_heard() {
                        self.machine.handle_bytes(self.now);
                    }
                    None
                }
            }
        });
        if outcome == Some(0) {
            self.on_closed(ctx);
        }
        outcome.unwrap_or(0)
    }

    /// Handles a timeout of the machine.
    fn time_out(&mut self, ctx: &mut Context<Self>) {
        self.machine.handle_timeout(self.now, &mut self.effects);
        self.count_login_timeout();
        self.run_effects(ctx);
    }

    /// Ends the connection after a failed write. The peer may have sent DISCONNECT before it
    /// closed, which discards its will [MQTT-3.14.4-3], so the socket is read first.
    pub(super) fn end_after_failed_write(&mut self, ctx: &mut Context<Self>) {
        self.reader.awaits_first_window = false;
        if !self.has_ended()
            && (self.waits_for_order()
                || self.waits_for_budget()
                || self.has_too_much_unanswered()
                || self.has_packet_to_take())
        {
            return Self::after(TIMEOUT_DELAY, ctx, Self::end_after_failed_write);
        }
        if let Some(waker) = self.waker.clone().filter(|_| !self.local.node().is_stale()) {
            self.reader.turn_packets = 0;
            let cx = &mut TaskContext::from_waker(&waker);
            let reads = (0..READS_MAX)
                .take_while(|_| self.probe(READ_BUFFER_BYTES, ctx, cx) > 0)
                .count();
            // The socket holds many packets if reads were blocked, for example by a rate limit or
            // the first window.
            let is_open = self.acceptance.is_accepted()
                && !self.lifecycle.is_peer_gone()
                && !self.has_ended();
            if is_open && (reads > 0 || !self.wants_input()) {
                return Self::after(TIMEOUT_DELAY, ctx, Self::end_after_failed_write);
            }
        }
        self.on_closed(ctx);
    }
}
