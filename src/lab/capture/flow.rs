//! One TCP connection of a capture: from the segments of both directions to ordered events.

use std::net::SocketAddr;

use super::content::{Content, Decoded};
use super::link::{ACK, FIN, RST, SYN, Segment};
use super::tcp::{Chunk, Reassembler, Stamp};
use super::tls::KeyLog;
use crate::diagnosis::{Connection, DUPLICATE_WINDOW, Header, TimelineLimit};
use crate::event::{Direction, Event, Kind, Micros, Transport};
use crate::wire::Decoder;

/// Events wait while the roles are unknown or a hole may still be filled, but not more than these.
const HELD_EVENTS_MAX: usize = 512;
/// Enough for the packets of one segment, so that the next one needs no allocation.
const HELD_CAPACITY_KEPT: usize = 64;
const QUIET_RELEASES_MAX: u8 = 32;
/// The lowest ephemeral port on Linux. Other systems start higher.
const EPHEMERAL_PORT_MIN: u16 = 32_768;
/// The ALPN list of a browser or HTTP library. An MQTT client never offers HTTP/2.
const ALPN_HTTP2: &[u8] = b"\x02h2\x08http/1.1";

/// Receives each event once its direction is known.
pub(super) type Observe<'a> = &'a mut dyn FnMut(&Connection, &Event);

#[derive(Debug)]
struct Half {
    tcp: Reassembler,
    decoder: Decoder,
    last_new_us: Micros,
}

/// Index 0 is the sender of the first captured segment, and index 1 its peer.
#[derive(Debug)]
pub(super) struct Flow {
    pub(super) connection: Connection,
    pub(super) last_us: Micros,
    ends: [SocketAddr; 2],
    halves: [Option<Half>; 2],
    /// The end that listens on a port known for MQTT.
    known_broker: Option<usize>,
    fin: [bool; 2],
    reset: bool,
    /// The calls of `release`. A quiet connection keeps no buffer between them.
    releases: u8,
    decoded: Decoded,
}

impl Flow {
    pub(super) fn new(
        number: u64,
        first: &Segment<'_>,
        time_us: Micros,
        known_broker: Option<usize>,
        timeline_limit: TimelineLimit,
        keys: KeyLog,
    ) -> Self {
        Self {
            connection: Connection::new(number, time_us, timeline_limit),
            last_us: time_us,
            ends: [first.source, first.destination],
            halves: [None, None],
            known_broker,
            fin: [false; 2],
            reset: false,
            releases: 0,
            decoded: Decoded {
                on_mqtt_port: known_broker.is_some(),
                keys,
                ..Decoded::default()
            },
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.reset || self.fin == [true; 2]
    }

    pub(super) fn is_half_closed(&self) -> bool {
        self.fin.contains(&true)
    }

    pub(super) fn is_reportable(&self) -> bool {
        // A short snapshot length or a late start can hide all content. The port then is the only
        // evidence.
        let undecided = self.decoded.content == Content::Undecided;
        let saw_activity = self.decoded.saw_payload || !self.decoded.saw_syn;
        self.decoded.content == Content::Reportable
            || undecided && saw_activity && self.known_broker.is_some()
    }

    /// The client's and the broker's address, once the roles are known.
    pub(super) fn roles(&self) -> Option<(SocketAddr, SocketAddr)> {
        self.decoded
            .client
            .map(|client| (self.ends[client], self.ends[1 - client]))
    }

    /// Whether `syn` opens a new connection between the same two ports.
    pub(super) fn is_replaced_by(&self, syn: &Segment<'_>, time_us: Micros) -> bool {
        let opens = !syn.has(ACK);
        // A copy from a second interface can come later in the file, but has the time of its
        // original.
        let follows_close = self.is_closed() && self.decoded.saw_payload && time_us >= self.last_us;
        match &self.halves[self.side(syn)] {
            // Small TCP stacks start each connection at the same sequence number.
            Some(half) => half.tcp.first_seq() != syn.seq.wrapping_add(1) || opens && follows_close,
            None => opens,
        }
    }

    pub(super) fn push(&mut self, segment: &Segment<'_>, stamp: Stamp, observe: Observe<'_>) {
        let side = self.side(segment);
        self.last_us = self.last_us.max(stamp.time_us);
        // A firewall can answer a SYN for the broker, and can close in the name of either end.
        self.decoded
            .path
            .see(side, (!segment.has(SYN | FIN | RST)).then_some(segment.ttl));
        if segment.has(FIN | RST) {
            self.decoded
                .path
                .check_close(side, segment.ttl, segment.has(RST) && !segment.has(ACK));
            self.decoded.path.close(side, stamp.time_us);
        }
        if self.decoded.content != Content::Other {
            self.decode(side, segment, stamp);
            self.decoded
                .path
                .follow(side, header(segment), stamp.time_us);
        }
        for (flag, seen, kind) in [
            (FIN, &mut self.fin[side], Kind::Fin),
            (RST, &mut self.reset, Kind::Reset),
        ] {
            if segment.has(flag) && !std::mem::replace(seen, true) {
                self.decoded.held.push((side, stamp, kind));
            }
        }
        let settled = self.decoded.client.is_some()
            && self.decoded.content == Content::Reportable
            && !self.halves.iter().flatten().any(|half| half.tcp.has_hole());
        if settled || self.decoded.held.len() > HELD_EVENTS_MAX {
            self.release(observe);
        }
    }

    /// Decodes the segments that still wait behind holes.
    pub(super) fn finish(&mut self, observe: Observe<'_>) {
        for (side, half) in self.halves.iter_mut().enumerate() {
            if let Some(Half { tcp, decoder, .. }) = half {
                tcp.flush(&mut |chunk| self.decoded.decode(side, decoder, &chunk));
            }
        }
        self.release(observe);
        if let Some(failure) = self.decoded.tls_failure {
            self.connection.set_decryption(Err(failure.to_string()));
        } else if let Some(session) = &self.decoded.tls {
            self.connection.set_decryption(
                session
                    .has_decrypted
                    .then_some(())
                    .ok_or_else(|| "the TLS handshake did not finish".to_owned()),
            );
        }
        if let Some(client) = self.decoded.client {
            self.connection
                .set_path(std::mem::take(&mut self.decoded.path), client);
        }
    }

    fn side(&self, segment: &Segment<'_>) -> usize {
        usize::from(segment.source != self.ends[0])
    }

    fn decode(&mut self, side: usize, segment: &Segment<'_>, stamp: Stamp) {
        let seq = segment.seq.wrapping_add(segment.has(SYN).into());
        if segment.has(SYN) {
            let client = if segment.has(ACK) { 1 - side } else { side };
            self.decoded.client.get_or_insert(client);
            if !std::mem::replace(&mut self.decoded.saw_syn, true) {
                self.decoded.held.push((side, stamp, Kind::Syn));
            }
        }
        if segment.has(SYN) || segment.len() > 0 {
            self.start(side, seq, segment.has(SYN));
        }
        if segment.has(SYN) && segment.has(ACK) {
            self.start(1 - side, segment.ack, true);
        }
        for (side, half) in self.halves.iter_mut().enumerate() {
            if let Some(Half { tcp, decoder, .. }) = half {
                tcp.expire(stamp.time_us, &mut |chunk| {
                    self.decoded.decode(side, decoder, &chunk)
                });
            }
        }
        if segment.has(ACK)
            && let Some(peer) = &mut self.halves[1 - side]
        {
            self.decoded.path.acknowledge(
                1 - side,
                peer.tcp.acknowledge(segment.ack, stamp),
                stamp.time_us,
            );
        }
        // The payload of a reset is a diagnostic text, not a part of the stream.
        if (segment.len() > 0 || segment.has(FIN)) && !segment.has(RST) {
            self.payload(side, seq, segment, stamp);
        }
    }

    fn start(&mut self, side: usize, seq: u32, from_start: bool) {
        let expects_mqtt = self.known_broker.is_some();
        self.halves[side].get_or_insert_with(|| {
            let mut decoder = Decoder::for_capture(from_start);
            if expects_mqtt {
                decoder.expect_mqtt();
            }
            Half {
                tcp: Reassembler::new(seq),
                decoder,
                last_new_us: 0,
            }
        });
    }

    fn payload(&mut self, side: usize, seq: u32, segment: &Segment<'_>, stamp: Stamp) {
        let Some(Half {
            tcp,
            decoder,
            last_new_us,
        }) = &mut self.halves[side]
        else {
            return;
        };
        let decoded = &mut self.decoded;
        let is_first = segment.len() > 0 && !std::mem::replace(&mut decoded.saw_payload, true);
        let chunk = Chunk {
            stamp,
            bytes: segment.payload,
            missing: segment.missing,
        };
        if tcp.push(seq, chunk, &mut |chunk| {
            decoded.decode(side, decoder, &chunk)
        }) {
            *last_new_us = stamp.time_us;
        } else if segment.len() > 1 && stamp.time_us - *last_new_us > DUPLICATE_WINDOW {
            // A repeat of one byte is a TCP keepalive probe.
            decoded.held.push((
                side,
                stamp,
                Kind::Retransmission {
                    bytes: segment.len() as u64,
                },
            ));
            decoded.path.retransmit(side, stamp.time_us);
        }
        if let Some(masked) = decoder.masked() {
            decoded
                .client
                .get_or_insert(if masked { side } else { 1 - side });
        }
        if is_first
            && decoded.transport == Some(Transport::Tls)
            && self.known_broker.is_none()
            && segment
                .payload
                .windows(ALPN_HTTP2.len())
                .any(|window| window == ALPN_HTTP2)
        {
            decoded.content = Content::Other;
        }
    }

    /// Passes the held events to the connection, in the order of their times.
    fn release(&mut self, observe: Observe<'_>) {
        if !self.is_reportable() {
            self.decoded.held.clear();
            return;
        }
        let client = self.decoded.client.unwrap_or_else(|| self.guess_client());
        self.decoded.client = Some(client);
        if !self.connection.has_addresses() {
            self.connection.set_addresses(
                self.ends[client].to_string(),
                self.ends[1 - client].to_string(),
            );
        }
        self.decoded.held.sort_by_key(|(_, stamp, _)| stamp.time_us);
        for (side, stamp, kind) in self.decoded.held.drain(..) {
            let direction =
                (!matches!(kind, Kind::Transport { .. })).then(|| direction(side, client));
            let event = Event {
                time_us: stamp.time_us,
                frame: Some(stamp.frame),
                leg: None,
                direction,
                kind,
            };
            observe(&self.connection, &event);
            self.connection.push(event);
        }
        self.releases = self.releases.saturating_add(1);
        let is_quiet = self.releases <= QUIET_RELEASES_MAX;
        self.decoded
            .held
            .shrink_to(if is_quiet { 0 } else { HELD_CAPACITY_KEPT });
    }

    /// Picks the client by port, for a capture that shows neither the handshake nor a one-sided
    /// packet.
    fn guess_client(&mut self) -> usize {
        self.known_broker
            .map(|broker| 1 - broker)
            .unwrap_or_else(|| {
                let [first, second] = self.ends.map(|end| end.port());
                if (first >= EPHEMERAL_PORT_MIN) == (second >= EPHEMERAL_PORT_MIN) {
                    self.connection.doubt_roles();
                }
                usize::from(second > first)
            })
    }
}

fn header(segment: &Segment<'_>) -> Header {
    // The payload of a reset takes no sequence numbers. SYN and FIN take one.
    let len = if segment.has(RST) {
        0
    } else {
        segment.len() + usize::from(segment.has(SYN | FIN))
    };
    Header {
        seq: segment.seq,
        end: segment.seq.wrapping_add(u32::try_from(len).unwrap_or(0)),
        ack: segment.has(ACK).then_some(segment.ack),
        closes: segment.has(FIN | RST),
    }
}

fn direction(side: usize, client: usize) -> Direction {
    if side == client {
        Direction::Up
    } else {
        Direction::Down
    }
}
