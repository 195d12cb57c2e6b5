//! The shares of the memory budget.
//!
//! They add up to more than the budget, because few buffers are full at the same time. Most shrink
//! with the free memory, through `ServerContext::buffer_limit` or `BufferScale::fit`.

/// A use of the memory budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Share {
    /// All in-memory queues together.
    Queues,
    /// Packets that are partly received.
    IncompletePackets,
    /// The messages that one peer has not acknowledged.
    PeerStream,
    /// The list of recent Wills, while the hubs are behind.
    RecentWillsMax,
    /// That list at other times.
    RecentWills,
    /// Clients' messages that are not stored yet.
    Storing,
    /// Clients' messages that wait for room in the stored queues.
    Waiting,
    /// Messages in signals that wait for the add-ons.
    Signals,
    /// The broadcasts of all nodes that are not stored yet.
    Broadcasts,
    /// The large payloads of all nodes that are not stored yet.
    Uploads,
    /// The messages in all live queues.
    LiveQueues,
    /// The retained topics that differ for any subscriber.
    Corrections,
    /// The default limit of one in-memory queue.
    OneQueue,
    /// The messages that wait for SSE streams.
    SseStreams,
    /// The entries that one shared subscription has read ahead or has in flight.
    GroupEntries,
    /// The ended sessions that all shards remember for presence.
    EndedSessions,
    /// Cached answers of the authorization service.
    Answers,
    /// Messages in the hubs' inboxes.
    HubInboxes,
    /// One batch of a connector.
    ConnectorBatch,
    /// The sent messages of clean sessions, which are kept for the report of a refusal.
    SentMessages,
}

impl Share {
    /// The share is one of this many equal parts.
    const fn parts(self) -> u64 {
        match self {
            Self::Queues | Self::IncompletePackets => 3,
            Self::PeerStream | Self::RecentWillsMax => 4,
            Self::RecentWills
            | Self::Storing
            | Self::Waiting
            | Self::Signals
            | Self::Broadcasts
            | Self::Uploads
            | Self::LiveQueues
            | Self::Corrections => 8,
            Self::OneQueue | Self::SseStreams | Self::GroupEntries | Self::EndedSessions => 16,
            Self::Answers => 24,
            Self::HubInboxes | Self::ConnectorBatch => 32,
            Self::SentMessages => 64,
        }
    }

    pub(crate) const fn of(self, budget_bytes: u64) -> u64 {
        budget_bytes / self.parts()
    }
}
