//! Sends messages to the client.

pub(super) mod deliver;
pub(super) mod read_check;
pub(super) mod shared_entries;
