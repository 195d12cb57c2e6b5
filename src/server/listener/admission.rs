//! Connect overload protection with a configured rate. Without one, see `pacer`.
//!
//! A connection beyond the listener's rate waits without being read. If the wait would be too long,
//! it is refused at once. It gets a CONNACK unless too many others are being refused.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::{Buf, BytesMut};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use troupemq_core::token_bucket::TokenBucket;

use crate::actor::Transport;
use crate::config::settings::ConnectOverload;
use crate::mqtt::codec;
use crate::mqtt::packet::{Connack, ConnackProperties, Connect};
use crate::mqtt::{Packet, ProtocolVersion, ReasonCode};
use crate::telemetry::RateLimited;
use crate::telemetry::native_metrics::NativeMetrics;

/// The longest time that a connection is delayed.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// Maximum number of delayed connections per listener. Each holds a socket and less than 1 KB.
const DELAYED_MAX: usize = 10_000;
/// Maximum number of open refused connections per listener. Further connections are just closed.
const REFUSALS_MAX: usize = 10_000;
/// This many of them are answered at a time. The others wait unread, for at most `DELAY_MAX`.
const ANSWERS_MAX: usize = 512;
/// A CONNACK over TLS costs a handshake, and a connect rate is often set to limit those. After a
/// burst of `REFUSALS_MAX`, a listener sends only this many.
const TLS_REFUSALS_PER_SECOND: f64 = 50.0;
/// How long to wait for a refused client's handshakes and CONNECT. After the CONNACK, input is
/// drained within the `LINGER` limits, so that the client gets the CONNACK and not a reset.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);
const LINGER: Duration = Duration::from_millis(300);
const LINGER_BYTES_MAX: usize = 64 * 1024;
/// How much of a refused CONNECT is read. A longer one gets no Reason String.
const CONNECT_BYTES_MAX: usize = 16 * 1024;
const READ_BYTES: usize = 512;
/// `troupemq bench` recognises this refusal by the words "connect rate".
const REASON: &str = "the listener's connect rate is exceeded, try again in a few seconds";

/// Like `REFUSALS_MAX`, for a node that has no memory for connections.
const MEMORY_REFUSALS_MAX: usize = 64;

/// The code and the Reason String of a CONNACK.
type Cause = (ReasonCode, &'static str);
const RATE_EXCEEDED: Cause = (ReasonCode::ConnectionRateExceeded, REASON);
const MEMORY_FULL: Cause = (
    ReasonCode::QuotaExceeded,
    "the node's memory is full, connect to another node or try again later",
);

static NO_MEMORY: RateLimited = RateLimited::new(Duration::from_secs(10));
static OVER_RATE: RateLimited = RateLimited::new(Duration::from_secs(10));

/// Limits the rate of new connections on one listener.
#[derive(Debug)]
pub(super) struct ConnectLimiter {
    listener: String,
    /// Shared by the accept loops on all arbiters. `None` if no rate is configured.
    rate: Option<TokenBucket>,
    started: Instant,
    delayed: Arc<AtomicUsize>,
    refusals: Arc<AtomicUsize>,
    answers: Arc<Semaphore>,
    /// `None` without TLS.
    refusal_rate: Option<TokenBucket>,
}

/// The decision on a new connection.
pub(super) enum Admitted {
    Now,
    Later(Delayed),
    /// Refused. Holds a `Refusal` if there is capacity to send a CONNACK.
    Never(Option<Refusal>),
}

/// A delayed connection.
pub(super) struct Delayed {
    wait: Duration,
    _permit: Permit,
}

/// A permit to send a CONNACK to a refused connection.
pub(super) struct Refusal {
    answers: Arc<Semaphore>,
    cause: Cause,
    _permit: Permit,
}

impl ConnectLimiter {
    pub(super) fn new(listener: String, limit: Option<ConnectOverload>, is_tls: bool) -> Self {
        let delayed = Arc::default();
        let refusals = Arc::default();
        let rate = limit
            .filter(|limit| limit.rate.is_finite())
            .map(|limit| TokenBucket::new(limit.rate, limit.burst));
        Self {
            listener,
            rate,
            started: Instant::now(),
            delayed,
            refusals,
            answers: Arc::new(Semaphore::new(ANSWERS_MAX)),
            refusal_rate: is_tls
                .then(|| TokenBucket::new(TLS_REFUSALS_PER_SECOND, REFUSALS_MAX as f64)),
        }
    }

    /// Decides on a connection that was just accepted.
    pub(super) fn admit(&self, metrics: &NativeMetrics) -> Admitted {
        self.admit_at(self.started.elapsed(), metrics)
    }

    fn admit_at(&self, now: Duration, metrics: &NativeMetrics) -> Admitted {
        let Some(rate) = &self.rate else {
            return Admitted::Now;
        };
        let permit = Permit::take(&self.delayed, DELAYED_MAX);
        let wait_max = if permit.is_some() {
            DELAY_MAX
        } else {
            Duration::ZERO
        };
        match (rate.reserve(now, wait_max), permit) {
            (Some(Duration::ZERO), _) => Admitted::Now,
            (Some(wait), Some(permit)) => {
                metrics.connects_held_total.inc();
                let listener = &self.listener;
                crate::warn_limited!(
                    OVER_RATE,
                    listener,
                    "delaying connections above connect-overload-protection/connect-rate"
                );
                Admitted::Later(Delayed {
                    wait,
                    _permit: permit,
                })
            }
            _ => {
                metrics.connects_refused_total.inc();
                let listener = &self.listener;
                crate::warn_limited!(
                    OVER_RATE,
                    listener,
                    "closing connections above connect-overload-protection/connect-rate"
                );
                Admitted::Never(self.refusal(now, RATE_EXCEEDED, REFUSALS_MAX))
            }
        }
    }

    /// Refuses a connection that the node has no memory for.
    pub(super) fn refuse_for_memory(&self) -> Admitted {
        let listener = &self.listener;
        crate::warn_limited!(
            NO_MEMORY,
            listener,
            "refusing new connections: the memory is full; add nodes, or give them more memory"
        );
        Admitted::Never(self.refusal(self.started.elapsed(), MEMORY_FULL, MEMORY_REFUSALS_MAX))
    }

    fn refusal(&self, now: Duration, cause: Cause, open_max: usize) -> Option<Refusal> {
        let permit = Permit::take(&self.refusals, open_max)?;
        if let Some(rate) = &self.refusal_rate {
            rate.reserve(now, Duration::ZERO)?;
        }
        Some(Refusal {
            answers: Arc::clone(&self.answers),
            cause,
            _permit: permit,
        })
    }
}

impl Delayed {
    /// Waits out the delay. Returns false if the listener stops first.
    pub(super) async fn wait(self, stop: &CancellationToken) -> bool {
        tokio::select! {
            () = actix_rt::time::sleep(self.wait) => true,
            () = stop.cancelled() => false,
        }
    }
}

impl Refusal {
    /// Answers an MQTT 5 CONNECT with the cause. MQTT 3 has no such codes. `open` performs the
    /// handshakes.
    pub(super) async fn send(self, open: impl Future<Output = Option<Box<dyn Transport>>>) {
        let Ok(Ok(_turn)) = actix_rt::time::timeout(DELAY_MAX, self.answers.acquire()).await else {
            return;
        };
        let answered = async {
            let mut transport = open.await?;
            let is_sent = answer(&mut *transport, self.cause).await.ok()?;
            is_sent.then_some(transport)
        };
        if let Ok(Some(mut transport)) = actix_rt::time::timeout(REFUSAL_TIMEOUT, answered).await {
            _ = actix_rt::time::timeout(LINGER, linger(&mut *transport)).await;
        }
    }
}

async fn linger(transport: &mut dyn Transport) -> io::Result<()> {
    poll_fn(|cx| transport.poll_shutdown(cx)).await?;
    let mut discarded = 0;
    while discarded < LINGER_BYTES_MAX {
        match poll_fn(|cx| transport.poll_read(cx, &mut [0; READ_BYTES])).await? {
            0 => break,
            count => discarded += count,
        }
    }
    Ok(())
}

/// Returns whether a CONNACK was sent.
async fn answer(transport: &mut dyn Transport, (code, reason): Cause) -> io::Result<bool> {
    let mut bytes = BytesMut::new();
    let connect = read_connect(transport, &mut bytes).await;
    if codec::connect_version(&bytes) != Some(ProtocolVersion::V5) {
        return Ok(false);
    }
    let mut out = encode_refusal(code, Some(reason));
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
    use crate::telemetry::Metrics;

    #[test]
    fn connections_beyond_the_rate_wait_or_are_refused_and_slots_are_released() {
        let metrics = Metrics::new().unwrap();
        let admission = ConnectLimiter::new(
            "l".to_owned(),
            Some(ConnectOverload {
                rate: 1.0,
                burst: 3.0,
            }),
            false,
        );
        let mut outcomes: Vec<_> = (0..12)
            .map(|_| admission.admit_at(Duration::ZERO, &metrics.own))
            .collect();
        let of = |outcomes: &[Admitted], kind: fn(&Admitted) -> bool| {
            outcomes.iter().filter(|o| kind(o)).count()
        };
        assert_eq!(of(&outcomes, |o| matches!(o, Admitted::Now)), 3);
        assert_eq!(of(&outcomes, |o| matches!(o, Admitted::Later(_))), 5);
        assert_eq!(of(&outcomes, |o| matches!(o, Admitted::Never(Some(_)))), 4);
        assert_eq!(
            (
                metrics.own.connects_held_total.get(),
                metrics.own.connects_refused_total.get()
            ),
            (5, 4)
        );
        assert_eq!(
            (
                admission.delayed.load(Ordering::Relaxed),
                admission.refusals.load(Ordering::Relaxed)
            ),
            (5, 4)
        );
        outcomes.clear();
        assert_eq!(
            (
                admission.delayed.load(Ordering::Relaxed),
                admission.refusals.load(Ordering::Relaxed)
            ),
            (0, 0)
        );
    }

    #[test]
    fn without_a_limit_every_connection_is_admitted() {
        let metrics = Metrics::new().unwrap();
        for limit in [None, Some(ConnectOverload::SPARE_CPU)] {
            let admission = ConnectLimiter::new("l".to_owned(), limit, false);
            assert!((0..10_000).all(|_| matches!(admission.admit(&metrics.own), Admitted::Now)));
        }
    }

    #[test]
    fn setting_only_the_rate_of_the_default_keeps_the_released_burst() {
        let metrics = Metrics::new().unwrap();
        let limit = ConnectOverload {
            rate: 100.0,
            ..ConnectOverload::SPARE_CPU
        };
        let admission = ConnectLimiter::new("l".to_owned(), Some(limit), false);
        let admit = || admission.admit_at(Duration::ZERO, &metrics.own);
        let admitted = (0..2_000).filter(|_| matches!(admit(), Admitted::Now));
        assert_eq!(admitted.count(), 1_000);
    }

    #[test]
    fn only_refusals_over_tls_have_a_rate() {
        for (is_tls, expected) in [(true, [REFUSALS_MAX, 50]), (false, [20_000, 20_000])] {
            let admission = ConnectLimiter::new("l".to_owned(), None, is_tls);
            let answered = |now| {
                (0..20_000)
                    .filter_map(|_| admission.refusal(now, RATE_EXCEEDED, REFUSALS_MAX))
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
        let admission = ConnectLimiter::new("l".to_owned(), None, true);
        let refusal = admission
            .refusal(Duration::ZERO, RATE_EXCEEDED, REFUSALS_MAX)
            .unwrap();
        let stalled = refusal.send(std::future::pending());
        tokio::time::timeout(2 * REFUSAL_TIMEOUT, stalled)
            .await
            .unwrap();
        assert_eq!(admission.refusals.load(Ordering::Relaxed), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn the_refusals_of_a_storm_take_turns() {
        let admission = ConnectLimiter::new("l".to_owned(), None, true);
        let began = tokio::time::Instant::now();
        let opened = &AtomicUsize::new(0);
        let storm = (0..4 * ANSWERS_MAX).map(|_| {
            admission
                .refusal(Duration::ZERO, RATE_EXCEEDED, REFUSALS_MAX)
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
            let refusal = Refusal {
                cause: RATE_EXCEEDED,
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
