//! Keeps a node from reading an item of a backup for which it has no memory.

use troupemq_server::actor::ServerContext;
use troupemq_server::actor::memory::charge::SAMPLE_INTERVAL;

use super::error::BackupError;
use crate::memory::WAIT_MAX;

const MIB: u64 = 1024 * 1024;
/// The memory reserve covers an item of this size. It is also room for an item's other fields.
const SMALL_BYTES: u64 = MIB;
/// An item is in memory as it was read and as it was decoded.
const COPIES: u64 = 2;
/// By default, the largest PUBLISH is one of this many parts of the memory.
const PUBLISH_PARTS: u64 = 4;
/// This part of the memory stays free for the clients.
const KEPT_PARTS: u64 = 16;

/// Waits until this node can read an item of `bytes`. Refuses at once what no client could publish
/// here.
pub(super) async fn admit(node: &ServerContext, bytes: u32) -> Result<(), BackupError> {
    let bytes = u64::from(bytes);
    if bytes <= SMALL_BYTES {
        return Ok(());
    }
    let max_bytes = node.publish_bytes_max() as u64;
    if bytes - SMALL_BYTES > max_bytes {
        return Err(BackupError::TooLarge {
            item_mib: bytes.div_ceil(MIB),
            max_mib: max_bytes / MIB,
            needed_mib: bytes.div_ceil(MIB) * PUBLISH_PARTS,
        });
    }
    let fits = || {
        let status = node.memory_admission().status_of(node.id());
        status.is_none_or(|it| {
            it.used_bytes + COPIES * bytes + it.limit_bytes / KEPT_PARTS <= it.limit_bytes
        })
    };
    // The buffers of the previous item may not be freed yet.
    let freed = async {
        while !fits() {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    };
    tokio::time::timeout(WAIT_MAX, freed)
        .await
        .map_err(|_| BackupError::NoFreeMemory((COPIES * bytes).div_ceil(MIB)))
}
