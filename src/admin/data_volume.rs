//! The free space of the data volume, for the services that write files beside the stored messages.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use troupemq_server::actor::ServerContext;

/// Asks the file system each time, because a file can grow by more than the headroom between two
/// of the node's samples. All methods block on the disk.
pub(crate) struct DataVolume<'a> {
    pub node: &'a ServerContext,
    /// A path in the data directory, which need not exist yet.
    pub path: &'a Path,
}

impl DataVolume<'_> {
    /// The bytes of old files to delete before `bytes` are written.
    pub(crate) fn bytes_to_delete(&self, bytes: u64) -> u64 {
        let limit = self.node.disk.headroom().borrow().delete_below_bytes;
        limit.saturating_sub(self.free_bytes().saturating_sub(bytes))
    }

    /// Whether enough space is left for messages after `bytes` are written.
    pub(crate) fn fits(&self, bytes: u64) -> bool {
        let limit = self.node.disk.headroom().borrow().stop_below_bytes;
        self.free_bytes().saturating_sub(bytes) >= limit
    }

    pub(crate) fn holds(&self, other: &Path) -> bool {
        let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
        device(other) == self.path.ancestors().find_map(device)
    }

    fn free_bytes(&self) -> u64 {
        self.path
            .ancestors()
            .find_map(|path| rustix::fs::statvfs(path).ok())
            .map_or(u64::MAX, |found| {
                found.f_bavail.saturating_mul(found.f_frsize)
            })
    }
}
