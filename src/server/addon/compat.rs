//! Aliases that keep released names compiling. New code does not use them.

pub use super::render::record_rendered as record_made;
pub use super::supervisor::SupervisorMailbox as SupervisorMail;
