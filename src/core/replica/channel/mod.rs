//! KubeMQ's channels, since cluster version 6.
//!
//! An events-store channel is an append-only log. A queue channel has leases, delays and receive
//! counts. Channels of the other patterns store no messages and exist only to be listed.
//!
//! A message is written once, in a record that never changes, and then leaves memory. A channel
//! keeps a small index entry for it. No command does work in proportion to a channel's size:
//! retention, expiry and deletion proceed in steps of `Command::Expire`.
//!
//! Cluster version 7 adds the stored positions of groups and sessions, and QoS 2 (`durable`).

mod apply;
mod backup;
mod command;
mod durable;
mod durable_group;
mod group;
mod key;
mod log;
mod maintenance;
mod message;
mod position_backup;
mod queue;
mod read;
mod record;
mod retry;
mod session_position;
mod staged;
mod table;
#[cfg(test)]
mod tests;
mod transfer;
mod unconfirmed;

pub(crate) use backup::Exported;
pub use backup::{BackupChannel, BackupMessage, Exporter};
pub use command::{
    Capacity, ChannelCommand, ChannelOutcome, ChannelRefusal, HolderId, ReceiveCommand, Retention,
    Settlement, Start,
};
pub use group::{GroupTurn, MEMBERS_MAX};
pub use key::{ChannelKey, Pattern};
pub use message::{Content, Delivery, Header, Traffic};
pub use queue::LEASE_MESSAGES_MAX;
pub use read::{ChannelMessage, ChannelSummary, MessageRead, QueueHead};
pub use table::ChangedChannels;
pub use transfer::{AcceptCommand, PendingTransfer};

pub use super::records::ChannelId;

pub use {
    durable::DurableCommand,
    durable_group::GROUPS_MAX,
    position_backup::{BackupPosition, PositionExporter, Reader},
    session_position::SessionPosition,
    staged::Staged,
};

pub(super) use backup::ImportTarget;
pub(super) use queue::Entry;
pub(super) use record::placeholder;
pub(super) use record::summary_of_record;
pub(super) use table::{Channel, ChannelTable, ChannelUpdate};
