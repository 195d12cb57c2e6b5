//! Reads a stored payload a few bytes at a time, for a connection that cannot hold all of it.

use std::ops::Range;

use super::reader::DiskReader;
use crate::replica::records::{PART_HEAD_BYTES, PayloadId, ReadError, RecordKey, missing};

/// A payload on disk. This does not keep it from being deleted.
#[derive(Debug, Clone)]
pub struct StoredPayload {
    pub(super) disk: DiskReader,
    pub(super) id: PayloadId,
    pub(super) bytes_total: usize,
    pub(super) part_bytes: usize,
}

impl StoredPayload {
    pub fn size_bytes(&self) -> usize {
        self.bytes_total
    }

    /// Reads these bytes, blocking on the disk. The caller must verify them: no stored checksum
    /// covers them alone, and after a snapshot another payload can have this one's identifier.
    pub fn read_unverified(&self, bytes: Range<usize>) -> Result<Vec<u8>, ReadError> {
        let mut read = Vec::with_capacity(bytes.len());
        while read.len() < bytes.len() {
            let at = bytes.start + read.len();
            let ordinal = u32::try_from(at / self.part_bytes).unwrap_or(u32::MAX);
            let key = RecordKey::PayloadPart(self.id, ordinal).encode();
            let start = at % self.part_bytes;
            let end = self.part_bytes.min(start + bytes.len() - read.len());
            let in_value = PART_HEAD_BYTES + start..PART_HEAD_BYTES + end;
            let found = self.disk.records().get_unverified(&key, in_value)?;
            read.extend_from_slice(&found.ok_or_else(|| missing(&key))?);
        }
        Ok(read)
    }
}
