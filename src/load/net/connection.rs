//! A connection under load. It parses packets in place in the thread's read buffer and batches
//! writes, so an idle connection owns no read buffer.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use troupemq_dial::Stream;

use super::client::Client;
use super::inbox::Inbox;
use crate::failure::Failure;
use crate::mqtt::ProtocolVersion;
use crate::mqtt::codec::{self, Frame};

/// Bytes to batch before a write. The last message may exceed this.
pub(crate) const OUT_BYTES: usize = 64 * 1024;
/// Minimum free space for a read.
const READ_BYTES_MIN: usize = 16 * 1024;
/// Size of a thread's read buffer.
pub(crate) const SCRATCH_BYTES: usize = 128 * 1024;

pub(crate) struct Connection {
    stream: Stream,
    version: ProtocolVersion,
    /// Bytes that were read but not yet handled.
    rest: Vec<u8>,
    /// Whether `rest` may contain complete packets.
    unparsed: bool,
    pub(crate) out: Vec<u8>,
    written: usize,
}

impl From<Client> for Connection {
    fn from(client: Client) -> Self {
        let rest = client.inbox.into_rest();
        Self {
            stream: client.stream,
            version: client.version,
            unparsed: !rest.is_empty(),
            rest,
            out: Vec::new(),
            written: 0,
        }
    }
}

impl Connection {
    pub(crate) fn into_client(self) -> Client {
        Client {
            stream: self.stream,
            inbox: Inbox::for_handshake(),
            version: self.version,
            session_present: false,
            receive_maximum: u16::MAX,
        }
    }

    pub(crate) fn version(&self) -> ProtocolVersion {
        self.version
    }

    /// Copies the leftover bytes into `scratch` and reads once after them. Returns the filled
    /// length.
    ///
    /// # Errors
    /// `Closed` if the server has closed the connection.
    pub(crate) fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        scratch: &mut Vec<u8>,
    ) -> Poll<Result<usize, Failure>> {
        let left = self.rest.len();
        if scratch.len() < left + READ_BYTES_MIN {
            scratch.resize((left + READ_BYTES_MIN).max(2 * left).max(SCRATCH_BYTES), 0);
        }
        let (front, free) = scratch.split_at_mut(left);
        front.copy_from_slice(&self.rest);
        if std::mem::take(&mut self.unparsed) {
            return Poll::Ready(Ok(left));
        }
        let mut free = ReadBuf::new(free);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut free))?;
        match free.filled().len() {
            0 => Poll::Ready(Err(Failure::Closed(None))),
            count => Poll::Ready(Ok(left + count)),
        }
    }

    /// Passes each complete packet in `filled` to `take`, and keeps the remainder.
    pub(crate) fn take_packets(
        &mut self,
        filled: &[u8],
        packet_bytes_max: usize,
        mut take: impl FnMut(Frame, &[u8], &mut Vec<u8>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut rest = filled;
        while let Some(frame) = codec::frame(rest, packet_bytes_max)? {
            let Some((packet, behind)) = rest.split_at_checked(frame.total_len()) else {
                break;
            };
            rest = behind;
            take(frame, packet, &mut self.out)?;
        }
        self.rest.clear();
        if rest.is_empty() {
            // An idle connection owns no buffer.
            self.rest = Vec::new();
        } else {
            self.rest.extend_from_slice(rest);
        }
        Ok(())
    }

    /// Writes the batched output. Ready once all of it is written.
    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        while let Some(rest) = self.out.get(self.written..).filter(|rest| !rest.is_empty()) {
            self.written += ready!(Pin::new(&mut self.stream).poll_write(cx, rest))?;
        }
        self.out.clear();
        self.written = 0;
        Pin::new(&mut self.stream)
            .poll_flush(cx)
            .map_err(Failure::from)
    }
}
