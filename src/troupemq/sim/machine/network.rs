//! The simulated network, modelled at the level of TCP streams. Packet loss, duplication and
//! reordering appear as delay, as a stall while a direction is cut, or as a reset. Bytes move
//! between the nodes' turns.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::sync::{mpsc, oneshot};

use crate::cluster::simulated::Net;
use crate::cluster::transport_socket::{Listener, Stream};

/// Bytes that a connection buffers per direction before its writer blocks.
const SOCKET_BYTES: usize = 1024 * 1024;
const READ_BYTES: usize = 64 * 1024;
/// Maximum TCP retransmission delay.
const RESEND_MS_MAX: u64 = 400;

/// One direction of the link between two nodes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Direction {
    /// Whether all traffic is blocked.
    pub cut: bool,
    pub delay_ms: (u64, u64),
    /// Chunks per 1,000 that need a retransmission.
    pub loss: u32,
    /// The bandwidth that all its connections share. `None` if it is unlimited.
    pub bytes_per_s: Option<usize>,
    pub firewall: Option<Firewall>,
}

/// What a firewall in front of the receiver answers with a reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Firewall {
    /// Every packet. The sender sees resets and refusals, and the receiver only silence.
    Packets,
    /// The connections that the sender opens, as a proxy does that has stopped. The receiver's own
    /// connections work.
    Connections,
}

impl Default for Direction {
    fn default() -> Self {
        Self {
            cut: false,
            delay_ms: (1, 4),
            loss: 0,
            bytes_per_s: None,
            firewall: None,
        }
    }
}

pub(crate) struct Network {
    inner: RefCell<Inner>,
}

struct Inner {
    rng: StdRng,
    now_ms: u64,
    /// The node whose turn it is.
    turn: usize,
    nodes: usize,
    /// Indexed by `from * nodes + to`.
    directions: Vec<Direction>,
    /// The token bucket of each direction with a limited bandwidth, in bytes.
    credits: Vec<usize>,
    listeners: BTreeMap<SocketAddr, (usize, mpsc::Sender<(Stream, SocketAddr)>)>,
    dials: Vec<Dial>,
    connections: Vec<Connection>,
    /// The read buffer of all connections.
    buffer: Box<[u8]>,
    pub bytes: u64,
    pub connects: u64,
    frames: u64,
}

struct Dial {
    from: usize,
    address: SocketAddr,
    due_ms: u64,
    answer: oneshot::Sender<io::Result<Stream>>,
}

/// The network's two ends of a connection. The nodes hold the other halves. An end is `None` once
/// its process is gone.
struct Connection {
    ends: [Option<DuplexStream>; 2],
    nodes: [usize; 2],
    /// Chunks in flight from end 0 to end 1 and back, with their arrival times.
    flights: [VecDeque<(u64, Vec<u8>)>; 2],
    /// Whether a node has closed its end. The peer sees the close after the chunks in flight.
    closed: [bool; 2],
    /// Set when a node discards the bytes it wrote that are not yet delivered.
    discarded: [Arc<AtomicBool>; 2],
    /// Whether a node may have written to its end, or closed it, since the last read.
    readable: [Arc<Readable>; 2],
    reset: bool,
    framing: [Framing; 2],
}

/// Finds the frames in one direction of a connection. Each starts with its length. One with a
/// checksum repeats the length inverted, and has four more bytes at its end.
#[derive(Default)]
struct Framing {
    head: Vec<u8>,
    body_left: usize,
}

impl Framing {
    fn count(&mut self, mut bytes: &[u8]) -> u64 {
        let mut frames = 0;
        loop {
            let skipped = self.body_left.min(bytes.len());
            self.body_left -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else {
                return frames;
            };
            self.head.push(*byte);
            bytes = rest;
            let Some((length, next)) = self.head.split_first_chunk() else {
                continue;
            };
            let length = u32::from_le_bytes(*length);
            self.body_left = match (!length).to_le_bytes().strip_prefix(next) {
                Some([]) => length as usize + size_of::<u32>(),
                Some(_) => continue,
                None => (length as usize).saturating_sub(next.len()),
            };
            frames += 1;
            self.head.clear();
        }
    }
}

/// The waker of a read. It saves polling idle connections in every step.
struct Readable(AtomicBool);

impl Wake for Readable {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

pub(crate) fn address(node: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, u8::try_from(node + 1).unwrap_or(u8::MAX)], 7_000))
}

fn node_of(address: SocketAddr) -> usize {
    match address.ip() {
        std::net::IpAddr::V4(ip) => usize::from(ip.octets()[3]).saturating_sub(1),
        std::net::IpAddr::V6(_) => 0,
    }
}

impl Network {
    pub(crate) fn new(nodes: usize, rng: StdRng) -> Self {
        let inner = Inner {
            rng,
            now_ms: 0,
            turn: 0,
            nodes,
            directions: vec![Direction::default(); nodes * nodes],
            credits: vec![0; nodes * nodes],
            listeners: BTreeMap::new(),
            dials: Vec::new(),
            connections: Vec::new(),
            buffer: vec![0; READ_BYTES].into(),
            bytes: 0,
            connects: 0,
            frames: 0,
        };
        Self {
            inner: RefCell::new(inner),
        }
    }

    pub(crate) fn set_turn(&self, node: usize) {
        self.inner.borrow_mut().turn = node;
    }

    pub(crate) fn change_direction(
        &self,
        from: usize,
        to: usize,
        change: impl FnOnce(&mut Direction),
    ) {
        let inner = &mut *self.inner.borrow_mut();
        let at = from * inner.nodes + to;
        change(&mut inner.directions[at]);
    }

    pub(crate) fn heal(&self) {
        self.inner
            .borrow_mut()
            .directions
            .fill(Direction::default());
    }

    /// Whether one direction between two nodes, or both, is cut or has a firewall.
    pub(crate) fn is_cut(&self, a: usize, b: usize) -> bool {
        let inner = self.inner.borrow();
        [inner.direction(a, b), inner.direction(b, a)]
            .iter()
            .any(|direction| direction.cut || direction.firewall.is_some())
    }

    pub(crate) fn totals(&self) -> (u64, u64) {
        let inner = self.inner.borrow();
        (inner.bytes, inner.connects)
    }

    /// The frames that the nodes have sent to each other.
    #[cfg(test)]
    pub(crate) fn frames(&self) -> u64 {
        self.inner.borrow().frames
    }

    /// Removes a node's process. With `closes`, its kernel closes its connections. Otherwise its
    /// peers get no signal.
    pub(crate) fn process_gone(&self, node: usize, closes: bool) {
        let inner = &mut *self.inner.borrow_mut();
        inner
            .listeners
            .retain(|_, (listening, _)| *listening != node);
        inner.dials.retain(|dial| dial.from != node);
        for connection in &mut inner.connections {
            for side in 0..2 {
                if connection.nodes[side] == node {
                    connection.ends[side] = None;
                    connection.closed[side] |= closes;
                }
            }
        }
    }

    /// Resets all connections between two nodes.
    pub(crate) fn reset(&self, a: usize, b: usize) {
        for connection in &mut self.inner.borrow_mut().connections {
            connection.reset |= connection.nodes == [a, b] || connection.nodes == [b, a];
        }
    }

    /// Completes the connects and delivers the bytes that are due.
    pub(crate) fn step(&self, now_ms: u64, is_up: impl Fn(usize) -> bool) {
        let inner = &mut *self.inner.borrow_mut();
        inner.refill_credits(now_ms - inner.now_ms);
        inner.now_ms = now_ms;
        inner.connect_due(&is_up);
        let mut connections = std::mem::take(&mut inner.connections);
        connections.retain_mut(|connection| {
            inner.apply_firewalls(connection);
            inner.collect_writes(connection);
            inner.deliver_due(connection, &is_up);
            !connection.reset && connection.ends.iter().any(Option::is_some)
        });
        connections.append(&mut inner.connections);
        inner.connections = connections;
    }
}

impl Inner {
    fn direction(&self, from: usize, to: usize) -> Direction {
        self.directions[from * self.nodes + to]
    }

    fn refill_credits(&mut self, elapsed_ms: u64) {
        let elapsed_ms = usize::try_from(elapsed_ms).unwrap_or(0);
        for (direction, credit) in self.directions.iter().zip(&mut self.credits) {
            if let Some(bytes_per_s) = direction.bytes_per_s {
                let earned = bytes_per_s * elapsed_ms / 1_000;
                *credit = (*credit + earned).min(2 * earned);
            }
        }
    }

    /// Ends the sender's half of a connection whose packets are rejected. The other half lives on.
    fn apply_firewalls(&self, connection: &mut Connection) {
        for side in 0..2 {
            let is_rejected = match self
                .direction(connection.nodes[side], connection.nodes[1 - side])
                .firewall
            {
                Some(Firewall::Packets) => true,
                Some(Firewall::Connections) => side == 0,
                None => false,
            };
            if is_rejected {
                connection.ends[side] = None;
                connection.flights[side].clear();
            }
        }
    }

    fn delay(&mut self, direction: Direction) -> u64 {
        let again = if self.rng.random_ratio(direction.loss.min(1_000), 1_000) {
            self.rng.random_range(50..=RESEND_MS_MAX)
        } else {
            0
        };
        self.rng
            .random_range(direction.delay_ms.0..=direction.delay_ms.1)
            + again
    }

    fn connect_due(&mut self, is_up: &impl Fn(usize) -> bool) {
        let now_ms = self.now_ms;
        let (due, later) = std::mem::take(&mut self.dials)
            .into_iter()
            .partition(|dial: &Dial| dial.due_ms <= now_ms);
        self.dials = later;
        for dial in due {
            let to = node_of(dial.address);
            let there = self.direction(dial.from, to);
            let back = self.direction(to, dial.from);
            if there.firewall.is_some() && !there.cut && !back.cut {
                let _ = dial
                    .answer
                    .send(Err(io::ErrorKind::ConnectionRefused.into()));
                continue;
            }
            if there.cut || back.cut || back.firewall == Some(Firewall::Packets) || !is_up(to) {
                // The SYN is retransmitted until the caller gives up.
                if !dial.answer.is_closed() {
                    self.dials.push(Dial {
                        due_ms: now_ms + 200,
                        ..dial
                    });
                }
                continue;
            }
            let Some((_, accepting)) = self.listeners.get(&dial.address) else {
                let _ = dial
                    .answer
                    .send(Err(io::ErrorKind::ConnectionRefused.into()));
                continue;
            };
            let (dialed, dialed_end) = tokio::io::duplex(SOCKET_BYTES);
            let (accepted, accepted_end) = tokio::io::duplex(SOCKET_BYTES);
            let discarded: [Arc<AtomicBool>; 2] = Default::default();
            let ends = [Arc::clone(&discarded[0]), Arc::clone(&discarded[1])];
            let [dialed_discards, accepted_discards] = ends;
            if accepting
                .try_send((
                    Stream::Simulated(accepted, accepted_discards),
                    address(dial.from),
                ))
                .is_err()
                || dial
                    .answer
                    .send(Ok(Stream::Simulated(dialed, dialed_discards)))
                    .is_err()
            {
                continue;
            }
            self.connects += 1;
            self.connections.push(Connection {
                ends: [Some(dialed_end), Some(accepted_end)],
                nodes: [dial.from, to],
                flights: Default::default(),
                closed: [false; 2],
                discarded,
                readable: [(); 2].map(|()| Arc::new(Readable(true.into()))),
                reset: false,
                framing: Default::default(),
            });
        }
    }

    /// Reads the bytes that the nodes wrote and schedules their arrival.
    fn collect_writes(&mut self, connection: &mut Connection) {
        for side in 0..2 {
            if connection.discarded[side].load(Ordering::Relaxed) {
                connection.closed[side] = true;
                connection.flights[side].clear();
            }
            if !connection.readable[side].0.load(Ordering::Relaxed) {
                continue;
            }
            let Some(end) = connection.ends[side].as_mut() else {
                continue;
            };
            let at = connection.nodes[side] * self.nodes + connection.nodes[1 - side];
            let direction = self.directions[at];
            // Half of the credit, so that a busy connection does not starve the others.
            let mut allowed = if direction.bytes_per_s.is_some() {
                self.credits[at] / 2
            } else {
                usize::MAX
            };
            let waker = Waker::from(Arc::clone(&connection.readable[side]));
            while !connection.closed[side] && allowed > 0 {
                match poll_read(
                    end,
                    &mut self.buffer[..allowed.min(READ_BYTES)],
                    &mut Context::from_waker(&waker),
                ) {
                    Poll::Ready(Ok(bytes)) if !bytes.is_empty() => {
                        allowed -= bytes.len();
                        self.credits[at] = self.credits[at].saturating_sub(bytes.len());
                        self.bytes += bytes.len() as u64;
                        self.frames += connection.framing[side].count(&bytes);
                        let after = connection.flights[side]
                            .back()
                            .map_or(0, |(due_ms, _)| *due_ms);
                        let due_ms = (self.now_ms + self.delay(direction)).max(after);
                        connection.flights[side].push_back((due_ms, bytes));
                    }
                    Poll::Ready(_) => connection.closed[side] = true,
                    Poll::Pending => {
                        connection.readable[side].0.store(false, Ordering::Relaxed);
                        break;
                    }
                }
            }
        }
    }

    /// Delivers the bytes that have arrived.
    fn deliver_due(&mut self, connection: &mut Connection, is_up: &impl Fn(usize) -> bool) {
        for side in 0..2 {
            if connection.flights[side].is_empty() && !connection.closed[side] {
                continue;
            }
            let from = connection.nodes[side];
            let to = connection.nodes[1 - side];
            // Behind a firewall, neither an acknowledgement nor a reset comes back.
            if self.direction(from, to).cut
                || !is_up(to)
                || self.direction(to, from).firewall == Some(Firewall::Packets)
            {
                // Retransmitted some time after the link recovers.
                let again = self.now_ms + self.rng.random_range(10..=RESEND_MS_MAX);
                if let Some((due_ms, _)) = connection.flights[side].front_mut() {
                    *due_ms = (*due_ms).max(again);
                }
                continue;
            }
            while let Some((due_ms, bytes)) = connection.flights[side].front_mut() {
                if *due_ms > self.now_ms {
                    break;
                }
                let Some(end) = connection.ends[1 - side].as_mut() else {
                    // A restarted process does not know the connection.
                    connection.reset = true;
                    break;
                };
                match Pin::new(end).poll_write(&mut Context::from_waker(Waker::noop()), bytes) {
                    Poll::Ready(Ok(written)) if written < bytes.len() => {
                        drop(bytes.drain(..written))
                    }
                    Poll::Ready(Ok(_)) => drop(connection.flights[side].pop_front()),
                    Poll::Ready(Err(_)) => {
                        connection.reset = true;
                        break;
                    }
                    Poll::Pending => break,
                }
            }
            if connection.closed[side] && connection.flights[side].is_empty() {
                connection.reset = true;
            }
        }
    }
}

fn poll_read(
    end: &mut DuplexStream,
    buffer: &mut [u8],
    cx: &mut Context<'_>,
) -> Poll<io::Result<Vec<u8>>> {
    let mut read = ReadBuf::new(buffer);
    Pin::new(end)
        .poll_read(cx, &mut read)
        .map_ok(|()| read.filled().to_vec())
}

impl Net for Network {
    fn listen(&self, address: SocketAddr) -> io::Result<Listener> {
        let inner = &mut *self.inner.borrow_mut();
        let (accepted, accepting) = mpsc::channel(128);
        inner.listeners.insert(address, (inner.turn, accepted));
        Ok(Listener::Simulated(tokio::sync::Mutex::new(accepting)))
    }

    fn connect(
        &self,
        address: &str,
    ) -> Box<dyn Future<Output = io::Result<Stream>> + Send + Unpin> {
        let inner = &mut *self.inner.borrow_mut();
        let (answer, mut answered) = oneshot::channel();
        if let Ok(address) = address.parse() {
            let due_ms = inner.now_ms + inner.rng.random_range(1..=8);
            inner.dials.push(Dial {
                from: inner.turn,
                address,
                due_ms,
                answer,
            });
        }
        let gone = || Err(io::ErrorKind::NotConnected.into());
        Box::new(poll_fn(move |cx| {
            Pin::new(&mut answered)
                .poll(cx)
                .map(|answer| answer.unwrap_or_else(|_| gone()))
        }))
    }
}
