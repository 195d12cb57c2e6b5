//! The table of open TCP connections. A connection leaves it soon after it closes.

use std::collections::VecDeque;
use std::net::SocketAddr;

use ahash::{AHashMap, AHashSet};

use super::flow::Flow;
use super::link::{FIN, RST, SYN, Segment};
use super::skipped::Skipped;
use super::tcp::Stamp;
use super::tls::KeyLog;
use crate::diagnosis::{Connection, Sink, TimelineLimit};
use crate::event::{Event, Kind, Micros, SECOND};
use crate::wire::PacketType;

/// The registered ports of MQTT and of MQTT over TLS.
const MQTT_PORTS: [u16; 2] = [1883, 8883];
/// Closed connections stay in the table, so that late segments do not look like new connections.
const CLOSED_MIN: usize = 256;
const CLOSED_MAX: usize = 4096;
/// dumpcap writes the frames of several interfaces in batches, so a copy can be this far behind.
const CLOSED_LINGER: Micros = SECOND;
/// A half-closed or unidentified connection is forgotten after this much silence.
const IDLE_MAX: Micros = 600 * SECOND;
const SWEEP_EVERY_FRAMES: u64 = 65_536;
const BROKERS_MAX: usize = 4096;
const CONNECTING_MAX: usize = 16_384;

type Key = (SocketAddr, SocketAddr);

#[derive(Debug)]
pub(crate) struct Flows {
    open: AHashMap<Key, Box<Flow>>,
    /// Each with its number and the time of its close.
    closed: VecDeque<(Key, u64, Micros)>,
    /// The broker ports that the user asked for. Empty means all.
    ports: Vec<u16>,
    /// Addresses that have received a CONNECT.
    brokers: AHashSet<SocketAddr>,
    /// Connections that await their CONNACK, by the hash of the client id.
    connecting: AHashMap<u64, Key>,
    timeline_limit: TimelineLimit,
    keys: KeyLog,
    count: u64,
    has_removed: bool,
    start_us: Option<Micros>,
    now_us: Micros,
    next_sweep: u64,
    /// TCP connections without MQTT.
    pub(crate) ignored: u64,
}

impl Flows {
    pub(crate) fn new(ports: Vec<u16>, timeline_limit: TimelineLimit) -> Self {
        Self {
            open: AHashMap::new(),
            closed: VecDeque::new(),
            ports,
            brokers: AHashSet::new(),
            connecting: AHashMap::new(),
            timeline_limit,
            keys: KeyLog::default(),
            count: 0,
            has_removed: false,
            start_us: None,
            now_us: 0,
            next_sweep: SWEEP_EVERY_FRAMES,
            ignored: 0,
        }
    }

    pub(crate) fn with_keys(self, keys: KeyLog) -> Self {
        Self { keys, ..self }
    }

    /// Notes that the capture ran until `time_us`.
    pub(crate) fn advance(&mut self, time_us: Micros) {
        self.start_us.get_or_insert(time_us);
        self.now_us = self.now_us.max(time_us);
    }

    /// Returns the reason if it skips the segment.
    pub(crate) fn push(
        &mut self,
        segment: &Segment<'_>,
        time_us: Micros,
        frame: u64,
        sink: &mut dyn Sink,
    ) -> Option<Skipped> {
        self.advance(time_us);
        let ends = [segment.source, segment.destination];
        if !self.ports.is_empty() && !ends.iter().any(|end| self.ports.contains(&end.port())) {
            return Some(Skipped::Unrelated("TCP on other ports"));
        }
        let key = (ends[0].min(ends[1]), ends[0].max(ends[1]));
        if segment.has(SYN)
            && self
                .open
                .get(&key)
                .is_some_and(|flow| flow.is_replaced_by(segment, time_us))
        {
            self.remove(&key, sink);
        }
        let flow = match self.open.get_mut(&key) {
            Some(flow) => flow,
            None => {
                let ports = if self.ports.is_empty() {
                    &MQTT_PORTS[..]
                } else {
                    &self.ports
                };
                let broker = ends
                    .iter()
                    .rposition(|end| ports.contains(&end.port()) || self.brokers.contains(end));
                // One byte is a TCP keepalive probe, and the payload of a reset is no part of the
                // stream.
                let has_data = !segment.has(RST) && segment.len() > usize::from(!segment.has(FIN));
                if !(segment.has(SYN)
                    || has_data
                    || broker == Some(0) && self.is_first_close(segment, time_us))
                {
                    return Some(Skipped::Unrelated("TCP without data or a known connection"));
                }
                self.count += 1;
                self.open.entry(key).or_insert(Box::new(Flow::new(
                    self.count,
                    segment,
                    time_us,
                    broker,
                    self.timeline_limit,
                    self.keys.clone(),
                )))
            }
        };
        let was_closed = flow.is_closed();
        let mut handshake = None;
        flow.push(
            segment,
            Stamp { time_us, frame },
            &mut |connection, event| {
                handshake = handshake.or(handshake_packet(event));
                sink.event(connection, event);
            },
        );
        if flow.is_closed() && !was_closed {
            self.closed
                .push_back((key, flow.connection.number(), time_us));
        }
        if let Some(kind) = handshake {
            self.track_handshake(key, kind);
        }
        self.evict(frame, sink);
        None
    }

    /// Reports the connections that are still in the table.
    pub(crate) fn finish(&mut self, sink: &mut dyn Sink) {
        self.remove_where(|_| true, sink);
    }

    /// The connections in the table, without those that have closed.
    pub(crate) fn open_count(&self) -> usize {
        self.open.len().saturating_sub(self.closed.len())
    }

    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    /// Whether a broker's bare FIN closes a connection that has been silent since the capture
    /// began. Early in the capture, or once connections have left the table, it may only follow
    /// another close.
    fn is_first_close(&self, segment: &Segment<'_>, time_us: Micros) -> bool {
        segment.has(FIN)
            && !self.has_removed
            && self
                .start_us
                .is_some_and(|start_us| time_us - start_us > SECOND)
    }

    /// Pairs the two legs of a proxy: the same CONNECT goes on to another address before the first
    /// is answered.
    fn track_handshake(&mut self, key: Key, kind: PacketType) {
        let Some(flow) = self.open.get(&key) else {
            return;
        };
        let (Some((client, broker)), Some(id)) =
            (flow.roles(), flow.connection.requested_client_id())
        else {
            return;
        };
        let id = self.connecting.hasher().hash_one(id);
        if kind == PacketType::Connack {
            self.connecting.remove(&id);
            return;
        }
        if self.brokers.len() < BROKERS_MAX {
            self.brokers.insert(broker);
        }
        if self.connecting.len() >= CONNECTING_MAX {
            self.connecting.clear();
        }
        let Some(front_key) = self
            .connecting
            .insert(id, key)
            .filter(|front| *front != key)
        else {
            return;
        };
        if let [Some(front), Some(back)] = self.open.get_disjoint_mut([&front_key, &key])
            && let Some((_, proxy)) = front.roles()
            && proxy != broker
            && !front.is_closed()
            && (proxy.ip() == client.ip() || proxy.ip().is_loopback() && client.ip().is_loopback())
        {
            Connection::pair(&mut front.connection, &mut back.connection);
        }
    }

    fn evict(&mut self, frame: u64, sink: &mut dyn Sink) {
        while let Some(&(key, number, closed_us)) = self.closed.front()
            && self.closed.len()
                > if self.now_us - closed_us > CLOSED_LINGER {
                    CLOSED_MIN
                } else {
                    CLOSED_MAX
                }
        {
            self.closed.pop_front();
            if self
                .open
                .get(&key)
                .is_some_and(|flow| flow.connection.number() == number)
            {
                self.remove(&key, sink);
            }
        }
        if frame >= self.next_sweep {
            self.next_sweep = frame + SWEEP_EVERY_FRAMES.max(self.open.len() as u64);
            let idle_since = self.now_us - IDLE_MAX;
            self.remove_where(
                |flow| {
                    flow.last_us < idle_since && (flow.is_half_closed() || !flow.is_reportable())
                },
                sink,
            );
        }
    }

    fn remove_where(&mut self, select: impl Fn(&Flow) -> bool, sink: &mut dyn Sink) {
        let mut keys: Vec<_> = self
            .open
            .iter()
            .filter(|(_, flow)| select(flow))
            .map(|(key, flow)| (flow.connection.number(), *key))
            .collect();
        keys.sort_unstable();
        for (_, key) in keys {
            self.remove(&key, sink);
        }
    }

    fn remove(&mut self, key: &Key, sink: &mut dyn Sink) {
        let Some(mut flow) = self.open.remove(key) else {
            return;
        };
        self.has_removed = true;
        flow.finish(&mut |connection, event| sink.event(connection, event));
        if flow.is_reportable() {
            sink.report(flow.connection.finish(self.now_us));
        } else {
            self.ignored += 1;
        }
    }
}

fn handshake_packet(event: &Event) -> Option<PacketType> {
    match &event.kind {
        Kind::Packet(packet)
            if matches!(packet.kind, PacketType::Connect | PacketType::Connack) =>
        {
            Some(packet.kind)
        }
        _ => None,
    }
}
