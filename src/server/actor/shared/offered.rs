//! The entries that a dispatcher has read from the replica and that are not finished.

use std::sync::Arc;

use ahash::AHashMap;

use crate::mqtt::Message;

/// The messages of the offered entries, by `seq`, and their total size.
#[derive(Debug, Default)]
pub(super) struct Offered {
    /// The size is kept with the message, so that removing an entry does not read the message.
    messages: AHashMap<u64, (Option<Arc<Message>>, usize)>,
    bytes: usize,
}

impl Offered {
    /// Returns the size of the message.
    pub(super) fn insert(&mut self, seq: u64, message: Option<Arc<Message>>) -> usize {
        let bytes = message.as_ref().map_or(0, |message| message.size_bytes());
        self.bytes += bytes;
        if let Some((_, replaced)) = self.messages.insert(seq, (message, bytes)) {
            self.bytes -= replaced;
        }
        bytes
    }

    pub(super) fn remove(&mut self, seq: u64) {
        if let Some((_, bytes)) = self.messages.remove(&seq) {
            self.bytes -= bytes;
        }
    }

    pub(super) fn contains(&self, seq: u64) -> bool {
        self.messages.contains_key(&seq)
    }

    pub(super) fn message(&self, seq: u64) -> Option<Arc<Message>> {
        self.messages.get(&seq)?.0.clone()
    }

    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}
