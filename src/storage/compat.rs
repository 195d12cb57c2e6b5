//! Aliases that keep released names compiling. New code does not use them.

use crate::{Storage, StorageError};

pub use crate::offline::recover::IdentityPolicy as Who;

impl Storage {
    #[doc(hidden)]
    #[inline]
    pub fn is_voteless(&self) -> bool {
        self.is_empty_replica()
    }

    #[doc(hidden)]
    #[inline]
    pub fn set_voteless(&self, voteless: bool) -> Result<(), StorageError> {
        self.set_empty_replica(voteless)
    }

    #[doc(hidden)]
    #[inline]
    pub fn others(&self) -> Option<Vec<String>> {
        self.peer_names()
    }

    #[doc(hidden)]
    #[inline]
    pub fn set_others(&self, names: Vec<String>) -> Result<(), StorageError> {
        self.set_peer_names(names)
    }

    #[doc(hidden)]
    #[inline]
    pub fn set_promise(&self, founder: Option<&str>) -> Result<(), StorageError> {
        self.set_bootstrap_vote(founder)
    }

    #[doc(hidden)]
    #[inline]
    pub fn rest(&self) -> Result<(), StorageError> {
        self.flush_idle_memtables()
    }

    /// Does nothing, because all entries are stored in segment files.
    #[doc(hidden)]
    #[inline]
    pub fn allow_log_segments(&self) {}

    /// False, because opening a directory converts its log.
    #[doc(hidden)]
    #[inline]
    pub fn needs_log_migration(&self) -> bool {
        false
    }

    /// Does nothing, because opening a directory converts its log.
    #[doc(hidden)]
    #[inline]
    pub fn migrate_logs(&self) -> Result<(), StorageError> {
        Ok(())
    }
}
