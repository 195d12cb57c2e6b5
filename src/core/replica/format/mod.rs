//! Converts between the live types and the bytes on disk and between nodes.
//!
//! The bytes of a release never change. Earlier releases stored several new facts and commands in
//! the fields of older ones, with values that no client can cause. Only this folder knows these
//! encodings. Do not add one: a new command gets a new number in `command`.

mod backup_item;
mod carrier;
mod command;
mod connect;
pub(super) mod damaged;
mod delivery_count;
mod drop;
mod facts;
mod keep_expired;
mod routing_time;
mod targets;

#[cfg(test)]
mod pinned_test;
#[cfg(test)]
mod round_trip_test;

pub(crate) use carrier::EncodedCommand;
pub(super) use drop::{EventMessages, EventReader, as_before_version_11, event_referring_to};

/// The bytes that identify a command in an envelope, for the tests that pin them.
#[cfg(test)]
pub(super) fn body_of(command: &super::command::Command) -> Vec<u8> {
    super::records::encode(&command::Body(command))
}
