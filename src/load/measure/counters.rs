//! Counters that the workers update and the coordinator reads during a run.

use std::fs;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::latency::Latency;
use super::reasons::{FailureKind, Reasons};
use crate::failure::Failure;

/// One worker's counters, aligned to avoid false sharing.
#[repr(align(128))]
pub(crate) struct Counters {
    thread_id: AtomicU32,
    pub(crate) sent: AtomicU64,
    /// Messages acknowledged to the publisher. A QoS 0 message counts when it is sent.
    pub(crate) acked: AtomicU64,
    pub(crate) refused: AtomicU64,
    /// Messages received, without duplicates.
    pub(crate) received: AtomicU64,
    /// Connections accepted by the server so far.
    pub(crate) connected: AtomicU64,
    /// Clients that could not connect.
    pub(crate) failed: AtomicU64,
    /// Connections that ended unexpectedly.
    pub(crate) lost: AtomicU64,
    /// Connections that the client closed.
    pub(crate) disconnected: AtomicU64,
    pub(crate) last_acked_ns: AtomicU64,
    pub(crate) last_received_ns: AtomicU64,
    /// Open connections, by the position of their server in the target.
    pub(crate) by_server: Mutex<Vec<u64>>,
    pub(crate) times: Mutex<Pending>,
    pub(crate) reasons: Mutex<Reasons>,
}

/// Latencies recorded since the last `take_times`.
pub(crate) struct Pending {
    /// From the scheduled send time to receipt. In the `connect` scene, from SYN to CONNACK or
    /// SUBACK.
    pub(crate) latency: Latency,
    /// From the scheduled send time to the final acknowledgement.
    pub(crate) acknowledged: Latency,
    /// How far the open loop was behind its schedule.
    pub(crate) lag: Latency,
}

impl Pending {
    const fn new() -> Self {
        Self {
            latency: Latency::new(),
            acknowledged: Latency::new(),
            lag: Latency::new(),
        }
    }
}

impl Counters {
    pub(crate) fn new() -> Self {
        Self {
            thread_id: AtomicU32::new(0),
            sent: AtomicU64::new(0),
            acked: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            received: AtomicU64::new(0),
            connected: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            lost: AtomicU64::new(0),
            disconnected: AtomicU64::new(0),
            last_acked_ns: AtomicU64::new(0),
            last_received_ns: AtomicU64::new(0),
            by_server: Mutex::default(),
            times: Mutex::new(Pending::new()),
            reasons: Mutex::default(),
        }
    }

    /// Records the calling thread's id for `cpu_ns`.
    pub(crate) fn bind_to_current_thread(&self) {
        let id = rustix::thread::gettid().as_raw_nonzero().get();
        self.thread_id
            .store(u32::try_from(id).unwrap_or(0), Ordering::Relaxed);
    }

    pub(crate) fn add_reason(&self, kind: FailureKind, failure: &Failure) {
        self.reasons.lock().add(kind, &failure.to_string(), 1);
    }

    /// Counts a connection to a server until the result is dropped.
    pub(crate) fn count_open(&self, server: usize) -> OpenConnection<'_> {
        let mut counts = self.by_server.lock();
        if counts.len() <= server {
            counts.resize(server + 1, 0);
        }
        counts[server] += 1;
        OpenConnection {
            counters: self,
            server,
        }
    }

    pub(crate) fn take_times(&self) -> Pending {
        std::mem::replace(&mut *self.times.lock(), Pending::new())
    }

    /// CPU time of the thread, if the system reports it.
    pub(crate) fn cpu_ns(&self) -> Option<u64> {
        let id = self.thread_id.load(Ordering::Relaxed);
        // procfs would open three files for this, and a large test may have none to spare.
        fs::read_to_string(format!("/proc/self/task/{id}/schedstat"))
            .ok()?
            .split(' ')
            .next()?
            .parse()
            .ok()
    }
}

pub(crate) struct OpenConnection<'a> {
    counters: &'a Counters,
    server: usize,
}

impl Drop for OpenConnection<'_> {
    fn drop(&mut self) {
        self.counters.by_server.lock()[self.server] -= 1;
    }
}

pub(crate) fn add(counter: &AtomicU64, count: u64) {
    if count > 0 {
        counter.fetch_add(count, Ordering::Relaxed);
    }
}

/// Sums over all threads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) sent: u64,
    pub(crate) acked: u64,
    pub(crate) refused: u64,
    pub(crate) received: u64,
    pub(crate) connected: u64,
    pub(crate) failed: u64,
    pub(crate) lost: u64,
    pub(crate) disconnected: u64,
    pub(crate) last_acked_ns: u64,
    pub(crate) last_received_ns: u64,
}

impl Totals {
    pub(crate) fn of<'a>(threads: impl Iterator<Item = &'a Counters>) -> Self {
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        threads.fold(Self::default(), |sum, thread| Self {
            sent: sum.sent + get(&thread.sent),
            acked: sum.acked + get(&thread.acked),
            refused: sum.refused + get(&thread.refused),
            received: sum.received + get(&thread.received),
            connected: sum.connected + get(&thread.connected),
            failed: sum.failed + get(&thread.failed),
            lost: sum.lost + get(&thread.lost),
            disconnected: sum.disconnected + get(&thread.disconnected),
            last_acked_ns: sum.last_acked_ns.max(get(&thread.last_acked_ns)),
            last_received_ns: sum.last_received_ns.max(get(&thread.last_received_ns)),
        })
    }

    /// Messages sent and neither acknowledged nor refused.
    pub(crate) fn outstanding(&self) -> u64 {
        self.sent.saturating_sub(self.acked + self.refused)
    }
}
