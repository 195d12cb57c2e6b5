//! The version of a member's data, by which its peers can tell that it has returned with an older
//! copy.

use super::{Backend, Storage};
use crate::directory::identity::DataVersion;
use crate::interface::error::StorageError;

impl Storage {
    /// The number of the last flushed batch of the write-ahead log, or 0 without one.
    pub fn flushed_batch(&self) -> u64 {
        match &self.backend {
            Backend::File(files) => files.wal.last_batch(),
            Backend::Memory(_) => 0,
            #[cfg(feature = "sim")]
            Backend::Simulated(_) => 0,
        }
    }

    /// The version that the data had at the first start since `confirm_data`. `None` if no peer
    /// needs to check it.
    pub fn unconfirmed_data(&self) -> Option<DataVersion> {
        self.identity.lock().repair.unconfirmed
    }

    /// Ends the check of the data's version. The node may not vote in the `stale` groups until it
    /// has caught up. Durable on return.
    pub fn confirm_data(&self, stale: &[u16]) -> Result<(), StorageError> {
        self.change_stored(|stored, _| {
            stored.repair.unconfirmed = None;
            if !stale.is_empty() {
                stored.withhold_votes(|group| stale.contains(&group));
            }
            Ok(())
        })
    }

    /// The versions of `set_peer_data`, by node id.
    pub fn peer_data(&self) -> Vec<(u64, DataVersion)> {
        self.identity.lock().repair.peers.clone()
    }

    /// Stores the versions that the peers have reported. Durable on return.
    pub fn set_peer_data(&self, peers: Vec<(u64, DataVersion)>) -> Result<(), StorageError> {
        self.change_stored(|stored, _| {
            stored.repair.peers = peers;
            Ok(())
        })
    }
}
