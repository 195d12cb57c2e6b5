//! Consumers whose queues keep expired messages.
//!
//! The setting is a checkpoint under the consumer's client id, in the consumer's shard. Such a queue
//! reserves all its entries against expiry.
//! Discarding depends on `QueueHead::sent_seq`, and is not affected.

use super::checkpoint::Checkpoint;
use crate::replica::queues::{ALL_ENTRIES, QueueHead};

/// The checkpoint that must follow `stored` for the setting to be `keep`. `None` if it has that
/// value already.
pub(crate) fn keep_expired_change(stored: &Checkpoint, keep: bool) -> Option<Checkpoint> {
    (stored.keeps_expired() != keep).then(|| Checkpoint::of_keep_expired(stored.revision + 1, keep))
}

/// The last entry of a consumer's queue that must not expire.
pub(super) fn reservation(setting: Option<&Checkpoint>, head: &QueueHead) -> u64 {
    if setting.is_some_and(Checkpoint::keeps_expired) {
        ALL_ENTRIES
    } else {
        head.sent_seq
    }
}
