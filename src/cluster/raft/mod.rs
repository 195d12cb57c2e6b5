//! Adapters for openraft: its types and runtime, log storage over `storage`, state machines over
//! `replica`, snapshots and RPCs.

mod early_commit;
pub(crate) mod encoding;
pub(crate) mod entry_cache;
pub(crate) mod estimate;
mod flush_delay;
pub(crate) mod log_hold;
pub(crate) mod log_store;
pub(crate) mod messages;
pub(crate) mod padding;
pub(crate) mod rpc;
pub(crate) mod runtime;
pub(crate) mod snapshot;
pub(crate) mod state_machine;
pub(crate) mod transfers;
pub(crate) mod type_config;

pub(crate) use type_config::Raft;
pub(crate) use type_config::{Payload, PeerNode, TypeConfig};
