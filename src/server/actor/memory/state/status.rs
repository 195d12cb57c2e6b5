//! One sample of a node's memory, and the room that follows from it.
//!
//! The *count* adds up stored items and connections at fixed prices. It falls with each deletion,
//! which measured memory need not, so the mark applies to it. The *measured* use covers wrong
//! prices and buffers, and the reserve applies to that.

use serde::{Deserialize, Serialize};

use crate::replica::footprint::Footprint;

/// The level is `Low` from this percentage of the mark.
const LOW_PERCENT: u64 = 80;
/// The reserve is one of this many parts of the memory, and so is the room above the mark.
const RESERVE_PARTS: u64 = 8;

/// What memory is needed for. A full cluster refuses the variants in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// A persistent session, retained topic, user or channel that does not exist yet. It stops at
    /// the mark.
    New,
    /// Further subscriptions, large Wills, larger retained values, and messages in channels.
    /// They may take an eighth of the memory beyond the mark.
    Growth,
    /// A clean session, or an item of a restore. It stops at the reserve.
    Spare,
    /// The return of a known device, and messages for queues that have room. They may take half of
    /// the reserve.
    Work,
}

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
    /// The mark is `off`, so this node causes no refusal.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_off: bool,
}

impl MemoryStatus {
    /// A session with its Will, or a retained value, of up to this size is ordinary for a device.
    /// Known devices can replace them when the cluster has no room for growth.
    pub(crate) const ORDINARY_BYTES: u64 = 8 * 1024;
    /// A Will that is published is copied into a record, and that into the storage engine. All Wills
    /// can be due at once, so the memory for these copies counts as used.
    pub(crate) const WILL_COPIES: u64 = 2;

    /// Sets the level from the other fields.
    pub(crate) fn with_level(self) -> Self {
        let level = if self.allowance(Need::New) == 0 {
            Level::Full
        } else if self.percent() >= LOW_PERCENT && !self.is_off {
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

    /// The bytes that the count may still rise before new items are refused.
    pub fn below_mark_bytes(&self) -> u64 {
        self.unless_off(self.mark_bytes.saturating_sub(self.counted_bytes()))
    }

    /// The first clean sessions may use the reserve, so that tools and workers find a way in. They
    /// take too little of it to keep known devices out.
    pub(crate) fn clean_session_need(&self) -> Need {
        let taken = self.connection_bytes + (1 + Self::WILL_COPIES) * self.stored.wills;
        if taken < self.reserve_bytes() / 4 {
            Need::Work
        } else {
            Need::Spare
        }
    }

    /// Whether peers that have the `reported` sample need this one at once.
    pub(crate) fn differs_from(&self, reported: &Self) -> bool {
        let rooms = |it: &Self| {
            let [new, growth, spare, work] =
                [Need::New, Need::Growth, Need::Spare, Need::Work].map(|need| it.allowance(need));
            let (queues, sockets) = (it.queue_room_bytes(), it.socket_room_bytes());
            [new, growth, spare, work, queues, sockets]
        };
        let mut pairs = rooms(self).into_iter().zip(rooms(reported));
        self.level != reported.level || pairs.any(|(now, then)| now.abs_diff(then) > then / 16)
    }

    fn unless_off(&self, room_bytes: u64) -> u64 {
        if self.is_off { u64::MAX } else { room_bytes }
    }

    fn reserve_bytes(&self) -> u64 {
        self.limit_bytes / RESERVE_PARTS
    }

    /// The measured free memory beyond this many eighths of the reserve.
    fn free_beyond(&self, eighths: u64) -> u64 {
        let free = self.limit_bytes.saturating_sub(self.used_bytes);
        self.unless_off(free.saturating_sub(self.reserve_bytes() / 8 * eighths))
    }

    pub(super) fn spare_bytes(&self) -> i64 {
        if self.is_off {
            return i64::MAX;
        }
        let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        signed(self.limit_bytes - self.reserve_bytes()) - signed(self.used_bytes)
    }

    /// It ends a little before the room for `Need::Work`, so that no number of connections stops
    /// those that exist.
    pub(super) fn socket_room_bytes(&self) -> u64 {
        self.free_beyond(5)
    }

    /// With the default mark, this leaves room for buffers and for the clients of a failed node. A
    /// lower mark only stops new items earlier.
    fn growth_room_bytes(&self) -> u64 {
        let mark = self.mark_bytes.max(self.limit_bytes / 2);
        let end = mark.saturating_add(self.reserve_bytes());
        self.unless_off(end.saturating_sub(self.counted_bytes()))
    }

    /// Queues always get a sixteenth of the memory, so that other items cannot stop messages.
    fn guaranteed_queue_bytes(&self) -> u64 {
        let queued = self.stored.queues + self.stored.channels;
        self.unless_off((self.reserve_bytes() / 2).saturating_sub(queued))
    }

    /// Like `allowance`, for queue entries with `Need::Growth`.
    pub(super) fn queue_allowance(&self) -> u64 {
        self.with_slack(self.queue_room_bytes().min(self.free_beyond(8)))
    }

    pub(crate) fn queue_room_bytes(&self) -> u64 {
        self.growth_room_bytes().max(self.guaranteed_queue_bytes())
    }

    /// The bytes that the whole cluster may still add to this node.
    pub(super) fn allowance(&self, need: Need) -> u64 {
        self.with_slack(match need {
            Need::New => self.below_mark_bytes().min(self.free_beyond(8)),
            Need::Growth => self.growth_room_bytes().min(self.free_beyond(8)),
            Need::Spare => self.free_beyond(8),
            Need::Work => self.free_beyond(4),
        })
    }

    /// The last items may exceed a limit a little. Otherwise they would be refused for good just
    /// below it, while the node does not report that it is full.
    fn with_slack(&self, room_bytes: u64) -> u64 {
        match room_bytes {
            0 => 0,
            room => room.saturating_add(self.mark_bytes.min(self.reserve_bytes()) / 16),
        }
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
