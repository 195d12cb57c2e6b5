//! The traits, errors and statistics that both storage modes share.

pub(crate) mod damage;
pub mod error;
pub mod log;
pub mod repair;
pub mod space;
pub mod state;
pub mod stats;
