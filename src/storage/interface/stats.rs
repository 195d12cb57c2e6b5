//! Storage statistics, and the poison flag that stops the storage after a failure.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::damage::Damage;
use super::error::{Advice, StorageError};
use crate::telemetry::histogram::{Histogram, SECONDS};

/// A snapshot of the storage's counters.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct StorageStats {
    /// Flushes of the Raft log since the start. One flush serves all groups.
    pub flushes: u64,
    /// Time spent in them, in seconds.
    pub flush_seconds_total: f64,
    /// Duration of the last one, in microseconds.
    pub last_flush_us: u64,
    /// Bytes of entries appended to all logs, without keys and envelopes.
    pub log_bytes_appended: u64,
    /// A write or flush failed, and the storage refuses all operations.
    pub poisoned: bool,
}

/// The disk usage of a folder in bytes. It does not ask the engine, which may be blocked in a
/// hanging flush.
pub(crate) fn disk_bytes(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    // A file that was deleted meanwhile counts as 0.
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => disk_bytes(&entry.path()),
        Ok(found) => found.blocks() * BLOCK_BYTES,
        Err(_) => 0,
    });
    bytes.sum()
}

/// The unit of `MetadataExt::blocks`.
pub(crate) const BLOCK_BYTES: u64 = 512;

/// Shared by the log, the state and their handles.
#[derive(Debug)]
pub(crate) struct Health {
    flush_seconds: Mutex<Histogram>,
    flushes: AtomicU64,
    flush_us_total: AtomicU64,
    last_flush_us: AtomicU64,
    log_bytes_appended: AtomicU64,
    poison: OnceLock<Failure>,
    damage: Mutex<Option<Damage>>,
    /// Damage in groups that nothing but maintenance reads.
    ignored: OnceLock<Damage>,
    unreadable_log: OnceLock<String>,
}

/// The error that has poisoned the storage.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) message: String,
    pub(crate) advice: Advice,
}

impl Default for Health {
    fn default() -> Self {
        Self {
            flush_seconds: Mutex::new(Histogram::new(SECONDS)),
            flushes: AtomicU64::default(),
            flush_us_total: AtomicU64::default(),
            last_flush_us: AtomicU64::default(),
            log_bytes_appended: AtomicU64::default(),
            poison: OnceLock::default(),
            damage: Mutex::default(),
            ignored: OnceLock::default(),
            unreadable_log: OnceLock::default(),
        }
    }
}

impl Health {
    pub(crate) fn flushed(&self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.flush_seconds.lock().observe(took.as_secs_f64());
        self.flushes.fetch_add(1, Ordering::Relaxed);
        self.flush_us_total.fetch_add(us, Ordering::Relaxed);
        self.last_flush_us.store(us, Ordering::Relaxed);
    }

    pub(crate) fn appended(&self, bytes: u64) {
        self.log_bytes_appended.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Refuses all further operations, and keeps the first reason. A failed fsync may have
    /// discarded dirty pages, so a retry could report success for lost data.
    pub(crate) fn poison(&self, reason: &StorageError) {
        if self.is_ignored(reason) {
            return;
        }
        self.note_damage(reason);
        let failure = Failure {
            message: reason.to_string(),
            advice: reason.advice(),
        };
        if self.poison.set(failure).is_ok() {
            tracing::error!(%reason, "storage stopped: cannot read or write the data directory");
        }
    }

    /// Records damage without stopping the storage. A member with peers then keeps serving and
    /// voting until they can do without it, and has them refill it. Other errors are ignored.
    pub(crate) fn note_damage(&self, error: &StorageError) {
        if let Some(damage) = Damage::of(error).filter(|_| !self.is_ignored(error)) {
            damage.add_to(&mut self.damage.lock());
        }
    }

    /// Records that an entry of the write-ahead log is damaged. Its group stops, and the next start
    /// deals with the damage.
    pub(crate) fn note_unreadable_log(&self, error: &StorageError) {
        if let Some(damage) = Damage::of(error) {
            self.unreadable_log.get_or_init(|| damage.reason);
        }
    }

    pub(crate) fn unreadable_log(&self) -> Option<&str> {
        self.unreadable_log.get().map(String::as_str)
    }

    pub(crate) fn damage(&self) -> Option<Damage> {
        self.damage.lock().clone()
    }

    /// Keeps further findings in groups that are in quarantine from stopping the other groups.
    pub(crate) fn ignore(&self, quarantined: Damage) {
        self.ignored.get_or_init(|| quarantined);
    }

    fn is_ignored(&self, error: &StorageError) -> bool {
        self.ignored
            .get()
            .zip(Damage::of(error))
            .is_some_and(|(ignored, found)| ignored.covers(&found))
    }

    /// Why the storage was poisoned.
    pub(crate) fn failure(&self) -> Option<&Failure> {
        self.poison.get()
    }

    pub(crate) fn check(&self) -> Result<(), StorageError> {
        self.poison.get().map_or(Ok(()), |failure| {
            Err(StorageError::Poisoned(failure.message.clone()))
        })
    }

    /// Flush durations.
    pub(crate) fn flush_seconds(&self) -> Histogram {
        self.flush_seconds.lock().clone()
    }

    #[expect(
        clippy::cast_precision_loss,
        reason = "a metric; 2^53 us are 285 years"
    )]
    pub(crate) fn stats(&self) -> StorageStats {
        StorageStats {
            flushes: self.flushes.load(Ordering::Relaxed),
            flush_seconds_total: self.flush_us_total.load(Ordering::Relaxed) as f64 / 1e6,
            last_flush_us: self.last_flush_us.load(Ordering::Relaxed),
            log_bytes_appended: self.log_bytes_appended.load(Ordering::Relaxed),
            poisoned: self.poison.get().is_some(),
        }
    }
}
