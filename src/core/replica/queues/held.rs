//! The part of a shared queue that does not count towards its limits, because members keep it
//! without acknowledging it.
//!
//! Only the dispatcher knows what members hold, and it only ever raises the amount. The amount
//! falls when the queue becomes smaller than it. So the counted part never grows but by a new
//! message, even when a member leaves or the leader changes, and what publishers were admitted
//! still fits.

use serde::{Deserialize, Serialize};

use super::limits::Bounds;
use super::queue::Queue;

/// A number of entries and their size. The order of the fields is part of the data format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    pub entries: u32,
    pub bytes: u64,
}

impl Held {
    pub(crate) const MAX: Self = Self {
        entries: u32::MAX,
        bytes: u64::MAX,
    };

    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            entries: self.entries.saturating_add(other.entries),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        Self {
            entries: self.entries.saturating_sub(other.entries),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }

    pub(crate) fn half(self) -> Self {
        Self {
            entries: self.entries / 2,
            bytes: self.bytes / 2,
        }
    }

    /// Whether neither the number nor the size is larger.
    pub(crate) fn fits(self, limit: Self) -> bool {
        self.entries <= limit.entries && self.bytes <= limit.bytes
    }

    /// The larger number and the larger size.
    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            entries: self.entries.max(other.entries),
            bytes: self.bytes.max(other.bytes),
        }
    }

    /// No more than the queue has.
    pub(crate) fn within(self, queue: &Queue) -> Self {
        Self {
            entries: self
                .entries
                .min(u32::try_from(queue.counted()).unwrap_or(u32::MAX)),
            bytes: self.bytes.min(queue.bytes()),
        }
    }

    /// Raises the limits by this amount. A queue with nothing else takes a message of any size,
    /// like an empty one.
    pub(crate) fn extend(self, bounds: Bounds, queue: &Queue) -> Bounds {
        Bounds {
            bytes_max: if queue.bytes() <= self.bytes {
                u64::MAX
            } else {
                bounds.bytes_max.saturating_add(self.bytes)
            },
            extra_entries: bounds.extra_entries.saturating_add(self.entries as usize),
            ..bounds
        }
    }
}
