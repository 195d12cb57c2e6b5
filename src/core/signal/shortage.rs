//! Messages that are dropped because the cluster or their queue has no room for them.

use serde::{Deserialize, Serialize};

use super::DropReason;

/// The room that is lacking. The order of the variants is part of the data format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shortage {
    Memory,
    Disk,
    /// Below `stored-max-bytes`.
    StoredBytes,
    /// Below `queue-max-bytes`.
    QueueBytes,
    /// Any of the first three, so a queue has lost its excess after its grace period.
    GraceEnded,
    /// Below the limits in bytes of the queues in memory.
    QueueMemory,
}

impl Shortage {
    pub const ALL: [Self; 6] = [
        Self::Memory,
        Self::Disk,
        Self::StoredBytes,
        Self::QueueBytes,
        Self::GraceEnded,
        Self::QueueMemory,
    ];

    /// The value of `hmq-drop-reason`.
    pub fn text(self) -> &'static str {
        match self {
            Self::Memory => "Memory Full",
            Self::Disk => "Disk Full",
            Self::StoredBytes => "Stored Bytes Limit Reached",
            Self::GraceEnded => "Grace Period Ended",
            Self::QueueBytes | Self::QueueMemory => DropReason::ClientMessageQueueFull.text(),
        }
    }

    /// The cause, as a clause.
    pub fn detail(self) -> &'static str {
        match self {
            Self::Memory => "the cluster's memory is full",
            Self::Disk => "a node is at or near its disk reserve",
            Self::StoredBytes => "the stored queues are near stored-max-bytes",
            Self::QueueBytes => "the queue has reached queue-max-bytes",
            Self::GraceEnded => "the grace period has ended, and the cluster needs the room",
            Self::QueueMemory => "the memory for the queue of a clean session is used up",
        }
    }

    pub fn remedy(self) -> &'static str {
        match self {
            Self::Memory => {
                "Delete abandoned sessions or retained messages, or give the nodes more memory."
            }
            Self::Disk => "Drain the queues, delete abandoned sessions, or enlarge the volumes.",
            Self::StoredBytes => {
                "Drain the queues, delete abandoned sessions, or raise resources/stored-max-bytes."
            }
            Self::QueueBytes => {
                "Bring the subscriber online, make it read faster, or raise resources/queue-max-bytes."
            }
            Self::GraceEnded => {
                "Delete the session if it is abandoned. Otherwise make the subscriber return sooner or read faster, or add memory or disk space."
            }
            Self::QueueMemory => {
                "Give the subscriber a persistent session, or raise resources/memory-queue-max-bytes and the node's memory."
            }
        }
    }
}
