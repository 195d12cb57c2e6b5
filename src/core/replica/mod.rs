//! The replicated state machines of a shard and of the `meta` group.
//!
//! `State::apply` is deterministic, so every node that applies the same log holds the same state.
//! It cannot fail, and it uses no clock or randomness: the leader stamps each proposal with the
//! time. No result depends on the iteration order of a hash table.
//!
//! src/troupemq/tidy/layers.rs lists the layers. The inline modules below only re-export, for other
//! crates.

#![warn(clippy::wildcard_enum_match_arm)]

pub mod access;
mod apply;
pub mod backup;
pub mod broadcast;
pub mod channel;
pub mod command;
mod due;
pub mod event;
pub mod footprint;
mod format;
#[cfg(any(test, feature = "fuzzing"))]
#[allow(
    clippy::cast_possible_truncation,
    clippy::panic,
    reason = "test code, also built for the fuzzer"
)]
pub mod fuzz;
pub mod ids;
pub mod large_payload;
mod message;
pub mod meta;
mod outbox;
mod payloads;
mod presence;
mod queues;
mod records;
pub mod retained;
mod rules;
mod sessions;
pub mod since;
pub mod state;
#[cfg(any(test, feature = "fuzzing"))]
#[cfg_attr(not(test), allow(dead_code))]
#[allow(clippy::unwrap_used, reason = "test code, also built for the fuzzer")]
mod testing;
pub mod time;

pub use apply::ExpiryBatch;
pub use command::{
    Batch, Command, CommandOption, ConnectCommand, Identity, Proposal, RoutingOptions, Subject,
    Target, Targets,
};

pub use event::{Event, OutboxEvent, Outcome, Position};
pub use ids::{ConnectionRef, Incarnation, NodeId, ShardId};
pub use message::{CONTENT_OMITTED, marked_without_content};
pub use payloads::StoredPayload;
pub use queues::{Fetch, Found, IN_FLIGHT_MAX, QueueRead, StoredLimits};
pub use records::{NewRecord, PayloadDigest, PayloadSpan, QueueOwner};
pub use records::{ReadError, StoredRecords, Unwritten, is_queue_entry};
pub use sessions::CutOff;
pub use state::State;
pub use state::excess::Grace;
pub use state::lost::LostScan;
pub use state::received::MessageLayout;

/// Durable consumers: named queues that connectors read.
pub mod consumer {
    pub use super::sessions::Checkpoint;
    pub use super::sessions::{
        ConsumerAction, ConsumerCommand, ConsumerState, Declaration, client_id, internal_facts,
        is_internal, live_client_id, name_of, reported,
    };
}

/// Read access to queued messages whose only copy is on disk.
pub mod on_disk {
    pub use super::records::{ReadError, StoredRecords};
}

/// Reads of who is connected.
pub mod presence_read {
    pub use super::presence::{Presence, Status};
    pub use super::state::presence::{PresenceCursor, Start, TooFarBehind};
}

/// Copies of damaged records.
pub mod repair {
    pub use super::state::repair::{
        CopyRead, DamagedPayloads, Source, Wanted, channel_placeholder, describe,
    };
    pub use super::state::search::LogSearch;
}

/// The retained messages for a new subscription, page by page.
pub mod retained_cursor {
    pub use super::retained::cursor::{
        RetainedCursor, RetainedEntry, RetainedPage, RetainedRange, topic_order,
    };
}

/// Sessions and queues as the shard stores them.
pub mod session {
    pub use super::queues::{Entries, Group, Held, LazyQueue, Queue, QueueEntry, QueueHead};
    pub use super::sessions::{DueWill, StoredSession, SubscriptionSet};
}

/// The in-memory form of a queue entry.
pub mod slot {
    pub use super::queues::Slot;
}
