//! Checkpoints: small texts in which a connector keeps its progress in an external system.
//!
//! The connector defines the content. Several nodes write one checkpoint, so a write is a
//! compare-and-swap on its revision.

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

/// The order of the fields is part of the data format.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The number of writes so far.
    pub revision: u64,
    pub text: ByteString,
}
