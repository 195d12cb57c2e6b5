//! When a session and its last connection began.

use serde::{Deserialize, Serialize};

use crate::replica::records::{RecordError, split_prefix, with_prefix};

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
    /// Completes the value of the session's record.
    pub(crate) fn prepend_to(self, value: Vec<u8>) -> Vec<u8> {
        if self == Self::default() {
            value
        } else {
            with_prefix(&self, value)
        }
    }

    /// The inverse of `prepend_to`.
    pub(crate) fn split<'a>(key: &[u8], value: &'a [u8]) -> Result<(Self, &'a [u8]), RecordError> {
        split_prefix(key, value)
    }
}
