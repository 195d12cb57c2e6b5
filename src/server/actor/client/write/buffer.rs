//! The bytes that a connection has yet to write.
//!
//! Small packets are encoded into one buffer. A large payload is not copied: its receivers share
//! the bytes, and each writes them after its own header with one `writev`. The rest of such a
//! payload may be on disk only (`download`).

use std::collections::VecDeque;
use std::io::IoSlice;
use std::task::{Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use smallvec::SmallVec;

use super::download::{Download, InMemory, OnDisk};
use crate::actor::client::buffers;
use crate::actor::mailbox::transport::SHARED_BYTES_MIN;
use crate::mqtt::{Packet, ProtocolVersion, codec};
use crate::replica::ReadError;

/// Slices per write: as many as can accumulate before a socket counts as unwritable.
const SLICES_MAX: usize = 32;

/// Owns no memory while empty.
#[derive(Debug, Default)]
pub(super) struct WriteBuffer {
    /// The bytes before `last`. `None` if no shared payload is waiting.
    pieces: Option<Box<Pieces>>,
    last: BytesMut,
}

#[derive(Debug, Default)]
struct Pieces {
    list: VecDeque<Piece>,
    /// Includes the bytes on disk.
    bytes: usize,
    /// `list` may have a `Download::InMemory`.
    has_download_in_memory: bool,
}

#[derive(Debug)]
struct Piece {
    bytes: Bytes,
    download: Option<Box<Download>>,
}

impl Piece {
    /// The bytes that follow `bytes`.
    fn bytes_on_disk(&self) -> usize {
        match self.download.as_deref() {
            Some(Download::OnDisk(rest)) => rest.unread_bytes(),
            Some(Download::InMemory(_)) | None => 0,
        }
    }
}

impl WriteBuffer {
    pub(super) fn len(&self) -> usize {
        self.pieces.as_ref().map_or(0, |pieces| pieces.bytes) + self.last.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Appends a packet. `may_share` returns whether the transport supports vectored writes.
    pub(super) fn push(
        &mut self,
        packet: &Packet,
        version: ProtocolVersion,
        download: Option<InMemory>,
        may_share: impl FnOnce() -> bool,
    ) {
        if self.last.capacity() == 0 {
            self.last = buffers::output();
        }
        match packet {
            Packet::Publish(publish)
                if publish.payload.len() >= SHARED_BYTES_MIN && may_share() =>
            {
                if codec::encode_publish_header(publish, version, &mut self.last) {
                    let pieces = self.pieces.get_or_insert_default();
                    pieces.bytes += self.last.len() + publish.payload.len();
                    pieces.has_download_in_memory |= download.is_some();
                    let header = Piece {
                        bytes: self.last.split().freeze(),
                        download: None,
                    };
                    let payload = Piece {
                        bytes: publish.payload.clone(),
                        download: download.map(Download::InMemory).map(Box::new),
                    };
                    pieces.list.extend([header, payload]);
                }
            }
            _ => codec::encode(packet, version, &mut self.last),
        }
    }

    /// Lets `encode` append a packet, and returns the number of bytes that it appended.
    pub(super) fn push_with(&mut self, encode: impl FnOnce(&mut BytesMut)) -> usize {
        if self.last.capacity() == 0 {
            self.last = buffers::output();
        }
        let before_bytes = self.last.len();
        encode(&mut self.last);
        if self.is_empty() {
            buffers::give_back_output(std::mem::take(&mut self.last));
        }
        self.last.len() - before_bytes
    }

    /// All bytes, if they are contiguous.
    pub(super) fn whole(&self) -> Option<&[u8]> {
        self.pieces.is_none().then_some(&self.last)
    }

    /// The first slices, in order. They end where bytes are on disk only.
    pub(super) fn slices(&self) -> SmallVec<IoSlice<'_>, SLICES_MAX> {
        let mut slices = SmallVec::new();
        for piece in self.pieces.iter().flat_map(|pieces| &pieces.list) {
            slices.push(IoSlice::new(&piece.bytes));
            if slices.len() == SLICES_MAX || piece.bytes_on_disk() > 0 {
                return slices;
            }
        }
        slices.push(IoSlice::new(&self.last));
        slices
    }

    pub(super) fn has_download_in_memory(&self) -> bool {
        self.pieces
            .as_ref()
            .is_some_and(|pieces| pieces.has_download_in_memory)
    }

    /// Frees each payload for which `on_disk` returns a replacement. It also gets the number of
    /// unwritten bytes.
    pub(super) fn free_downloads(&mut self, on_disk: impl Fn(&InMemory, usize) -> Option<OnDisk>) {
        let Some(pieces) = &mut self.pieces else {
            return;
        };
        pieces.has_download_in_memory = false;
        for piece in &mut pieces.list {
            let Some(Download::InMemory(held)) = piece.download.as_deref() else {
                continue;
            };
            match on_disk(held, piece.bytes.len()) {
                Some(rest) => {
                    piece.bytes = Bytes::new();
                    piece.download = Some(Box::new(Download::OnDisk(rest)));
                }
                None => pieces.has_download_in_memory = true,
            }
        }
    }

    /// Is ready once the first bytes are in memory. `read` gets them from disk.
    pub(super) fn poll_first(
        &mut self,
        read: impl FnOnce(&mut OnDisk) -> Poll<Result<Bytes, ReadError>>,
    ) -> Poll<Result<(), ReadError>> {
        if let Some(first) = self.pieces.as_mut().and_then(|it| it.list.front_mut())
            && first.bytes.is_empty()
            && let Some(Download::OnDisk(rest)) = first.download.as_deref_mut()
        {
            first.bytes = ready!(read(rest))?;
        }
        Poll::Ready(Ok(()))
    }

    /// Removes `count` written bytes.
    pub(super) fn advance(&mut self, mut count: usize) {
        if let Some(pieces) = &mut self.pieces {
            pieces.bytes = pieces.bytes.saturating_sub(count);
            while let Some(written) = pieces
                .list
                .pop_front_if(|piece| piece.bytes.len() + piece.bytes_on_disk() <= count)
            {
                count -= written.bytes.len();
            }
            if let Some(begun) = pieces.list.front_mut() {
                return begun.bytes.advance(count);
            }
            self.pieces = None;
        }
        if count < self.last.len() {
            self.last.advance(count);
        } else {
            buffers::give_back_output(std::mem::take(&mut self.last));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::mqtt::QoS;
    use crate::mqtt::packet::{Publish, PublishProperties};

    fn publish(payload: Bytes) -> Packet {
        let qos = QoS::AtMostOnce;
        let properties = PublishProperties::default();
        Packet::Publish(Box::new(Publish {
            dup: false,
            qos,
            retain: false,
            topic: "t".into(),
            packet_id: None,
            properties,
            payload,
        }))
    }

    /// Writes to a socket that accepts `max` bytes.
    fn write(buffer: &mut WriteBuffer, max: usize, socket: &mut Vec<u8>) {
        let before = socket.len();
        socket.extend(
            buffer
                .slices()
                .iter()
                .flat_map(|slice| slice.iter())
                .take(max),
        );
        buffer.advance(socket.len() - before);
    }

    #[test]
    fn a_large_payload_is_not_copied_unless_the_transport_needs_it_in_one_piece() {
        let payload = Bytes::from(vec![7; SHARED_BYTES_MIN]);
        for may_share in [true, false] {
            let mut buffer = WriteBuffer::default();
            buffer.push(&publish(payload.clone()), ProtocolVersion::V5, None, || {
                may_share
            });
            assert_eq!(
                buffer
                    .slices()
                    .iter()
                    .any(|slice| slice.as_ptr() == payload.as_ptr()),
                may_share
            );
            assert_eq!(buffer.whole().is_none(), may_share);
        }
    }

    #[test]
    fn a_buffer_owns_no_memory_if_the_encoder_appends_nothing() {
        buffers::give_back_output(BytesMut::with_capacity(100));
        let mut buffer = WriteBuffer::default();
        assert_eq!(buffer.push_with(|_| {}), 0);
        assert_eq!(buffer.last.capacity(), 0);
        assert_eq!(buffer.push_with(|out| out.extend_from_slice(b"ab")), 2);
        assert_eq!(buffer.push_with(|out| out.extend_from_slice(b"c")), 1);
        assert_eq!(buffer.whole(), Some(&b"abc"[..]));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn the_socket_gets_the_packets_however_little_it_takes_at_a_time(
            steps in prop::collection::vec((0..2 * SHARED_BYTES_MIN, prop_oneof![0..12_usize, 0..3 * SHARED_BYTES_MIN]), 1..60),
        ) {
            let mut buffer = WriteBuffer::default();
            let mut expected = BytesMut::new();
            let mut socket = Vec::new();
            for (size, taken) in steps {
                let packet = publish((0..=250).cycle().take(size).collect());
                codec::encode(&packet, ProtocolVersion::V5, &mut expected);
                buffer.push(&packet, ProtocolVersion::V5, None, || true);
                write(&mut buffer, taken, &mut socket);
                prop_assert_eq!(buffer.len(), expected.len() - socket.len());
            }
            while !buffer.is_empty() {
                write(&mut buffer, usize::MAX, &mut socket);
            }
            prop_assert!(
                socket == expected && buffer.pieces.is_none() && buffer.last.capacity() == 0
            );
        }
    }
}
