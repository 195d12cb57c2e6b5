//! The part of `retained` that `ServerContext` holds. `../mod.rs` lists these files.

pub(crate) mod changes;
pub(crate) mod digests;
pub(crate) mod reservations;
pub(crate) mod sent_values;
pub(crate) mod unconsumed;
