//! One sample of a node's memory, and the room that follows from it.
//!
//! The *count* adds up stored items and connections at fixed prices. It falls with each deletion,
//! which measured memory need not, so the mark applies to it. The *measured* use covers wrong
//! prices and buffers, and the reserve applies to that.

use serde::{Deserialize, Serialize};

use super::{NEEDS, Need};
use crate::replica::footprint::Footprint;

/// The level is `Low` from this percentage of the mark.
const LOW_PERCENT: u64 = 80;

/// How much memory is left.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Level {
    #[default]
    Ok,
    Low,
    /// The cluster refuses `Need::New`.
    Full,
}

/// Nodes send it to each other as JSON, so its names must not change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MemoryStatus {
    /// What the process may use.
    pub limit_bytes: u64,
    pub mark_bytes: u64,
    /// The measured use.
    pub used_bytes: u64,
    pub stored: Footprint,
    /// The connections that the node would have with one peer down.
    pub connection_bytes: u64,
    /// The connections that it has now.
    pub(crate) own_connection_bytes: u64,
    pub level: Level,
}

impl MemoryStatus {
    /// Sets the level from the other fields.
    pub(crate) fn with_level(self) -> Self {
        let level = if self.allowance(Need::New) == 0 {
            Level::Full
        } else if self.percent() >= LOW_PERCENT {
            Level::Low
        } else {
            Level::Ok
        };
        Self { level, ..self }
    }

    pub fn counted_bytes(&self) -> u64 {
        self.stored.total() + self.connection_bytes
    }

    /// The count as a percentage of the mark. It can exceed 100.
    pub fn percent(&self) -> u64 {
        self.counted_bytes().saturating_mul(100) / self.mark_bytes.max(1)
    }

    /// The parts of the count. Their names are labels of a metric.
    pub fn parts(&self) -> [(&'static str, u64); 8] {
        [
            ("sessions", self.stored.sessions),
            ("subscriptions", self.stored.subscriptions),
            ("wills", self.stored.wills),
            ("retained", self.stored.retained),
            ("queues", self.stored.queues),
            ("users", self.stored.users),
            ("channels", self.stored.channels),
            ("connections", self.connection_bytes),
        ]
    }

    /// What fills the memory, and the remedy. `None` at the level `Ok`.
    pub fn warning(&self) -> Option<String> {
        let percent = self.percent();
        if self.level == Level::Ok {
            return None;
        }
        if self.level == Level::Full && self.spare_bytes() <= 0 {
            return Some(format!(
                "the memory is full, with {} of {} MiB in use, so the cluster refuses all that would \
                 grow; give the nodes more memory, or reduce the connections and the stored data",
                self.used_bytes >> 20,
                self.limit_bytes >> 20
            ));
        }
        let (kind, _) = self.parts().into_iter().max_by_key(|(_, bytes)| *bytes)?;
        let (largest, remedy) = describe(kind);
        let (state, effect) = if self.level == Level::Full {
            ("full", "so the cluster refuses")
        } else {
            ("nearly full", "and at 100 % the cluster refuses")
        };
        Some(format!(
            "the memory is {state}, at {percent} % of resources/memory-mark, {effect} new persistent \
             sessions, retained topics, users and channels; {largest} take the most, so {remedy}, or \
             give the nodes more memory"
        ))
    }

    /// Whether peers that have the `reported` sample need this one at once.
    pub(crate) fn differs_from(&self, reported: &Self) -> bool {
        let mut pairs = self.allowances().into_iter().zip(reported.allowances());
        self.level != reported.level || pairs.any(|(now, then)| now.abs_diff(then) > then / 16)
    }

    fn reserve_bytes(&self) -> u64 {
        self.limit_bytes / 8
    }

    /// The measured free memory beyond this many eighths of the reserve.
    fn free_beyond(&self, eighths: u64) -> u64 {
        let free = self.limit_bytes.saturating_sub(self.used_bytes);
        free.saturating_sub(self.reserve_bytes() / 8 * eighths)
    }

    pub(super) fn spare_bytes(&self) -> i64 {
        let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        signed(self.limit_bytes - self.reserve_bytes()) - signed(self.used_bytes)
    }

    /// It lies between the room for clean sessions and that for messages. So a flood of new clients
    /// keeps no known device out, and no number of connections stops those that exist.
    pub(super) fn socket_room_bytes(&self) -> u64 {
        self.free_beyond(5)
    }

    /// What exists may grow by an eighth of the memory. With the default mark, that leaves room for
    /// a snapshot of one of three shards. A lower mark only stops new items earlier.
    fn growth_room_bytes(&self) -> u64 {
        let mark = self.mark_bytes.max(self.limit_bytes / 2);
        mark.saturating_add(self.limit_bytes / 8)
            .saturating_sub(self.counted_bytes())
    }

    /// Queues always get a sixteenth of the memory, so that other items cannot stop messages.
    pub(crate) fn queue_room_bytes(&self) -> u64 {
        let queued = self.stored.queues + self.stored.channels;
        let guaranteed = (self.limit_bytes / 16).saturating_sub(queued);
        self.growth_room_bytes().max(guaranteed)
    }

    /// Clean sessions stop at the reserve, so that a flood of them stays well above the limit for
    /// sockets. Only a sixteenth of the memory in connections and Wills may reach into it.
    fn clean_session_room_bytes(&self) -> u64 {
        let taken = self.connection_bytes + self.stored.wills;
        let guaranteed = (self.limit_bytes / 16).saturating_sub(taken);
        self.free_beyond(8).max(guaranteed.min(self.free_beyond(6)))
    }

    /// The bytes that the whole cluster may still add to this node.
    fn allowance(&self, need: Need) -> u64 {
        let (counted, eighths) = match need {
            Need::New => (self.mark_bytes.saturating_sub(self.counted_bytes()), 8),
            Need::Growth => (self.growth_room_bytes(), 8),
            Need::Backlog => (self.queue_room_bytes(), 8),
            Need::Restore => (u64::MAX, 8),
            Need::CleanSession => return self.clean_session_room_bytes(),
            Need::Transient => (u64::MAX, 4),
        };
        // The last items may exceed a limit a little. Otherwise they would be refused for good
        // just below it, while the node does not report that it is full.
        match counted.min(self.free_beyond(eighths)) {
            0 => 0,
            room => room.saturating_add((self.mark_bytes / 16).min(self.reserve_bytes() / 16)),
        }
    }

    /// In the order of the variants of `Need`.
    pub(super) fn allowances(&self) -> [u64; NEEDS] {
        [
            Need::New,
            Need::Growth,
            Need::Backlog,
            Need::Restore,
            Need::CleanSession,
            Need::Transient,
        ]
        .map(|need| self.allowance(need))
    }
}

/// A part's name in a sentence, and how to reduce it.
fn describe(kind: &'static str) -> (&'static str, &'static str) {
    const ABANDONED: &str = "delete old sessions with `troupemq client abandoned`";
    match kind {
        "retained" => (
            "retained messages",
            "delete old ones with `troupemq retained delete`",
        ),
        "users" => (kind, "delete old ones with `troupemq user delete`"),
        "channels" => (kind, "delete old ones with `troupemq channel delete`"),
        "wills" => ("Wills", "make them smaller"),
        "connections" => (kind, "add nodes"),
        "queues" => (
            "queued messages",
            "bring back the subscribers that `troupemq queues` lists, delete old sessions with \
             `troupemq client abandoned`",
        ),
        _ => (kind, ABANDONED),
    }
}
