//! Bounds the sum of the kernel's socket buffers.
//!
//! Each socket can hold a minimum whatever its allowance, and the kernel fills the receive buffer of
//! a socket that is not read. Only closing the socket frees that memory. So while the sum is above
//! its limit, the hubs *sweep* their connections, and those that hold bytes close until the excess
//! is freed. The first bytes of each direction are exempt, so that stalled subscribers do not cost a
//! busy publisher its connection, or the reverse.
//!
//! A client that waits for each acknowledgement has at most one packet in its socket. Such a socket
//! closes only as a last resort: when the node is deep in its reserve, and a sweep has freed nothing.
//!
//! The exempt bytes are renewed once a period, not at each sample. The sweep of an overloaded node
//! may reach fewer bytes than that between two samples, and would never close a socket.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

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
    is_last_resort: AtomicBool,
}

/// The last period in which one socket was exempt. It stays so for that period, however many sweeps
/// reach it.
#[derive(Debug, Default)]
pub(crate) struct Exemption(AtomicU32);

impl SocketExcess {
    /// `exempt_bytes` applies to each direction. Periods count from 1. `is_urgent` says that the
    /// node is deep in its reserve.
    pub(super) fn set(&self, bytes: u64, exempt_bytes: u64, period: u32, is_urgent: bool) {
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
        let was_last_resort = self.is_last_resort();
        let is_last_resort = is_urgent && (freed_nothing || was_last_resort);
        self.is_last_resort.store(is_last_resort, Relaxed);
        let may_free = !freed_nothing || (is_last_resort && !was_last_resort);
        // A sweep wakes every connection. One that freed nothing is repeated only after a period.
        if bytes > 0 && (may_free || waited >= PERIOD_SAMPLES - 1) {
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

    /// Whether a socket with a single unread packet must close too.
    pub(crate) fn is_last_resort(&self) -> bool {
        self.is_last_resort.load(Relaxed)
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
        excess.set(1000, 100, 1, false);
        assert_eq!([(); 3].map(|()| free(0, 60)), [false, false, true]);
        assert!(!free(500, 0) && !free(0, 0));
        assert!(free(500, 0));
    }

    #[test]
    fn a_busy_publisher_stays_exempt_through_many_sweeps() {
        let (excess, publisher) = (SocketExcess::default(), Exemption::default());
        for period in [1, 1, 1, 2, 2] {
            excess.set(1000, 100, period, false);
            assert!(!excess.free(&publisher, 500, 0));
        }
    }

    #[test]
    fn a_sweep_that_reaches_one_socket_per_sample_closes_sockets() {
        let excess = SocketExcess::default();
        let closed = [1, 1, 1, 1, 2].map(|period| {
            excess.set(1000, 100, period, false);
            excess.free(&Exemption::default(), 60, 0)
        });
        assert_eq!(closed, [false, false, true, true, false]);
    }

    #[test]
    fn single_packets_are_swept_only_deep_in_the_reserve_after_a_sweep_that_freed_nothing() {
        let excess = SocketExcess::default();
        let sample = |is_urgent| {
            excess.set(100, 0, 1, is_urgent);
            (excess.is_last_resort(), excess.sweeps())
        };
        assert_eq!(sample(true), (false, 1));
        assert!(excess.free(&Exemption::default(), 10, 0));
        assert_eq!(sample(true), (false, 2));
        assert_eq!(sample(false), (false, 2));
        assert_eq!(sample(true), (true, 3));
        assert!(excess.free(&Exemption::default(), 10, 0));
        assert_eq!(sample(true), (true, 4));
        assert_eq!(sample(false), (false, 4));
    }

    #[test]
    fn a_sweep_is_repeated_at_once_only_if_it_has_freed_something() {
        let excess = SocketExcess::default();
        let sweeps_after = |samples, bytes| {
            (0..samples).for_each(|_| excess.set(bytes, 0, 1, false));
            excess.sweeps()
        };
        assert_eq!(sweeps_after(3, 0), 0);
        assert_eq!(sweeps_after(PERIOD_SAMPLES, 100), 1);
        assert_eq!(sweeps_after(1, 100), 2);
        assert!(excess.free(&Exemption::default(), 10, 0));
        assert_eq!(sweeps_after(1, 100), 3);
    }
}
