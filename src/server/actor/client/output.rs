//! Packets onto the socket, and whether it takes them.

use std::task::{Context as TaskContext, Poll};

use crate::actor::worker::queue::QueueItem;
use crate::mqtt::{Packet, ProtocolVersion};

use super::Client;

/// Unsent bytes above which a socket counts as not writable, and below which it is writable again (spec/hivemq.md 2.4).
pub(super) const HIGH_WATER_BYTES: usize = 65_536;
const LOW_WATER_BYTES: usize = 32_768;

impl Client {
    /// Appends a packet to what is to be written.
    pub(super) fn write(&mut self, packet: &Packet) {
        let version = self.machine.protocol().unwrap_or(ProtocolVersion::V5);
        self.local.node().metrics.sent(packet);
        self.record_sent(packet);
        if self.gone {
            return;
        }
        let before_bytes = self.out.len();
        self.out.push(packet, version, || self.transport.is_write_vectored());
        let size_bytes = self.out.len() - before_bytes;
        self.local.node().metrics.sent_bytes(matches!(packet, Packet::Publish(_)), size_bytes);
        if self.writable && self.out.len() > HIGH_WATER_BYTES {
            // A long turn is no slow reader: what the socket takes goes first.
            self.write_early();
            if self.out.len() > HIGH_WATER_BYTES {
                self.set_writable(false);
            }
        }
    }

    /// Writes before the pump's turn.
    pub(super) fn write_early(&mut self) {
        let Some(waker) = self.waker.clone() else { return };
        if !self.write_out(&mut TaskContext::from_waker(&waker)) {
            self.write_failed = true;
        }
    }

    /// Writes what the socket takes; false where it failed.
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
                    if !self.writable {
                        // Not read because of what it has to take first, and taking it.
                        self.machine.handle_unheard(self.now);
                    }
                }
                Poll::Ready(Err(error)) => {
                    tracing::debug!(peer = ?self.accepted.peer(), %error, "cannot write");
                    return false;
                }
                Poll::Pending => break,
            }
        }
        true
    }

    pub(super) fn set_writable(&mut self, writable: bool) {
        self.writable = writable;
        let gauge = &self.local.node().metrics.hivemq.not_writable_current;
        if writable {
            gauge.dec();
            self.unstuff();
        } else {
            gauge.inc()
        }
        // Starts the queue if need be: one that started later would take the socket for writable.
        self.local.post(self.connection.connection, QueueItem::Writable(writable));
    }

    /// Something was written: the socket may be writable again.
    pub(super) fn written(&mut self) {
        if !self.writable && self.out.len() < LOW_WATER_BYTES {
            self.set_writable(true);
        }
    }
}
