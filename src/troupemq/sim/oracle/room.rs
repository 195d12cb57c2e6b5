//! When the cluster may have been short of room, and when it was free of other faults.

use crate::sim::plan::MIB;

/// The working space of a node can take this much above its reserve.
const NEAR_RESERVE_BYTES: u64 = MIB;
/// A healthy cluster reacts to a change of its free space within this time.
pub(super) const REACTION_MS: u64 = 3_000;

#[derive(Default)]
pub(super) struct Room {
    /// Each period lasts until the nodes must know that the space is free again. The flag is set if
    /// messages may have been refused.
    short_ms: Vec<(u64, u64, bool)>,
    /// When the space of the last period was freed.
    freed_ms: Option<u64>,
    /// Since when a volume is at its reserve.
    pub at_reserve_ms: Option<u64>,
    /// The last time at which a node or link had a fault.
    pub unhealthy_ms: u64,
}

impl Room {
    pub(super) fn taken(&mut self, spare_bytes: u64, now_ms: u64) {
        self.end_period(now_ms);
        let may_refuse = spare_bytes <= NEAR_RESERVE_BYTES;
        self.short_ms.push((now_ms, u64::MAX, may_refuse));
        self.at_reserve_ms = (spare_bytes == 0).then_some(now_ms);
    }

    pub(super) fn freed(&mut self, now_ms: u64) {
        self.freed_ms = Some(now_ms);
        self.at_reserve_ms = None;
    }

    pub(super) fn sample(&mut self, is_healthy: bool, now_ms: u64) {
        if !is_healthy {
            self.unhealthy_ms = now_ms;
        }
        let since_ms = self.freed_ms.map(|at_ms| at_ms.max(self.unhealthy_ms));
        if since_ms.is_some_and(|at_ms| now_ms >= at_ms + REACTION_MS) {
            self.end_period(now_ms);
        }
    }

    fn end_period(&mut self, now_ms: u64) {
        if let Some((_, until_ms, _)) = self.freed_ms.take().and(self.short_ms.last_mut()) {
            *until_ms = now_ms;
        }
    }

    pub(super) fn may_be_short(&self, from_ms: u64, to_ms: u64) -> bool {
        self.flags_between(from_ms, to_ms).next().is_some()
    }

    pub(super) fn may_refuse(&self, from_ms: u64, to_ms: u64) -> bool {
        self.flags_between(from_ms, to_ms).any(|is_set| is_set)
    }

    fn flags_between(&self, from_ms: u64, to_ms: u64) -> impl Iterator<Item = bool> {
        (self.short_ms.iter())
            .filter(move |(first_ms, last_ms, _)| *first_ms <= to_ms && from_ms <= *last_ms)
            .map(|(.., may_refuse)| *may_refuse)
    }
}
