//! Adapters for openraft: its types and runtime, log storage over `storage`, state machines over
//! `replica`, snapshots and RPCs.

mod early_commit;
pub mod encoding;
pub mod entry_cache;
pub mod estimate;
mod flush_delay;
pub mod log_hold;
pub mod log_store;
pub mod messages;
pub mod padding;
pub mod rpc;
pub mod runtime;
pub mod snapshot;
pub mod state_machine;
pub mod transfers;
pub mod type_config;

pub use type_config::{Payload, PeerNode, Raft, TypeConfig};
