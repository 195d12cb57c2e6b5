//! The *room*, which is the size that one stored queue may reach.
//!
//! A queue is full when it holds more than the space that is left. So one queue stops at half of the
//! space, and leaves the rest to the others. All sizes are in the bytes that `Queue::bytes` counts.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;

use crate::signal::shortage::Shortage;

/// A queue whose subscriber is connected may always hold this much.
pub(crate) const GUARANTEED_BYTES: u64 = 1024 * 1024;
/// Idle queues leave one of this many parts of the space. Otherwise many small ones would take it
/// all from a backend that restarts.
const KEPT_PARTS: u64 = 8;

/// How recently a queue had a subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activity {
    Connected,
    Away,
    /// It has been away for `IDLE_MS`.
    Idle,
}

impl Activity {
    const IDLE_MS: u64 = 3_600_000;

    pub(crate) fn of(offline_ms: Option<u64>) -> Self {
        match offline_ms {
            None => Self::Connected,
            Some(Self::IDLE_MS..) => Self::Idle,
            Some(_) => Self::Away,
        }
    }
}

/// The part of one resource that queues can take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Space {
    pub(crate) left_bytes: u64,
    pub(crate) used_bytes: u64,
}

impl Space {
    /// A small message on disk counts about this many times the memory of its entry.
    const COUNTED_PER_ENTRY_BYTE: u64 = 50;

    /// Converts bytes of memory. Without a disk, a message and its record are both in memory.
    pub(crate) fn of_memory(memory: Self, has_disk: bool) -> Self {
        let convert = |bytes: u64| {
            if has_disk {
                bytes.saturating_mul(Self::COUNTED_PER_ENTRY_BYTE)
            } else {
                bytes / 2
            }
        };
        Self {
            left_bytes: convert(memory.left_bytes),
            used_bytes: convert(memory.used_bytes),
        }
    }

    fn left_for(self, activity: Activity) -> u64 {
        let kept_bytes = match activity {
            Activity::Idle => self.left_bytes.saturating_add(self.used_bytes) / KEPT_PARTS,
            Activity::Connected | Activity::Away => 0,
        };
        self.left_bytes.saturating_sub(kept_bytes)
    }
}

/// One sample of the cluster's space. A resource without a limit is `None`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Room {
    pub(crate) disk: Option<Space>,
    pub(crate) memory: Option<Space>,
    /// Below `stored-max-bytes`.
    pub(crate) stored: Option<Space>,
}

impl Room {
    /// The size above which a queue is full, and the resource that decides it.
    pub(crate) fn full_bytes(&self, activity: Activity) -> (u64, Shortage) {
        let spaces = [
            (self.disk, Shortage::Disk),
            (self.memory, Shortage::Memory),
            (self.stored, Shortage::StoredBytes),
        ];
        let (bytes, shortage) = (spaces.into_iter())
            .filter_map(|(space, shortage)| Some((space?.left_for(activity), shortage)))
            .min_by_key(|(bytes, _)| *bytes)
            .unwrap_or((u64::MAX, Shortage::Disk));
        let guaranteed_bytes = u64::from(activity == Activity::Connected) * GUARANTEED_BYTES;
        (bytes.max(guaranteed_bytes), shortage)
    }

    pub(crate) fn has_memory(&self, activity: Activity) -> bool {
        self.memory.is_none_or(|it| it.left_for(activity) > 0)
    }
}

/// This node's last sample. No queue is full before the first.
#[derive(Debug)]
pub(crate) struct RoomSample {
    room: RwLock<Option<Room>>,
    /// No queue below this size is full.
    ample_bytes: AtomicU64,
}

impl Default for RoomSample {
    fn default() -> Self {
        Self {
            room: RwLock::default(),
            ample_bytes: AtomicU64::new(u64::MAX),
        }
    }
}

impl RoomSample {
    /// `bytes_max` is `queue-max-bytes`.
    pub(crate) fn set(&self, room: Room, bytes_max: u64) {
        *self.room.write() = Some(room);
        let (bytes, _) = room.full_bytes(Activity::Idle);
        self.ample_bytes
            .store(bytes.min(bytes_max), Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> Option<Room> {
        *self.room.read()
    }

    /// The sample, unless all queues together would fit.
    #[inline]
    pub(crate) fn if_short(&self, stored_bytes: u64) -> Option<Room> {
        (stored_bytes >= self.ample_bytes.load(Ordering::Relaxed)).then(|| self.get())?
    }
}

#[cfg(test)]
mod tests {
    use super::Activity::{Away, Connected, Idle};
    use super::*;

    const MIB: u64 = 1 << 20;

    fn space(left_mib: u64, used_mib: u64) -> Space {
        Space {
            left_bytes: left_mib * MIB,
            used_bytes: used_mib * MIB,
        }
    }

    fn on_disk(left_mib: u64, used_mib: u64) -> Room {
        Room {
            disk: Some(space(left_mib, used_mib)),
            ..Room::default()
        }
    }

    /// Grows `count` queues in turn on a disk of 800 MiB until all are full. Returns the MiB left.
    fn left_after_filling(count: usize, activity: Activity) -> u64 {
        let mut queues = vec![0; count];
        for turn in 0..800 + count {
            let used = queues.iter().sum::<u64>();
            let queue = &mut queues[turn % count];
            let room = on_disk(800 - used, used);
            *queue += u64::from(*queue * MIB < room.full_bytes(activity).0);
        }
        800 - queues.iter().sum::<u64>()
    }

    #[test]
    fn one_queue_takes_half_and_any_number_of_idle_ones_leave_an_eighth() {
        assert_eq!(left_after_filling(1, Away), 400);
        assert_eq!(left_after_filling(3, Away), 200);
        assert_eq!(left_after_filling(1, Idle), 450);
        assert_eq!(left_after_filling(1_000, Idle), 100);
    }

    #[test]
    fn the_scarcest_resource_decides() {
        let mut room = on_disk(400, 0);
        room.memory = Some(Space::of_memory(space(10, 0), true));
        assert_eq!(room.full_bytes(Away), (400 * MIB, Shortage::Disk));
        room.memory = Some(Space::of_memory(space(10, 0), false));
        assert_eq!(room.full_bytes(Away), (5 * MIB, Shortage::Memory));
        room.stored = Some(space(0, 9));
        assert_eq!(room.full_bytes(Away), (0, Shortage::StoredBytes));
        assert_eq!(room.full_bytes(Connected).0, GUARANTEED_BYTES);
    }

    #[test]
    fn a_queue_is_idle_after_an_hour() {
        let activities = [None, Some(3_599_999), Some(3_600_000)].map(Activity::of);
        assert_eq!(activities, [Connected, Away, Idle]);
    }

    #[test]
    fn no_queue_is_read_while_all_together_would_fit() {
        let sample = RoomSample::default();
        assert!(sample.if_short(u64::MAX).is_none());
        sample.set(on_disk(800, 0), u64::MAX);
        assert!(sample.if_short(699 * MIB).is_none() && sample.if_short(700 * MIB).is_some());
        sample.set(on_disk(800, 0), MIB);
        assert!(sample.if_short(MIB).is_some());
    }
}
