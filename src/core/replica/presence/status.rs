//! The state of one client id.

use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use crate::signal::Initiator;

/// The last change of a session. It is all 0 if the session was last written in a format without
/// it. The order of the fields is part of the data format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    pub version: u64,
    /// When the last connection began or ended, in shard time. 0 if that is unknown.
    pub at_ms: u64,
    /// Who ended that connection, and the reason code.
    pub ending: Option<(Initiator, Option<u8>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Connected,
    /// The session is stored.
    Offline,
    Ended,
}

/// The state of a client id after one change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Presence {
    pub client: ByteString,
    pub username: Option<Arc<str>>,
    pub status: Status,
    /// Rises with each change in the client's shard.
    pub version: u64,
    /// When the last connection began or ended. 0 if that is unknown.
    pub since_ms: u64,
    /// Who ended that connection, and the reason code.
    pub ending: Option<(Initiator, Option<u8>)>,
}

impl Presence {
    /// The memory of a copy in the log, including its place in the indexes.
    const OVERHEAD_BYTES: usize = 192;

    pub(crate) fn new(
        client: ByteString,
        username: Option<Arc<str>>,
        status: Status,
        stamp: Stamp,
    ) -> Self {
        Self {
            client,
            username,
            status,
            version: stamp.version,
            since_ms: stamp.at_ms,
            ending: stamp.ending,
        }
    }

    pub(super) fn stamp(&self) -> Stamp {
        Stamp {
            version: self.version,
            at_ms: self.since_ms,
            ending: self.ending,
        }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        Self::OVERHEAD_BYTES
            + self.client.len()
            + self.username.as_ref().map_or(0, |name| name.len())
    }
}
