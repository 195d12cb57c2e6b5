//! The restarts with which a member puts damaged data in quarantine and then gives it up, or a node
//! without data adopts its peers' number of shards. `Broker` asks for them, and `main.rs` carries
//! them out.

use std::num::NonZeroU16;

use super::{Broker, BrokerError};
use crate::cluster::ClusterError;
use crate::config::process_env;
use crate::storage::Storage;

/// Passes the adopted number to the restarted program. An `in-memory` node has no file for it, and
/// asking again would miss a peer that is not among this node's seeds.
const ADOPTED_SHARDS: &str = "TROUPEMQ_ADOPTED_SHARDS";

impl Broker {
    /// Whether `failure` asks for a restart.
    pub fn needs_restart(&self) -> bool {
        self.storage.restart_reason().is_some()
    }

    /// The variable that the restarted program needs in its environment, with its value.
    pub fn restart_variable(&self) -> Option<(&'static str, String)> {
        Some((ADOPTED_SHARDS, self.storage.adopted_shards()?.to_string()))
    }

    /// Whether the node still serves clients, so that it should stop gracefully before a restart.
    pub fn is_serving(&self) -> bool {
        self.cluster.is_ready()
            && self.storage.failure().is_none()
            && self.cluster.failure().is_none()
    }
}

/// The number of shards that this process has restarted for.
pub(super) fn adopted_shards() -> Option<u16> {
    let text = process_env(ADOPTED_SHARDS)?;
    text.parse().ok().map(NonZeroU16::get)
}

pub(super) fn after_failed_start(error: ClusterError, storage: &Storage) -> BrokerError {
    quarantine_damage(storage);
    match storage.restart_reason() {
        Some(reason) => BrokerError::RestartNeeded(reason.to_owned()),
        None => error.into(),
    }
}

/// Blocks on the disk if there is damage.
pub(super) fn quarantine_damage(storage: &Storage) {
    if let Err(error) = storage.quarantine_found_damage() {
        tracing::error!(
            %error,
            "cannot record the damage, so this node cannot be refilled by itself"
        );
    }
}
