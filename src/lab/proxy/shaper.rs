//! Applies toxics to one direction. Pure: bytes and the time go in, scheduled writes and events
//! come out.
//!
//! The fate of a packet is decided at its first byte, so a packet is never held back to be
//! complete.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::toxic::{Action, Toxic};
use crate::event::{Direction, Event, Kind, Micros, SECOND, Transport};
use crate::wire::{Decoder, PacketType, Piece, summarize, websocket};

/// A larger packet is not duplicated.
const DUPLICATE_BYTES_MAX: usize = 16 * 1024 * 1024;

#[derive(Debug, Clone)]
pub(crate) struct Rule {
    pub(crate) id: u64,
    pub(crate) toxic: Toxic,
    pub(crate) added_us: Micros,
}

/// What the CONNECT said. Both directions need it.
#[derive(Debug, Clone, Default)]
pub(super) struct Identity {
    pub(super) client_id: Option<Arc<str>>,
    pub(super) level: Option<u8>,
}

/// Bytes to write at `due_us`, and the events to record once they are written.
#[derive(Debug)]
pub(super) struct Write {
    pub(super) due_us: Micros,
    pub(super) bytes: Vec<u8>,
    pub(super) events: Vec<Kind>,
    pub(super) delayed: bool,
}

/// A toxic ends the connection once the queued writes are done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Abort {
    pub(super) reset: bool,
    pub(super) reason: String,
}

#[derive(Debug, Default)]
struct Fate {
    drop: bool,
    delay_us: Micros,
    rate: Option<u32>,
    copy: Option<Vec<u8>>,
}

pub(super) struct Shaper {
    direction: Direction,
    start_us: Micros,
    decoder: Decoder,
    random: StdRng,
    /// How often each rule has fired.
    fired: HashMap<u64, u64>,
    fate: Fate,
    /// WebSocket frames pass unchanged until there is a toxic. From then on each packet gets a
    /// frame of its own.
    reframes: bool,
    in_websocket: bool,
    saw_packet: bool,
    last_due_us: Micros,
    pub(super) identity: Identity,
    pub(super) queue: VecDeque<Write>,
    pub(super) queued_bytes: usize,
    pub(super) events: Vec<Event>,
    pub(super) abort: Option<Abort>,
}

impl Shaper {
    pub(super) fn new(direction: Direction, seed: u64, connection: u64, start_us: Micros) -> Self {
        Self {
            direction,
            start_us,
            decoder: Decoder::default(),
            random: StdRng::seed_from_u64(
                seed.rotate_left(32) ^ (2 * connection + direction.index() as u64),
            ),
            fired: HashMap::new(),
            fate: Fate::default(),
            reframes: false,
            in_websocket: false,
            saw_packet: false,
            last_due_us: 0,
            identity: Identity::default(),
            queue: VecDeque::new(),
            queued_bytes: 0,
            events: Vec::new(),
            abort: None,
        }
    }

    pub(super) fn push(&mut self, input: &[u8], rules: &[Rule], now_us: Micros) {
        self.reframes |= !rules.is_empty() && self.decoder.between_messages();
        let mut decoder = std::mem::take(&mut self.decoder);
        decoder.set_level(self.identity.level);
        let mut seen = Vec::new();
        let mut handshake_len = 0;
        decoder.push(input, 0, &mut |piece| {
            let verbatim = self.in_websocket && !self.reframes;
            if let (false, Piece::Carrier(bytes)) = (self.in_websocket, &piece) {
                handshake_len += bytes.len();
            }
            self.piece(
                piece,
                if verbatim { Some(&mut seen) } else { None },
                rules,
                now_us,
            );
        });
        self.decoder = decoder;
        if self.in_websocket && !self.reframes {
            self.enqueue(&input[handshake_len..], now_us, false);
            self.queue
                .back_mut()
                .into_iter()
                .for_each(|write| write.events.append(&mut seen));
        }
    }

    /// Fires the toxics that need no packet. Returns when to call again.
    pub(super) fn tick(&mut self, rules: &[Rule], now_us: Micros) -> Option<Micros> {
        let mut next_us = None;
        for rule in rules.iter().filter(|rule| rule.toxic.is_timed()) {
            let (active, change_us) = self.schedule(rule, now_us);
            next_us = next_us.into_iter().chain(change_us).min();
            let can_inject = self.saw_packet
                && self.decoder.between_packets()
                && (self.reframes || self.decoder.between_messages());
            if active
                && self.abort.is_none()
                && (rule.toxic.action == Action::Reset || can_inject)
                && !self.fired.contains_key(&rule.id)
            {
                // The probability applies once per connection.
                if self.fires(rule) {
                    self.end(rule, now_us);
                }
                self.fired.insert(rule.id, 1);
            }
        }
        next_us
    }

    /// Whether a black hole hides the sender's close.
    pub(super) fn hides_close(&self, rules: &[Rule], now_us: Micros) -> bool {
        rules
            .iter()
            .any(|rule| rule.toxic.action == Action::Blackhole && self.schedule(rule, now_us).0)
    }

    pub(super) fn pop_due(&mut self, now_us: Micros) -> Option<Write> {
        let write = self.queue.pop_front_if(|write| write.due_us <= now_us)?;
        self.queued_bytes -= write.bytes.len();
        Some(write)
    }

    /// With `verbatim`, the caller forwards the bytes and collects the events to record for them.
    fn piece(
        &mut self,
        piece: Piece<'_>,
        verbatim: Option<&mut Vec<Kind>>,
        rules: &[Rule],
        now_us: Micros,
    ) {
        let (bytes, kind, is_mqtt, starts) = match piece {
            Piece::Mqtt {
                bytes,
                starts,
                ends,
            } => (bytes, ends.map(Kind::Packet), true, starts.map(Some)),
            Piece::Opaque(bytes) => (
                bytes,
                Some(Kind::Opaque {
                    bytes: bytes.len() as u64,
                }),
                false,
                Some(None),
            ),
            Piece::WebsocketClose => {
                return self.events.push(Event::inbound(
                    now_us,
                    self.direction,
                    Kind::WebsocketClose,
                ));
            }
            Piece::Carrier(bytes) if verbatim.is_none() && !self.hides_close(rules, now_us) => {
                return self.enqueue(bytes, now_us, false);
            }
            Piece::Transport(transport) => {
                self.in_websocket = transport == Transport::Websocket;
                return self.events.extend(
                    (self.direction == Direction::Up)
                        .then(|| Event::lifecycle(now_us, Kind::Transport { transport })),
                );
            }
            Piece::Carrier(_) | Piece::Missing(_) => return,
        };
        if let Some(Kind::Packet(packet)) = &kind {
            self.saw_packet = true;
            if packet.protocol_level.is_some() && self.identity.level.is_none() {
                self.identity = Identity {
                    client_id: packet.client_id.as_deref().map(Arc::from),
                    level: packet.protocol_level,
                };
            }
        }
        self.events.extend(
            kind.clone()
                .map(|kind| Event::inbound(now_us, self.direction, kind)),
        );
        if let Some(seen) = verbatim {
            return seen.extend(kind);
        }
        if let Some(packet_type) = starts {
            self.fate = self.decide(packet_type, rules, now_us);
        }
        if self.fate.drop {
            match kind {
                Some(Kind::Packet(packet)) => self.events.push(Event::inbound(
                    now_us,
                    self.direction,
                    Kind::Dropped(packet),
                )),
                Some(Kind::Opaque { bytes }) => {
                    let text = format!(
                        "a toxic dropped {bytes} bytes from the {}",
                        self.direction.sender()
                    );
                    self.events
                        .push(Event::lifecycle(now_us, Kind::Note { text }));
                }
                _ => {}
            }
            return;
        }
        self.fate.copy = self
            .fate
            .copy
            .take()
            .filter(|copy| copy.len() + bytes.len() <= DUPLICATE_BYTES_MAX);
        self.fate
            .copy
            .iter_mut()
            .for_each(|copy| copy.extend_from_slice(bytes));
        self.forward(bytes, is_mqtt, kind.clone(), now_us);
        if let Some(Kind::Packet(packet)) = kind
            && let Some(copy) = self.fate.copy.take()
        {
            self.forward(&copy, true, Some(Kind::Injected(packet)), now_us);
        }
    }

    /// `packet_type` is `None` for bytes that are not MQTT.
    fn decide(&mut self, packet_type: Option<PacketType>, rules: &[Rule], now_us: Micros) -> Fate {
        let mut fate = Fate::default();
        for rule in rules {
            let toxic = &rule.toxic;
            let has_type = toxic.types.is_empty()
                || packet_type.is_some_and(|kind| toxic.types.contains(&kind));
            if self.abort.is_some()
                || toxic.is_timed()
                || !has_type
                || !self.schedule(rule, now_us).0
                || !self.fires(rule)
            {
                continue;
            }
            match toxic.action {
                Action::Drop | Action::Blackhole => fate.drop = true,
                Action::Delay(delay_us) => {
                    fate.delay_us += (delay_us
                        + self.random.random_range(-toxic.jitter_us..=toxic.jitter_us))
                    .max(0)
                }
                Action::Bandwidth(rate) => {
                    fate.rate = Some(fate.rate.map_or(rate, |other| other.min(rate)))
                }
                Action::Duplicate => fate.copy = packet_type.map(|_| Vec::new()),
                Action::Reset | Action::Disconnect(_) => self.end(rule, now_us),
            }
        }
        fate.drop |= self.abort.is_some();
        fate
    }

    /// A schedule starts when the toxic is added or the connection opens, whichever is later.
    fn schedule(&self, rule: &Rule, now_us: Micros) -> (bool, Option<Micros>) {
        let origin_us = rule.added_us.max(self.start_us);
        let (active, change_us) = rule.toxic.schedule((now_us - origin_us).max(0));
        (
            active
                && rule
                    .toxic
                    .selects(self.direction, self.identity.client_id.as_deref()),
            change_us.map(|change| origin_us + change),
        )
    }

    fn fires(&mut self, rule: &Rule) -> bool {
        let fired = self.fired.entry(rule.id).or_default();
        let fires = *fired < rule.toxic.count && self.random.random_bool(rule.toxic.probability);
        *fired += u64::from(fires);
        fires
    }

    fn end(&mut self, rule: &Rule, now_us: Micros) {
        self.abort = Some(Abort {
            reset: rule.toxic.action == Action::Reset,
            reason: format!("toxic {}", rule.toxic.text),
        });
        if let Action::Disconnect(code) = rule.toxic.action {
            let bytes: &[u8] = if self.identity.level == Some(5) {
                &[0xE0, 1, code]
            } else {
                &[0xE0, 0]
            };
            self.fate = Fate::default();
            self.forward(
                bytes,
                true,
                Some(Kind::Injected(summarize(bytes, self.identity.level))),
                now_us,
            );
        }
    }

    fn forward(&mut self, bytes: &[u8], is_mqtt: bool, event: Option<Kind>, now_us: Micros) {
        let mask = (self.direction == Direction::Up).then_some(*b"lab!");
        let framed = (self.in_websocket && is_mqtt).then(|| websocket::binary_frame(bytes, mask));
        let bytes = framed.as_deref().unwrap_or(bytes);
        let due_us = now_us + self.fate.delay_us;
        match self.fate.rate {
            None => self.enqueue(bytes, due_us, due_us > now_us),
            // Fifty writes a second.
            Some(rate) => {
                for part in bytes.chunks((rate as usize / 50).max(1)) {
                    let takes_us =
                        Micros::try_from(part.len()).unwrap_or(0) * SECOND / Micros::from(rate);
                    self.enqueue(part, due_us.max(self.last_due_us) + takes_us, true);
                }
            }
        }
        self.queue
            .back_mut()
            .into_iter()
            .zip(event)
            .for_each(|(write, event)| write.events.push(event));
    }

    /// Bytes keep their order, as on any TCP connection.
    fn enqueue(&mut self, bytes: &[u8], due_us: Micros, delayed: bool) {
        self.last_due_us = self.last_due_us.max(due_us);
        self.queued_bytes += bytes.len();
        match self.queue.back_mut() {
            Some(last) if last.due_us == self.last_due_us => last.bytes.extend_from_slice(bytes),
            _ => self.queue.push_back(Write {
                due_us: self.last_due_us,
                bytes: bytes.to_vec(),
                events: Vec::new(),
                delayed,
            }),
        }
    }
}
