//! The interface through which the state reads its records from disk.

/// Read access to the state's records on disk.
pub trait StoredRecords: Send + Sync {
    /// The value of a record; `None` where there is no such record.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError>;
    /// Visits the records from `first` to `last` inclusive, in key order, until `visit` returns
    /// false. `visit` must not call back into this object.
    fn range(&self, first: &[u8], last: &[u8], visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), ReadError>;
}

/// A record is unreadable or missing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ReadError(pub String);

pub(crate) fn missing(key: &[u8]) -> ReadError {
    ReadError(format!("record {} is missing", key.escape_ascii()))
}
