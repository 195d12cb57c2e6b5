//! One TCP connection of a capture: which end is the client, and whether it carries MQTT.

use std::net::SocketAddr;

use super::link::{ACK, FIN, RST, SYN, Segment};
use super::tcp::{Chunk, Reassembler, Stamp};
use crate::diagnosis::{Connection, Limits};
use crate::event::{Direction, Event, Kind, Micros, Transport};
use crate::wire::{Decoder, PacketType, Piece};

/// Events wait while the roles are unknown or a hole may still be filled, but not more than these.
const HELD_EVENTS_MAX: usize = 512;
/// A repeat within this time is the same frame, captured on a second interface.
const DUPLICATE_WINDOW: Micros = 2_000;
/// The lowest ephemeral port on Linux. Other systems start higher.
const EPHEMERAL_PORT_MIN: u16 = 32_768;
/// The ALPN list of a browser or HTTP library. An MQTT client never offers HTTP/2.
const ALPN_HTTP2: &[u8] = b"\x02h2\x08http/1.1";

/// Receives each event once its direction is known.
pub(super) type Observe<'a> = &'a mut dyn FnMut(&Connection, &Event);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    Undecided,
    /// MQTT, or TLS that may carry it.
    Reportable,
    Other,
}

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
    facts: Facts,
}

/// What decoding has found out so far.
#[derive(Debug)]
struct Facts {
    client: Option<usize>,
    content: Content,
    on_mqtt_port: bool,
    saw_syn: bool,
    /// The capture lacks bytes of the stream.
    saw_gap: bool,
    /// A decoder lost the packet boundary, so its next packet has passed the strict checks of recovery.
    saw_missing: bool,
    saw_payload: bool,
    level: Option<u8>,
    transport: Option<Transport>,
    held: Vec<(usize, Stamp, Kind)>,
}

impl Flow {
    pub(super) fn new(number: u64, first: &Segment<'_>, time_us: Micros, known_broker: Option<usize>, limits: Limits) -> Self {
        let facts = Facts {
            client: None,
            content: Content::Undecided,
            on_mqtt_port: known_broker.is_some(),
            saw_syn: false,
            saw_gap: false,
            saw_missing: false,
            saw_payload: false,
            level: None,
            transport: None,
            held: Vec::new(),
        };
        Self {
            connection: Connection::new(number, time_us, limits),
            last_us: time_us,
            ends: [first.source, first.destination],
            halves: [None, None],
            known_broker,
            fin: [false; 2],
            reset: false,
            facts,
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.reset || self.fin == [true; 2]
    }

    pub(super) fn is_half_closed(&self) -> bool {
        self.fin.contains(&true)
    }

    pub(super) fn is_reportable(&self) -> bool {
        // A short snapshot length can hide all content. The port then is the only evidence.
        let undecided = self.facts.content == Content::Undecided;
        self.facts.content == Content::Reportable || undecided && self.facts.saw_payload && self.known_broker.is_some()
    }

    /// The client's and the broker's address, once the roles are known.
    pub(super) fn roles(&self) -> Option<(SocketAddr, SocketAddr)> {
        self.facts.client.map(|client| (self.ends[client], self.ends[1 - client]))
    }

    /// Whether `segment` opens a new connection between the same two ports.
    pub(super) fn is_replaced_by(&self, segment: &Segment<'_>) -> bool {
        let half = self.halves[self.side(segment)].as_ref();
        segment.has(SYN) && half.is_some_and(|half| half.tcp.first_seq() != segment.seq.wrapping_add(1))
    }

    pub(super) fn push(&mut self, segment: &Segment<'_>, stamp: Stamp, observe: Observe<'_>) {
        let side = self.side(segment);
        self.last_us = self.last_us.max(stamp.time_us);
        if self.facts.content != Content::Other {
            self.decode(side, segment, stamp);
        }
        for (flag, seen, kind) in [(FIN, &mut self.fin[side], Kind::Fin), (RST, &mut self.reset, Kind::Reset)] {
            if segment.has(flag) && !std::mem::replace(seen, true) {
                self.facts.held.push((side, stamp, kind));
            }
        }
        let settled = self.facts.client.is_some()
            && self.facts.content == Content::Reportable
            && !self.halves.iter().flatten().any(|half| half.tcp.has_hole());
        if settled || self.facts.held.len() > HELD_EVENTS_MAX {
            self.release(observe);
        }
    }

    /// Decodes the segments that still wait behind holes.
    pub(super) fn finish(&mut self, observe: Observe<'_>) {
        for (side, half) in self.halves.iter_mut().enumerate() {
            if let Some(Half { tcp, decoder, .. }) = half {
                tcp.flush(&mut |chunk| self.facts.decode(side, decoder, &chunk));
            }
        }
        self.release(observe);
    }

    fn side(&self, segment: &Segment<'_>) -> usize {
        usize::from(segment.source != self.ends[0])
    }

    fn decode(&mut self, side: usize, segment: &Segment<'_>, stamp: Stamp) {
        let seq = segment.seq.wrapping_add(segment.has(SYN).into());
        if segment.has(SYN) {
            let client = if segment.has(ACK) { 1 - side } else { side };
            self.facts.client.get_or_insert(client);
            if !std::mem::replace(&mut self.facts.saw_syn, true) {
                self.facts.held.push((side, stamp, Kind::Syn));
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
                tcp.expire(stamp.time_us, &mut |chunk| self.facts.decode(side, decoder, &chunk));
            }
        }
        if segment.has(ACK)
            && let Some(peer) = &mut self.halves[1 - side]
            && peer.tcp.acknowledge(segment.ack, stamp)
            && let Some(client) = self.facts.client
        {
            self.connection.acknowledge(direction(1 - side, client), stamp.time_us);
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
            Half { tcp: Reassembler::new(seq), decoder, last_new_us: 0 }
        });
    }

    fn payload(&mut self, side: usize, seq: u32, segment: &Segment<'_>, stamp: Stamp) {
        let Some(Half { tcp, decoder, last_new_us }) = &mut self.halves[side] else { return };
        let facts = &mut self.facts;
        let is_first = segment.len() > 0 && !std::mem::replace(&mut facts.saw_payload, true);
        let chunk = Chunk { stamp, bytes: segment.payload, missing: segment.missing };
        if tcp.push(seq, chunk, &mut |chunk| facts.decode(side, decoder, &chunk)) {
            *last_new_us = stamp.time_us;
        } else if segment.len() > 1 && stamp.time_us - *last_new_us > DUPLICATE_WINDOW {
            // A repeat of one byte is a TCP keepalive probe.
            facts.held.push((side, stamp, Kind::Retransmission { bytes: segment.len() as u64 }));
        }
        if let Some(masked) = decoder.masked() {
            facts.client.get_or_insert(if masked { side } else { 1 - side });
        }
        if is_first
            && facts.transport == Some(Transport::Tls)
            && self.known_broker.is_none()
            && segment.payload.windows(ALPN_HTTP2.len()).any(|window| window == ALPN_HTTP2)
        {
            facts.content = Content::Other;
        }
    }

    /// Passes the held events to the connection, in the order of their times.
    fn release(&mut self, observe: Observe<'_>) {
        if !self.is_reportable() {
            self.facts.held.clear();
            return;
        }
        let client = self.facts.client.unwrap_or_else(|| self.guess_client());
        self.facts.client = Some(client);
        if !self.connection.has_addresses() {
            self.connection.set_addresses(self.ends[client].to_string(), self.ends[1 - client].to_string());
        }
        self.facts.held.sort_by_key(|(_, stamp, _)| stamp.time_us);
        for (side, stamp, kind) in self.facts.held.drain(..) {
            let direction = (!matches!(kind, Kind::Transport { .. })).then(|| direction(side, client));
            let event = Event { time_us: stamp.time_us, frame: Some(stamp.frame), leg: None, direction, kind };
            observe(&self.connection, &event);
            self.connection.push(event);
        }
        self.facts.held.shrink_to(8);
    }

    /// Picks the client by port, for a capture that shows neither the handshake nor a one-sided packet.
    fn guess_client(&mut self) -> usize {
        self.known_broker.map(|broker| 1 - broker).unwrap_or_else(|| {
            let [first, second] = self.ends.map(|end| end.port());
            if (first >= EPHEMERAL_PORT_MIN) == (second >= EPHEMERAL_PORT_MIN) {
                self.connection.doubt_roles();
            }
            usize::from(second > first)
        })
    }
}

impl Facts {
    fn decode(&mut self, side: usize, decoder: &mut Decoder, chunk: &Chunk<'_>) {
        decoder.set_level(self.level);
        self.saw_gap |= chunk.missing > 0;
        if self.content == Content::Reportable {
            decoder.expect_mqtt();
        }
        decoder.push(chunk.bytes, chunk.missing, &mut |piece| {
            if let Some(kind) = self.classify(side, piece) {
                self.held.push((side, chunk.stamp, kind));
            }
        });
    }

    fn classify(&mut self, side: usize, piece: Piece<'_>) -> Option<Kind> {
        match piece {
            Piece::Mqtt { ends, .. } => {
                let packet = ends?;
                self.level = self.level.or(packet.protocol_level);
                if let Some(direction) = packet.kind.direction() {
                    self.client.get_or_insert(if direction == Direction::Up { side } else { 1 - side });
                }
                if self.content == Content::Undecided {
                    // Without a gap before it, the first packet of an MQTT connection is a CONNECT.
                    let after_gap = !self.saw_syn || self.saw_gap && self.saw_missing;
                    let is_connack = packet.kind == PacketType::Connack && self.client == Some(1 - side) && packet.bytes >= 4;
                    if packet.protocol_level.is_some() || !packet.malformed && (after_gap || is_connack) {
                        self.content = Content::Reportable;
                    } else if !self.on_mqtt_port && !packet.truncated {
                        self.content = Content::Other;
                    }
                }
                Some(Kind::Packet(packet))
            }
            Piece::Transport(transport) => {
                if transport == Transport::Tls && self.content == Content::Undecided {
                    self.content = Content::Reportable;
                }
                self.transport.replace(transport).is_none().then_some(Kind::Transport { transport })
            }
            Piece::Opaque(bytes) => {
                if self.content == Content::Undecided {
                    self.content = Content::Other;
                }
                Some(Kind::Opaque { bytes: bytes.len() as u64 })
            }
            // The stream is complete so far, and starts with something else than a packet.
            Piece::Missing(_) if self.content == Content::Undecided && self.saw_syn && !self.saw_gap && !self.on_mqtt_port => {
                self.content = Content::Other;
                None
            }
            Piece::Missing(bytes) => {
                self.saw_missing = true;
                Some(Kind::Missing { bytes })
            }
            Piece::WebsocketClose => Some(Kind::WebsocketClose),
            Piece::Carrier(_) => None,
        }
    }
}

fn direction(side: usize, client: usize) -> Direction {
    if side == client { Direction::Up } else { Direction::Down }
}
