//! How full the memory of each member is.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use troupemq_server::actor::context::ServerContext;
use troupemq_server::actor::memory::state::Level;
use utoipa::ToSchema;

use crate::memory;

/// The memory of a node. Sizes are in bytes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct MemoryReport {
    /// The memory limit of the process.
    pub limit: u64,
    /// The measured use.
    pub used: u64,
    /// When `counted` reaches it, the cluster refuses new sessions, retained topics and users.
    pub mark: u64,
    /// All stored items, and the connections that the node would have with one peer down.
    pub counted: u64,
    /// `counted` as a percentage of `mark`. It can exceed 100.
    pub percent: u64,
    /// Whether the cluster refuses new items because of this node.
    pub full: bool,
    /// The parts of `counted`, such as `sessions` and `retained`.
    pub parts: BTreeMap<String, u64>,
}

impl MemoryReport {
    pub fn by_member(node: &ServerContext) -> BTreeMap<String, Self> {
        memory::of_members(node)
            .map(|(name, status)| {
                let report = Self {
                    limit: status.limit_bytes,
                    used: status.used_bytes,
                    mark: status.mark_bytes,
                    counted: status.counted_bytes(),
                    percent: status.percent(),
                    full: status.level == Level::Full,
                    parts: status
                        .parts()
                        .map(|(kind, bytes)| (kind.to_owned(), bytes))
                        .into(),
                };
                (name, report)
            })
            .collect()
    }

    /// The warning of the fullest member. All store the same items, so the others would repeat it.
    pub fn warning(node: &ServerContext) -> Option<String> {
        memory::of_members(node)
            .filter_map(|(name, status)| {
                let warning = format!("{name}: {}", status.warning()?);
                Some((status.level == Level::Full, status.percent(), warning))
            })
            .max()
            .map(|(.., warning)| warning)
    }
}
