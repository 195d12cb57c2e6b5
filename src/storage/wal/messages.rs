//! Appends messages that arrive in no log entry, such as those of a snapshot.

use std::sync::Arc;

use super::Wal;
use crate::interface::error::{StorageError, closed};

/// Passes bytes to the thread that owns the `Writer`.
pub(crate) trait MessageWriter: Send + Sync + std::fmt::Debug {
    /// Returns their segment and offset. Durable on return.
    fn append(&self, bytes: Vec<u8>) -> Result<(u64, u64), StorageError>;
}

impl Wal {
    pub(crate) fn set_message_writer(&self, writer: Arc<dyn MessageWriter>) {
        *self.message_writer.lock() = Some(writer);
    }

    /// See `MessageWriter::append`. The segment can be retired at once, so the caller must hold the
    /// lock that delays its release until the state refers to it.
    pub(crate) fn append_messages(&self, bytes: Vec<u8>) -> Result<(u64, u64), StorageError> {
        let writer = self.message_writer.lock().clone();
        writer.ok_or_else(closed)?.append(bytes)
    }
}
