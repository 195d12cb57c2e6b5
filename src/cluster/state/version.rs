//! The cluster version, and what a higher one waits for. `membership::versions` raises it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::protocol::version::{VERSION_MIN, is_supported};
use crate::replica::{NodeId, since};
use crate::shard::Shard;

use super::{ClusterState, members};

impl ClusterState {
    /// The newest protocol version that all members are known to support.
    pub(crate) fn cluster_version(&self) -> u16 {
        self.meta.cluster_version().max(since::BASELINE)
    }

    /// Until this is true, the node runs Raft, but it neither registers nor sends a command to a
    /// shard. So no other code has to know older versions.
    pub(crate) fn has_supported_version(&self) -> bool {
        is_supported(self.meta.cluster_version())
    }

    /// Resolves when `has_supported_version` is true.
    pub(crate) async fn supported_version(&self) {
        let mut changes = self.meta.watch();
        while !self.has_supported_version() {
            let changed = changes.changed().await;
            debug_assert!(changed.is_ok(), "`meta` holds the sender");
        }
    }

    /// What keeps a starting node from serving at a supported version.
    pub(super) fn version_obstacle(&self) -> Option<String> {
        if !self.has_supported_version() {
            let warning = self.upgrade_warning().filter(|_| self.has_older_member());
            let reason = warning.map_or_else(String::new, |it| format!(", because {it}"));
            return Some(format!("cluster version {VERSION_MIN}{reason}"));
        }
        // The first clients of a new cluster get the newest features.
        if self.is_raising() {
            return Some("the new cluster's protocol version".to_owned());
        }
        let version = self.cluster_version();
        let has_rules = |shard: &Arc<Shard>| shard.state.read().configured().0 >= version;
        (self.hooks.grace_period_s().is_some() && !self.shards.iter().all(has_rules))
            .then(|| "the shards to take the rules of the cluster version".to_owned())
    }

    /// Whether a peer recently had no protocol version in common with this node.
    pub(super) fn has_incompatible_peer(&self) -> bool {
        self.transport
            .as_ref()
            .is_some_and(|it| it.has_incompatible_peer())
    }

    /// Whether a member ran an older release when it was last connected.
    pub(crate) fn has_older_member(&self) -> bool {
        let older = 1..self.settings.protocol.max;
        self.transport.as_ref().is_some_and(|transport| {
            self.member_versions()
                .into_keys()
                .any(|id| older.contains(&transport.version(id)))
        })
    }

    /// Whether this node bootstrapped the cluster and is about to raise its version. Readiness must
    /// not depend on any other leader of `meta`, which may wait the full delay.
    pub(crate) fn is_raising(&self) -> bool {
        self.bootstrapped.load(Ordering::Acquire)
            && self.meta_group().view().leads
            && self
                .common_version()
                .is_some_and(|all| all > self.cluster_version())
    }

    /// The newest version that every member supports, if all of them are connected.
    pub(crate) fn common_version(&self) -> Option<u16> {
        self.cluster_id()?;
        self.member_versions().into_values().min().flatten()
    }

    /// The version of each member of any group. `None` for a member that is away, because it may be
    /// rolling back to the previous release.
    fn member_versions(&self) -> BTreeMap<NodeId, Option<u16>> {
        let in_groups = self
            .groups
            .iter()
            .flat_map(|group| group.read_metrics(members).into_keys());
        let version = |id: NodeId| match &self.transport {
            Some(transport) if id != self.id => {
                transport.connected(id).then(|| transport.version(id))
            }
            _ => Some(self.settings.protocol.max),
        };
        let in_meta = self.meta.members().into_iter().map(|(id, _)| id);
        in_meta
            .chain(in_groups)
            .map(|id| (id, version(id)))
            .collect()
    }

    /// While the stored cluster version is below that of this program: the names of the members
    /// that it waits for, each with whether it is connected.
    pub(crate) fn unfinished_upgrade(&self) -> Option<BTreeMap<String, bool>> {
        let own = self.settings.protocol.max;
        (1..own).contains(&self.meta.cluster_version()).then(|| {
            self.member_versions()
                .into_iter()
                .filter(|(_, version)| *version < Some(own))
                .map(|(id, version)| (self.name_of(id), version.is_some()))
                .collect()
        })
    }

    /// A warning for operators about an unfinished upgrade.
    pub(crate) fn upgrade_warning(&self) -> Option<String> {
        let awaited = self.unfinished_upgrade()?;
        // Upgrading such peers one by one would stop the cluster. Their refusal says what to do.
        if !self.has_supported_version() && self.has_incompatible_peer() {
            return None;
        }
        let describe = |(name, is_connected): (String, bool)| {
            if is_connected {
                format!("{name} (older release)")
            } else {
                format!("{name} (not connected)")
            }
        };
        let awaited: Vec<String> = awaited.into_iter().map(describe).collect();
        let next = if awaited.is_empty() {
            "all members are upgraded, so it ends within a minute".to_owned()
        } else {
            format!(
                "it waits for {}; upgrade and start each, or run `troupemq cluster forget NODE` for one that will not return",
                awaited.join(", ")
            )
        };
        Some(format!(
            "the upgrade from cluster version {} to {} is unfinished: {next}",
            self.cluster_version(),
            self.settings.protocol.max
        ))
    }
}
