//! `ClusterState`: the groups, shards, transport and readiness that all cluster tasks share.

pub(crate) mod backup;
mod bootstrap_policy;
pub(crate) mod damage;
mod disk_room;
pub(crate) mod majority;
pub(crate) mod operator;
pub(crate) mod peers;
pub(crate) mod queries;
pub(crate) mod refills;
mod serving;
mod version;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::config::settings::MembershipPolicy;
use crate::env::blocking::blocking;
use crate::env::clock::wall_ms;
use crate::error::ClusterError;
use crate::group::Group;
use crate::group::stale_data::DataCheck;
use crate::hooks::Hooks;
use crate::protocol::codec::encode;
use crate::protocol::control::Control;
use crate::protocol::history::History;
use crate::protocol::ids::{META_GROUP, group_name};
use crate::raft::{PeerNode, TypeConfig};
use crate::replica::{Incarnation, NodeId, ShardId};
use crate::settings::ClusterSettings;
use crate::shard::Shard;
use crate::shard::meta::Meta;
use crate::shard::submit::Proposer;
use crate::storage::identity::DataVersion;
use crate::storage::{Identity, Storage};
use crate::transport::Transport;
use crate::visibility::Visibility;

use majority::LeaderReports;
use operator::Operator;
use peers::FailureReports;
use refills::Refills;

/// The state that all cluster tasks of a node share.
pub(crate) struct ClusterState {
    pub id: NodeId,
    pub settings: ClusterSettings,
    pub policy: MembershipPolicy,
    pub storage: Arc<Storage>,
    pub hooks: Arc<dyn Hooks>,
    /// `None` in a cluster of one.
    pub transport: Option<Arc<Transport>>,
    incarnation: AtomicU64,
    /// By group index.
    pub groups: Vec<Arc<Group>>,
    /// By shard number.
    pub shards: Vec<Arc<Shard>>,
    pub proposers: Vec<Proposer>,
    pub meta: Arc<Meta>,
    pub visibility: Arc<Visibility>,
    /// This process bootstrapped the cluster, so no older release has used its data.
    pub bootstrapped: AtomicBool,
    /// The cluster was created with this process's bootstrap vote.
    pub(crate) is_initial_member: AtomicBool,
    cluster_id: watch::Sender<Option<String>>,
    /// Notified when a link to a peer breaks.
    pub link_notify: Notify,
    pub failure_reports: FailureReports,
    /// Outbox events that some shard has not consumed. Updated on each tick.
    pub unconsumed: AtomicUsize,
    pub controls: mpsc::Sender<(NodeId, Control)>,
    /// When this node first saw a cluster that its bootstrap node may have created. It waits
    /// briefly for that node to confirm.
    pub cluster_seen_at: Mutex<Option<tokio::time::Instant>>,
    /// The bootstrap votes that peers reported to this candidate.
    pub bootstrap_votes: Mutex<BTreeMap<NodeId, String>>,
    /// Cached on each tick, so that reading it is cheap.
    ready: AtomicBool,
    was_ready: AtomicBool,
    /// The node is shutting down, so readiness changes are not logged.
    pub stopping: AtomicBool,
    /// An operator has drained this node: it has no clients and leads nothing.
    draining: AtomicBool,
    pub drain_notify: Notify,
    /// Peers that are stopping or draining, with the time and incarnation of their last
    /// announcement.
    pub draining_peers: Mutex<BTreeMap<NodeId, (u64, Option<Incarnation>)>>,
    /// True while no majority of some group is reachable.
    minority: watch::Sender<bool>,
    leader_reports: LeaderReports,
    pub operator: Operator,
    pub refills: Mutex<Refills>,
    pub data_check: Arc<DataCheck>,
    /// The version of its data that each peer has reported last.
    pub peer_data: Mutex<BTreeMap<NodeId, DataVersion>>,
    pub damage: damage::DamageCounts,
    /// What the node waits for before it is ready, and since when.
    waiting_for: Mutex<Option<(String, u64)>>,
    disk_space: disk_room::FreeDiskSpace,
    /// The readiness that was logged last. A planned leadership transfer does not change it.
    logged_ready: Mutex<Option<bool>>,
    pub cancel: CancellationToken,
}

/// The components that startup assembles into the shared state.
pub(crate) struct Parts {
    pub id: NodeId,
    pub settings: ClusterSettings,
    pub policy: MembershipPolicy,
    pub storage: Arc<Storage>,
    pub hooks: Arc<dyn Hooks>,
    pub transport: Option<Arc<Transport>>,
    pub identity: Identity,
    pub groups: Vec<Arc<Group>>,
    pub shards: Vec<Arc<Shard>>,
    pub proposers: Vec<Proposer>,
    pub meta: Arc<Meta>,
    pub visibility: Arc<Visibility>,
    pub controls: mpsc::Sender<(NodeId, Control)>,
    pub data_check: Arc<DataCheck>,
}

impl ClusterState {
    pub(crate) fn new(parts: Parts) -> Self {
        let Parts {
            id,
            settings,
            policy,
            storage,
            hooks,
            transport,
            identity,
            groups,
            shards,
            proposers,
            meta,
            visibility,
            controls,
            data_check,
        } = parts;
        let peer_data = Mutex::new(storage.peer_data().into_iter().collect());
        Self {
            id,
            settings,
            policy,
            storage,
            hooks,
            transport,
            incarnation: AtomicU64::new(identity.incarnation),
            groups,
            shards,
            proposers,
            meta,
            visibility,
            bootstrapped: AtomicBool::new(false),
            is_initial_member: AtomicBool::new(false),
            cluster_id: watch::Sender::new(identity.cluster_id),
            link_notify: Notify::new(),
            failure_reports: FailureReports::default(),
            unconsumed: AtomicUsize::new(0),
            controls,
            cluster_seen_at: Mutex::default(),
            bootstrap_votes: Mutex::default(),
            ready: AtomicBool::new(false),
            was_ready: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            drain_notify: Notify::new(),
            draining_peers: Mutex::default(),
            minority: watch::Sender::new(false),
            leader_reports: LeaderReports::default(),
            operator: Operator::default(),
            refills: Mutex::default(),
            data_check,
            peer_data,
            damage: damage::DamageCounts::default(),
            waiting_for: Mutex::default(),
            disk_space: disk_room::FreeDiskSpace::default(),
            logged_ready: Mutex::default(),
            cancel: CancellationToken::new(),
        }
    }

    /// Stops all tasks and links at once.
    pub(crate) fn stop(&self) {
        self.cancel.cancel();
        self.shards.iter().for_each(|shard| shard.submitter.close());
        if let Some(transport) = &self.transport {
            transport.stop();
        }
    }

    /// Whether this node is draining, stopping or leaving, and so should have no clients and lead
    /// nothing.
    pub(crate) fn is_draining_or_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed) || self.is_draining() || self.operator.is_leaving()
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    pub(crate) fn set_draining(&self, draining: bool) {
        self.draining.store(draining, Ordering::Relaxed);
        self.drain_notify.notify_one();
    }

    /// Marks the node as shutting down.
    pub(crate) fn begin_stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.drain_notify.notify_one();
    }

    /// Whether no majority of some group was reachable at the last check.
    pub(crate) fn is_minority(&self) -> bool {
        *self.minority.borrow()
    }

    /// Watches `is_minority`.
    pub(crate) fn watch_minority(&self) -> watch::Receiver<bool> {
        self.minority.subscribe()
    }

    /// Stops the node and flushes all applied state to disk.
    pub(crate) async fn close(&self) {
        self.stop();
        for group in &self.groups {
            if let Err(error) = group.raft.shutdown().await {
                tracing::warn!(group = group.name(), %error, "a group did not stop cleanly");
            }
            let Ok(store) = self.storage.state(group.index) else {
                continue;
            };
            let group_closed = Arc::clone(group);
            let flush = move || {
                group_closed
                    .write_state()
                    .and_then(|()| store.flush().map_err(std::io::Error::other))
            };
            match blocking(flush).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    tracing::error!(group = group.name(), %error, "cannot flush the state")
                }
                Err(error) => {
                    tracing::error!(group = group.name(), %error, "cannot flush the state")
                }
            }
        }
        let storage = Arc::clone(&self.storage);
        let peers = self.peer_data.lock().clone().into_iter().collect();
        if let Ok(Err(error)) = blocking(move || storage.set_peer_data(peers)).await {
            tracing::warn!(%error, "cannot store the versions of the peers' data");
        }
        if self.transport.is_some() {
            self.store_histories().await;
        }
    }

    /// By group.
    pub(crate) fn histories(&self) -> Vec<History> {
        self.groups
            .iter()
            .map(|group| group.applied_state().history.lock().clone())
            .collect()
    }

    pub(crate) async fn store_histories(&self) {
        let storage = Arc::clone(&self.storage);
        let histories = self.histories();
        let store = move || {
            storage
                .set_history(&encode(&histories)?)
                .map_err(std::io::Error::other)
        };
        if let Ok(Err(error)) = blocking(store).await {
            tracing::warn!(%error, "cannot store the groups' histories");
        }
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        self.incarnation.load(Ordering::Acquire)
    }

    /// Switches to a new incarnation. Pending submissions of the old one fail.
    pub(crate) fn set_incarnation(&self, incarnation: Incarnation) {
        self.resign();
        self.shards
            .iter()
            .for_each(|shard| shard.submitter.renew(incarnation));
        // Stored last, so that no command of a caller that has seen the new incarnation is dropped.
        self.incarnation.store(incarnation, Ordering::Release);
        if let Some(transport) = &self.transport {
            transport.set_identity(incarnation, self.cluster_id());
        }
    }

    /// Whether the member is this node or has a link to it. Without a majority, `meta` cannot tell
    /// which members are down.
    pub(crate) fn is_connected_to(&self, member: NodeId) -> bool {
        member == self.id
            || self
                .transport
                .as_ref()
                .is_some_and(|transport| transport.connected(member))
    }

    /// The number of nodes expected at bootstrap, or `None` if this node never bootstraps. If the
    /// seed list omits this node, it is added to the count, so that the majority is not too small.
    pub(crate) fn expected_nodes(&self) -> Option<usize> {
        let expected = self.settings.expected_nodes?;
        if expected != self.settings.seeds.len() {
            // The count was configured, not derived from the seed list.
            return Some(expected);
        }
        let others = self
            .transport
            .as_ref()
            .map_or(0, |transport| transport.other_seeds());
        Some(if others == 0 {
            1
        } else {
            (others + 1).max(expected)
        })
    }

    /// Whether there may be other nodes: seeds or a DNS name are configured.
    pub(crate) fn has_discovery(&self) -> bool {
        self.settings.dns.is_some()
            || self
                .transport
                .as_ref()
                .is_some_and(|transport| transport.other_seeds() > 0)
    }

    /// Whether there are no other seeds and the cluster's DNS name resolves only to this node.
    pub(crate) fn resolves_to_self_only(&self) -> bool {
        self.transport.as_ref().is_some_and(|transport| {
            transport.resolves_to_self_only() && transport.other_seeds() == 0
        })
    }

    pub(crate) fn cluster_id(&self) -> Option<String> {
        self.cluster_id.borrow().clone()
    }

    pub(crate) fn watch_cluster_id(&self) -> watch::Receiver<Option<String>> {
        self.cluster_id.subscribe()
    }

    /// Stores the cluster id, and refuses to replace another one. With `bootstrapped`, the cluster
    /// was created with this node's bootstrap vote, so the node may vote in it.
    pub(crate) async fn set_cluster_id(
        &self,
        id: &str,
        bootstrapped: bool,
    ) -> Result<(), ClusterError> {
        let storage = Arc::clone(&self.storage);
        let stored = id.to_owned();
        blocking(move || storage.set_cluster_id(&stored, bootstrapped))
            .await
            .map_err(|error| ClusterError::Raft(error.to_string()))??;
        if let Some(transport) = &self.transport {
            transport.set_identity(self.incarnation(), Some(id.to_owned()));
        }
        self.is_initial_member
            .fetch_or(bootstrapped, Ordering::Relaxed);
        self.cluster_id.send_replace(Some(id.to_owned()));
        Ok(())
    }

    pub(crate) fn meta_group(&self) -> &Arc<Group> {
        &self.groups[usize::from(META_GROUP)]
    }

    pub(crate) fn shard(&self, shard: ShardId) -> Option<&Arc<Shard>> {
        self.shards.get(usize::from(shard.0))
    }

    pub(crate) fn group_of(&self, shard: ShardId) -> Option<&Arc<Group>> {
        self.groups.get(usize::from(shard.0) + 1)
    }

    /// The name of a node, or its id if the name is unknown.
    pub(crate) fn name_of(&self, id: NodeId) -> String {
        if id == self.id {
            return self.settings.node_name.clone();
        }
        let peer = || {
            self.transport
                .as_ref()?
                .peers()
                .into_iter()
                .find(|peer| peer.id == id)
                .map(|peer| peer.name)
        };
        self.meta
            .member(id)
            .map(|member| member.name)
            .or_else(peer)
            .unwrap_or_else(|| format!("{id:016x}"))
    }

    /// This node as the Raft membership names it.
    pub(crate) fn peer_node(&self) -> PeerNode {
        PeerNode {
            name: self.settings.node_name.clone(),
            address: self.settings.advertised.clone(),
        }
    }

    /// Whether `meta` lists this node's current incarnation as alive.
    pub(crate) fn is_established(&self) -> bool {
        self.meta
            .member(self.id)
            .is_some_and(|own| own.alive && own.incarnation == self.incarnation())
    }

    /// Whether every replica on this node follows a leader and has applied nearly all its entries,
    /// and the peers do not find it lagging.
    pub(crate) fn replicas_are_current(&self) -> bool {
        self.groups
            .iter()
            .all(|group| group.view().reachable_leader().is_some() && !is_behind(group))
            && (self.transport.is_none() || self.track(|tracker| tracker.has_grants()))
    }

    /// The Raft members of `meta`.
    pub(crate) fn raft_members(&self) -> BTreeMap<NodeId, PeerNode> {
        self.meta_group().read_metrics(members)
    }

    /// What this node waits for before it is ready. `None` if it is ready.
    pub(crate) fn not_ready_because(&self) -> Option<String> {
        let obstacle = self.obstacle()?;
        Some(match self.isolating_refusal() {
            Some((address, reason)) => {
                format!("a link to {address} ({reason}), and for {obstacle}")
            }
            None => obstacle,
        })
    }

    /// A refused connection, if this node has too few links to be ready.
    fn isolating_refusal(&self) -> Option<(String, String)> {
        let transport = self.transport.as_ref()?;
        transport.refusal().filter(|_| {
            self.cluster_id().is_none()
                || self.is_minority()
                || !transport.peers().iter().any(|peer| peer.connected)
        })
    }

    fn obstacle(&self) -> Option<String> {
        if self.cluster_id().is_none() {
            return Some(match self.storage.identity().promised_to {
                Some(bootstrap_node) if bootstrap_node != self.settings.node_name => {
                    format!("{bootstrap_node}, which this node voted for, to bootstrap the cluster")
                }
                _ if self.settings.expected_nodes.is_none() => {
                    "a cluster to join: without <expected-nodes> this node does not bootstrap one"
                        .to_owned()
                }
                _ => self
                    .bootstrap_obstacle()
                    .unwrap_or_else(|| "the cluster to be bootstrapped or discovered".to_owned()),
            });
        }
        if self.storage.quarantined().is_some() {
            let waiting_for = self.refills.lock().waiting_for.clone();
            return Some(
                waiting_for.unwrap_or_else(|| "its peers to refill its damaged data".to_owned()),
            );
        }
        if let Some((group, peer)) = self
            .groups
            .iter()
            .find_map(|group| Some((group, group.longer_log_holder()?)))
        {
            return Some(format!(
                "{peer}, which has the longest log of group {}; if it is damaged too, run `troupemq cluster accept-loss` there",
                group.name()
            ));
        }
        // Checked early, because a drain cannot complete without a majority.
        if self.is_minority() {
            return Some(
                match self
                    .group_without_majority()
                    .filter(|group| group.index != META_GROUP)
                {
                    Some(group) => format!(
                        "a majority of the voters of group {} to be reachable",
                        group.name()
                    ),
                    None => "a majority of the nodes to be reachable".to_owned(),
                },
            );
        }
        if self.is_draining() {
            return Some("the end of its drain".to_owned());
        }
        for group in &self.groups {
            let name = group_name(group.index);
            if let Some(failure) = group.failure() {
                return Some(format!("a restart: group {name} has stopped: {failure}"));
            }
            if group.view().reachable_leader().is_none() {
                return Some(if group.may_vote() {
                    format!("a leader of group {name}")
                } else {
                    format!(
                        "a leader of group {name}: this node started without data, or with older data, and cannot vote; start \
                         the other nodes or, if their data is permanently lost, run `troupemq cluster accept-loss`"
                    )
                });
            }
            if self.leader_lacks_majority(group) {
                return Some(format!(
                    "a majority of the voters of group {name} to respond to its leader"
                ));
            }
            if is_behind(group) {
                return Some(
                    self.missing_space()
                        .unwrap_or_else(|| format!("group {name} to catch up")),
                );
            }
        }
        if !self.has_been_ready()
            && let Some(obstacle) = self.version_obstacle()
        {
            return Some(obstacle);
        }
        if !self.is_established() {
            return Some("the cluster to register this node".to_owned());
        }
        // With a wrong skew, this node's clients would see messages expire early.
        let is_known = |shard: &Arc<Shard>| shard.clock.is_measured() || shard.leads();
        if !self.was_ready.load(Ordering::Acquire) && !self.shards.iter().all(is_known) {
            return Some("this node to measure the shards' time".to_owned());
        }
        (!self.visibility.is_caught_up(self.incarnation()))
            .then(|| "this node to catch up with what the other nodes have acknowledged".to_owned())
    }

    pub(crate) fn is_ready(&self) -> bool {
        // `ready` is cached, so check quorum too: a task woken by quorum loss must see "not ready".
        self.ready.load(Ordering::Acquire) && !self.is_minority()
    }

    pub(crate) fn has_been_ready(&self) -> bool {
        self.was_ready.load(Ordering::Acquire)
    }

    /// Whether the node is ready or was within `GRACE_MS`. During a leadership transfer, a CONNECT
    /// waits for the new leader instead of being refused.
    pub(crate) fn accepts_clients(&self) -> bool {
        if self.is_draining() || self.is_minority() {
            return false;
        }
        let was_ready = self.was_ready.load(Ordering::Acquire);
        let recently = || {
            self.waiting_for
                .lock()
                .as_ref()
                .is_some_and(|(_, since)| wall_ms().saturating_sub(*since) < GRACE_MS)
        };
        self.is_ready() || (was_ready && recently())
    }

    /// Updates the cached readiness. Returns what the node waits for, and since when.
    pub(crate) fn waiting(&self) -> Option<(String, u64)> {
        let minority = self.group_without_majority().is_some();
        self.minority
            .send_if_modified(|known| std::mem::replace(known, minority) != minority);
        let reason = self.not_ready_because();
        let mut waiting = self.waiting_for.lock();
        match (reason, &*waiting) {
            (Some(reason), Some((known, _))) if reason == *known => {}
            (None, None) if self.is_ready() => {}
            (Some(reason), Some((_, since))) => *waiting = Some((reason, *since)),
            (reason, _) => *waiting = reason.map(|reason| (reason, wall_ms())),
        }
        self.ready.store(waiting.is_none(), Ordering::Release);
        self.was_ready.fetch_or(waiting.is_none(), Ordering::AcqRel);
        self.log_readiness(waiting.as_ref());
        let meta = self.meta_group();
        self.meta
            .set_current(meta.view().caught_up && meta.lag() == 0);
        waiting.clone()
    }

    /// Logs readiness changes, except for a leadership transfer during which clients are still
    /// accepted.
    fn log_readiness(&self, waiting: Option<&(String, u64)>) {
        if self.cancel.is_cancelled() || self.stopping.load(Ordering::Relaxed) {
            return;
        }
        let refuses = self.is_draining()
            || *self.minority.borrow()
            || !self.was_ready.load(Ordering::Acquire);
        let is_ready = waiting
            .is_none_or(|(_, since)| !refuses && wall_ms().saturating_sub(*since) < GRACE_MS);
        if self.logged_ready.lock().replace(is_ready) == Some(is_ready) {
            return;
        }
        match waiting {
            Some((reason, _)) if !is_ready => tracing::info!(reason, "not ready; waiting"),
            Some(_) | None => tracing::info!("ready"),
        }
    }
}

/// How long a node that was ready keeps accepting clients while it waits for a leader.
const GRACE_MS: u64 = 3_000;
/// Maximum lag of a ready replica, in entries.
const READY_LAG_ENTRIES: u64 = 256;

fn is_behind(group: &Group) -> bool {
    !group.view().caught_up || group.lag() > READY_LAG_ENTRIES || group.needs_snapshot()
}

/// The members listed in a group's metrics.
pub(crate) fn members(metrics: &openraft::RaftMetrics<TypeConfig>) -> BTreeMap<NodeId, PeerNode> {
    metrics
        .membership_config
        .nodes()
        .map(|(&node, known)| (node, known.clone()))
        .collect()
}
