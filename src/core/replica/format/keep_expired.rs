//! Whether a consumer keeps expired messages is stored as the text of a checkpoint.

use crate::replica::sessions::Checkpoint;

/// The text while the setting is on.
const KEEP_EXPIRED: &str = "keep-expired";

impl Checkpoint {
    pub(in crate::replica) fn of_keep_expired(revision: u64, keep: bool) -> Self {
        let text = if keep { KEEP_EXPIRED } else { "" };
        Self {
            revision,
            text: text.into(),
        }
    }

    pub(in crate::replica) fn keeps_expired(&self) -> bool {
        &*self.text == KEEP_EXPIRED
    }
}
