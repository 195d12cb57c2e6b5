//! Limits how much a node routes to one receiver before it reads that receiver's queue again.
//!
//! Sizes are fractions of a queue, in units of `1 / FULL`, so that one number covers the limit in
//! messages and the limit in bytes. Each node may have a *window* of messages on their way to a
//! queue, and fills the queue only up to a *ceiling* that leaves room for the other nodes' windows.
//! So a queue does not overflow, however many publishers there are and however late a node's view
//! is.

/// The size of a full queue.
pub const FULL: u32 = 1 << 20;
/// Publishers fill a queue to this size. The rest is for Wills and add-on messages, which cannot
/// wait.
const USABLE: u32 = FULL / 4 * 3;

/// The size of `part` relative to `limit`, at most `FULL`.
#[inline]
pub fn fraction(part: u64, limit: u64) -> u32 {
    let units = match part.checked_mul(FULL.into()) {
        Some(scaled) => scaled / limit.max(1),
        None => part / (limit / u64::from(FULL)).max(1),
    };
    u32::try_from(units).unwrap_or(FULL).min(FULL)
}

/// The window and the ceiling for a cluster of a given size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    size: u32,
    pub(super) ceiling: u32,
}

impl Window {
    #[inline]
    pub fn new(nodes: u32) -> Self {
        let nodes = nodes.clamp(1, 1024);
        let size = USABLE / (nodes + 1);
        Self {
            size,
            ceiling: USABLE - size * (nodes - 1),
        }
    }

    /// How much may be routed by the count alone. Past half of the window, a monitor must be
    /// reading the queue.
    #[inline]
    pub fn unchecked(self, is_monitored: bool) -> u32 {
        if is_monitored { self.size } else { self.half() }
    }

    /// The fill with which a receiver's monitor starts, or `None` if it needs none. `stored` is the
    /// fill of its replicated queue, and `used` includes the message that is offered.
    pub fn fill_to_monitor(self, stored: Option<u32>, used: u32) -> Option<u32> {
        // A queue without a monitor had room for a window at its last reading, unless its client
        // has reconnected.
        let fill = stored.unwrap_or(0).max(self.relaxed());
        self.needs_monitor(fill, used).then_some(fill)
    }

    pub(super) fn needs_monitor(self, fill: u32, used: u32) -> bool {
        fill > self.relaxed() || used > self.half()
    }

    pub(super) fn half(self) -> u32 {
        self.size / 2
    }

    /// The largest fill at which a whole window still fits.
    pub(super) fn relaxed(self) -> u32 {
        self.ceiling - self.size
    }

    /// The smallest fill that keeps a monitor. Almost a whole window fits.
    pub fn monitored(self) -> u32 {
        self.relaxed() + 1
    }

    pub(super) fn allowance(self, fill: u32) -> u32 {
        self.ceiling.saturating_sub(fill).min(self.size)
    }

    /// Whether a message of `weight` may follow `used` into a queue with this `fill`. A message
    /// that is larger than the window goes alone.
    #[inline]
    pub(super) fn admits(self, fill: u32, used: u32, weight: u32) -> bool {
        let allowance = self.allowance(fill);
        used + weight <= allowance || (used == 0 && allowance > 0 && fill + weight <= FULL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_windows_of_all_nodes_fit_above_the_ceiling() {
        for nodes in 1..=9 {
            let window = Window::new(nodes);
            assert_eq!(window.ceiling + (nodes - 1) * window.size, USABLE);
            assert_eq!(window.allowance(window.relaxed()), window.size);
            assert!(!window.admits(window.ceiling, 0, 1));
        }
    }

    #[test]
    fn a_small_queue_is_never_overfilled_and_never_blocked_while_empty() {
        let window = Window::new(1);
        for limit in 1..=20 {
            let weight = fraction(1, limit);
            for length in 0..=limit {
                let admitted = (0..)
                    .take_while(|sent| {
                        window.admits(fraction(length, limit), sent * weight, weight)
                    })
                    .count() as u64;
                assert!(
                    length + admitted <= limit && (length > 0 || admitted > 0),
                    "{length} + {admitted} of {limit}"
                );
            }
        }
    }
}
