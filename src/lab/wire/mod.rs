//! Pure, incremental decoding of one direction of a connection.
//!
//! The broker's codec needs whole, valid packets. The lab must also describe packets that are
//! truncated or malformed, and must not buffer payloads, so it reads the first bytes of each packet
//! itself.

mod decoder;
mod framer;
mod packet;
mod parse;
mod resync;
mod topic;
pub(crate) mod websocket;

#[cfg(test)]
mod decoder_test;

pub(crate) use decoder::{Decoder, Piece};
pub(crate) use packet::{Packet, PacketType};
pub(crate) use parse::summarize;
