//! Fuzz target for the cluster port: input from an unauthenticated or faulty peer.

#![allow(
    clippy::expect_used,
    clippy::panic,
    reason = "test code, also built for the fuzzer"
)]

use std::assert_matches;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::protocol::version::{VERSION_MAX, VERSION_MIN};
use crate::transport::channel::Channel;
use crate::transport::frame::{Class, Framing, Inbound, Outbound, frame};
use crate::transport::handshake::{self, Introduction};
use troupemq_core::draw::Draw;
const ALL: handshake::Versions = handshake::Versions {
    min: VERSION_MIN,
    max: VERSION_MAX,
};

pub fn peer_frame(data: &[u8]) {
    let mut draw = Draw::new(data);
    match draw.below(6) {
        0 => survives::<Outbound>(draw.rest()),
        1 => survives::<Inbound>(draw.rest()),
        2 => survives::<Outbound>(&framed(draw.rest())),
        3 => survives::<Inbound>(&framed(draw.rest())),
        4 => handshake_fails(draw.rest()),
        _ => handshake_fails(&framed(draw.rest())),
    }
}

/// Prefixes the bytes with a valid length and format version.
fn framed(body: &[u8]) -> Vec<u8> {
    let len = u32::try_from(body.len() + 1)
        .unwrap_or(u32::MAX)
        .to_le_bytes();
    [&len[..], &[1], body].concat()
}

/// Checks that a decoded frame encodes and decodes to the same value.
fn survives<T: Serialize + DeserializeOwned>(bytes: &[u8]) {
    // A fuzzer would not find a valid checksum.
    let read = |framing: Framing, mut bytes: &[u8]| framing.read::<T>(&mut bytes).now_or_never();
    let Some(Ok(value)) = read(Framing::Unchecked, bytes) else {
        return;
    };
    let again = frame(&value).expect("what was read can be written");
    let mut checked = Vec::new();
    assert_matches!(
        Framing::Checked.write(&mut checked, &again).now_or_never(),
        Some(Ok(_))
    );
    let Some(Ok(value)) = read(Framing::Checked, &checked) else {
        panic!("what was written cannot be read")
    };
    assert_eq!(frame(&value).expect("again"), again);
}

/// Checks that no handshake succeeds without the secret, in either role.
fn handshake_fails(bytes: &[u8]) {
    let us = || Introduction {
        version: 0,
        cluster_version: 0,
        is_encrypted: false,
        name: "n".to_owned(),
        address: "n:1".to_owned(),
        incarnation: 1,
        cluster_id: None,
        process: 1,
        shards: 6,
    };
    let mut peer = ScriptedPeer {
        sends: bytes,
        got: 0,
    };
    let channel = Channel::SIMULATED;
    let outcome =
        handshake::accept(&mut peer, &channel, us(), "secret", ALL, |_| Ok(())).now_or_never();
    assert_matches!(outcome, Some(Err(_)));
    // An unauthenticated peer gets only a few small frames.
    assert!(peer.got <= 4096);
    let mut peer = ScriptedPeer {
        sends: bytes,
        got: 0,
    };
    let outcome =
        handshake::dial(&mut peer, &channel, us(), Class::Messages, "secret", ALL).now_or_never();
    assert_matches!(outcome, Some(Err(_)));
    assert!(peer.got <= 4096);
}

/// A socket that plays back fixed bytes and counts the bytes written to it.
struct ScriptedPeer<'a> {
    sends: &'a [u8],
    got: usize,
}

impl AsyncRead for ScriptedPeer<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (now, later) = self
            .sends
            .split_at(self.sends.len().min(buffer.remaining()));
        buffer.put_slice(now);
        self.sends = later;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ScriptedPeer<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.got += bytes.len();
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
