//! The state of admission, which `ServerContext` holds.

mod admission;
mod status;
pub(crate) mod transit;

pub use admission::MemoryAdmission;
pub use status::{Level, MemoryStatus, Need};
