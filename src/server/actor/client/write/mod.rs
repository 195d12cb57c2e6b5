//! Writes packets to the socket and tracks whether it is writable.

pub(super) mod buffer;

use std::task::{Context as TaskContext, Poll};

use crate::actor::worker::queue::QueueItem;
use crate::mqtt::{Delivery, Packet, ProtocolVersion};
use crate::telemetry::OutgoingPacket;

use super::Client;
use super::write_buffer::SHARED_BYTES_MIN;

/// A socket is unwritable above the high mark of unsent bytes, and writable again below the low
/// mark. The values are HiveMQ's.
pub(super) const HIGH_WATER_BYTES: usize = 65_536;
const LOW_WATER_BYTES: usize = 32_768;

impl Client {
    /// Appends a packet to the write buffer.
    pub(super) fn write(&mut self, packet: &Packet) {
        let version = self.machine.protocol().unwrap_or(ProtocolVersion::V5);
        self.local.node().metrics.sent(packet);
        self.record_sent(packet);
        if self.flags.peer_gone {
            return;
        }
        let before_bytes = self.out.len();
        self.out.push(packet, version, || self.transport.is_write_vectored());
        let size_bytes = self.out.len() - before_bytes;
        self.local.node().metrics.sent_bytes(matches!(packet, Packet::Publish(_)), size_bytes);
        if !self.flags.writable && !matches!(packet, Packet::Publish(_)) {
            self.extras.get_mut().unread_response_bytes += size_bytes;
        }
        if self.flags.writable && self.out.len() > HIGH_WATER_BYTES {
            // A long turn does not mean a slow reader, so try to write first.
            self.write_early();
            if self.out.len() > HIGH_WATER_BYTES {
                self.set_writable(false);
            }
        }
    }

    /// Encodes a small delivery directly into the write buffer. Returns false, without any change, if it must
    /// go through `Machine::deliver` and `write`: it would overtake an effect or pass the high mark, or a
    /// trace recording needs its `Packet`. It must not be called while effects are running.
    pub(super) fn write_delivery(&mut self, delivery: &Delivery) -> bool {
        if !self.effects.is_empty() || !self.flags.writable || self.flags.peer_gone || self.local.node().tap.is_on() {
            return false;
        }
        let max_bytes = HIGH_WATER_BYTES.saturating_sub(self.out.len()).min(SHARED_BYTES_MIN);
        let size_bytes = self.out.push_with(|out| _ = self.machine.encode_delivery(delivery, self.now, max_bytes, out));
        if size_bytes > 0 {
            let metrics = &self.local.node().metrics;
            metrics.sent_many(OutgoingPacket::Publish, 1);
            metrics.sent_bytes(true, size_bytes);
        }
        size_bytes > 0
    }

    /// A client that does not read its responses is not read either. But deliveries alone can fill a socket for
    /// seconds, and their acknowledgements show that the client is not stalled.
    pub(super) fn takes_responses(&self) -> bool {
        self.flags.writable
            || (self.machine.send_quota() < self.window.into()
                && self.extras.get().is_none_or(|extras| extras.unread_response_bytes < LOW_WATER_BYTES))
    }

    /// Writes without waiting for the end of the turn.
    pub(super) fn write_early(&mut self) {
        let Some(waker) = self.waker.clone() else { return };
        if !self.write_out(&mut TaskContext::from_waker(&waker)) {
            self.flags.write_failed = true;
        }
    }

    /// Writes as much as the socket accepts. Returns false if it failed.
    pub(super) fn write_out(&mut self, cx: &mut TaskContext<'_>) -> bool {
        while !self.out.is_empty() {
            let written = match self.out.whole() {
                Some(bytes) => self.transport.poll_write(cx, bytes),
                None => self.transport.poll_write_vectored(cx, &self.out.slices()),
            };
            match written {
                Poll::Ready(Ok(0)) => return false,
                Poll::Ready(Ok(count)) => {
                    self.local.node().metrics.transferred(0, count);
                    self.out.advance(count);
                    if !self.flags.writable {
                        // Reads are paused until the client catches up, and it is making progress.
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
        self.flags.writable = writable;
        let gauge = &self.local.node().metrics.hivemq.not_writable_current;
        if writable {
            gauge.dec();
            self.release_unflushed();
            if let Some(extras) = self.extras.existing() {
                extras.unread_response_bytes = 0;
            }
        } else {
            gauge.inc()
        }
        // Start the queue actor if needed. One that started later would assume a writable socket.
        self.local.post(self.connection.connection, QueueItem::Writable(writable));
    }

    /// Marks the socket writable again if enough was written.
    pub(super) fn written(&mut self) {
        if !self.flags.writable && self.out.len() < LOW_WATER_BYTES {
            self.set_writable(true);
        }
    }
}
