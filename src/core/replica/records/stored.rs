//! The interface through which the state reads its records from disk.

/// Read access to the state's records on disk.
pub trait StoredRecords: Send + Sync {
    /// The value of a record; `None` where there is no such record.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError>;
    /// Some bytes of a value, or `None` if it does not have them. The caller must verify them.
    fn get_unverified(
        &self,
        key: &[u8],
        bytes: std::ops::Range<usize>,
    ) -> Result<Option<Vec<u8>>, ReadError> {
        Ok(self
            .get(key)?
            .and_then(|value| Some(value.get(bytes)?.to_vec())))
    }
    /// Visits the records from `first` to `last` inclusive, in key order, until `visit` returns
    /// false. `visit` must not call back into this object.
    fn range(
        &self,
        first: &[u8],
        last: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), ReadError>;
    /// Whether no other replica exists, so that a damaged record is lost.
    fn is_only_copy(&self) -> bool {
        false
    }
    /// Whether every replica can complete an event whose message was damaged
    /// (`State::incomplete_events`).
    fn has_repair(&self) -> bool {
        false
    }
}

/// A record is unreadable or missing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ReadError(pub String);

const DAMAGED: &str = "a stored message is damaged: ";

impl ReadError {
    /// The error for one damaged message, which is then repaired or given up while everything else
    /// goes on.
    pub fn damaged(place: impl std::fmt::Display) -> Self {
        Self(format!("{DAMAGED}{place}"))
    }

    /// Whether `damaged` made this error. A reader then tries again later.
    pub fn is_damaged(&self) -> bool {
        self.0.starts_with(DAMAGED)
    }

    /// Adds the topic of the message that was read.
    pub(crate) fn about(self, topic: &str) -> Self {
        Self(format!("{} (message on {topic:?})", self.0))
    }
}

pub(crate) fn missing(key: &[u8]) -> ReadError {
    ReadError(format!("record {} is missing", key.escape_ascii()))
}
