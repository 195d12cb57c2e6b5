//! The switch: one thread that reads packets from every TUN device and forwards them to their
//! destination.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tun_rs::SyncDevice;

use super::namespace::Address;
use super::{ENDS, Quality, reset};
use crate::cluster::faults::random::Random;

/// Larger than any packet of these devices.
const PACKET_MAX: usize = 4096;
/// The most delayed packets held. Further ones are lost, as in a router with a full buffer.
const WAITING_MAX: usize = 20_000;
/// The longest that a packet waits for a link with limited bandwidth. Further ones are lost.
const QUEUE_MAX: Duration = Duration::from_millis(100);
/// Packets read from one device before the next has its turn.
const BURST: usize = 64;
/// How often the switch checks whether it should stop.
const POLL: Duration = Duration::from_millis(50);

pub(crate) struct Switch {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    table: Mutex<Table>,
    stop: AtomicBool,
}

struct Table {
    links: [[Link; ENDS]; ENDS],
    random: Random,
}

#[derive(Clone, Copy, Default)]
struct Link {
    quality: Quality,
    bottleneck: Option<Bottleneck>,
    /// TCP packets are answered with resets, and nothing is forwarded.
    rejects: bool,
    given: u64,
    handed_on: u64,
}

/// A bandwidth limit with a tail-drop queue.
#[derive(Clone, Copy)]
struct Bottleneck {
    kbit_per_s: u32,
    /// When the queued packets will have been sent.
    idle_at: Instant,
}

impl Bottleneck {
    /// Queues a packet. Returns the time until it has been sent, or `None` if the queue is full.
    fn enqueue(&mut self, size_bytes: usize, now: Instant) -> Option<Duration> {
        let queued = self.idle_at.saturating_duration_since(now);
        if queued > QUEUE_MAX {
            return None;
        }
        let delay = queued + Duration::from_millis(8 * size_bytes as u64) / self.kbit_per_s;
        self.idle_at = now + delay;
        Some(delay)
    }
}

impl Switch {
    /// `devices` are in endpoint order and must be non-blocking.
    pub(crate) fn start(devices: Vec<SyncDevice>, seed: u64) -> Self {
        let table = Table {
            links: Default::default(),
            random: Random::new(seed),
        };
        let shared = Arc::new(Shared {
            table: Mutex::new(table),
            stop: AtomicBool::new(false),
        });
        let port = Ports {
            devices,
            shared: Arc::clone(&shared),
            late: BinaryHeap::new(),
            numbered: 0,
        };
        let thread = std::thread::Builder::new()
            .name("switch".to_owned())
            .spawn(|| port.run())
            .expect("a thread");
        Self {
            shared,
            thread: Some(thread),
        }
    }

    /// Also ends a `limit` or `reject` of this direction.
    pub(crate) fn set(&self, from: usize, to: usize, quality: Quality) {
        let link = &mut self.shared.table.lock().expect("not poisoned").links[from][to];
        *link = Link {
            quality,
            bottleneck: None,
            rejects: false,
            ..*link
        };
    }

    pub(crate) fn limit(&self, from: usize, to: usize, kbit_per_s: u32) {
        let bottleneck = Bottleneck {
            kbit_per_s,
            idle_at: Instant::now(),
        };
        self.shared.table.lock().expect("not poisoned").links[from][to].bottleneck =
            Some(bottleneck);
    }

    pub(crate) fn reject(&self, from: usize, to: usize) {
        self.shared.table.lock().expect("not poisoned").links[from][to].rejects = true;
    }

    /// The numbers of packets received and forwarded in one direction.
    pub(crate) fn carried(&self, from: usize, to: usize) -> (u64, u64) {
        let link = self.shared.table.lock().expect("not poisoned").links[from][to];
        (link.given, link.handed_on)
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            _ = thread.join();
        }
    }
}

/// A delayed packet: due time, sequence number (to break ties), destination and bytes.
type Late = Reverse<(Instant, u64, usize, Vec<u8>)>;

/// The state of the switch thread.
struct Ports {
    devices: Vec<SyncDevice>,
    shared: Arc<Shared>,
    late: BinaryHeap<Late>,
    numbered: u64,
}

impl Ports {
    fn run(mut self) {
        while !self.shared.stop.load(Ordering::Relaxed) {
            self.wait();
            for end in 0..self.devices.len() {
                self.receive(end);
            }
            self.deliver_late();
        }
    }

    /// Waits until a device is readable or the next delayed packet is due.
    fn wait(&self) {
        let due = self.late.peek().map_or(POLL, |Reverse((at, ..))| {
            at.saturating_duration_since(Instant::now())
        });
        let mut ready: Vec<PollFd<'_>> = self
            .devices
            .iter()
            .map(|device| PollFd::new(device, PollFlags::IN))
            .collect();
        let timeout = Timespec {
            tv_sec: 0,
            tv_nsec: i64::from(due.min(POLL).subsec_nanos()),
        };
        if poll(&mut ready, Some(&timeout)).is_err() {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Reads packets from one device. An error means that it is empty or its namespace is being
    /// removed.
    fn receive(&mut self, end: usize) {
        let mut buffer = [0; PACKET_MAX];
        for _ in 0..BURST {
            let Ok(count) = self.devices[end].recv(&mut buffer) else {
                return;
            };
            self.pass(end, &buffer[..count]);
        }
    }

    fn pass(&mut self, from: usize, packet: &[u8]) {
        let Some(to) = addressee(packet) else { return };
        let now = Instant::now();
        let (rejects, fate) = {
            let mut table = self.shared.table.lock().expect("not poisoned");
            (
                table.links[from][to].rejects,
                table.fate(from, to, packet.len(), now),
            )
        };
        if rejects && let Some(reset) = reset::answer(packet) {
            _ = self.devices[from].send(&reset);
        }
        for delay in fate {
            if delay.is_zero() {
                _ = self.devices[to].send(packet);
            } else if self.late.len() < WAITING_MAX {
                self.numbered += 1;
                self.late
                    .push(Reverse((now + delay, self.numbered, to, packet.to_vec())));
            }
        }
    }

    fn deliver_late(&mut self) {
        while self
            .late
            .peek()
            .is_some_and(|Reverse((at, ..))| *at <= Instant::now())
        {
            if let Some(Reverse((_, _, to, packet))) = self.late.pop() {
                _ = self.devices[to].send(&packet);
            }
        }
    }
}

/// The destination endpoint of an IPv4 packet. Other protocols are not forwarded.
fn addressee(packet: &[u8]) -> Option<usize> {
    if packet.first()? >> 4 != 4 {
        return None;
    }
    let octets: [u8; 4] = packet.get(16..20)?.try_into().ok()?;
    Address::end(Ipv4Addr::from(octets))
}

impl Table {
    /// The delay of each copy of a packet: none if it is lost, two if it is duplicated.
    fn fate(&mut self, from: usize, to: usize, size_bytes: usize, now: Instant) -> Vec<Duration> {
        let link = &mut self.links[from][to];
        link.given += 1;
        let quality = link.quality;
        if quality.cut
            || link.rejects
            || self.random.below(1000) < u64::from(quality.lost_per_mille)
        {
            return Vec::new();
        }
        let Some(queued) = link
            .bottleneck
            .as_mut()
            .map_or(Some(Duration::ZERO), |limit| limit.enqueue(size_bytes, now))
        else {
            return Vec::new();
        };
        let copies = if self.random.below(1000) < u64::from(quality.doubled_per_mille) {
            2
        } else {
            1
        };
        link.handed_on += copies;
        let jitter_us = u64::try_from(quality.jitter.as_micros()).unwrap_or(u64::MAX - 1);
        (0..copies)
            .map(|_| {
                queued + quality.delay + Duration::from_micros(self.random.below(jitter_us + 1))
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(quality: Quality) -> Table {
        let mut table = Table {
            links: Default::default(),
            random: Random::new(7),
        };
        table.links[0][1].quality = quality;
        table
    }

    #[test]
    fn a_packet_goes_to_the_end_that_its_address_names() {
        let mut packet = [0; 20];
        packet[0] = 0x45;
        packet[16..].copy_from_slice(&[10, 192, 7, 16 + 2]);
        assert_eq!(addressee(&packet), Some(1));
        packet[19] = 16 + 9;
        assert_eq!(addressee(&packet), None, "nobody is there");
        packet[0] = 0x60;
        assert_eq!(addressee(&packet), None, "IPv6");
        assert_eq!(addressee(&packet[..3]), None);
    }

    #[test]
    fn links_lose_and_duplicate_packets_at_the_configured_rate_in_one_direction() {
        assert!(
            table(Quality::CUT)
                .fate(0, 1, 100, Instant::now())
                .is_empty()
        );
        assert_eq!(
            table(Quality::CUT).fate(1, 0, 100, Instant::now()),
            [Duration::ZERO]
        );
        let quality = Quality {
            lost_per_mille: 300,
            doubled_per_mille: 100,
            ..Quality::default()
        };
        let mut table = table(quality);
        let fates: Vec<usize> = (0..10_000)
            .map(|_| table.fate(0, 1, 100, Instant::now()).len())
            .collect();
        let of = |count| fates.iter().filter(|copies| **copies == count).count();
        assert!((2_700..3_300).contains(&of(0)), "{}", of(0));
        assert!((500..900).contains(&of(2)), "{}", of(2));
    }

    #[test]
    fn a_limited_link_sends_at_its_rate_and_drops_packets_when_its_queue_is_full() {
        let now = Instant::now();
        let mut table = table(Quality::default());
        table.links[0][1].bottleneck = Some(Bottleneck {
            kbit_per_s: 400,
            idle_at: now,
        });
        let delays: Vec<Duration> = (0..20).flat_map(|_| table.fate(0, 1, 1_500, now)).collect();
        assert_eq!(delays, [30, 60, 90, 120].map(Duration::from_millis));
        assert_eq!(table.fate(1, 0, 1_500, now), [Duration::ZERO]);
        assert_eq!(
            table.fate(0, 1, 500, now + Duration::from_secs(1)),
            [Duration::from_millis(10)]
        );
    }

    #[test]
    fn delays_keep_within_their_jitter() {
        let delay = Duration::from_millis(50);
        let jitter = Duration::from_millis(20);
        let mut table = table(Quality {
            delay,
            jitter,
            ..Quality::default()
        });
        let delays: Vec<Duration> = (0..1_000)
            .flat_map(|_| table.fate(0, 1, 100, Instant::now()))
            .collect();
        assert!(
            delays
                .iter()
                .all(|at| (delay..=delay + jitter).contains(at))
        );
        assert!(delays.iter().max() > delays.iter().min());
    }
}
