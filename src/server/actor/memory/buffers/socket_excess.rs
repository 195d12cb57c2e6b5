//! Bounds the sum of the kernel's socket buffers.
//!
//! Each socket can hold a minimum whatever its allowance, and the kernel fills the receive buffer of
//! a socket that is not read. Only closing the socket frees that memory. So while the sum is above
//! its limit, the hubs *sweep* their connections, and those that hold bytes close until the excess
//! is freed. The first bytes of each direction are exempt, so that stalled subscribers do not cost a
//! busy publisher its connection, or the reverse.
//!
//! The exempt bytes are renewed once a period, not at each sample. The sweep of an overloaded node
//! may reach fewer bytes than that between two samples, and would never close a socket.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

use super::scale::PERIOD_SAMPLES;

/// The bytes by which the socket buffers exceed their limit.
#[derive(Debug, Default)]
pub(crate) struct SocketExcess {
    sampled_bytes: AtomicU64,
    /// The part of that which no socket has freed yet.
    left_bytes: AtomicU64,
    /// The unread and the unsent bytes that are still exempt.
    exempt_bytes: [AtomicU64; 2],
    /// The period of those bytes.
    period: AtomicU32,
    samples_since_sweep: AtomicU32,
    sweeps: AtomicU32,
}

/// The last period in which one socket was exempt. It stays so for that period, however many sweeps
/// reach it.
#[derive(Debug, Default)]
pub(crate) struct Exemption(AtomicU32);

impl SocketExcess {
    /// `exempt_bytes` applies to each direction. Periods count from 1.
    pub(super) fn set(&self, bytes: u64, exempt_bytes: u64, period: u32) {
        if self.period.load(Relaxed) != period {
            for exempt in &self.exempt_bytes {
                exempt.store(exempt_bytes, Relaxed);
            }
            self.period.store(period, Relaxed);
        }
        let sampled = self.sampled_bytes.swap(bytes, Relaxed);
        let left = self.left_bytes.swap(bytes, Relaxed);
        let freed_nothing = sampled > 0 && left == sampled;
        let waited = self.samples_since_sweep.fetch_add(1, Relaxed);
        // A sweep wakes every connection. One that freed nothing is repeated only after a period.
        if bytes > 0 && (!freed_nothing || waited >= PERIOD_SAMPLES - 1) {
            self.samples_since_sweep.store(0, Relaxed);
            self.sweeps.fetch_add(1, Relaxed);
        }
    }

    /// A hub sweeps whenever this number changes.
    pub(crate) fn sweeps(&self) -> u32 {
        self.sweeps.load(Relaxed)
    }

    pub(crate) fn exists(&self) -> bool {
        self.left_bytes.load(Relaxed) > 0
    }

    /// Whether a socket that holds these bytes must close. They then count as freed.
    pub(crate) fn free(&self, socket: &Exemption, unread_bytes: u64, unsent_bytes: u64) -> bool {
        let period = self.period.load(Relaxed);
        let bytes = unread_bytes + unsent_bytes;
        if bytes == 0 || socket.0.load(Relaxed) == period {
            return false;
        }
        let [unread, unsent] = &self.exempt_bytes;
        let is_exempt = |exempt, bytes| bytes == 0 || reduce(exempt, bytes);
        if is_exempt(unread, unread_bytes) && is_exempt(unsent, unsent_bytes) {
            socket.0.store(period, Relaxed);
            return false;
        }
        reduce(&self.left_bytes, bytes)
    }
}

/// Returns false if nothing was left.
fn reduce(left: &AtomicU64, bytes: u64) -> bool {
    let less = |left: u64| (left > 0).then(|| left.saturating_sub(bytes));
    left.try_update(Relaxed, Relaxed, less).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_subscribers_do_not_cost_a_publisher_its_connection() {
        let excess = SocketExcess::default();
        let free = |unread, unsent| excess.free(&Exemption::default(), unread, unsent);
        excess.set(1000, 100, 1);
        assert_eq!([(); 3].map(|()| free(0, 60)), [false, false, true]);
        assert!(!free(500, 0) && !free(0, 0));
        assert!(free(500, 0));
    }

    #[test]
    fn a_busy_publisher_stays_exempt_through_many_sweeps() {
        let (excess, publisher) = (SocketExcess::default(), Exemption::default());
        for period in [1, 1, 1, 2, 2] {
            excess.set(1000, 100, period);
            assert!(!excess.free(&publisher, 500, 0));
        }
    }

    #[test]
    fn a_sweep_that_reaches_one_socket_per_sample_closes_sockets() {
        let excess = SocketExcess::default();
        let closed = [1, 1, 1, 1, 2].map(|period| {
            excess.set(1000, 100, period);
            excess.free(&Exemption::default(), 60, 0)
        });
        assert_eq!(closed, [false, false, true, true, false]);
    }

    #[test]
    fn a_sweep_is_repeated_at_once_only_if_it_has_freed_something() {
        let excess = SocketExcess::default();
        let sweeps_after = |samples, bytes| {
            (0..samples).for_each(|_| excess.set(bytes, 0, 1));
            excess.sweeps()
        };
        assert_eq!(sweeps_after(3, 0), 0);
        assert_eq!(sweeps_after(PERIOD_SAMPLES, 100), 1);
        assert_eq!(sweeps_after(1, 100), 2);
        assert!(excess.free(&Exemption::default(), 10, 0));
        assert_eq!(sweeps_after(1, 100), 3);
    }
}
