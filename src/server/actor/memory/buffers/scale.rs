//! Shrinks the limits of buffers as free memory shrinks, like the dynamic thresholds of a switch
//! with shared memory.
//!
//! A buffer's limit is a share of the memory budget. If less than the budget is available, it is
//! that share of what is available. So buffers stop growing before free memory ends, whatever fills
//! the rest. Each buffer counts its own bytes, so its limit also holds between two samples.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64, AtomicUsize};
use std::time::Duration;

use super::socket_excess::SocketExcess;

/// This part of the budget always counts as available, so that messages flow within the reserve.
const FLOOR_PARTS: usize = 16;
/// Busy sockets divide this part of the spare memory. It is small because a connection has several
/// buffers of that size, and because the first sockets of a burst do not know of the later ones.
const SEND_PARTS: usize = 16;
const RECEIVE_PARTS: usize = 4;
/// The least allowance. A socket is busy once it has moved this much.
pub(crate) const SOCKET_BYTES_MIN: usize = 2048;
/// Linux's default limit of a send buffer.
pub(crate) const SEND_BUFFER_BYTES: usize = 4 * 1024 * 1024;
/// The most that a queue hands to its connection at a time.
pub(crate) const BATCH_BYTES: usize = 256 * 1024;
/// A socket counts as busy for the rest of a period of this many samples, and for the next.
pub(super) const PERIOD_SAMPLES: u32 = 10;
/// For how long a socket may take no bytes once spare memory is below the floor.
const STALL_MAX: Duration = Duration::from_secs(5);

/// The memory that a node's buffers may use.
#[derive(Debug)]
pub struct BufferScale {
    budget_bytes: usize,
    floor_bytes: AtomicUsize,
    spare_bytes: AtomicI64,
    available_bytes: AtomicUsize,
    /// The size of the socket buffers at the last sample.
    socket_bytes: AtomicU64,
    samples: AtomicU32,
    pub(crate) sending: BusySockets,
    pub(crate) receiving: BusySockets,
    pub(crate) socket_excess: SocketExcess,
}

impl BufferScale {
    /// It lowers no limit until the first sample.
    pub fn new(budget_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            budget_bytes: budget_bytes.max(1),
            floor_bytes: AtomicUsize::new(budget_bytes / FLOOR_PARTS),
            spare_bytes: AtomicI64::new(i64::MAX),
            available_bytes: AtomicUsize::new(usize::MAX),
            socket_bytes: AtomicU64::new(u64::MAX),
            samples: AtomicU32::new(0),
            sending: BusySockets::new(),
            receiving: BusySockets::new(),
            socket_excess: SocketExcess::default(),
        })
    }

    /// The budget follows from the limit at the start, and a later limit can be lower than the floor.
    pub(crate) fn set_limit(&self, limit_bytes: u64) {
        let limit_bytes = usize::try_from(limit_bytes).unwrap_or(usize::MAX);
        self.floor_bytes
            .store(self.budget_bytes.min(limit_bytes) / FLOOR_PARTS, Relaxed);
    }

    /// Takes a sample of the free memory above the reserve. `held_bytes` are in buffers, and count
    /// as available too.
    pub(crate) fn sample(&self, spare_bytes: i64, held_bytes: usize) {
        let size = |bytes: i64| usize::try_from(bytes.max(0)).unwrap_or(usize::MAX);
        let available = size(spare_bytes.saturating_add_unsigned(held_bytes as u64));
        self.spare_bytes.store(spare_bytes, Relaxed);
        self.available_bytes
            .store(available.max(self.floor_bytes()), Relaxed);
        let period = self.period();
        self.samples.fetch_add(1, Relaxed);
        let is_new_period = self.period() != period;
        self.sending
            .sample(size(spare_bytes) / SEND_PARTS, is_new_period);
        self.receiving
            .sample(size(spare_bytes) / RECEIVE_PARTS, is_new_period);
    }

    /// Adds the size of all the kernel's socket buffers to the last sample. They may take the spare
    /// memory, and always the floor.
    ///
    /// They go on growing until a sweep has reached them. So it begins early if they have grown by
    /// more than the receivers' whole part since the last sample.
    pub(crate) fn sample_sockets(&self, held_bytes: u64) {
        let grown = held_bytes.saturating_sub(self.socket_bytes.swap(held_bytes, Relaxed));
        let coming = grown.saturating_mul(RECEIVE_PARTS as u64);
        let spare = self.spare_bytes.load(Relaxed);
        let lacking = spare.saturating_sub_unsigned(coming).min(0).unsigned_abs();
        let floor = self.floor_bytes() as u64;
        let excess = held_bytes.saturating_sub(floor).min(lacking);
        let is_urgent = spare.saturating_add_unsigned(floor) < 0;
        self.socket_excess
            .set(excess, floor / 2, self.period(), is_urgent);
    }

    /// The present limit of a buffer that may hold `max_bytes` while the whole budget is available.
    pub fn fit(&self, max_bytes: usize) -> usize {
        let available = self.available_bytes.load(Relaxed);
        if available >= self.budget_bytes || max_bytes >= self.budget_bytes {
            return max_bytes.min(available);
        }
        let share = max_bytes as u128 * available as u128 / self.budget_bytes as u128;
        usize::try_from(share).unwrap_or(max_bytes)
    }

    /// What each buffer on the way to one socket may hold, such as the kernel's queue.
    pub fn send_bytes(&self) -> usize {
        self.sending.allowance()
    }

    /// Whether a write buffer may take a copy of a whole batch. If not, the messages that find the
    /// socket full wait as they are, and still count towards the limit of in-memory queues.
    pub(crate) fn may_copy_batch(&self) -> bool {
        self.send_bytes() >= BATCH_BYTES
    }

    /// How much less than usual a socket takes. Its queue may hold that much more, so that a burst
    /// still fits. There, receivers share a payload, and the node's limit applies.
    pub fn displaced_bytes(&self) -> usize {
        SEND_BUFFER_BYTES.saturating_sub(self.send_bytes())
    }

    /// Whether a socket that has taken no bytes for this long must be closed to free its buffers.
    pub(crate) fn must_close(&self, stalled: Duration) -> bool {
        let floor = i64::try_from(self.floor_bytes()).unwrap_or(i64::MAX);
        let spare = self.spare_bytes.load(Relaxed);
        spare < -floor || (spare < floor && stalled >= STALL_MAX)
    }

    /// Numbers the periods in which busy sockets are counted, from 1.
    pub(crate) fn period(&self) -> u32 {
        self.samples.load(Relaxed) / PERIOD_SAMPLES + 1
    }

    fn floor_bytes(&self) -> usize {
        self.floor_bytes.load(Relaxed)
    }
}

/// Divides memory equally among the sockets that are busy in one direction. Idle connections do not
/// count, so that a large fleet does not slow its backends.
#[derive(Debug)]
pub(crate) struct BusySockets {
    total_bytes: AtomicUsize,
    in_period: AtomicUsize,
    in_last_period: AtomicUsize,
    blocked: AtomicUsize,
    /// Derived from the others, because every delivery reads it.
    allowance: AtomicUsize,
}

impl BusySockets {
    fn new() -> Self {
        Self {
            total_bytes: AtomicUsize::new(usize::MAX),
            in_period: AtomicUsize::new(0),
            in_last_period: AtomicUsize::new(0),
            blocked: AtomicUsize::new(0),
            allowance: AtomicUsize::new(1 << usize::MAX.ilog2()),
        }
    }

    /// One socket's bytes. It is a power of two, so that socket options seldom change.
    pub(crate) fn allowance(&self) -> usize {
        self.allowance.load(Relaxed)
    }

    /// Counts a socket for this period.
    pub(crate) fn count(&self) {
        self.in_period.fetch_add(1, Relaxed);
        self.divide();
    }

    /// Counts a full socket until `unblock`.
    pub(crate) fn block(&self) {
        self.blocked.fetch_add(1, Relaxed);
    }

    pub(crate) fn unblock(&self) {
        self.blocked.fetch_sub(1, Relaxed);
    }

    fn sample(&self, total_bytes: usize, is_new_period: bool) {
        self.total_bytes.store(total_bytes, Relaxed);
        if is_new_period {
            self.in_last_period
                .store(self.in_period.swap(0, Relaxed), Relaxed);
        }
        self.divide();
    }

    fn divide(&self) {
        let sockets = [&self.in_period, &self.in_last_period, &self.blocked]
            .into_iter()
            .fold(1, |most, count| count.load(Relaxed).max(most));
        let bytes = (self.total_bytes.load(Relaxed) / sockets).max(SOCKET_BYTES_MIN);
        self.allowance.store(1 << bytes.ilog2(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::super::socket_excess::Exemption;
    use super::*;

    #[test]
    fn a_limit_is_its_share_of_the_budget_or_of_the_available_memory() {
        let scale = BufferScale::new(960);
        assert_eq!(scale.fit(5000), 5000);
        // Spare and held bytes; then the limits for a third of the budget, and for more than all.
        for (spare, held, expected) in [
            (2000, 0, [320, 2000]),
            (700, 300, [320, 1000]),
            (300, 0, [100, 300]),
            (-100, 20, [20, 60]),
        ] {
            scale.sample(spare, held);
            assert_eq!([320, 5000].map(|max| scale.fit(max)), expected);
        }
    }

    #[test]
    fn a_limit_that_is_set_after_the_start_lowers_the_floor() {
        let scale = BufferScale::new(16_000);
        scale.set_limit(160);
        scale.sample(0, 0);
        assert_eq!(scale.fit(16_000), 10);
    }

    #[test]
    fn socket_buffers_that_grow_fast_are_swept_before_they_reach_the_reserve() {
        let scale = BufferScale::new(160);
        // Spare and held bytes, and whether a sweep is due.
        for (spare, held, is_swept) in [
            (60, 10, false),
            (50, 20, false),
            (40, 30, false),
            (30, 40, true),
            (29, 41, false),
        ] {
            scale.sample(spare, 0);
            scale.sample_sockets(held);
            assert_eq!(scale.socket_excess.exists(), is_swept, "{held}");
        }
    }

    #[test]
    fn sockets_lower_the_allowance_at_once_and_only_while_they_are_busy_or_full() {
        let scale = BufferScale::new(1 << 30);
        scale.sample(16 << 20, 0);
        assert_eq!(scale.send_bytes(), 1 << 20);
        (0..64).for_each(|_| scale.sending.count());
        assert_eq!(scale.send_bytes(), 1 << 14);
        (0..4).for_each(|_| scale.sending.block());
        (0..2 * PERIOD_SAMPLES).for_each(|_| scale.sample(16 << 20, 0));
        assert_eq!(scale.send_bytes(), 1 << 18);
        scale.sample(-1, 0);
        assert_eq!(scale.send_bytes(), SOCKET_BYTES_MIN);
    }

    #[test]
    fn socket_buffers_may_take_the_spare_memory_and_always_the_floor() {
        for (spare, held, excess) in [(0, 900, 0), (-50, 900, 50), (-500, 130, 30), (-500, 100, 0)]
        {
            let scale = BufferScale::new(1600);
            scale.sample(spare, 0);
            scale.sample_sockets(held);
            let freed = (0..1000).filter(|_| scale.socket_excess.free(&Exemption::default(), 1, 0));
            assert_eq!(freed.count(), excess, "{spare} spare, {held} held");
        }
    }

    #[test]
    fn stalled_sockets_are_closed_only_near_the_reserve_and_sooner_deep_within_it() {
        let scale = BufferScale::new(1600);
        for (spare, expected) in [
            (100, [false, false]),
            (0, [false, true]),
            (-101, [true, true]),
        ] {
            scale.sample(spare, 0);
            assert_eq!(
                [1, 60].map(|s| scale.must_close(Duration::from_secs(s))),
                expected
            );
        }
    }
}
