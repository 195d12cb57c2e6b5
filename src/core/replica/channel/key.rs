//! The names and numbers of channels.

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use crate::replica::ids::ShardId;

/// A messaging pattern. Each has its own namespace of channels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Pattern {
    Events,
    Store,
    Queues,
    Commands,
    Queries,
}

impl Pattern {
    pub const ALL: [Self; 5] = [
        Self::Events,
        Self::Store,
        Self::Queues,
        Self::Commands,
        Self::Queries,
    ];

    /// The first level of the pattern's MQTT topics.
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Events => "events",
            Self::Store => "store",
            Self::Queues => "queues",
            Self::Commands => "commands",
            Self::Queries => "queries",
        }
    }

    /// The pattern's `channel_type` in KubeMQ's channel management.
    pub fn channel_type(self) -> &'static str {
        if self == Self::Store {
            "events_store"
        } else {
            self.prefix()
        }
    }

    pub fn of_channel_type(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|pattern| pattern.channel_type() == name)
    }

    /// Whether the pattern's channels hold messages.
    pub(crate) fn is_stored(self) -> bool {
        matches!(self, Self::Store | Self::Queues)
    }

    /// Whether the pattern's messages are requests that get a response.
    pub fn is_rpc(self) -> bool {
        matches!(self, Self::Commands | Self::Queries)
    }
}

/// Identifies a channel in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ChannelKey {
    pub pattern: Pattern,
    pub name: ByteString,
}

impl ChannelKey {
    pub fn new(pattern: Pattern, name: impl Into<ByteString>) -> Self {
        Self {
            pattern,
            name: name.into(),
        }
    }

    /// The shard that owns the channel. This is part of the data format.
    pub fn shard(&self, shards: u16) -> ShardId {
        let rotated = u32::from(ShardId::of(&self.name, shards).0) + self.pattern as u32;
        ShardId(u16::try_from(rotated % u32::from(shards.max(1))).unwrap_or(0))
    }

    /// The channel as an MQTT topic. Characters that are wildcards there become `_`.
    pub fn topic(&self) -> ByteString {
        format!(
            "{}/{}",
            self.pattern.prefix(),
            self.name.replace('.', "/").replace(['+', '#'], "_")
        )
        .into()
    }
}
