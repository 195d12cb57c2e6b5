//! The part of `supervisor` that `ServerContext` holds. `../mod.rs` lists these files.

pub mod render;
pub(crate) mod signal_bus;
