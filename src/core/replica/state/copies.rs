//! Reads and loads the copies of retained payloads, and finds the unused ones (see
//! `retained::copies`).

use std::sync::Arc;

use bytes::Bytes;

use super::State;
use crate::mqtt::Message;
use crate::replica::command::Command;
use crate::replica::message::{place, with_payload};
use crate::replica::payloads::{INLINE_BYTES_MAX, PAYLOAD_MISSING};
use crate::replica::records::{PayloadDigest, RecordError, damaged, decode};
use crate::replica::retained::RetainedCopy;

impl State {
    /// Whether a page can name this payload by its digest.
    pub fn has_copy(&self, digest: &PayloadDigest) -> bool {
        self.retained.copies.payload(digest).is_some()
    }

    /// Whether the shard has this copy, or a node has claimed its upload.
    pub fn expects_copy(&self, digest: &PayloadDigest) -> bool {
        self.retained.copies.get(digest).is_some()
    }

    /// How a page names a message that was read from this shard, if it needs no copy.
    pub fn own_retained_header(&self, message: &Message) -> Option<Arc<Message>> {
        let retained = self.retained.tree.get(&message.topic)?;
        let is_same = place(&retained.payload) == place(&message.payload);
        (is_same && retained.payload.len() > INLINE_BYTES_MAX)
            .then(|| with_payload(retained, Bytes::new()))
    }

    /// The command that deletes up to `max` copies which have been unused for long.
    pub fn forget_unused_copies(&self, now_ms: u64, max: usize) -> Option<Command> {
        let digests: Vec<_> = self.retained.copies.expired(now_ms).take(max).collect();
        (!digests.is_empty()).then(|| Command::ForgetCopies(digests))
    }

    /// Call it when all records have their references: before `PayloadStore::collect`, and at the
    /// end of a load.
    pub(super) fn find_unused_copies(&mut self) {
        let now_ms = self.head.last_at_ms;
        for digest in self.payloads.newly_unused() {
            self.retained.copies.set_unused(digest, Some(now_ms));
        }
    }

    pub(super) fn load_copy(
        &mut self,
        digest: PayloadDigest,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), RecordError> {
        let copy = decode(key, value)?;
        if matches!(copy, RetainedCopy::Stored(id) if !self.payloads.is_complete(id)) {
            return Err(damaged(key, PAYLOAD_MISSING));
        }
        self.retained
            .copies
            .insert(digest, copy, &mut self.payloads);
        Ok(())
    }
}
