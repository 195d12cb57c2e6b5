//! The limits of replicated queues that come from the configuration. They reach `apply` through the
//! log (`Command::SetLimits`), so every replica uses the same.

use serde::{Deserialize, Serialize};

/// The limits for every queue of a shard. The order of the fields is part of the data format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredLimits {
    /// Limit on the messages of one queue, as `Message::size_bytes` counts them. Entries of
    /// retained origin do not count, and an empty queue takes a message of any size.
    pub queue_bytes_max: u64,
    /// A full queue discards nothing, and the publisher is refused with 0x97.
    pub reject: bool,
}

/// The rules for one push, in addition to those in the queue's head.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    pub bytes_max: u64,
    /// Entries allowed beyond the queue's limit.
    pub extra_entries: usize,
    pub may_discard: bool,
    /// The entries up to this one are not discarded.
    pub kept_seq: u64,
    /// `None` if the queue cannot exceed these bounds (see `excess`).
    pub arrival: Option<Arrival>,
    /// The shard's queues are unlimited. `bounds_for` clears it for one that has its own limit.
    pub is_lifted: bool,
}

/// How a message came to a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrival {
    Published,
    /// See `RoutingOptions::is_burst`.
    Burst,
}

impl Bounds {
    /// Only the queue's head applies.
    pub(crate) const NONE: Self = Self {
        bytes_max: u64::MAX,
        extra_entries: 0,
        may_discard: true,
        kept_seq: 0,
        arrival: None,
        is_lifted: false,
    };

    /// Nothing is refused or discarded.
    pub(crate) const UNLIMITED: Self = Self {
        extra_entries: usize::MAX,
        may_discard: false,
        is_lifted: true,
        ..Self::NONE
    };
}
