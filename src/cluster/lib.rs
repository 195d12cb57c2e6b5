//! The openraft adapter over `replica`, node-to-node transport, membership and founding, submission of commands, forwarding of
//! publishes.

#![cfg_attr(
    test,
    allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, clippy::type_complexity, clippy::suspicious_map)
)]

use troupemq_config as config;
use troupemq_core::{plant, replica};
use troupemq_mqtt as mqtt;
use troupemq_storage as storage;
use troupemq_telemetry::{self as telemetry, warn_limited};

mod about;
mod balancer;
pub mod blocking;
pub mod chance;
pub mod clock;
mod control;
mod drain;
mod emptied;
mod failover;
mod failure_detector;
mod founding;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod group;
pub mod handle;
pub mod hooks;
mod housekeeping;
mod leaving;
mod liveness;
mod membership;
mod meta;
mod node;
mod node_id;
mod operator;
pub mod peer_message;
mod placement;
mod raft;
mod rate_limit;
mod removal;
pub mod settings;
mod shard;
mod shard_clock;
#[cfg(feature = "sim")]
pub mod simulated;
mod submit;
mod succession;
mod ticker;
mod transfer;
mod transport;
mod versions;
mod visibility;

pub use handle::{Cluster, ClusterError, ClusterStatus, GroupStatus, Loss, MemberStatus, SubmitError};
pub use hooks::Hooks;
pub use leaving::LeaveError;
pub use node_id::node_id;
pub use peer_message::PeerMessage;
pub use removal::RemoveError;
pub use settings::{ClusterSettings, Dns};
pub use submit::Lane;
#[cfg(feature = "sim")]
pub use transport::socket as transport_socket;
pub use versions::Protocol;

#[cfg(test)]
mod cluster_test;
#[cfg(test)]
mod released_test;
