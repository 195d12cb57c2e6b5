//! The actix actors around the pure cores, and the state they share on a node.
//!
//! There is one arbiter per core. A connection stays on one arbiter, which runs its client actor
//! and its queue actor. The arbiter's hub passes them messages from other arbiters and nodes.
//!
//! The four kinds of actor are `client`, `queue`, `shared` and `supervisor`. The subjects `auth`,
//! `memory`, `order` and `retained` span several of them, and each keeps in `state/` what
//! `ServerContext` holds for it.
//!
//! `mailbox`, `context`, `flow`, `publish`, `worker` and `control` serve all of these, and
//! `findings.rs` records what has gone wrong for each client id. `src/troupemq/tidy/layers.rs` says
//! which folder may import which.

pub mod auth;
pub mod client;
pub mod context;
pub mod control;
pub mod findings;
#[cfg(test)]
mod fixture;
pub mod flow;
pub mod mailbox;
pub mod memory;
pub mod order;
pub mod publish;
pub mod queue;
pub mod retained;
pub mod shared;
pub mod supervisor;
pub mod worker;

pub use context::prevented::Prevented;
pub use context::{NodeSettings, ServerContext};
pub use mailbox::transport::Transport;
pub use retained::state::reservations::RetainedLimits;
