//! Names a queued message, so that its payload can be downloaded.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde::{Deserialize, Serialize};
use troupemq_mqtt::Message;

/// The fingerprint covers this much of each end of a payload, so that a list reads no whole ones.
const END_BYTES: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct PayloadId {
    /// The message's position in the list of its queue.
    pub(crate) position: u64,
    /// Tells the message from another one that has taken its position.
    fingerprint: u64,
}

impl PayloadId {
    pub(crate) fn of(message: &Message, position: u64) -> Self {
        let payload = &message.payload;
        let mut hasher = DefaultHasher::new();
        (&*message.topic, message.received_at_ms, payload.len()).hash(&mut hasher);
        payload.chunks(END_BYTES).next().hash(&mut hasher);
        payload.rchunks(END_BYTES).next().hash(&mut hasher);
        Self {
            position,
            fingerprint: hasher.finish(),
        }
    }

    pub(crate) fn names(self, message: &Message) -> bool {
        self == Self::of(message, self.position)
    }
}

impl fmt::Display for PayloadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.position, self.fingerprint)
    }
}

impl From<PayloadId> for String {
    fn from(id: PayloadId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for PayloadId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let parsed = text.split_once('-').and_then(|(position, fingerprint)| {
            Some(Self {
                position: position.parse().ok()?,
                fingerprint: fingerprint.parse().ok()?,
            })
        });
        parsed.ok_or("use the value of 'payloadId' from the list unchanged")
    }
}
