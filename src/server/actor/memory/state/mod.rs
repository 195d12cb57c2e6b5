//! The part of `memory` that `ServerContext` holds. `../mod.rs` lists these files.

mod admission;
pub(crate) mod cluster_budget;
pub mod disk_budget;
pub(crate) mod room;
mod status;
pub(crate) mod transit;
pub mod usage;

pub use admission::MemoryAdmission;
pub use status::{Level, MemoryStatus, Need};
