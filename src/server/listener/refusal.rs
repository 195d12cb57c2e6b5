//! Answers the connections that a listener refuses, for its connect rate or for lack of memory. A
//! client of MQTT 5 gets a CONNACK, unless too many others are being refused.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::{Buf, BytesMut};
use tokio::sync::Semaphore;
use troupemq_core::token_bucket::TokenBucket;

use super::backlog::DELAY_MAX;
use crate::actor::Transport;
use crate::actor::findings::RefusalCause;
use crate::cluster::linger;
use crate::mqtt::codec;
use crate::mqtt::packet::{Connack, ConnackProperties, Connect};
use crate::mqtt::{Packet, ProtocolVersion, ReasonCode};

/// Maximum number of open refused connections per listener. Further connections are just closed.
const REFUSALS_MAX: usize = 10_000;
/// This many of them are answered at a time. The others wait unread, for at most `DELAY_MAX`.
const ANSWERS_MAX: usize = 512;
/// A CONNACK over TLS costs a handshake, and a connect rate is often set to limit those. After a
/// burst of `REFUSALS_MAX`, a listener sends only this many.
const TLS_REFUSALS_PER_SECOND: f64 = 50.0;
/// How long to wait for a refused client's handshakes and CONNECT. After the CONNACK, input is
/// drained within the limits of `linger`, so that the client gets the CONNACK and no reset.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How much of a refused CONNECT is read. A longer one gets no Reason String.
pub(super) const CONNECT_BYTES_MAX: usize = 16 * 1024;
const READ_BYTES: usize = 512;

/// Why a listener refuses a connection.
#[derive(Clone, Copy)]
pub(super) struct Reason {
    pub(super) cause: RefusalCause,
    code: ReasonCode,
    pub(super) text: &'static str,
    /// The most connections that may be open for an answer.
    open_max: usize,
}

pub(super) const RATE_EXCEEDED: Reason = Reason {
    cause: RefusalCause::ConnectRate,
    code: ReasonCode::ConnectionRateExceeded,
    // `troupemq bench` recognises this refusal by the words "connect rate".
    text: "the listener's connect rate is exceeded, try again in a few seconds",
    open_max: REFUSALS_MAX,
};
pub(super) const MEMORY_FULL: Reason = Reason {
    cause: RefusalCause::MemoryFull,
    code: ReasonCode::QuotaExceeded,
    text: "the node's memory is full, connect to another node or try again later",
    open_max: 64,
};

/// Limits the answers to the refused connections of one listener.
#[derive(Debug)]
pub(super) struct Refusals {
    started: Instant,
    open: Arc<AtomicUsize>,
    answers: Arc<Semaphore>,
    /// `None` without TLS.
    rate: Option<TokenBucket>,
}

/// A permit to send a CONNACK to a refused connection.
pub(super) struct RefusalPermit {
    answers: Arc<Semaphore>,
    reason: Reason,
    _permit: Permit,
}

impl Refusals {
    pub(super) fn new(is_tls: bool) -> Self {
        Self {
            started: Instant::now(),
            open: Arc::default(),
            answers: Arc::new(Semaphore::new(ANSWERS_MAX)),
            rate: is_tls.then(|| TokenBucket::new(TLS_REFUSALS_PER_SECOND, REFUSALS_MAX as f64)),
        }
    }

    /// `None` if the connection must be closed without an answer.
    pub(super) fn begin(&self, reason: Reason) -> Option<RefusalPermit> {
        self.begin_at(self.started.elapsed(), reason)
    }

    fn begin_at(&self, now: Duration, reason: Reason) -> Option<RefusalPermit> {
        let permit = Permit::take(&self.open, reason.open_max)?;
        if let Some(rate) = &self.rate {
            rate.reserve(now, Duration::ZERO)?;
        }
        Some(RefusalPermit {
            answers: Arc::clone(&self.answers),
            reason,
            _permit: permit,
        })
    }
}

impl RefusalPermit {
    /// Answers an MQTT 5 CONNECT with the cause. MQTT 3 has no such codes. `open` performs the
    /// handshakes.
    pub(super) async fn send(self, open: impl Future<Output = Option<Box<dyn Transport>>>) {
        let Ok(Ok(_turn)) = actix_rt::time::timeout(DELAY_MAX, self.answers.acquire()).await else {
            return;
        };
        let answered = async {
            let mut transport = open.await?;
            let is_sent = answer(&mut *transport, self.reason).await.ok()?;
            is_sent.then_some(transport)
        };
        if let Ok(Some(mut transport)) = actix_rt::time::timeout(REFUSAL_TIMEOUT, answered).await {
            _ = actix_rt::time::timeout(linger::TIME_MAX, close(&mut *transport)).await;
        }
    }
}

async fn close(transport: &mut dyn Transport) -> io::Result<()> {
    poll_fn(|cx| transport.poll_shutdown(cx)).await?;
    let mut discarded = 0;
    while discarded < linger::BYTES_MAX {
        match poll_fn(|cx| transport.poll_read(cx, &mut [0; READ_BYTES])).await? {
            0 => break,
            count => discarded += count as u64,
        }
    }
    Ok(())
}

/// Returns whether a CONNACK was sent.
async fn answer(
    transport: &mut dyn Transport,
    Reason { code, text, .. }: Reason,
) -> io::Result<bool> {
    let mut bytes = BytesMut::new();
    let connect = read_connect(transport, &mut bytes).await;
    if codec::connect_version(&bytes) != Some(ProtocolVersion::V5) {
        return Ok(false);
    }
    let mut out = encode_refusal(code, Some(text));
    // [MQTT-3.2.2-19]
    if connect.is_none_or(|connect| {
        connect
            .properties
            .maximum_packet_size
            .is_some_and(|max| out.len() > max as usize)
    }) {
        out = encode_refusal(code, None);
    }
    while !out.is_empty() {
        match poll_fn(|cx| transport.poll_write(cx, &out)).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            count => out.advance(count),
        }
    }
    poll_fn(|cx| transport.poll_flush(cx)).await?;
    Ok(true)
}

/// Reads the first packet into `bytes`. Returns `None` unless it is a valid CONNECT within the size
/// limit.
async fn read_connect(transport: &mut dyn Transport, bytes: &mut BytesMut) -> Option<Box<Connect>> {
    let mut buffer = [0; READ_BYTES];
    while bytes.len() < CONNECT_BYTES_MAX {
        let read = poll_fn(|cx| transport.poll_read(cx, &mut buffer)).await;
        let count = read.ok().filter(|count| *count > 0)?;
        bytes.extend_from_slice(buffer.get(..count)?);
        if let Some(frame) = codec::frame(bytes, usize::MAX).ok()?
            && let Some(packet) = bytes.get(..frame.total_len())
        {
            let Ok(Packet::Connect(connect)) = codec::decode(frame, packet.to_vec().into(), None)
            else {
                return None;
            };
            return Some(connect);
        }
    }
    None
}

fn encode_refusal(reason_code: ReasonCode, reason: Option<&str>) -> BytesMut {
    let properties = ConnackProperties {
        reason_string: reason.map(Into::into),
        ..ConnackProperties::default()
    };
    let connack = Connack {
        session_present: false,
        reason_code,
        properties,
    };
    let mut out = BytesMut::new();
    codec::encode(
        &Packet::Connack(Box::new(connack)),
        ProtocolVersion::V5,
        &mut out,
    );
    out
}

/// One of a limited number of permits, released on drop.
struct Permit(Arc<AtomicUsize>);

impl Permit {
    fn take(taken: &Arc<AtomicUsize>, max: usize) -> Option<Self> {
        let permit = Self(Arc::clone(taken));
        (taken.fetch_add(1, Ordering::Relaxed) < max).then_some(permit)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;
    use crate::listener::stream::{PrefixedStream, Socket, StreamTransport};

    #[test]
    fn only_refusals_over_tls_have_a_rate() {
        for (is_tls, expected) in [(true, [REFUSALS_MAX, 50]), (false, [20_000, 20_000])] {
            let refusals = Refusals::new(is_tls);
            let answered = |now| {
                (0..20_000)
                    .filter_map(|_| refusals.begin_at(now, RATE_EXCEEDED))
                    .count()
            };
            assert_eq!([0, 1].map(Duration::from_secs).map(answered), expected);
        }
    }

    #[test]
    fn places_are_limited() {
        let taken = Arc::default();
        let permits: Vec<_> = (0..5).map(|_| Permit::take(&taken, 3)).collect();
        assert_eq!(permits.iter().filter(|permit| permit.is_some()).count(), 3);
        drop(permits);
        assert!(Permit::take(&taken, 3).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_handshake_releases_its_refusal_permit() {
        let refusals = Refusals::new(true);
        let refusal = refusals.begin_at(Duration::ZERO, RATE_EXCEEDED).unwrap();
        let stalled = refusal.send(std::future::pending());
        tokio::time::timeout(2 * REFUSAL_TIMEOUT, stalled)
            .await
            .unwrap();
        assert_eq!(refusals.open.load(Ordering::Relaxed), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn the_refusals_of_a_storm_take_turns() {
        let refusals = Refusals::new(true);
        let began = tokio::time::Instant::now();
        let opened = &AtomicUsize::new(0);
        let storm = (0..4 * ANSWERS_MAX).map(|_| {
            refusals
                .begin_at(Duration::ZERO, RATE_EXCEEDED)
                .unwrap()
                .send(async move {
                    opened.fetch_add(1, Ordering::Relaxed);
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    None
                })
        });
        futures_util::future::join_all(storm).await;
        assert_eq!(opened.load(Ordering::Relaxed), 4 * ANSWERS_MAX);
        assert_eq!(began.elapsed().as_secs(), 4);
    }

    const WITH_REASON: &[u8] = b"\x20\x49\0\x9F\x46\x1F\0\x43the listener's connect rate is exceeded, try again in a few seconds";
    const WITHOUT_REASON: &[u8] = &[0x20, 3, 0, 0x9F, 0];

    /// The bytes that the client sends, and those that it gets.
    const PREFIXES: &[(&[u8], &[u8])] = &[
        // With a Maximum Packet Size of 75 and of 74.
        (
            &[
                0x10, 0x12, 0, 4, b'M', b'Q', b'T', b'T', 5, 2, 0, 0, 5, 0x27, 0, 0, 0, 75, 0, 0,
            ],
            WITH_REASON,
        ),
        (
            &[
                0x10, 0x12, 0, 4, b'M', b'Q', b'T', b'T', 5, 2, 0, 0, 5, 0x27, 0, 0, 0, 74, 0, 0,
            ],
            WITHOUT_REASON,
        ),
        (
            &[
                0x10, 0x0F, 0, 4, b'M', b'Q', b'T', b'T', 5, 2, 0, 0, 0, 0, 2, b'm', b'5',
            ],
            WITH_REASON,
        ),
        (
            &[
                0x10, 0x80, 0x80, 0x80, 0x01, 0, 4, b'M', b'Q', b'T', b'T', 5,
            ],
            WITHOUT_REASON,
        ),
        (
            &[
                0x10, 0x0E, 0, 4, b'M', b'Q', b'T', b'T', 4, 2, 0, 0, 0, 2, b'm', b'3',
            ],
            &[],
        ),
        (b"GET /mqtt HTTP/1.1\r\n\r\n", &[]),
        (&[0x16, 0x03, 0x01], &[]),
        (&[], &[]),
    ];

    #[actix_rt::test]
    async fn an_mqtt_5_client_gets_connection_rate_exceeded() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (prefix, expected) in PREFIXES {
            let mut client = TcpStream::connect(listener.local_addr().unwrap())
                .await
                .unwrap();
            let (server, _) = listener.accept().await.unwrap();
            let socket = Socket::Plain(PrefixedStream::new(bytes::Bytes::new(), server));
            let server: Box<dyn Transport> = Box::new(StreamTransport::new(socket));
            let taken = Arc::default();
            let refusal = RefusalPermit {
                reason: RATE_EXCEEDED,
                answers: Arc::new(Semaphore::new(1)),
                _permit: Permit::take(&taken, 1).unwrap(),
            };
            let talk = async {
                client.write_all(prefix).await.unwrap();
                client.shutdown().await.unwrap();
                let mut answer = Vec::new();
                _ = client.read_to_end(&mut answer).await;
                answer
            };
            let (answer, ()) = tokio::join!(talk, refusal.send(async { Some(server) }));
            assert_eq!(answer, *expected, "{prefix:?}");
            assert_eq!(taken.load(Ordering::Relaxed), 0);
        }
    }
}
