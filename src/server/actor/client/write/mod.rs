//! Writes packets to the socket, and tracks whether it is writable. Above the high mark of unsent
//! bytes, the queue actor sends no further batch.
//!
//! `buffer` holds the unsent bytes, and `download` reads a large payload from disk in pieces.

mod buffer;
mod download;

use std::sync::atomic::Ordering;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use actix::Context;

use crate::actor::mailbox::transport::{HIGH_WATER_BYTES, SHARED_BYTES_MIN};
use crate::actor::queue::QueueItem;
use crate::mqtt::{Delivery, Packet, ProtocolVersion, Source};
use crate::telemetry::{OutgoingPacket, RateLimited};

use super::Client;
use super::timer::REACTOR_DELAY;
use buffer::WriteBuffer;

/// Node-wide limit on the dispatchers' QoS 0 messages on unwritable sockets, as in HiveMQ. Each
/// socket's buffer is also limited to the QoS 0 byte limit of its queue.
const UNFLUSHED_QOS0_MAX: usize = 1000;

static CUT_OFF: RateLimited = RateLimited::new(Duration::from_secs(10));

pub(super) struct Writer {
    out: WriteBuffer,
    /// QoS 0 messages buffered since the socket stopped being writable.
    unflushed_qos0: u32,
    /// The write buffer is within its water marks.
    writable: bool,
    /// A write to the socket failed.
    failed: bool,
    /// The timer that ends the connection after that failure has been set.
    is_end_scheduled: bool,
}

#[derive(Debug, Default)]
pub(super) struct Extras {
    /// Bytes other than messages that were buffered since the socket stopped being writable.
    unread_response_bytes: usize,
}

impl Writer {
    pub(super) fn new() -> Self {
        Self {
            out: WriteBuffer::default(),
            unflushed_qos0: 0,
            writable: true,
            failed: false,
            is_end_scheduled: false,
        }
    }

    pub(super) fn is_writable(&self) -> bool {
        self.writable
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failed
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.out.len()
    }

    pub(super) fn discard(&mut self) {
        self.out = WriteBuffer::default();
    }
}

/// Whether a delivery has bypassed the connection's queue, which waits for the socket.
pub(super) fn is_dispatched(delivery: &Delivery) -> bool {
    matches!(delivery.source, Source::Share { .. } | Source::Pattern(_))
}

impl Client {
    /// Writes the output of a turn. Returns true if the socket became writable, so there may be
    /// more to read and write.
    pub(super) fn drive_write(
        &mut self,
        ctx: &mut Context<Self>,
        cx: &mut TaskContext<'_>,
    ) -> bool {
        let was_writable = self.writer.writable;
        if !self.lifecycle.is_peer_gone() && !self.writer.is_end_scheduled && !self.flush(cx) {
            self.writer.failed = true;
            self.writer.is_end_scheduled = true;
            Self::after(REACTOR_DELAY, ctx, Self::end_after_failed_write);
        }
        let became_writable = !was_writable && self.writer.writable;
        if became_writable {
            self.run_effects(ctx); // send the delayed deliveries
            if self.writer.writable {
                // Only now, so that at most one batch is delayed.
                self.local
                    .post(self.connection.connection, QueueItem::Writable(true));
            }
        }
        became_writable
    }

    /// Writes the buffered bytes. Returns false if the socket failed.
    fn flush(&mut self, cx: &mut TaskContext<'_>) -> bool {
        if self.writer.failed || !self.write_out(cx) {
            return false;
        }
        self.free_payloads();
        self.written();
        !matches!(self.transport.poll_flush(cx), Poll::Ready(Err(_)))
    }

    /// Appends a packet to the write buffer.
    pub(super) fn write(&mut self, packet: &Packet) {
        let version = self.machine.protocol().unwrap_or(ProtocolVersion::V5);
        self.local.node().metrics.sent(packet);
        self.record_sent(packet);
        if self.lifecycle.is_peer_gone() {
            return;
        }
        let before_bytes = self.writer.out.len();
        let may_share = || {
            let allowance = self.local.node().memory().buffers.send_bytes();
            self.transport.is_write_vectored()
                || matches!(packet, Packet::Publish(it) if it.payload.len() > allowance)
        };
        let download = self.download_of(packet);
        self.writer.out.push(packet, version, download, may_share);
        let size_bytes = self.writer.out.len() - before_bytes;
        self.local
            .node()
            .metrics
            .sent_bytes(matches!(packet, Packet::Publish(_)), size_bytes);
        if !self.writer.writable && !matches!(packet, Packet::Publish(_)) {
            self.extras.get_mut().write.unread_response_bytes += size_bytes;
        }
        if self.writer.writable && self.writer.out.len() > self.high_water_bytes() {
            // A long turn does not mean a slow reader, so try to write first.
            self.write_early();
            if self.writer.out.len() > self.high_water_bytes() {
                self.set_writable(false);
            }
        }
    }

    /// Encodes a small delivery directly into the write buffer. Returns false, without any change,
    /// if it must go through `Machine::deliver` and `write`: it would overtake an effect or pass
    /// the high mark, or a trace recording needs its `Packet`. It must not be called while effects
    /// are running.
    pub(super) fn write_delivery(&mut self, delivery: &Delivery) -> bool {
        if !self.effects.is_empty()
            || !self.writer.writable
            || self.lifecycle.is_peer_gone()
            || self.local.node().tap.is_on()
        {
            return false;
        }
        let max_bytes = self
            .high_water_bytes()
            .saturating_sub(self.writer.out.len())
            .min(SHARED_BYTES_MIN);
        let size_bytes = self.writer.out.push_with(|out| {
            _ = self
                .machine
                .encode_delivery(delivery, self.now, max_bytes, out)
        });
        if size_bytes > 0 {
            let metrics = &self.local.node().metrics;
            metrics.sent_many(OutgoingPacket::Publish, 1);
            metrics.sent_bytes(true, size_bytes);
        }
        size_bytes > 0
    }

    /// A client that does not read its responses is not read either. Deliveries do not count,
    /// because they can fill a socket for minutes.
    pub(super) fn takes_responses(&self) -> bool {
        self.extras
            .get()
            .is_none_or(|extras| extras.write.unread_response_bytes < HIGH_WATER_BYTES / 2)
    }

    pub(super) fn may_copy_batch(&self) -> bool {
        self.local.node().memory().buffers.may_copy_batch()
    }

    fn high_water_bytes(&self) -> usize {
        HIGH_WATER_BYTES.min(self.local.node().memory().buffers.send_bytes())
    }

    /// Writes without waiting for the end of the turn.
    fn write_early(&mut self) {
        let Some(waker) = self.waker.clone() else {
            return;
        };
        if !self.write_out(&mut TaskContext::from_waker(&waker)) {
            self.writer.failed = true;
        }
    }

    /// Writes as much as the socket accepts. Returns false if it failed.
    fn write_out(&mut self, cx: &mut TaskContext<'_>) -> bool {
        while !self.writer.out.is_empty() {
            let node = self.local.node();
            match self.writer.out.poll_first(|rest| rest.poll_next(node, cx)) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(error)) => {
                    // MQTT has no other way to abandon a packet.
                    crate::warn_limited!(
                        CUT_OFF,
                        client_id = self.logged_id(),
                        %error,
                        "disconnecting a client: the message that it is receiving was deleted or is damaged; it gets its remaining messages when it reconnects"
                    );
                    return false;
                }
                Poll::Pending => break,
            }
            let written = match self.writer.out.whole() {
                Some(bytes) => self.transport.poll_write(cx, bytes),
                None => self
                    .transport
                    .poll_write_vectored(cx, &self.writer.out.slices()),
            };
            match written {
                Poll::Ready(Ok(0)) => return false,
                Poll::Ready(Ok(count)) => {
                    self.local.node().metrics.transferred(0, count);
                    self.writer.out.advance(count);
                    if !self.writer.writable {
                        // A client that is busy with a large packet may be unable to ping.
                        self.machine.restart_keep_alive(self.now);
                    }
                }
                Poll::Ready(Err(error)) => {
                    tracing::debug!(peer = ?self.accepted.peer(), %error, "socket write failed");
                    return false;
                }
                Poll::Pending => break,
            }
        }
        true
    }

    pub(super) fn set_writable(&mut self, writable: bool) {
        self.writer.writable = writable;
        let gauge = &self.local.node().metrics.hivemq.not_writable_current;
        if writable {
            gauge.dec();
            self.release_unflushed();
            if let Some(extras) = self.extras.existing() {
                extras.write.unread_response_bytes = 0;
            }
        } else {
            gauge.inc();
            // This starts the queue actor. One that started later would assume a writable socket.
            self.local
                .post(self.connection.connection, QueueItem::Writable(false));
        }
    }

    /// Marks the socket writable again if enough was written.
    fn written(&mut self) {
        if !self.writer.writable && self.writer.out.len() < self.high_water_bytes() / 2 {
            self.set_writable(true);
        }
    }

    /// Reserves space for a QoS 0 message on an unwritable socket.
    pub(super) fn reserve_unflushed(&mut self, delivery: &Delivery) -> bool {
        if self.writer.out.len() >= self.local.node().settings.queue.qos0_bytes_max {
            return false;
        }
        // The rest of a batch from the connection's own queue, which sends no further one.
        if !is_dispatched(delivery) {
            return true;
        }
        let unflushed = &self.local.node().unflushed_qos0;
        let free = unflushed.fetch_add(1, Ordering::Relaxed) < UNFLUSHED_QOS0_MAX;
        if free {
            self.writer.unflushed_qos0 += 1;
        } else {
            unflushed.fetch_sub(1, Ordering::Relaxed);
        }
        free
    }

    fn release_unflushed(&mut self) {
        self.local.node().unflushed_qos0.fetch_sub(
            std::mem::take(&mut self.writer.unflushed_qos0) as usize,
            Ordering::Relaxed,
        );
    }

    pub(super) fn release_write_gauges(&mut self) {
        if !self.writer.writable {
            self.local.node().metrics.hivemq.not_writable_current.dec();
        }
        self.release_unflushed();
    }
}
