//! The logical content of a backup, and its export from stored records.
//!
//! A backup is a sequence of [`Item`]s. They name clients, topics and queues, but no shard, node or
//! outbox, so they can be restored into a cluster of any shape. All times are wall clock times.

mod backlog;
mod cut;
mod export;
mod item;

#[cfg(test)]
mod backup_test;

pub use backlog::{BacklogEntry, CursorItem, Replay, Replayed};
pub use cut::{Cut, InTransit, Transfers};
pub use export::{Exporter, is_statistic};
pub use item::{
    Counts, EntryItem, Held, Item, Owner, Part, ServiceItem, SessionItem, Shared, WillItem,
    shift_header,
};

pub use super::command::restore::{Restore, Step};
pub use super::queues::DeliveryOptions;
