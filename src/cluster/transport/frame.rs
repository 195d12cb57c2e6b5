//! Frames on a peer connection: a little-endian `u32` length, then that many bytes of `codec`
//! encoding.

use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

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

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Class {
    /// Raft calls and their answers.
    Consensus,
    /// All other messages, in one direction.
    Messages,
    /// Bytes to relay to a node that the dialer cannot reach.
    Relay,
}

/// From the dialing side to the accepting one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Outbound {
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
    /// connection, from protocol `FEATURES` on. The receiver then ignores connections with lower
    /// numbers, whose messages would be out of order.
    Turn(u64),
    /// The persistent sessions that the message in the next frame was routed to, as ascending hashes
    /// of their client ids. From `PeerMessage::SESSIONS_SINCE` on, a message without it is for none.
    Sessions(Vec<u64>),
}

/// From the accepting side back.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Inbound {
    Answer { id: u64, response: Response },
    Pong,
}

/// Encodes a value as one frame.
pub fn frame<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    let mut bytes = encode_behind(size_of::<u32>(), value)?;
    let (front, body) = bytes.split_at_mut(size_of::<u32>());
    let length = u32::try_from(body.len())
        .ok()
        .filter(|_| body.len() <= FRAME_BYTES_MAX)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, format!("a frame of {} bytes is too long", body.len())))?;
    front.copy_from_slice(&length.to_le_bytes());
    Ok(bytes)
}

/// Encodes the frame of a message, behind that of its sessions if it has any.
pub fn message_frames(message: &Outbound, sessions: Vec<u64>) -> io::Result<Vec<u8>> {
    if sessions.is_empty() { frame(message) } else { Ok([frame(&Outbound::Sessions(sessions))?, frame(message)?].concat()) }
}

/// Reads one frame from an authenticated peer.
pub async fn read_frame<T: for<'de> Deserialize<'de>>(from: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    decode(&read_frame_bytes(from, FRAME_BYTES_MAX).await?)
}

/// Reads one handshake frame.
pub async fn read_handshake_frame<T: for<'de> Deserialize<'de>>(from: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    decode_small(&read_frame_bytes(from, HANDSHAKE_FRAME_BYTES_MAX).await?)
}

/// Reads one frame's content.
async fn read_frame_bytes(from: &mut (impl AsyncRead + Unpin), bytes_max: usize) -> io::Result<Vec<u8>> {
    let length = from.read_u32_le().await? as usize;
    if length > bytes_max {
        let what = format!("a frame of {length} bytes exceeds the limit of {bytes_max}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, what));
    }
    let mut bytes = Vec::new();
    while bytes.len() < length {
        let start = bytes.len();
        bytes.resize((start + READ_STEP_BYTES).min(length), 0);
        from.read_exact(&mut bytes[start..]).await?;
    }
    Ok(bytes)
}

/// Writes one frame and flushes it, including any TLS buffer.
pub async fn write_frame<T: Serialize>(to: &mut (impl AsyncWrite + Unpin), value: &T) -> io::Result<()> {
    to.write_all(&frame(value)?).await?;
    to.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_frame_survives_the_round_trip() {
        let bytes = frame(&"hello".to_owned()).unwrap();
        let back: String = read_frame(&mut bytes.as_slice()).await.unwrap();
        assert_eq!(back, "hello");
    }

    #[test]
    fn the_sessions_of_a_message_precede_it() {
        let settled = Outbound::Message(PeerMessage::Settled { ticket: 7 });
        let alone = frame(&settled).unwrap();
        assert_eq!(message_frames(&settled, Vec::new()).unwrap(), alone);
        let sessions = [7, 0, 0, 0, 1, 8, 2, 5, 251, 0, 1];
        assert_eq!(message_frames(&settled, vec![5, 256]).unwrap(), [&sessions[..], &alone].concat());
    }

    #[tokio::test]
    async fn a_frame_over_the_limit_is_refused_by_its_length_alone() {
        let length = 101_u32.to_le_bytes();
        let error = read_frame_bytes(&mut length.as_slice(), 100).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }

    #[tokio::test]
    async fn a_cut_frame_is_an_error() {
        let bytes = frame(&"hello".to_owned()).unwrap();
        let cut = &bytes[..bytes.len() - 1];
        let error = read_frame::<String>(&mut &cut[..]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}
