//! Free disk space, and how much of it new messages may use.
//!
//! Deleting data takes space before it frees any: memtables are flushed, and compaction writes the
//! new files before it removes the old ones. That working space grows with the data, so it is set
//! aside in addition to the reserve.

use std::path::Path;

const MIB: u64 = 1024 * 1024;
/// The default reserve is an eighth of the volume, within these limits.
const RESERVE_BYTES_MIN: u64 = 8 * MIB;
const RESERVE_BYTES_MAX: u64 = 1024 * MIB;
/// With less available space than this, garbage is collected early. The engine and the Raft log
/// otherwise keep several hundred MiB of it.
const TIGHT_BYTES: u64 = 1024 * MIB;
/// The most that one background compaction writes.
const COMPACTION_BYTES_MAX: u64 = 1024 * MIB;
/// Space that maintenance leaves for concurrent writes.
const MARGIN_BYTES: u64 = MIB / 2;

/// Free space that a snapshot leaves for the logs and states of the other groups.
pub(crate) const SPARE_BYTES: u64 = 4 * MIB;

/// The size of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Volume {
    pub total_bytes: u64,
    /// The bytes that an unprivileged process can still write.
    pub free_bytes: u64,
}

impl Volume {
    /// `None` if the file system does not report its size.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let found = rustix::fs::statvfs(path)
            .ok()
            .filter(|found| found.f_blocks > 0)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Some(Self {
            total_bytes: bytes(found.f_blocks),
            free_bytes: bytes(found.f_bavail),
        })
    }
}

#[cfg(test)]
thread_local! {
    /// Replaces the result of `free_bytes` on a test's thread.
    pub(crate) static FREE_BYTES: std::cell::Cell<Option<u64>> = const { std::cell::Cell::new(None) };
}

/// The free bytes at `path`, or the maximum if they are unknown.
pub(crate) fn free_bytes(path: &Path) -> u64 {
    #[cfg(test)]
    if let Some(bytes) = FREE_BYTES.get() {
        return bytes;
    }
    Volume::of(path).map_or(u64::MAX, |volume| volume.free_bytes)
}

/// Whether maintenance may write this many bytes at `path`.
pub(crate) fn fits(path: &Path, bytes: u64) -> bool {
    bytes < usable_bytes(path)
}

/// The default reserve of a volume.
pub(crate) fn default_reserve_bytes(volume: Volume) -> u64 {
    (volume.total_bytes / 8).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX)
}

/// The bytes that maintenance may write at `path`.
pub(crate) fn usable_bytes(path: &Path) -> u64 {
    free_bytes(path).saturating_sub(MARGIN_BYTES)
}

/// The sizes of one keyspace.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) memtable_bytes: u64,
    pub(crate) table_bytes: u64,
    pub(crate) blob_bytes: u64,
    /// Segments of the logs that stay only for the state's messages.
    pub(crate) retired_bytes: u64,
}

/// A sample of the data directory's volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    pub volume: Volume,
    pub reserve_bytes: u64,
    /// Free bytes above the reserve and the working space of compaction.
    pub available_bytes: u64,
    /// Bytes in memtables, which will be written to the volume.
    pub unflushed_bytes: u64,
    /// Bytes that purging all Raft logs would free.
    pub log_bytes: u64,
    state_bytes: u64,
}

impl DiskSpace {
    pub(crate) fn new(
        volume: Volume,
        reserve_bytes: Option<u64>,
        log: Usage,
        states: &[Usage],
    ) -> Self {
        let reserve_bytes = reserve_bytes.unwrap_or_else(|| default_reserve_bytes(volume));
        let all = || states.iter().chain([&log]);
        let unflushed_bytes: u64 = all().map(|usage| usage.memtable_bytes).sum();
        // All keyspaces can compact their tables at once. Blob files are rewritten for one keyspace
        // at a time, and only if at most half of their bytes are live.
        let tables: u64 = all()
            .map(|usage| usage.table_bytes.min(COMPACTION_BYTES_MAX))
            .sum();
        let blobs = states
            .iter()
            .map(|usage| usage.blob_bytes / 2)
            .max()
            .unwrap_or(0);
        let available_bytes = volume
            .free_bytes
            .saturating_sub(reserve_bytes)
            .saturating_sub(unflushed_bytes + tables + blobs);
        Self {
            volume,
            reserve_bytes,
            available_bytes,
            unflushed_bytes,
            log_bytes: log.memtable_bytes + log.table_bytes + log.blob_bytes,
            state_bytes: states
                .iter()
                .map(|usage| usage.table_bytes + usage.blob_bytes)
                .sum::<u64>()
                + log.retired_bytes,
        }
    }

    /// The available space at which the operator should act: the reserve again, or a quarter of the
    /// space that the state can get.
    pub fn low_bytes(&self) -> u64 {
        self.reserve_bytes.max(self.state_bytes / 3)
    }

    /// The bytes that a snapshot may take. It may use the reserve, because its sender has the same
    /// data.
    pub fn snapshot_room_bytes(&self) -> u64 {
        self.volume
            .free_bytes
            .saturating_sub(self.unflushed_bytes + SPARE_BYTES + MARGIN_BYTES)
    }

    /// The size at which a journal or the Raft log should be reclaimed early. `None` if there is
    /// enough space to wait.
    pub fn garbage_bytes_max(&self) -> Option<u64> {
        let least = (self.reserve_bytes.min(self.volume.free_bytes) / 16).clamp(MIB / 4, 64 * MIB);
        (self.available_bytes < TIGHT_BYTES).then(|| least.max(self.available_bytes / 8))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(total_mib: u64, free_mib: u64) -> Volume {
        Volume {
            total_bytes: total_mib * MIB,
            free_bytes: free_mib * MIB,
        }
    }

    #[test]
    fn the_default_reserve_follows_the_size_of_the_volume() {
        for (total_mib, reserve_mib) in [(24, 8), (128, 16), (4096, 512), (1_000_000, 1024)] {
            let space = DiskSpace::new(volume(total_mib, total_mib), None, Usage::default(), &[]);
            assert_eq!(
                (space.reserve_bytes / MIB, space.available_bytes / MIB),
                (reserve_mib, total_mib - reserve_mib)
            );
            assert!(space.available_bytes > space.low_bytes());
        }
    }

    #[test]
    fn the_working_space_of_compaction_is_not_available() {
        let usage = |blob_mib| Usage {
            memtable_bytes: MIB,
            table_bytes: 2 * MIB,
            blob_bytes: blob_mib * MIB,
            retired_bytes: 0,
        };
        let space = |free_mib| {
            DiskSpace::new(
                volume(256, free_mib),
                Some(10 * MIB),
                usage(50),
                &[usage(20), usage(40)],
            )
        };
        assert_eq!(space(100).available_bytes, (100 - 10 - 3 - 6 - 20) * MIB);
        assert_eq!(space(100).low_bytes(), 64 * MIB / 3);
        assert_eq!(space(30).available_bytes, 0);
    }
}
