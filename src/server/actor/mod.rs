//! The actix actors around the pure cores, and the state they share on a node.
//!
//! There is one arbiter per core. A connection stays on one arbiter, which runs its client actor
//! and its queue actor. The arbiter's hub passes them messages from other arbiters and nodes.
//!
//! The folders are layers, and each imports only from earlier ones: `memory/buffers`,
//! `mailbox`, `flow`, `findings`, `memory/state`, `auth`, `context`, the rest of `memory`, `publish`,
//! `worker`, `shared`, `client`, `control`.

pub mod auth;
pub mod client;
pub mod context;
pub mod control;
#[doc(hidden)]
pub mod findings;
#[cfg(test)]
mod fixture;
pub mod flow;
pub mod mailbox;
#[doc(hidden)]
pub mod memory;
pub mod publish;
pub mod shared;
pub mod worker;

pub use context::prevented::Prevented;
pub use context::state::RetainedLimits;
pub use context::{NodeSettings, ServerContext};
pub use mailbox::transport::Transport;

#[doc(hidden)]
pub use crate::compat::actor::*;
