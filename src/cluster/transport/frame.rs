//! Frames on a peer connection: a little-endian `u32` length, then that many bytes of `codec`
//! encoding.
//!
//! Each frame after the handshake is sent with checks:
//!
//! ```text
//! length | length with all bits inverted | content | CRC-32 of the content
//! ```
//!
//! The length has its own check, so a damaged one is noticed before any memory is reserved or any
//! content is awaited. The handshake needs no checksum, because its MACs cover it.

use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::rustls;

use crate::protocol::codec::{decode, decode_small, encode_behind};
use crate::protocol::control::{Control, Progress};
use crate::protocol::peer_message::PeerMessage;
use crate::raft::rpc::{Request, Response};

/// Largest frame; a longer one ends the connection before anything is allocated for it.
const FRAME_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Largest frame from an unauthenticated peer.
const HANDSHAKE_FRAME_BYTES_MAX: usize = 8 * 1024;
/// The read buffer grows in these steps, so a peer must send bytes to make this node allocate them.
const READ_STEP_BYTES: usize = 256 * 1024;

/// The bytes that the checks add to a frame.
const CHECK_BYTES: usize = 2 * size_of::<u32>();

/// The id of a call whose sender awaits no answer.
pub(super) const UNANSWERED: u64 = u64::MAX;

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Class {
    /// Raft calls and their answers.
    Consensus,
    /// All other messages, in one direction.
    Messages,
    /// Bytes to relay to a node that the dialer cannot reach.
    Relay,
}

/// From the dialing side to the accepting one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Outbound {
    /// Answered by `Inbound::Answer` with the same id, in any order. Late answers are dropped.
    Call {
        id: u64,
        group: u16,
        request: Request,
    },
    Message(PeerMessage),
    Control(Control),
    Ping,
    /// A message whose large payload of `bytes` follows in pieces. Other frames may come between
    /// them.
    Large {
        message: PeerMessage,
        bytes: u64,
    },
    /// The next piece of the large payload in progress.
    Piece(Bytes),
    /// Replica progress. Sent on the consensus link, so that publishes do not delay it.
    Progress(Progress),
    /// The connection's number within the dialing process. It is the first frame of a message
    /// connection. The receiver then ignores connections with lower numbers, whose messages would be
    /// out of order.
    Turn(u64),
    /// The persistent sessions that the message in the next frame was routed to, as ascending
    /// hashes of their client ids. A message without it is for none.
    Sessions(Vec<u64>),
}

/// From the accepting side back.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Inbound {
    Answer { id: u64, response: Response },
    Pong,
}

/// How frames are sent. Only those of the handshake have no checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    Unchecked,
    Checked,
}

/// The error inside an `io::Error` for a frame that fails a check.
#[derive(Debug, thiserror::Error)]
#[error("a frame was damaged on its way")]
struct Damaged;

impl Framing {
    /// Writes the result of [`frame`] or [`message_frames`], and returns the number of bytes
    /// written. The checks are added here, because frames are queued without knowing their
    /// connection.
    pub(crate) async fn write(
        self,
        to: &mut (impl AsyncWrite + Unpin),
        mut frames: &[u8],
    ) -> io::Result<usize> {
        let mut written = frames.len();
        if self == Self::Unchecked {
            return to.write_all(frames).await.map(|()| written);
        }
        while let Some((&length, rest)) = frames.split_first_chunk() {
            let (content, rest) = rest
                .split_at_checked(u32::from_le_bytes(length) as usize)
                .ok_or(io::ErrorKind::InvalidInput)?;
            to.write_all([length, length.map(|byte| !byte)].as_flattened())
                .await?;
            to.write_all(content).await?;
            to.write_all(&crc32fast::hash(content).to_le_bytes())
                .await?;
            frames = rest;
            written += CHECK_BYTES;
        }
        Ok(written)
    }

    /// Reads one frame from an authenticated peer. A damaged frame is never decoded.
    pub(crate) async fn read<T: for<'de> Deserialize<'de>>(
        self,
        from: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<T> {
        decode(&self.read_content(from, FRAME_BYTES_MAX).await?)
    }

    async fn read_content(
        self,
        from: &mut (impl AsyncRead + Unpin),
        bytes_max: usize,
    ) -> io::Result<Vec<u8>> {
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, Damaged);
        let length = from.read_u32_le().await?;
        if self == Self::Checked && from.read_u32_le().await? != !length {
            return Err(damaged());
        }
        let length = length as usize;
        if length > bytes_max {
            let what = format!("a frame of {length} bytes exceeds the limit of {bytes_max}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        let mut bytes = Vec::new();
        while bytes.len() < length {
            let step = READ_STEP_BYTES.min(length - bytes.len());
            bytes.reserve(step);
            if (&mut *from).take(step as u64).read_buf(&mut bytes).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        if self == Self::Checked && from.read_u32_le().await? != crc32fast::hash(&bytes) {
            return Err(damaged());
        }
        Ok(bytes)
    }
}

/// Logs a warning if a connection with `peer` has ended because of a damaged frame.
pub(super) fn log_damage(peer: &str, ended: &io::Result<()>) {
    if ended.as_ref().is_err_and(is_damage) {
        tracing::warn!(
            peer,
            "closed a connection because data from another node arrived damaged; check the network between the two"
        );
    }
}

/// On an encrypted link, TLS notices the damage before the checks of a frame do.
fn is_damage(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| {
        inner.is::<Damaged>() || matches!(inner.downcast_ref(), Some(rustls::Error::DecryptError))
    })
}

/// Encodes a value as one frame, without checks.
pub(crate) fn frame<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    let mut bytes = encode_behind(size_of::<u32>(), value)?;
    let (front, body) = bytes.split_at_mut(size_of::<u32>());
    let length = u32::try_from(body.len())
        .ok()
        .filter(|_| body.len() <= FRAME_BYTES_MAX)
        .ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("a frame of {} bytes is too long", body.len()),
            )
        })?;
    front.copy_from_slice(&length.to_le_bytes());
    Ok(bytes)
}

/// Encodes the frame of a message, behind that of its sessions if it has any.
pub(crate) fn message_frames(message: &Outbound, sessions: Vec<u64>) -> io::Result<Vec<u8>> {
    if sessions.is_empty() {
        frame(message)
    } else {
        Ok([frame(&Outbound::Sessions(sessions))?, frame(message)?].concat())
    }
}

/// Reads one handshake frame.
pub(crate) async fn read_handshake_frame<T: for<'de> Deserialize<'de>>(
    from: &mut (impl AsyncRead + Unpin),
) -> io::Result<T> {
    decode_small(
        &Framing::Unchecked
            .read_content(from, HANDSHAKE_FRAME_BYTES_MAX)
            .await?,
    )
}

/// Writes one handshake frame and flushes it, including any TLS buffer.
pub(crate) async fn write_frame<T: Serialize>(
    to: &mut (impl AsyncWrite + Unpin),
    value: &T,
) -> io::Result<()> {
    to.write_all(&frame(value)?).await?;
    to.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_frame_survives_the_round_trip() {
        let bytes = frame(&"hello".to_owned()).unwrap();
        let back: String = Framing::Unchecked
            .read(&mut bytes.as_slice())
            .await
            .unwrap();
        assert_eq!(back, "hello");
    }

    async fn sent(frames: &[u8]) -> Vec<u8> {
        let mut wire = Vec::new();
        assert_eq!(
            Framing::Checked.write(&mut wire, frames).await.unwrap(),
            wire.len()
        );
        wire
    }

    #[tokio::test]
    async fn the_encoding_of_the_checks_is_fixed() {
        let frames = [frame(&7_u8).unwrap(), frame(&7_u8).unwrap()].concat();
        assert_eq!(
            sent(&frames).await,
            [2, 0, 0, 0, 253, 255, 255, 255, 1, 7, 29, 182, 166, 198].repeat(2)
        );
    }

    #[tokio::test]
    async fn each_changed_bit_is_noticed_and_a_damaged_length_without_its_content() {
        let wire = sent(&frame(&"hello".to_owned()).unwrap()).await;
        assert_eq!(
            Framing::Checked
                .read::<String>(&mut wire.as_slice())
                .await
                .unwrap(),
            "hello"
        );
        for bit in 0..wire.len() * 8 {
            let mut changed = wire.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            let arrived = if bit < 64 {
                &changed[..8]
            } else {
                &changed[..]
            };
            assert!(
                is_damage(
                    &Framing::Checked
                        .read::<String>(&mut &*arrived)
                        .await
                        .unwrap_err()
                ),
                "bit {bit}"
            );
        }
    }

    #[test]
    fn the_notice_of_a_late_takeover_flush_keeps_its_bytes() {
        let settling = Outbound::Message(PeerMessage::Settling { ticket: 7 });
        assert!(frame(&settling).unwrap().ends_with(&[17, 7]));
    }

    #[test]
    fn the_sessions_of_a_message_precede_it() {
        let settled = Outbound::Message(PeerMessage::Settled { ticket: 7 });
        let alone = frame(&settled).unwrap();
        assert_eq!(message_frames(&settled, Vec::new()).unwrap(), alone);
        let sessions = [7, 0, 0, 0, 1, 8, 2, 5, 251, 0, 1];
        assert_eq!(
            message_frames(&settled, vec![5, 256]).unwrap(),
            [&sessions[..], &alone].concat()
        );
    }

    #[tokio::test]
    async fn a_frame_over_the_limit_is_refused_by_its_length_alone() {
        let length = 101_u32.to_le_bytes();
        let error = Framing::Unchecked
            .read_content(&mut length.as_slice(), 100)
            .await
            .unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }

    #[tokio::test]
    async fn a_cut_frame_is_an_error() {
        let bytes = frame(&"hello".to_owned()).unwrap();
        let cut = &bytes[..bytes.len() - 1];
        let error = Framing::Unchecked
            .read::<String>(&mut &cut[..])
            .await
            .unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}
