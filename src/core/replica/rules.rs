//! The rules by which a shard applies its commands.
//!
//! A released command must have the same effect on nodes of every release. So a shard changes that
//! effect only after `Command::Configure`, which all replicas apply at the same place in the log.

use serde::{Deserialize, Serialize};

use super::records::{RecordEncoder, RecordError, decode, split_prefix};
use super::since;

/// The content of the last `Command::Configure`, or all 0. The order of the fields is part of the
/// data format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rules {
    /// A cluster version. It never decreases.
    pub version: u16,
    pub grace_s: u32,
    /// See `Command::SetUnlimited`. It is the prefix of the record.
    #[serde(skip)]
    pub unlimited: bool,
}

impl Rules {
    /// Whether a feature of `since` from version 9 on applies.
    pub(crate) fn has(self, since: u16) -> bool {
        self.version >= since
    }

    /// Whether each new session, connection and shared queue gets a higher number.
    pub(crate) fn has_identities(self) -> bool {
        self.has(since::IDENTITIES)
    }

    /// The value of the record, which older releases must not find.
    pub(crate) fn stored(self) -> Option<Vec<u8>> {
        let prefix = self.unlimited.then_some(&true);
        (self != Self::default()).then(|| RecordEncoder::with_prefix(prefix).encode(&self))
    }

    pub(crate) fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), RecordError> {
        let (unlimited, rest) = split_prefix(key, value)?;
        *self = Self {
            unlimited,
            ..decode(key, rest)?
        };
        Ok(())
    }
}
