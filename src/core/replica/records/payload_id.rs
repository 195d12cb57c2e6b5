//! The identifier of a stored payload and its digest, as keys and values contain them.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::replica::ids::{Incarnation, NodeId};

/// The whole SHA-256 of a payload, so that no publisher can find two payloads with the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PayloadDigest(pub(crate) [u8; 32]);

impl PayloadDigest {
    pub fn of(payload: &[u8]) -> Self {
        Self(Sha256::digest(payload).into())
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }
}

/// Identifies a payload. An upload or a retained copy is named after the command that carried its
/// first part. Other payloads have one of the reserved values below as their `node`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct PayloadId {
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub seq: u64,
}

/// `seq` is a serial number.
pub(crate) const NUMBERED: NodeId = u64::MAX;
/// The other fields are the first 128 bits of the payload's SHA-256.
const HASHED: NodeId = u64::MAX - 1;
/// The bytes are a whole encoded message, and `seq` is a serial number.
pub(crate) const MESSAGE: NodeId = u64::MAX - 2;

impl PayloadId {
    pub(crate) const BYTES: usize = 24;
    pub(crate) const FIRST: Self = Self {
        node: 0,
        incarnation: 0,
        seq: 0,
    };
    pub(crate) const LAST: Self = Self {
        node: u64::MAX,
        incarnation: u64::MAX,
        seq: u64::MAX,
    };

    /// Big-endian, in the order of the fields.
    pub(crate) fn encode(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        let fields = [self.node, self.incarnation, self.seq].map(u64::to_be_bytes);
        bytes
            .iter_mut()
            .zip(fields.as_flattened())
            .for_each(|(byte, field)| *byte = *field);
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (node, rest) = bytes.split_first_chunk()?;
        let (incarnation, seq) = rest.split_first_chunk()?;
        let seq = u64::from_be_bytes(seq.try_into().ok()?);
        Some(Self {
            node: u64::from_be_bytes(*node),
            incarnation: u64::from_be_bytes(*incarnation),
            seq,
        })
    }

    pub(crate) fn of_content(payload: &[u8]) -> Self {
        let PayloadDigest(hash) = PayloadDigest::of(payload);
        let word = |skip| {
            hash.iter()
                .skip(skip)
                .take(8)
                .fold(0, |word, byte| word << 8 | u64::from(*byte))
        };
        Self {
            node: HASHED,
            incarnation: word(0),
            seq: word(8),
        }
    }

    /// Whether no replica has other bytes under this id. Each counts its own serial numbers.
    pub(crate) fn is_unique(self) -> bool {
        !matches!(self.node, NUMBERED | MESSAGE)
    }

    /// Whether the bytes are a whole message and not only its payload.
    pub(crate) fn is_message(self) -> bool {
        self.node == MESSAGE
    }
}
