//! A WebSocket connection as a stream of bytes.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use super::frame::{self, Control, Decoder};
use crate::actor::Transport;
use crate::actor::mailbox::transport::BadFrame;
use crate::actor::memory::buffers::scale::BufferScale;
use crate::listener::stream::PeerActivity;

/// Maximum payload of an outgoing frame.
const FRAME_BYTES_MAX: usize = 64 * 1024;
/// Consecutive reads without payload (pings, empty frames) before yielding to other tasks.
const READS_MAX: usize = 4;
/// The status code for a normal closure.
const STATUS_NORMAL: u16 = 1000;

pub(in crate::listener) struct WebSocketTransport<S> {
    socket: S,
    decoder: Decoder,
    /// Unwritten frames, of which at most one carries payload.
    out: Vec<u8>,
    written: usize,
    /// The reply to the latest ping. Older pings need none (RFC 6455 5.5.3).
    pong: Option<Vec<u8>>,
    /// Boxed, because most connections have none.
    ping_timer: Option<Box<Interval>>,
    /// The client sent a close frame or closed the stream.
    read_closed: bool,
    close_sent: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> WebSocketTransport<S> {
    pub(in crate::listener) fn new(socket: S) -> Self {
        Self {
            socket,
            decoder: Decoder::default(),
            out: Vec::new(),
            written: 0,
            pong: None,
            ping_timer: None,
            read_closed: false,
            close_sent: false,
        }
    }

    /// Sends a ping at this interval while the connection is read, so that a proxy does not close
    /// it as idle.
    pub(in crate::listener) fn with_pings(mut self, interval: Option<Duration>) -> Self {
        self.ping_timer = interval.map(|interval| {
            let mut timer = interval_at(Instant::now() + interval, interval);
            timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
            Box::new(timer)
        });
        self
    }

    /// Sends a ping if one is due, and has the task woken for the next.
    fn poll_ping(&mut self, cx: &mut Context<'_>) {
        while self
            .ping_timer
            .as_mut()
            .is_some_and(|timer| timer.poll_tick(cx).is_ready())
            && !self.close_sent
        {
            // Pings must not accumulate for a client that does not read.
            if self.out.is_empty() {
                frame::encode(frame::PING, &[], &mut self.out);
            }
            // The next write or ping sends any remainder, and a read or write reports any error.
            if matches!(self.drain(cx), Poll::Ready(Ok(()))) {
                let _ = Pin::new(&mut self.socket).poll_flush(cx);
            }
        }
    }

    /// Writes the pending frames.
    fn drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            while let Some(rest) = self.out.get(self.written..).filter(|rest| !rest.is_empty()) {
                match Pin::new(&mut self.socket).poll_write(cx, rest) {
                    Poll::Ready(Ok(0)) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    Poll::Ready(Ok(count)) => self.written += count,
                    Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                    Poll::Pending => return Poll::Pending,
                }
            }
            // An idle connection owns no buffer.
            self.out = Vec::new();
            self.written = 0;
            let Some(pong) = self.pong.take().filter(|_| !self.close_sent) else {
                return Poll::Ready(Ok(()));
            };
            frame::encode(frame::PONG, &pong, &mut self.out);
        }
    }

    fn queue_close(&mut self, status: Option<u16>) {
        if !std::mem::replace(&mut self.close_sent, true) {
            let payload = status.map(u16::to_be_bytes);
            frame::encode(
                frame::CLOSE,
                payload.as_ref().map_or(&[], |code| code),
                &mut self.out,
            );
        }
    }

    fn on_control(&mut self, control: Control) {
        match control {
            Control::Ping(payload) => self.pong = Some(payload),
            Control::Close(status) => {
                self.read_closed = true;
                self.queue_close(status);
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + PeerActivity + Unpin> Transport for WebSocketTransport<S> {
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        self.poll_ping(cx);
        for _ in 0..READS_MAX {
            if let Some(error) = self.decoder.failed() {
                // Close only now, so that the data before the error could still be answered.
                self.queue_close(Some(error.status()));
                let _ = self.poll_flush(cx);
                return Poll::Ready(Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    BadFrame(error.to_string()),
                )));
            }
            if self.read_closed {
                // Send the reply to the client's close frame first.
                return match self.poll_flush(cx) {
                    Poll::Pending => Poll::Pending,
                    Poll::Ready(_) => Poll::Ready(Ok(0)),
                };
            }
            let mut read = ReadBuf::new(buffer);
            match Pin::new(&mut self.socket).poll_read(cx, &mut read) {
                // Reset the flag: a WebSocket ping must not count as MQTT activity.
                Poll::Ready(Ok(())) => _ = self.socket.take_heard(),
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => return Poll::Pending,
            }
            let received = read.filled_mut();
            if received.is_empty() {
                self.read_closed = true;
                return Poll::Ready(Ok(0));
            }
            let mut control = Vec::new();
            let count = self.decoder.decode(received, &mut control);
            for frame in control {
                self.on_control(frame);
            }
            // The next write sends any remainder and reports any error.
            let _ = self.poll_flush(cx);
            if count > 0 {
                return Poll::Ready(Ok(count));
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn reset_for_memory(&self, packet_bytes: u64) -> bool {
        self.socket.reset_for_memory(packet_bytes)
    }

    fn limit_buffers(&mut self, buffers: &Arc<BufferScale>) {
        self.socket.limit_buffers(buffers);
    }

    fn take_heard(&mut self) -> bool {
        self.socket.take_heard()
    }

    fn is_closed_by_peer(&self) -> bool {
        self.socket.is_closed_by_peer()
    }

    fn send_tcp_ack(&self) {
        self.socket.send_tcp_ack();
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.drain(cx) {
            Poll::Ready(Ok(())) => {}
            Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
            Poll::Pending => return Poll::Pending,
        }
        if self.close_sent {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let payload = bytes
            .get(
                ..bytes
                    .len()
                    .min(FRAME_BYTES_MAX)
                    .min(self.socket.send_bytes()),
            )
            .unwrap_or_default();
        frame::encode(frame::BINARY, payload, &mut self.out);
        match self.drain(cx) {
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Ready(Ok(())) | Poll::Pending => Poll::Ready(Ok(payload.len())),
        }
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.drain(cx) {
            Poll::Ready(Ok(())) => Pin::new(&mut self.socket).poll_flush(cx),
            other => other,
        }
    }

    fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.queue_close(Some(STATUS_NORMAL));
        match self.drain(cx) {
            Poll::Ready(Ok(())) => Pin::new(&mut self.socket).poll_shutdown(cx),
            other => other,
        }
    }
}

#[cfg(test)]
#[path = "transport_test.rs"]
mod tests;
