//! Replication and clustering: Raft groups over openraft, the peer transport, membership, failure
//! detection and exactly-once command submission.
//!
//! The modules form layers, listed in src/troupemq/tidy/layers.rs. Each imports only from lower
//! layers.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::type_complexity,
        clippy::suspicious_map
    )
)]

use troupemq_config as config;
use troupemq_core::{fault_injection, replica};
use troupemq_mqtt as mqtt;
use troupemq_storage as storage;
use troupemq_telemetry::{self as telemetry, warn_limited};

/// Runs blocking work off the async threads.
pub mod blocking {
    pub use crate::env::blocking::{blocking, blocking_read, raft_runtime};
}
mod env;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod group;
pub mod handle;
pub mod hooks;
mod leadership;
mod membership;
mod protocol;
mod raft;
pub mod settings;
mod shard;
mod start;
mod state;
mod status;
mod tasks;
mod transport;
mod visibility;

pub use env::{clock, random};
#[cfg(feature = "sim")]
pub use env::{simulated, socket as transport_socket};
pub use error::{ClusterError, SubmitError};
pub use handle::Cluster;
pub use hooks::Hooks;
pub use membership::leave::LeaveError;
pub use membership::removal::RemoveError;
pub use protocol::ids::node_id;
pub use protocol::peer_message::{self, PeerMessage, QueueReading, StreamPosition};
pub use protocol::version::{ENCRYPTED_LINKS, Protocol};
pub use raft::state_machine::purge_mark_of;
pub use settings::{ClusterSettings, Dns};
pub use shard::channel_watch::{ChannelWatch, ChannelWatchers};
pub use shard::submit::PublishSequence;
pub use shard::submit::run::{CommandRun, Refusals, RunCommand};
pub use start::ask_peers_for_shards;
pub use state::backup::BackupView;
pub use status::DamageStatus;
pub use status::{ClusterStatus, GroupStatus, Loss, MemberStatus, Quorum};
pub use transport::linger;

#[cfg(test)]
mod cluster_test;
