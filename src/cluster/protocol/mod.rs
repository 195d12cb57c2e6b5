//! Messages between nodes, their encoding, ids and protocol versions.

pub mod codec;
pub mod control;
pub mod history;
pub mod ids;
pub mod lease;
pub mod peer_message;
pub mod version;

#[cfg(test)]
mod released_test;
#[cfg(test)]
mod variants_test;
