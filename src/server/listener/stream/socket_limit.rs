//! Keeps a socket's kernel buffers within its allowance. They count towards a container's memory,
//! and Linux lets each grow to megabytes.
//!
//! While memory is plentiful, no socket option is set. An error in setting one is ignored, because
//! a broken socket shows at the next read or write.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use smallvec::SmallVec;
use socket2::SockRef;
use tokio::io::{AsyncWrite, Interest};
use tokio::net::TcpStream;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use crate::actor::memory::buffers::scale::{
    BufferScale, BusySockets, SEND_BUFFER_BYTES, SOCKET_BYTES_MIN,
};
use crate::actor::memory::buffers::socket_excess::Exemption;
use crate::telemetry::RateLimited;

/// Linux checks `TCP_NOTSENT_LOWAT` only when it begins a segment, which holds up to this much. A
/// smaller receive buffer would drop such segments.
const SEGMENT_BYTES: usize = 64 * 1024;
/// `MSG_EOR | MSG_NOSIGNAL`. The first flag ends the segment.
const END_SEGMENT: i32 = if cfg!(target_os = "linux") {
    0x80 | 0x4000
} else {
    0
};
/// More than a TLS record and a WebSocket frame add to their content.
const FRAMING_BYTES: usize = 256;
const STALL_CHECK: Duration = Duration::from_secs(1);
/// The kernel charges whole pages, so a few unsent segments take this much.
const UNSENT_BYTES_MIN: u64 = 8 * 1024;

static CLOSED: RateLimited = RateLimited::new(Duration::from_secs(10));
static SWEPT: RateLimited = RateLimited::new(Duration::from_secs(10));

#[derive(Debug)]
pub(super) struct SocketLimit {
    buffers: Arc<BufferScale>,
    sent: Traffic,
    received: Traffic,
    /// Bytes written since this last ended a segment.
    segment_bytes: u16,
    /// Set while the socket takes no bytes.
    stall: Option<Box<Stall>>,
    exemption: Exemption,
}

/// One direction of a socket.
#[derive(Debug, Default)]
struct Traffic {
    /// The period in which the socket was last counted as busy, and the bytes since then.
    period: u32,
    bytes: u16,
    /// The binary logarithm of the socket option, or 0 if the system's default applies.
    limit_log: u8,
}

#[derive(Debug)]
struct Stall {
    since: Instant,
    checks: Interval,
}

impl Traffic {
    /// Returns true if these bytes make the socket busy in this period.
    fn add(&mut self, bytes: usize, period: u32, sockets: &BusySockets) -> bool {
        if self.period == period {
            return false;
        }
        self.bytes = plus(self.bytes, bytes);
        let is_busy = usize::from(self.bytes) >= SOCKET_BYTES_MIN;
        if is_busy {
            (self.period, self.bytes) = (period, 0);
            sockets.count();
        }
        is_busy
    }

    /// Notes a limit, which is 0 or a power of two. Returns true if it has changed.
    fn set_limit(&mut self, bytes: usize) -> bool {
        let log = u8::try_from(bytes.max(1).ilog2()).unwrap_or(u8::MAX);
        std::mem::replace(&mut self.limit_log, log) != log
    }
}

fn plus(count: u16, bytes: usize) -> u16 {
    count.saturating_add(u16::try_from(bytes).unwrap_or(u16::MAX))
}

impl SocketLimit {
    pub(super) fn new(buffers: Arc<BufferScale>) -> Self {
        Self {
            buffers,
            sent: Traffic::default(),
            received: Traffic::default(),
            segment_bytes: 0,
            stall: None,
            exemption: Exemption::default(),
        }
    }

    pub(super) fn send_bytes(&self) -> usize {
        self.buffers.send_bytes()
    }

    /// Counts a read, and limits the receive buffer, which fills when reads pause.
    pub(super) fn on_read(&mut self, stream: &TcpStream, bytes: usize) {
        let sockets = &self.buffers.receiving;
        if !self.received.add(bytes, self.buffers.period(), sockets) {
            return;
        }
        let socket = SockRef::from(stream);
        let allowance = sockets.allowance().clamp(SEGMENT_BYTES, 1 << 30);
        // The option ends the kernel's tuning for good, so only a buffer that is too large gets it.
        let is_limited = self.received.limit_log > 0
            || socket.recv_buffer_size().is_ok_and(|size| size > allowance);
        if is_limited && self.received.set_limit(allowance) {
            // Linux doubles the value.
            _ = socket.set_recv_buffer_size(allowance / 2);
        }
    }

    /// Writes some of `slices`. It fails if the socket stays full while memory is short.
    pub(super) fn poll_write(
        &mut self,
        stream: &mut TcpStream,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Poll::Ready(written) = self.poll_send(stream, cx, slices) else {
            return self.poll_stall(stream, cx).map(Err);
        };
        self.end_stall();
        Poll::Ready(written)
    }

    fn poll_send(
        &mut self,
        stream: &mut TcpStream,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        self.sent
            .add(bytes, self.buffers.period(), &self.buffers.sending);
        let allowance = self.send_bytes();
        let unsent_max = if allowance < SEND_BUFFER_BYTES {
            allowance
        } else {
            0
        };
        // A socket that has never been busy needs no system call. A full one keeps its limit, so
        // that it becomes writable as soon as its client reads.
        if self.sent.period > 0 && self.stall.is_none() && self.sent.set_limit(unsent_max) {
            #[cfg(target_os = "linux")]
            let _ = SockRef::from(&*stream)
                .set_tcp_notsent_lowat(u32::try_from(unsent_max).unwrap_or(0));
        }
        if allowance < SEGMENT_BYTES && usize::from(self.segment_bytes) + bytes >= allowance {
            let written = ready!(poll_end_segment(
                stream,
                cx,
                slices,
                allowance + FRAMING_BYTES
            ));
            self.segment_bytes = 0;
            return Poll::Ready(written);
        }
        let count = ready!(match slices {
            [only] => Pin::new(stream).poll_write(cx, only),
            _ => Pin::new(stream).poll_write_vectored(cx, slices),
        })?;
        self.segment_bytes = plus(self.segment_bytes, count);
        Poll::Ready(Ok(count))
    }

    /// Resolves when a full socket must be closed.
    fn poll_stall(&mut self, stream: &TcpStream, cx: &mut Context<'_>) -> Poll<io::Error> {
        let stall = self.stall.get_or_insert_with(|| {
            self.buffers.sending.block();
            let since = Instant::now();
            let mut checks = interval_at(since + STALL_CHECK, STALL_CHECK);
            checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            Box::new(Stall { since, checks })
        });
        loop {
            let due = ready!(stall.checks.poll_tick(cx));
            if self.buffers.must_close(due - stall.since) {
                break;
            }
        }
        crate::warn_limited!(
            CLOSED,
            peer = ?stream.peer_addr().ok(),
            "disconnecting a client that does not read: the node is short of memory; fix the client, or give the node more memory"
        );
        reset(stream);
        Poll::Ready(io::ErrorKind::OutOfMemory.into())
    }

    /// Resets a socket with a backlog in either direction, while all sockets together hold too much.
    /// The first `packet_bytes` that are unread complete one packet, which is no backlog.
    pub(super) fn reset_for_memory(&self, stream: &TcpStream, packet_bytes: u64) -> bool {
        let excess = &self.buffers.socket_excess;
        if !excess.exists() {
            return false;
        }
        let spared_bytes = if excess.is_last_resort() {
            0
        } else {
            packet_bytes
        };
        let unread_bytes = rustix::io::ioctl_fionread(stream)
            .ok()
            .filter(|bytes| bytes.saturating_sub(spared_bytes) > SOCKET_BYTES_MIN as u64)
            .unwrap_or(0);
        if !excess.free(&self.exemption, unread_bytes, self.unsent_bytes(stream)) {
            return false;
        }
        crate::warn_limited!(
            SWEPT,
            peer = ?stream.peer_addr().ok(),
            unread_bytes,
            "disconnecting a client with a backlog in its socket: the socket buffers take too much of the node's memory, or grow too fast; add nodes, or give them more memory"
        );
        reset(stream);
        true
    }

    /// An estimate of the memory of the bytes that the kernel could not send yet.
    fn unsent_bytes(&self, stream: &TcpStream) -> u64 {
        let limit = self.sent.limit_log;
        match (&self.stall, limit) {
            (Some(_), 0) => SEND_BUFFER_BYTES as u64,
            (Some(_), _) => UNSENT_BYTES_MIN.max(1 << limit),
            (None, _) if self.sent.period > 0 && has_unsent(stream) => UNSENT_BYTES_MIN,
            (None, _) => 0,
        }
    }

    fn end_stall(&mut self) {
        if self.stall.take().is_some() {
            self.buffers.sending.unblock();
        }
    }
}

impl Drop for SocketLimit {
    fn drop(&mut self) {
        self.end_stall();
    }
}

/// With a limit of one byte, a socket is writable only if it has sent everything.
#[cfg(target_os = "linux")]
fn has_unsent(stream: &TcpStream) -> bool {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    let socket = SockRef::from(stream);
    let Ok(limit) = socket.tcp_notsent_lowat() else {
        return false;
    };
    _ = socket.set_tcp_notsent_lowat(1);
    let mut sockets = [PollFd::new(stream, PollFlags::OUT)];
    let writable = poll(&mut sockets, Some(&Timespec::default()));
    _ = socket.set_tcp_notsent_lowat(limit);
    writable == Ok(0)
}

#[cfg(not(target_os = "linux"))]
fn has_unsent(_: &TcpStream) -> bool {
    false
}

/// Resets the connection and frees both buffers at once. Later reads and writes fail.
///
/// A close would come too late: the `ClosePacer` delays it, and the receive buffer fills meanwhile.
fn reset(stream: &TcpStream) {
    _ = rustix::net::connect_unspec(stream);
}

/// Writes up to `max_bytes` as the end of a segment.
fn poll_end_segment(
    stream: &TcpStream,
    cx: &mut Context<'_>,
    slices: &[IoSlice<'_>],
    mut max_bytes: usize,
) -> Poll<io::Result<usize>> {
    let mut first = SmallVec::<IoSlice<'_>, 8>::new();
    for slice in slices {
        let part = slice.get(..max_bytes).unwrap_or(slice);
        first.push(IoSlice::new(part));
        max_bytes -= part.len();
        if max_bytes == 0 {
            break;
        }
    }
    loop {
        ready!(stream.poll_write_ready(cx))?;
        let send = || SockRef::from(stream).send_vectored_with_flags(&first, END_SEGMENT);
        match stream.try_io(Interest::WRITABLE, send) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            written => return Poll::Ready(written),
        }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::super::PrefixedStream;
    use super::*;

    /// The node's end and the client's end of a connection.
    async fn pair(spare_bytes: i64) -> (PrefixedStream, TcpStream) {
        let buffers = BufferScale::new(1 << 20);
        buffers.sample(spare_bytes, 0);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let mut stream =
            PrefixedStream::new(bytes::Bytes::new(), listener.accept().await.unwrap().0);
        stream.tcp().set_nodelay(true).unwrap();
        stream.limit_buffers(&buffers);
        (stream, client)
    }

    fn take_exempt_bytes(buffers: &BufferScale) {
        let other_socket = Exemption::default();
        assert!(!buffers.socket_excess.free(&other_socket, 1 << 20, 1 << 20));
    }

    #[tokio::test]
    async fn every_byte_arrives_in_both_directions_with_the_least_allowance() {
        let (mut stream, mut client) = pair(0).await;
        let sent: Vec<u8> = (0..=250).cycle().take(1 << 20).collect();
        let (mut received, mut echo) = (vec![0; sent.len()], vec![0; sent.len()]);
        tokio::try_join!(stream.write_all(&sent), client.read_exact(&mut received)).unwrap();
        tokio::try_join!(client.write_all(&received), stream.read_exact(&mut echo)).unwrap();
        assert!(echo == sent);
        assert_eq!(
            SockRef::from(stream.tcp()).recv_buffer_size().unwrap(),
            SEGMENT_BYTES
        );
    }

    #[tokio::test]
    async fn a_socket_with_unsent_bytes_is_reset_only_while_all_sockets_hold_too_much() {
        let (mut stream, mut client) = pair(-1).await;
        let buffers = Arc::clone(&stream.limit.as_ref().unwrap().buffers);
        let exceed = || {
            // The second sample has no growth.
            buffers.sample_sockets(1 << 30);
            buffers.sample_sockets(1 << 30);
        };
        exceed();
        take_exempt_bytes(&buffers);
        stream.write_all(&[0; 4096]).await.unwrap();
        client.read_exact(&mut [0; 4096]).await.unwrap();
        assert!(!stream.reset_for_memory(0), "it has sent everything");
        // These writes bypass the limit, so it has seen no full socket.
        let fill = || {
            while stream.tcp().try_write(&[0; 4096]).is_ok() {}
        };
        fill();
        while tokio::time::timeout(STALL_CHECK / 2, stream.tcp().writable())
            .await
            .is_ok()
        {
            fill();
        }
        buffers.sample_sockets(0);
        assert!(!stream.reset_for_memory(0));
        exceed();
        assert!(stream.reset_for_memory(0) && !buffers.socket_excess.exists());
    }

    #[tokio::test]
    async fn a_reset_frees_the_unread_bytes_before_the_socket_is_closed() {
        let (mut stream, mut client) = pair(-1).await;
        let buffers = Arc::clone(&stream.limit.as_ref().unwrap().buffers);
        let mut bytes = [0; 4 * SOCKET_BYTES_MIN];
        client.write_all(&bytes).await.unwrap();
        while stream.tcp().peek(&mut bytes).await.unwrap() < bytes.len() {}
        buffers.sample_sockets(1 << 30);
        take_exempt_bytes(&buffers);

        assert!(!stream.reset_for_memory(bytes.len() as u64), "one packet");
        assert!(stream.reset_for_memory(0));

        assert_eq!(rustix::io::ioctl_fionread(stream.tcp()), Ok(0));
        let error = client.read(&mut bytes).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
        assert!(stream.read(&mut bytes).await.is_err());
        assert!(stream.write(&bytes).await.is_err());
    }

    #[tokio::test]
    async fn within_the_reserve_a_stalled_socket_holds_little_and_is_closed() {
        let (mut stream, client) = pair(-(1 << 20)).await;
        let mut buffer = vec![0; 8 << 20];
        let mut written = 0;
        let error = loop {
            match stream.write(&buffer).await {
                Ok(count) => written += count,
                Err(error) => break error,
            }
        };
        assert_eq!(error.kind(), io::ErrorKind::OutOfMemory);
        let unsent = written - client.peek(&mut buffer).await.unwrap();
        assert!(unsent < SEGMENT_BYTES / 2, "{unsent} bytes");
    }
}
