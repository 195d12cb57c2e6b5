//! A topic in a packet summary.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;

/// Almost every PUBLISH has a topic, so one of up to 80 bytes is kept without an allocation, and
/// is decoded only for output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Topic(SmallVec<u8, 80>);

impl Topic {
    pub(super) fn new(bytes: &[u8]) -> Self {
        Self(SmallVec::from(bytes))
    }

    pub(super) fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.0)
    }
}

impl Serialize for Topic {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text())
    }
}

impl<'de> Deserialize<'de> for Topic {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|text| Self::new(text.as_bytes()))
    }
}
