//! WebSocket frames (RFC 6455) for an observer, which sees partial frames and gaps.

use flate2::{Decompress, FlushDecompress};
use smallvec::SmallVec;
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};

use super::resync;

/// Unmasked payload. That of an Ethernet frame needs no allocation.
type Plain = SmallVec<u8, 1536>;

/// Wraps `payload` in one binary frame. A client must pass a mask.
pub(crate) fn binary_frame(payload: &[u8], mask: Option<[u8; 4]>) -> Vec<u8> {
    let header = FrameHeader {
        opcode: OpCode::Data(Data::Binary),
        mask,
        ..FrameHeader::default()
    };
    let mut frame = Vec::with_capacity(payload.len() + 14);
    // Writing to a `Vec` cannot fail.
    let _ = header.format(payload.len() as u64, &mut frame);
    frame.extend(unmasked(payload, mask, 0));
    frame
}

pub(super) enum Part<'a> {
    /// Payload of a data frame, unmasked and inflated.
    Data(&'a [u8]),
    /// A whole control frame, as it was sent.
    Control { frame: &'a [u8], closes: bool },
}

#[derive(Debug, Default)]
pub(super) struct Frames {
    /// The current header, and the payload too for a control frame.
    raw: Vec<u8>,
    current: Option<Frame>,
    /// A fragmented message has begun and not ended.
    in_message: bool,
    /// The current message uses `permessage-deflate` (RFC 7692).
    compressed: bool,
    inflater: Option<Box<Decompress>>,
}

#[derive(Debug, Clone, Copy)]
struct Frame {
    first_byte: u8,
    mask: Option<[u8; 4]>,
    len: u64,
    done: u64,
}

impl Frames {
    pub(super) fn at_boundary(&self) -> bool {
        self.raw.is_empty() && !self.in_message
    }

    /// Decodes `input`.
    ///
    /// # Errors
    /// All bytes from an invalid frame header on.
    pub(super) fn push(
        &mut self,
        mut input: &[u8],
        sink: &mut dyn FnMut(Part<'_>),
    ) -> Result<(), Vec<u8>> {
        while !input.is_empty() {
            if self.current.is_none() {
                self.raw.push(input[0]);
                input = &input[1..];
                let Some((frame, _)) = Frame::parse(&self.raw) else {
                    continue;
                };
                if !frame.is_valid() {
                    return Err([&std::mem::take(&mut self.raw), input].concat());
                }
                if !frame.is_control() && !self.in_message {
                    self.compressed = frame.first_byte & 0x40 != 0;
                }
                self.current = Some(frame);
            }
            let Some(frame) = self.current else { continue };
            let (payload, rest) = input.split_at(
                usize::try_from(frame.len - frame.done)
                    .unwrap_or(usize::MAX)
                    .min(input.len()),
            );
            if frame.is_control() {
                self.raw.extend_from_slice(payload);
            } else if !self.data(&frame, payload, sink) {
                return Err(input.to_vec());
            }
            self.advance(payload.len() as u64, sink);
            input = rest;
        }
        Ok(())
    }

    /// Skips missing bytes. Returns false unless they all lie in the payload of an uncompressed
    /// data frame.
    pub(super) fn skip(&mut self, len: u64) -> bool {
        let fits = self.current.is_some_and(|frame| {
            !frame.is_control() && !self.compressed && len <= frame.len - frame.done
        });
        if fits {
            self.advance(len, &mut |_| {});
        }
        fits
    }

    fn data(&mut self, frame: &Frame, payload: &[u8], sink: &mut dyn FnMut(Part<'_>)) -> bool {
        if frame.mask.is_none() && !self.compressed {
            sink(Part::Data(payload));
            return true;
        }
        let mut plain: Plain = unmasked(payload, frame.mask, frame.done).collect();
        if !self.compressed {
            sink(Part::Data(&plain));
            return true;
        }
        if frame.is_final() && frame.done + payload.len() as u64 == frame.len {
            plain.extend([0, 0, 0xFF, 0xFF]);
        }
        inflate(
            self.inflater
                .get_or_insert_with(|| Box::new(Decompress::new(false))),
            &plain,
            sink,
        )
    }

    fn advance(&mut self, len: u64, sink: &mut dyn FnMut(Part<'_>)) {
        let Some(frame) = &mut self.current else {
            return;
        };
        frame.done += len;
        if frame.done < frame.len {
            return;
        }
        if frame.is_control() {
            sink(Part::Control {
                frame: &self.raw,
                closes: frame.first_byte & 0x0F == 8,
            });
        } else {
            self.in_message = !frame.is_final();
        }
        self.current = None;
        self.raw.clear();
    }
}

fn inflate(inflater: &mut Decompress, mut input: &[u8], sink: &mut dyn FnMut(Part<'_>)) -> bool {
    let mut output = Vec::with_capacity(16 * 1024);
    loop {
        output.clear();
        let before = inflater.total_in();
        let Ok(status) = inflater.decompress_vec(input, &mut output, FlushDecompress::None) else {
            return false;
        };
        let used = usize::try_from(inflater.total_in() - before).unwrap_or(input.len());
        input = &input[used..];
        sink(Part::Data(&output));
        if status == flate2::Status::StreamEnd {
            inflater.reset(false);
            return true;
        }
        if used == 0 && output.is_empty() {
            return input.is_empty();
        }
    }
}

impl Frame {
    /// Returns the frame and the length of its header, once the header is complete.
    fn parse(bytes: &[u8]) -> Option<(Self, usize)> {
        let (&[first_byte, second], rest) = bytes.split_first_chunk()?;
        let (len, rest) = match second & 0x7F {
            126 => rest
                .split_first_chunk()
                .map(|(len, rest)| (u16::from_be_bytes(*len).into(), rest))?,
            127 => rest
                .split_first_chunk()
                .map(|(len, rest)| (u64::from_be_bytes(*len), rest))?,
            len => (len.into(), rest),
        };
        let (mask, rest) = if second & 0x80 == 0 {
            (None, rest)
        } else {
            rest.split_first_chunk()
                .map(|(mask, rest)| (Some(*mask), rest))?
        };
        Some((
            Self {
                first_byte,
                mask,
                len,
                done: 0,
            },
            bytes.len() - rest.len(),
        ))
    }

    fn is_final(&self) -> bool {
        self.first_byte & 0x80 != 0
    }

    fn is_control(&self) -> bool {
        self.first_byte & 0x08 != 0
    }

    /// MQTT allows no text frames [MQTT-6.0.0-1].
    fn is_valid(&self) -> bool {
        match self.first_byte & 0x3F {
            0 | 2 => true,
            8..=10 => self.len <= 125,
            _ => false,
        }
    }
}

/// Checks whether a segment starts with a binary frame of MQTT packets. Returns whether the frame
/// is masked.
pub(super) fn sniff(bytes: &[u8], missing: usize, known: bool) -> Option<bool> {
    let (frame, header_len) = Frame::parse(bytes)?;
    let len = usize::try_from(frame.len).ok()?;
    let rest = &bytes[header_len..];
    let payload = rest.get(..len).unwrap_or(rest);
    let is_mqtt = || {
        let plain: Plain = unmasked(payload, frame.mask, 0).collect();
        resync::packet_start(&plain, len - payload.len(), false).is_some()
    };
    let fills_segment = len == rest.len() + missing;
    (known && fills_segment && matches!(frame.first_byte, 0x82 | 0x88..=0x8A)
        || frame.first_byte == 0x82 && is_mqtt())
    .then_some(frame.mask.is_some())
}

fn unmasked(payload: &[u8], mask: Option<[u8; 4]>, offset: u64) -> impl Iterator<Item = u8> {
    let mut mask = mask.unwrap_or_default();
    mask.rotate_left((offset % 4) as usize);
    payload
        .iter()
        .enumerate()
        .map(move |(index, byte)| byte ^ mask[index % 4])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The masked example of RFC 6455 section 5.7, as a binary frame.
    const MASKED_HELLO: &[u8] = b"\x82\x85\x37\xFA\x21\x3D\x7F\x9F\x4D\x51\x58";

    /// The payload, with control frames by name.
    fn decoded(frames: &mut Frames, input: &[u8]) -> Result<Vec<u8>, Vec<u8>> {
        let mut found = Vec::new();
        frames.push(input, &mut |part| match part {
            Part::Data(bytes) => found.extend_from_slice(bytes),
            Part::Control { closes, .. } => {
                found.extend(if closes { "<close>" } else { "<control>" }.bytes())
            }
        })?;
        Ok(found)
    }

    #[test]
    fn a_frame_has_the_shortest_length_field_and_a_masked_payload() {
        assert_eq!(
            binary_frame(b"Hello", Some([0x37, 0xFA, 0x21, 0x3D])),
            MASKED_HELLO
        );
        for (len, header) in [
            (125, &b"\x82\x7D"[..]),
            (126, b"\x82\x7E\0\x7E"),
            (65_535, b"\x82\x7E\xFF\xFF"),
            (65_536, b"\x82\x7F\0\0\0\0\0\x01\0\0"),
        ] {
            let payload = vec![7_u8; len];
            let frame = binary_frame(&payload, None);
            assert_eq!(&frame[..frame.len() - len], header);
            assert_eq!(decoded(&mut Frames::default(), &frame), Ok(payload));
        }
    }

    /// The compressed frames are the examples of RFC 7692 section 7.2.3.
    #[test]
    fn frames_decode_at_any_segment_size() {
        for (input, expected) in [
            (MASKED_HELLO, "Hello"),
            (
                b"\x02\x03Hel\x89\0\x80\x02lo\x88\x02\x03\xE8",
                "Hel<control>lo<close>",
            ),
            (b"\x42\x03\xF2\x48\xCD\x80\x04\xC9\xC9\x07\0", "Hello"),
            (
                b"\xC2\x07\xF2\x48\xCD\xC9\xC9\x07\0\xC2\x05\xF2\0\x11\0\0\x82\x01!",
                "HelloHello!",
            ),
        ] {
            for size in 1..=input.len() {
                let mut frames = Frames::default();
                let found: Vec<u8> = input
                    .chunks(size)
                    .flat_map(|chunk| decoded(&mut frames, chunk).unwrap())
                    .collect();
                assert_eq!(
                    found,
                    expected.as_bytes(),
                    "{expected} in segments of {size}"
                );
                assert!(frames.at_boundary());
            }
        }
    }

    #[test]
    fn text_reserved_bits_and_long_control_frames_are_returned_undecoded() {
        for input in [
            &b"\x81\x01t"[..],
            b"\x83\0rest",
            b"\xA2\0",
            b"\x8B\0",
            b"\x89\x7E\0\x7E",
        ] {
            assert_eq!(decoded(&mut Frames::default(), input), Err(input.to_vec()));
        }
    }

    #[test]
    fn a_gap_within_a_payload_keeps_the_position_in_the_mask() {
        let mut frames = Frames::default();
        assert_eq!(decoded(&mut frames, &MASKED_HELLO[..7]).unwrap(), b"H");
        assert!(!frames.skip(5));
        assert!(frames.skip(2));
        assert_eq!(decoded(&mut frames, &MASKED_HELLO[9..]).unwrap(), b"lo");
    }
}
