//! The entries that a dispatcher has read from the replica and that are not finished.

use std::sync::Arc;

use ahash::AHashMap;

use crate::mqtt::{Message, QoS};

/// The messages of the offered entries, by `seq`, and their total size.
#[derive(Debug, Default)]
pub(super) struct Offered {
    /// The size is kept with the message, so that removing an entry does not read the message.
    messages: AHashMap<u64, (Option<Arc<Message>>, usize)>,
    bytes: usize,
    /// The QoS and RETAIN flag of the entries whose message is left to the replica.
    unloaded: AHashMap<u64, (QoS, bool)>,
}

impl Offered {
    /// Returns the size of the message.
    pub(super) fn insert(&mut self, seq: u64, message: Option<Arc<Message>>) -> usize {
        let bytes = message.as_ref().map_or(0, |message| message.memory_bytes());
        self.bytes += bytes;
        self.forget_unloaded(seq);
        if let Some((_, replaced)) = self.messages.insert(seq, (message, bytes)) {
            self.bytes -= replaced;
        }
        bytes
    }

    pub(super) fn remove(&mut self, seq: u64) {
        if let Some((_, bytes)) = self.messages.remove(&seq) {
            self.bytes -= bytes;
        } else {
            self.forget_unloaded(seq);
        }
    }

    /// Frees an entry's message. It must be inserted again before the entry goes to another member.
    pub(super) fn unload(&mut self, seq: u64) {
        if let Some(message) = self.message(seq) {
            self.remove(seq);
            self.unloaded.insert(seq, (message.qos, message.retain));
        }
    }

    /// Unloads all entries except those of `kept`, which is sorted.
    pub(super) fn unload_all_but(&mut self, kept: &[u64]) {
        let seqs: Vec<u64> = self
            .messages
            .keys()
            .copied()
            .filter(|seq| kept.binary_search(seq).is_err())
            .collect();
        seqs.into_iter().for_each(|seq| self.unload(seq));
    }

    /// Adds an entry whose message has not been read.
    pub(super) fn insert_unloaded(&mut self, seq: u64, qos: QoS, retain: bool) {
        self.remove(seq);
        self.unloaded.insert(seq, (qos, retain));
    }

    fn forget_unloaded(&mut self, seq: u64) {
        if self.has_unloaded() {
            self.unloaded.remove(&seq);
        }
    }

    pub(super) fn has_unloaded(&self) -> bool {
        !self.unloaded.is_empty()
    }

    /// The QoS and RETAIN flag of an unloaded entry.
    pub(super) fn unloaded(&self, seq: u64) -> Option<(QoS, bool)> {
        self.unloaded.get(&seq).copied()
    }

    pub(super) fn contains(&self, seq: u64) -> bool {
        self.messages.contains_key(&seq)
    }

    pub(super) fn message(&self, seq: u64) -> Option<Arc<Message>> {
        self.messages.get(&seq)?.0.clone()
    }

    pub(super) fn len(&self) -> usize {
        self.messages.len() + self.unloaded.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}
