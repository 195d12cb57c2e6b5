//! When a session and its last connection began.

use serde::{Deserialize, Serialize};

use crate::replica::records::{RecordEncoder, RecordError, split_prefix};

/// A field is 0 if its event was before cluster version 9. The order of the fields is part of the
/// data format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lifetime {
    /// The log index at which the session was created.
    pub created: u64,
    /// The log index at which its last connection began.
    pub connected: u64,
    /// When that connection began or ended, in shard time.
    pub changed_ms: u64,
}

impl Lifetime {
    /// Begins the value of the session's record.
    pub(crate) fn encoder(self) -> RecordEncoder {
        RecordEncoder::with_prefix((self != Self::default()).then_some(&self))
    }

    /// Separates the lifetime from the value of a session's record.
    pub(crate) fn split<'a>(key: &[u8], value: &'a [u8]) -> Result<(Self, &'a [u8]), RecordError> {
        split_prefix(key, value)
    }
}
