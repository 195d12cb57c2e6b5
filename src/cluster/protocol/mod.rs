//! Messages between nodes, their encoding, ids and protocol versions.

pub(crate) mod codec;
pub(crate) mod control;
pub(crate) mod history;
pub(crate) mod ids;
pub(crate) mod lease;
pub mod peer_message;
pub(crate) mod version;

#[cfg(test)]
mod released_test;
#[cfg(test)]
mod variants_test;
