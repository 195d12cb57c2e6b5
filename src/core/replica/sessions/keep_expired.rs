//! Consumers whose queues keep expired messages.
//!
//! The setting is a checkpoint under the consumer's client id, in the consumer's shard. Such a queue
//! reserves all its entries against expiry.
//! Discarding depends on `QueueHead::sent_seq`, and is not affected.

use super::checkpoint::Checkpoint;
use crate::replica::queues::{ALL_ENTRIES, QueueHead};

/// The text of the checkpoint while the setting is on. It is part of the data format.
const KEEP_EXPIRED: &str = "keep-expired";

fn keeps_expired(setting: Option<&Checkpoint>) -> bool {
    setting.is_some_and(|setting| &*setting.text == KEEP_EXPIRED)
}

/// The checkpoint that must follow `stored` for the setting to be `keep`. `None` if it has that
/// value already.
pub(crate) fn keep_expired_change(stored: &Checkpoint, keep: bool) -> Option<Checkpoint> {
    let text = if keep { KEEP_EXPIRED } else { "" };
    (keeps_expired(Some(stored)) != keep).then(|| Checkpoint {
        revision: stored.revision + 1,
        text: text.into(),
    })
}

/// The last entry of a consumer's queue that must not expire.
pub(super) fn reservation(setting: Option<&Checkpoint>, head: &QueueHead) -> u64 {
    if keeps_expired(setting) {
        ALL_ENTRIES
    } else {
        head.sent_seq
    }
}
