//! Decodes a client's WebSocket frames in place (RFC 6455 5). This module is pure.
//!
//! tungstenite buffers whole messages and allocates the length that a frame header claims. A few
//! unauthenticated bytes could then reserve the maximum packet size. MQTT ignores message
//! boundaries, so this decoder streams the payload and buffers only an incomplete header or control
//! frame.

/// Maximum payload of a control frame (RFC 6455 5.5).
const CONTROL_LEN_MAX: u64 = 125;
/// Two fixed bytes, up to eight for the length, and four for the mask.
const HEADER_LEN_MAX: usize = 14;

const FIN: u8 = 0x80;
const RESERVED: u8 = 0x70;
const MASKED: u8 = 0x80;

const CONTINUATION: u8 = 0x0;
const TEXT: u8 = 0x1;
pub(super) const BINARY: u8 = 0x2;
pub(super) const CLOSE: u8 = 0x8;
pub(super) const PING: u8 = 0x9;
pub(super) const PONG: u8 = 0xA;

/// A control frame that the transport must handle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Control {
    Ping(Vec<u8>),
    /// Holds the status code, if any. Later frames are ignored.
    Close(Option<u16>),
}

/// A protocol violation that closes the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum FrameError {
    #[error("a WebSocket text frame is not allowed for MQTT")]
    Text,
    #[error("a WebSocket frame has reserved bits set or an unknown opcode")]
    Reserved,
    #[error("a WebSocket frame from the client is not masked")]
    NotMasked,
    #[error("a WebSocket control frame is fragmented or longer than {CONTROL_LEN_MAX} bytes")]
    BadControl,
    #[error("a WebSocket continuation frame is unexpected or missing")]
    Fragmentation,
    #[error("a WebSocket frame has an invalid length")]
    Length,
    #[error("a WebSocket close frame has a truncated or invalid status code")]
    CloseStatus,
    #[error("a WebSocket close frame has a reason that is not UTF-8")]
    CloseReason,
}

impl FrameError {
    /// The status code of the close frame.
    pub(super) fn status(self) -> u16 {
        match self {
            Self::Text => 1003,
            Self::CloseReason => 1007,
            _ => 1002,
        }
    }
}

/// The decoder's position in the stream of frames.
#[derive(Debug, Default)]
pub(super) struct Decoder {
    header: [u8; HEADER_LEN_MAX],
    header_len: usize,
    /// The frame whose payload is being read.
    payload: Option<Payload>,
    control: Vec<u8>,
    /// A fragmented message is incomplete.
    in_message: bool,
    closed: bool,
    failed: Option<FrameError>,
}

#[derive(Debug, Clone, Copy)]
struct Payload {
    opcode: u8,
    remaining: u64,
    /// Rotated so that its first byte applies to the next payload byte.
    mask: [u8; 4],
}

impl Decoder {
    /// Decodes bytes from the socket. Moves the MQTT payload to the front of `bytes` and returns
    /// its length, and appends control frames to `control`. On an error, the data before it is
    /// still returned, `failed` reports the error, and decoding stops.
    pub(super) fn decode(&mut self, bytes: &mut [u8], control: &mut Vec<Control>) -> usize {
        let mut to = 0;
        if self.failed.is_none() {
            self.failed = self.decode_frames(bytes, &mut to, control).err();
        }
        to
    }

    /// The error that stopped decoding.
    pub(super) fn failed(&self) -> Option<FrameError> {
        self.failed
    }

    fn decode_frames(
        &mut self,
        bytes: &mut [u8],
        to: &mut usize,
        control: &mut Vec<Control>,
    ) -> Result<(), FrameError> {
        let mut from = 0;
        while from < bytes.len() && !self.closed {
            let Some(mut payload) = self.payload else {
                from += self.take_header(bytes.get(from..).unwrap_or_default())?;
                // A frame may have an empty payload.
                self.finish_frame(control)?;
                continue;
            };
            let available = bytes.len() - from;
            let count = usize::try_from(payload.remaining)
                .map_or(available, |remaining| remaining.min(available));
            let chunk = bytes.get_mut(from..from + count).unwrap_or_default();
            unmask(chunk, payload.mask);
            if payload.opcode & 0x8 == 0 {
                bytes.copy_within(from..from + count, *to);
                *to += count;
            } else {
                self.control.extend_from_slice(chunk);
            }
            from += count;
            payload.remaining -= count as u64;
            payload.mask.rotate_left(count % 4);
            self.payload = Some(payload);
            self.finish_frame(control)?;
        }
        Ok(())
    }

    /// Consumes header bytes, and returns their number.
    fn take_header(&mut self, bytes: &[u8]) -> Result<usize, FrameError> {
        for (n, byte) in bytes.iter().enumerate() {
            if let Some(slot) = self.header.get_mut(self.header_len) {
                *slot = *byte;
            }
            self.header_len += 1;
            if self.header_len == 2 {
                self.check_fixed_header()?;
            }
            if self.header_len >= 2 && self.header_len == self.header_len_wanted() {
                self.begin_payload()?;
                return Ok(n + 1);
            }
        }
        Ok(bytes.len())
    }

    fn header_len_wanted(&self) -> usize {
        match self.header[1] & !MASKED {
            126 => 2 + 2 + 4,
            127 => 2 + 8 + 4,
            _ => 2 + 4,
        }
    }

    fn check_fixed_header(&self) -> Result<(), FrameError> {
        let [first, second, ..] = self.header;
        if first & RESERVED != 0 {
            return Err(FrameError::Reserved);
        }
        // RFC 6455 5.1
        if second & MASKED == 0 {
            return Err(FrameError::NotMasked);
        }
        match first & 0x0F {
            // [MQTT-6.0.0-1]
            TEXT => Err(FrameError::Text),
            CONTINUATION if !self.in_message => Err(FrameError::Fragmentation),
            BINARY if self.in_message => Err(FrameError::Fragmentation),
            CONTINUATION | BINARY => Ok(()),
            CLOSE | PING | PONG
                if first & FIN == 0 || u64::from(second & !MASKED) > CONTROL_LEN_MAX =>
            {
                Err(FrameError::BadControl)
            }
            CLOSE | PING | PONG => Ok(()),
            _ => Err(FrameError::Reserved),
        }
    }

    fn begin_payload(&mut self) -> Result<(), FrameError> {
        let [first, second, extended @ ..] = self.header;
        let (remaining, mask) = match (second & !MASKED, extended) {
            (126, [a, b, m0, m1, m2, m3, ..]) => {
                (u64::from(u16::from_be_bytes([a, b])), [m0, m1, m2, m3])
            }
            (127, [a, b, c, d, e, f, g, h, m0, m1, m2, m3]) => (
                u64::from_be_bytes([a, b, c, d, e, f, g, h]),
                [m0, m1, m2, m3],
            ),
            (len, [m0, m1, m2, m3, ..]) => (u64::from(len), [m0, m1, m2, m3]),
        };
        // RFC 6455 5.2: the highest bit is 0.
        if remaining > i64::MAX as u64 {
            return Err(FrameError::Length);
        }
        let opcode = first & 0x0F;
        if matches!(opcode, CONTINUATION | BINARY) {
            self.in_message = first & FIN == 0;
        }
        self.payload = Some(Payload {
            opcode,
            remaining,
            mask,
        });
        Ok(())
    }

    /// Ends the frame when its payload is complete.
    fn finish_frame(&mut self, control: &mut Vec<Control>) -> Result<(), FrameError> {
        let Some(payload) = self.payload.filter(|payload| payload.remaining == 0) else {
            return Ok(());
        };
        self.payload = None;
        self.header_len = 0;
        match payload.opcode {
            PING => control.push(Control::Ping(std::mem::take(&mut self.control))),
            CLOSE => {
                self.closed = true;
                control.push(Control::Close(close_status(&self.control)?));
            }
            _ => {}
        }
        self.control = Vec::new();
        Ok(())
    }
}

/// The status code of a close frame's payload (RFC 6455 5.5.1, 7.4).
fn close_status(payload: &[u8]) -> Result<Option<u16>, FrameError> {
    let Some((code, reason)) = payload.split_first_chunk() else {
        return if payload.is_empty() {
            Ok(None)
        } else {
            Err(FrameError::CloseStatus)
        };
    };
    let code = u16::from_be_bytes(*code);
    if !matches!(code, 1000..=1003 | 1007..=1014 | 3000..=4999) {
        return Err(FrameError::CloseStatus);
    }
    if str::from_utf8(reason).is_err() {
        return Err(FrameError::CloseReason);
    }
    Ok(Some(code))
}

fn unmask(bytes: &mut [u8], mask: [u8; 4]) {
    let (words, rest) = bytes.as_chunks_mut::<4>();
    for word in words {
        for (byte, mask) in word.iter_mut().zip(mask) {
            *byte ^= mask;
        }
    }
    for (byte, mask) in rest.iter_mut().zip(mask) {
        *byte ^= mask;
    }
}

/// Appends an unfragmented, unmasked server frame.
pub(super) fn encode(opcode: u8, payload: &[u8], out: &mut Vec<u8>) {
    out.push(FIN | opcode);
    match (u8::try_from(payload.len()), u16::try_from(payload.len())) {
        (Ok(len @ 0..=125), _) => out.push(len),
        (_, Ok(len)) => {
            out.push(126);
            out.extend_from_slice(&len.to_be_bytes());
        }
        _ => {
            out.push(127);
            out.extend_from_slice(&(payload.len() as u64).to_be_bytes());
        }
    }
    out.extend_from_slice(payload);
}

#[cfg(test)]
#[path = "frame_test.rs"]
mod tests;
