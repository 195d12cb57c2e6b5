//! Tests of the WebSocket adapter against a server that reads and writes raw frames.

use std::assert_matches;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::*;

const FIN: u8 = 0x80;
const MASKED: u8 = 0x80;
const TEXT: u8 = 0x1;
const BINARY: u8 = 0x2;
const CLOSE: u8 = 0x8;
const PING: u8 = 0x9;
const PONG: u8 = 0xA;
const SWITCHING: &str = "101 Switching Protocols";

type Client = WebSocket<DuplexStream>;

/// Answers the upgrade request. `accept` replaces the correct Sec-WebSocket-Accept value.
async fn handshake(
    status: &str,
    accept: Option<&str>,
    protocol: &str,
) -> (Result<Client, Failure>, DuplexStream) {
    let (client, mut server) = duplex(4096);
    let respond = async {
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            request.push(server.read_u8().await.unwrap().into());
        }
        assert!(
            request.starts_with("GET /mqtt HTTP/1.1\r\n")
                && request.contains("Host: [::1]:8000\r\n"),
            "{request}"
        );
        let key = request
            .lines()
            .find_map(|line| line.strip_prefix("Sec-WebSocket-Key: "))
            .unwrap();
        let accept = accept.map_or_else(|| derive_accept_key(key.as_bytes()), str::to_owned);
        let response = format!(
            "HTTP/1.1 {status}\r\nupgrade: websocket\r\nconnection: upgrade\r\nsec-websocket-accept: {accept}\r\n\
             Sec-WebSocket-Protocol: {protocol}\r\n\r\n"
        );
        server.write_all(response.as_bytes()).await.unwrap();
    };
    let (client, ()) = tokio::join!(upgrade(client, "[::1]:8000", "/mqtt"), respond);
    (client, server)
}

async fn connected() -> (Client, DuplexStream) {
    let (client, server) = handshake(SWITCHING, None, "mqtt").await;
    (client.unwrap(), server)
}

fn frame(first_byte: u8, payload: &[u8]) -> Vec<u8> {
    let length = match payload.len() {
        len @ 0..=125 => vec![len as u8],
        len => [&[126][..], &u16::try_from(len).unwrap().to_be_bytes()].concat(),
    };
    [&[first_byte][..], &length, payload].concat()
}

/// Reads a masked frame, and returns its first byte and unmasked payload.
async fn read_frame(server: &mut DuplexStream) -> (u8, Vec<u8>) {
    let first = server.read_u8().await.unwrap();
    let second = server.read_u8().await.unwrap();
    assert_ne!(second & MASKED, 0);
    let len = match second & !MASKED {
        126 => server.read_u16().await.unwrap().into(),
        127 => server.read_u64().await.unwrap() as usize,
        len => len.into(),
    };
    let mask = server.read_u32().await.unwrap().to_be_bytes();
    let mut payload = vec![0; len];
    server.read_exact(&mut payload).await.unwrap();
    (
        first,
        payload
            .iter()
            .zip(mask.iter().cycle())
            .map(|(byte, mask)| byte ^ mask)
            .collect(),
    )
}

async fn read_to_end(client: &mut Client, step: usize) -> io::Result<Vec<u8>> {
    let mut all = Vec::new();
    let mut buffer = vec![0; step];
    loop {
        match client.read(&mut buffer).await? {
            0 => return Ok(all),
            count => all.extend_from_slice(&buffer[..count]),
        }
    }
}

#[tokio::test]
async fn payload_comes_out_whole_however_the_bytes_are_cut() {
    let large = vec![7; 300];
    let bytes = [
        frame(FIN | BINARY, b"abc"),
        frame(FIN | PING, b"hello"),
        frame(FIN | BINARY, b""),
        frame(BINARY, b"d"),
        frame(FIN, &large),
        frame(FIN | CLOSE, &[3, 0xE8]),
    ]
    .concat();
    for step in [1, 2, 3, 7, 1000] {
        let (mut client, mut server) = connected().await;
        let send = async {
            for chunk in bytes.chunks(step) {
                server.write_all(chunk).await.unwrap();
                tokio::task::yield_now().await;
            }
        };
        let (payload, ()) = tokio::join!(read_to_end(&mut client, step), send);
        assert_eq!(payload.unwrap(), [&b"abcd"[..], &large].concat(), "{step}");
        assert_eq!(
            read_frame(&mut server).await,
            (FIN | PONG, b"hello".to_vec())
        );
        let error = client.write(b"x").await.unwrap_err();
        assert_eq!(Failure::from(error), Failure::Closed(None));
    }
}

#[tokio::test]
async fn a_connection_that_ends_without_a_close_frame_is_closed() {
    let (mut client, mut server) = connected().await;
    server
        .write_all(&frame(FIN | BINARY, b"abc"))
        .await
        .unwrap();
    drop(server);
    assert_eq!(read_to_end(&mut client, 16).await.unwrap(), b"abc");
}

#[tokio::test]
async fn text_and_masked_frames_of_a_server_are_refused() {
    let masked = vec![FIN | BINARY, MASKED | 1, 1, 2, 3, 4, b'x'];
    let oversized = [
        &[FIN | BINARY, 127][..],
        &(OPTIONS.message_bytes_max as u64 + 1).to_be_bytes(),
    ]
    .concat();
    for bytes in [
        frame(FIN | TEXT, b"x"),
        masked,
        frame(FIN | PING, &[0; 200]),
        oversized,
    ] {
        let (mut client, mut server) = connected().await;
        server.write_all(&bytes).await.unwrap();
        drop(server);
        assert_eq!(
            read_to_end(&mut client, 16).await.unwrap_err().kind(),
            io::ErrorKind::InvalidData,
            "{bytes:?}"
        );
    }
}

#[tokio::test]
async fn text_frames_are_skipped_if_the_options_say_so() {
    const SKIPPING: Options = Options {
        skips_text: true,
        ..OPTIONS
    };
    let (client, mut server) = duplex(4096);
    let mut client = WebSocket::new(
        WebSocketStream::from_raw_socket(client, Role::Client, None).await,
        &SKIPPING,
    );
    server
        .write_all(&[frame(FIN | TEXT, b"x"), frame(FIN | BINARY, b"abc")].concat())
        .await
        .unwrap();
    drop(server);
    assert_eq!(read_to_end(&mut client, 16).await.unwrap(), b"abc");
}

#[tokio::test]
async fn a_frame_is_masked_and_has_its_length() {
    for len in [0, 125, 126, 65_535, 65_536, 65_537] {
        let (mut client, mut server) = connected().await;
        let bytes = vec![b'a'; len];
        let send = async {
            let count = client.write(&bytes).await.unwrap();
            client.flush().await.unwrap();
            count
        };
        let (count, received) = tokio::join!(send, read_frame(&mut server));
        assert_eq!(count, len.min(OPTIONS.frame_bytes_max));
        assert_eq!(received, (FIN | BINARY, bytes[..count].to_vec()));
    }
}

#[tokio::test]
async fn at_most_one_frame_is_buffered_for_a_server_that_does_not_read() {
    let (mut client, _server) = connected().await;
    let bytes = vec![0; OPTIONS.frame_bytes_max];
    let cx = &mut Context::from_waker(std::task::Waker::noop());
    assert_matches!(Pin::new(&mut client).poll_write(cx, &bytes), Poll::Ready(Ok(count)) if count == bytes.len());
    assert!(
        Pin::new(&mut client).poll_write(cx, &bytes).is_pending()
            && Pin::new(&mut client).poll_flush(cx).is_pending()
    );
}

#[tokio::test]
async fn a_response_that_is_no_mqtt_upgrade_is_refused_with_a_reason() {
    for (status, accept, protocol, expected) in [
        ("404 Not Found", None, "mqtt", "404"),
        (SWITCHING, Some("other"), "mqtt", "Sec-WebSocket-Accept"),
        (SWITCHING, None, "chat", "subprotocol"),
    ] {
        let error = handshake(status, accept, protocol)
            .await
            .0
            .err()
            .unwrap()
            .to_string();
        assert!(error.contains(expected), "{error}");
    }
}
