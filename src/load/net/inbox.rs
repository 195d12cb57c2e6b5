//! The read buffer of a [`Client`](crate::Client).

use std::io;

use troupemq_dial::Stream;

use crate::failure::Failure;
use crate::mqtt::codec::{self, Frame, MAX_PACKET_SIZE};

const HANDSHAKE_BYTES: usize = 256;

/// A read buffer that yields complete packets without copying.
pub struct Inbox {
    buffer: Vec<u8>,
    start: usize,
    end: usize,
}

impl Inbox {
    /// Creates a small buffer, so that an idle client uses little memory.
    pub(crate) fn for_handshake() -> Self {
        Self {
            buffer: vec![0; HANDSHAKE_BYTES],
            start: 0,
            end: 0,
        }
    }

    /// Grows the buffer, so that one read can hold many packets.
    pub fn grow_to(&mut self, bytes: usize) {
        if self.buffer.len() < bytes {
            self.buffer.resize(bytes, 0);
        }
    }

    /// Returns the next complete packet with its fixed header, or `None` if more bytes are needed.
    pub fn take(&mut self) -> Result<Option<(Frame, &[u8])>, Failure> {
        let unread = &self.buffer[self.start..self.end];
        match codec::frame(unread, MAX_PACKET_SIZE)? {
            Some(frame) if frame.total_len() <= unread.len() => {
                let packet = self.start..self.start + frame.total_len();
                self.start = packet.end;
                Ok(Some((frame, &self.buffer[packet])))
            }
            _ => Ok(None),
        }
    }

    /// Moves any partial packet to the front of the buffer, then waits for more bytes.
    ///
    /// # Errors
    /// `UnexpectedEof` if the server has closed the connection.
    pub async fn fill(&mut self, stream: &mut Stream) -> io::Result<()> {
        self.buffer.copy_within(self.start..self.end, 0);
        self.end -= self.start;
        self.start = 0;
        if self.end == self.buffer.len() {
            self.buffer.resize(2 * self.buffer.len(), 0);
        }
        match stream.read(&mut self.buffer[self.end..]).await? {
            0 => Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the server closed the connection",
            )),
            count => {
                self.end += count;
                Ok(())
            }
        }
    }

    /// The bytes that were read but not taken.
    pub(super) fn unread(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }

    /// Returns the bytes that were read but not taken.
    pub(crate) fn into_rest(self) -> Vec<u8> {
        self.unread().to_vec()
    }
}
