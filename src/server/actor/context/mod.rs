//! `ServerContext` is the state that all actors of a node share. The subjects `auth`, `memory`,
//! `order` and `retained` keep their parts of it in their own `state/` folders.
//!
//! | File | Contents |
//! | --- | --- |
//! | `mod.rs` | `ServerContext` and its settings |
//! | `replicas.rs`, `calls.rs` | Reads replicas, submits commands and calls other nodes |
//! | `resources.rs`, `limits.rs` | The node's byte limits, and whether it takes more input |
//! | `tenant_shares.rs`, `prevented.rs`, `held_connects.rs` | Limits on tenants, messages and early CONNECTs |
//! | `state.rs`, `peer_streams.rs`, `live.rs` | The dispatchers, takeover flushes, streams to peers and live subscribers |
//! | `observers.rs`, `packet_tap.rs` | Lets services follow events and packets |

pub mod calls;
pub(crate) mod held_connects;
pub(crate) mod limits;
pub(crate) mod live;
pub mod observers;
pub mod packet_tap;
pub(crate) mod peer_streams;
pub mod prevented;
mod replicas;
pub mod resources;
pub mod state;
pub(crate) mod tenant_shares;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use actix_rt::ArbiterHandle;
use parking_lot::{Mutex, RwLock};
use troupemq_core::forecast::Forecast;

use crate::actor::auth::AuthService;
use crate::actor::auth::state::bridged_topics::BridgedTopics;
use crate::actor::auth::state::client_rules::ClientRules;
use crate::actor::auth::state::flapping::FlappingDetector;
use crate::actor::auth::state::tenant_connects::TenantConnects;
use crate::actor::auth::state::topic_access::TopicAccess;
use crate::actor::findings::Findings;
use crate::actor::flow::load::Load;
use crate::actor::flow::rate_limit::RateLimits;
use crate::actor::flow::throttle::Throttle;
use crate::actor::mailbox::messages::{ConsumerMailbox, HubMailbox};
use crate::actor::mailbox::patterns::PatternsSlot;
use crate::actor::memory::buffers::read_budget::ReadBudget;
use crate::actor::memory::state::disk_budget::DiskBudget;
use crate::actor::order::state::recent_wills::RecentWills;
use crate::actor::order::state::retain_order::RetainOrder;
use crate::actor::retained::state::changes::RetainedChanges;
use crate::actor::retained::state::digests::RetainedDigests;
use crate::actor::retained::state::reservations::{RetainedLimits, RetainedReservations};
use crate::actor::retained::state::unconsumed::UnconsumedRetained;
use crate::actor::supervisor::state::render::Renderer;
use crate::actor::supervisor::state::signal_bus::SignalBus;
use crate::cluster::Cluster;
use crate::config::settings::KeepAliveSettings;
use crate::mqtt::GroupId;
use crate::presence::Watchers;
use crate::queue::QueueLimits;
use crate::replica::{Command, ConnectionRef, NodeId, Position, ShardId};
use crate::routing::Table;
use crate::session::SessionSettings;
use crate::telemetry::EventLog;
use crate::telemetry::metrics::Metrics;

use calls::Calls;
use held_connects::HeldConnects;
use limits::NodeLimits;
use live::LiveSubscribers;
use observers::Observers;
use packet_tap::PacketTap;
use peer_streams::PeerStreams;
use prevented::Prevented;
use resources::Resources;
use state::{Groups, PendingTakeovers};

/// Settings for the actors.
#[derive(Debug, Clone)]
pub struct NodeSettings {
    pub session: Arc<SessionSettings>,
    pub queue: QueueLimits,
    /// Byte limit for the QoS 0 messages in all queues of the node.
    pub qos0_total_bytes_max: usize,
    /// Byte limit for the incomplete packets of all connections.
    pub incomplete_bytes_max: usize,
    /// Read rate limit for all clients together. 0 means unlimited.
    pub inbound_bytes_per_s: u64,
    pub max_connections: Option<u64>,
    /// Clients disconnected per second during a shutdown, drain or rebalance.
    pub clients_per_second: u32,
    pub retained: RetainedLimits,
    pub prevented: Prevented,
    /// Shared subscriptions that this node declares.
    pub declared: Vec<GroupId>,
}

/// The state that all actors of a node share.
pub struct ServerContext {
    pub settings: NodeSettings,
    pub routing: Table,
    pub metrics: Arc<Metrics>,
    pub events: EventLog,
    pub tap: PacketTap,
    /// Detects flapping clients.
    pub guard: FlappingDetector,
    pub findings: Arc<Findings>,
    pub signals: SignalBus,
    pub renderer: Arc<dyn Renderer>,
    pub groups: Groups,
    pub(crate) limits: NodeLimits,
    pub(crate) peer_streams: PeerStreams,
    /// The last outbox event of each shard that this node has passed to its own clients.
    pub(crate) outbox_handled: Mutex<BTreeMap<ShardId, Position>>,
    /// The pending takeover flushes.
    pub pending_takeovers: PendingTakeovers,
    /// Capacity reserved for retained messages that are not stored yet.
    pub retaining: RetainedReservations,
    pub(crate) unconsumed_retained: UnconsumedRetained,
    pub(crate) retained_changes: RetainedChanges,
    pub(crate) retained_digests: RetainedDigests,
    /// The order of each publisher's messages behind its retained ones.
    pub retain_order: RetainOrder,
    pub(crate) wills: RecentWills,
    pub(crate) held_connects: HeldConnects,
    pub(crate) tenant_connects: TenantConnects,
    pub(crate) topic_access: TopicAccess,
    pub load: Load,
    /// Whether this node's declared shared subscriptions are in effect.
    pub has_declared: AtomicBool,
    /// Durable consumers of the configuration whose queues do not exist yet.
    pub(crate) undeclared_consumers: AtomicUsize,
    pub observers: Observers,
    pub patterns: PatternsSlot,
    pub bridged_topics: BridgedTopics,
    pub(crate) calls: Calls,
    pub(crate) live: LiveSubscribers,
    pub(crate) presence: Watchers,
    /// Whether Sparkplug's births are retained.
    pub(crate) is_sparkplug_aware: bool,
    /// Bytes of QoS 0 messages waiting in all queues of the node.
    pub qos0_bytes: AtomicUsize,
    /// The budget for incomplete packets.
    pub incomplete: Arc<ReadBudget>,
    /// Admits the messages that are written to disk.
    pub disk: DiskBudget,
    /// The stored queues that are full or will be, earliest first.
    pub queue_forecasts: RwLock<Vec<Forecast>>,
    /// QoS 0 messages that are buffered on unwritable sockets.
    pub unflushed_qos0: AtomicUsize,
    /// `None` if reads are not throttled.
    pub throttle: Option<Throttle>,
    /// Set before the listeners open, if clients have rate limits.
    pub rate_limits: OnceLock<RateLimits>,
    /// Set before the listeners open.
    pub client_rules: OnceLock<ClientRules>,
    pub connections: AtomicU64,
    /// The connections that count towards `max-connections`. It stays 0 without that limit.
    pub(crate) connection_permits: AtomicU64,
    /// Whether the node is disconnecting clients to rebalance.
    pub rebalancing: AtomicBool,
    /// `settings.session` with the Keep Alive settings of the last reload.
    session: RwLock<Arc<SessionSettings>>,
    /// `None` if all clients are accepted.
    pub(crate) auth_service: Option<Arc<AuthService>>,
    /// Set once the node has an arbiter.
    pub(crate) this: OnceLock<Weak<Self>>,
    cluster: OnceLock<Cluster>,
    hubs: OnceLock<Vec<HubMailbox>>,
    outbox_consumers: OnceLock<Vec<ConsumerMailbox>>,
    arbiters: OnceLock<Vec<ArbiterHandle>>,
    next_connection: AtomicU64,
}

impl ServerContext {
    pub fn new(settings: NodeSettings, metrics: Arc<Metrics>, renderer: Arc<dyn Renderer>) -> Self {
        let resources = Resources::default();
        Self {
            limits: NodeLimits::new(&settings, resources, &metrics),
            signals: SignalBus::within(resources.signals_bytes(), Arc::clone(&metrics)),
            throttle: Throttle::new(settings.inbound_bytes_per_s),
            rate_limits: OnceLock::new(),
            client_rules: OnceLock::new(),
            incomplete: Arc::new(ReadBudget::new(settings.incomplete_bytes_max)),
            has_declared: AtomicBool::new(settings.declared.is_empty()),
            undeclared_consumers: AtomicUsize::new(0),
            observers: Observers::default(),
            patterns: PatternsSlot::default(),
            bridged_topics: BridgedTopics::default(),
            calls: Calls::default(),
            live: LiveSubscribers::default(),
            presence: Watchers::default(),
            is_sparkplug_aware: false,
            session: RwLock::new(Arc::clone(&settings.session)),
            settings,
            routing: Table::new(),
            metrics,
            events: EventLog::default(),
            tap: PacketTap::default(),
            guard: FlappingDetector::default(),
            findings: Arc::default(),
            renderer,
            groups: Groups::default(),
            peer_streams: PeerStreams::default(),
            outbox_handled: Mutex::default(),
            pending_takeovers: PendingTakeovers::default(),
            retaining: RetainedReservations::default(),
            unconsumed_retained: UnconsumedRetained::default(),
            retained_changes: RetainedChanges::default(),
            retained_digests: RetainedDigests::default(),
            retain_order: RetainOrder::default(),
            wills: RecentWills::new(&resources),
            held_connects: HeldConnects::default(),
            tenant_connects: TenantConnects::default(),
            topic_access: TopicAccess::default(),
            load: Load::default(),
            qos0_bytes: AtomicUsize::new(0),
            disk: DiskBudget::default(),
            queue_forecasts: RwLock::default(),
            unflushed_qos0: AtomicUsize::new(0),
            connections: AtomicU64::new(0),
            connection_permits: AtomicU64::new(0),
            rebalancing: AtomicBool::new(false),
            auth_service: None,
            this: OnceLock::new(),
            cluster: OnceLock::new(),
            hubs: OnceLock::new(),
            outbox_consumers: OnceLock::new(),
            arbiters: OnceLock::new(),
            next_connection: AtomicU64::new(1),
        }
    }

    /// Sets the service that authenticates clients.
    #[must_use]
    pub fn with_auth_service(mut self, auth_service: Option<Arc<AuthService>>) -> Self {
        if let Some(service) = &auth_service {
            self.findings = Arc::clone(&service.findings);
        }
        self.auth_service = auth_service;
        self
    }

    /// Sets the event log.
    #[must_use]
    pub fn with_events(mut self, events: EventLog) -> Self {
        self.events = events;
        self
    }

    /// Sets whether the node serves `$presence`.
    #[must_use]
    pub fn with_presence(mut self, is_enabled: bool) -> Self {
        self.presence.is_enabled = is_enabled;
        self
    }

    /// Sets whether the node retains Sparkplug's births.
    #[must_use]
    pub fn with_sparkplug(mut self, is_aware: bool) -> Self {
        self.is_sparkplug_aware = is_aware && self.settings.session.retained_messages;
        if is_aware && !self.is_sparkplug_aware {
            tracing::warn!(
                "<sparkplug-aware> has no effect, because <retained-messages> is disabled; enable it"
            );
        }
        self
    }

    /// Sets the detector for unstable clients.
    #[must_use]
    pub fn with_flapping_detector(mut self, guard: FlappingDetector) -> Self {
        self.guard = guard;
        self
    }

    /// Replaces the Keep Alive settings for new connections.
    pub fn set_keep_alive(&self, keep_alive: &KeepAliveSettings) {
        *self.session.write() = Arc::new(SessionSettings {
            keep_alive_policy: keep_alive.policy,
            keep_alive_multiplier_milli: keep_alive.multiplier_milli,
            ..SessionSettings::clone(&self.settings.session)
        });
    }

    /// The settings for a new connection.
    pub(crate) fn session_settings(&self) -> Arc<SessionSettings> {
        Arc::clone(&self.session.read())
    }

    /// Applies the current Keep Alive settings to a listener's own settings.
    pub(crate) fn with_current_keep_alive(
        &self,
        mut own: Arc<SessionSettings>,
    ) -> Arc<SessionSettings> {
        let current = self.session_settings();
        let keep_alive = (
            current.keep_alive_policy,
            current.keep_alive_multiplier_milli,
        );
        if (own.keep_alive_policy, own.keep_alive_multiplier_milli) != keep_alive {
            let copy = Arc::make_mut(&mut own);
            (copy.keep_alive_policy, copy.keep_alive_multiplier_milli) = keep_alive;
        }
        own
    }

    pub fn auth_service(&self) -> Option<&Arc<AuthService>> {
        self.auth_service.as_ref()
    }

    /// Sets the hubs. Startup calls each `connect_*` method once.
    pub fn connect_hubs(&self, hubs: Vec<HubMailbox>) {
        let _ = self.hubs.set(hubs);
    }

    pub fn connect_arbiters(&self, arbiters: Vec<ArbiterHandle>) {
        let _ = self.arbiters.set(arbiters);
    }

    /// Sets the outbox consumer of each shard. Call it before the cluster starts.
    pub fn connect_outbox_consumers(&self, outbox_consumers: Vec<ConsumerMailbox>) {
        let _ = self.outbox_consumers.set(outbox_consumers);
    }

    pub fn connect_cluster(&self, cluster: Cluster) {
        if let Some(replica) = self
            .auth_service
            .as_ref()
            .and_then(|service| service.access_replica.as_ref())
        {
            replica.connect(&cluster);
        }
        let _ = self.cluster.set(cluster);
    }

    /// A handle for a task that a method without one starts.
    pub(crate) fn shared(&self) -> Option<Arc<Self>> {
        self.this.get()?.upgrade()
    }

    /// The cluster; `None` only while the node starts.
    pub fn cluster(&self) -> Option<&Cluster> {
        self.cluster.get()
    }

    pub fn hubs(&self) -> &[HubMailbox] {
        self.hubs.get().map_or(&[], Vec::as_slice)
    }

    pub(crate) fn outbox_consumers(&self) -> &[ConsumerMailbox] {
        self.outbox_consumers.get().map_or(&[], Vec::as_slice)
    }

    pub fn id(&self) -> NodeId {
        self.cluster().map_or(0, Cluster::node)
    }

    /// Prepares a connect or disconnect command for submission.
    ///
    /// Without a subscriber to `$` topics, the lifecycle events bypass the outboxes, which saves
    /// much of the cost of a connect storm. This is safe because a SUBACK waits until every node
    /// has applied the subscription (`cluster::visibility`).
    pub(crate) fn skip_unneeded_outbox(&self, command: Command) -> Command {
        if !self.routing.has_dollar_filters() && self.knows_subscriptions() {
            Command::Unheard(Box::new(command))
        } else {
            command
        }
    }

    /// Whether the routing table holds every acknowledged subscription, so that no match means no
    /// subscriber.
    pub(crate) fn knows_subscriptions(&self) -> bool {
        self.cluster()
            .is_some_and(|cluster| !cluster.is_stale() && cluster.has_caught_up())
    }

    /// Resolves when the local replica has everything that the shard had committed. It waits for a
    /// leader without a limit.
    pub(crate) async fn catch_up(&self, shard: ShardId) {
        while self.cluster().is_some() && self.submit(shard, Command::no_op()).await.is_err() {
            tokio::time::sleep(CATCH_UP_PAUSE).await;
        }
    }

    /// The shard that owns a key.
    pub fn shard_of(&self, key: &str) -> ShardId {
        ShardId::of(key, self.shard_count())
    }

    /// The shard that owns a shared subscription's queue.
    pub fn shard_of_group(&self, group: &GroupId) -> ShardId {
        ShardId::of_group(group, self.shard_count())
    }

    /// The shards load and apply entries before the cluster is connected. Each has its outbox
    /// consumer by then.
    pub(crate) fn shard_count(&self) -> u16 {
        self.cluster().map_or_else(
            || u16::try_from(self.outbox_consumers().len()).unwrap_or(u16::MAX),
            Cluster::shards,
        )
    }

    /// Allocates the reference of a connection that runs on this arbiter.
    pub fn new_connection(&self, arbiter: usize) -> ConnectionRef {
        let counter = self.next_connection.fetch_add(1, Ordering::Relaxed);
        self.connection_ref(ConnectionRef::number(counter, arbiter))
    }

    /// The reference for a connection number of this node.
    pub(crate) fn connection_ref(&self, connection: u64) -> ConnectionRef {
        let (node, incarnation) = self
            .cluster()
            .map_or((0, 0), |c| (c.node(), c.incarnation()));
        ConnectionRef {
            node,
            incarnation,
            connection,
        }
    }

    /// Whether the node is ready to register connections.
    pub fn accepts_clients(&self) -> bool {
        self.has_declared_queues() && self.cluster().is_some_and(Cluster::accepts_clients)
    }

    /// Whether the node can route messages. Unlike `accepts_clients`, this holds while it drains.
    pub fn accepts_messages(&self) -> bool {
        self.has_declared_queues()
            && self
                .cluster()
                .is_some_and(|cluster| cluster.has_been_ready() && cluster.reaches_majority())
    }

    /// Drops the call handlers and observers of a stopping node, which may hold this context.
    pub fn release_services(&self) {
        self.calls.clear();
        self.observers.clear();
        self.patterns.set(None);
    }

    /// Whether the configured shared subscriptions and durable consumers queue messages.
    pub fn has_declared_queues(&self) -> bool {
        self.has_declared.load(Ordering::Acquire)
            && self.undeclared_consumers.load(Ordering::Acquire) == 0
    }

    /// The hub of a connection of this node.
    pub(crate) fn hub_of(&self, connection: u64) -> Option<&HubMailbox> {
        self.hubs().get(ConnectionRef::arbiter_of(connection))
    }

    /// Whether a route's (node, incarnation, connection) belongs to this node's current
    /// incarnation.
    pub fn is_local(&self, connection: (u64, u64, u64)) -> bool {
        let connection = ConnectionRef::from_key(connection);
        self.cluster().is_some_and(|c| {
            c.node() == connection.node && c.incarnation() == connection.incarnation
        })
    }

    pub(crate) fn arbiter_count(&self) -> usize {
        self.arbiters.get().map_or(0, Vec::len)
    }

    /// The arbiter with this index, modulo the number of arbiters.
    pub(crate) fn arbiter(&self, number: usize) -> Option<ArbiterHandle> {
        let arbiters = self.arbiters.get()?;
        arbiters.get(number % arbiters.len().max(1)).cloned()
    }

    /// Whether client input must wait because this node may have missed acknowledged changes: it
    /// was suspended, is partitioned, or is behind.
    pub(crate) fn is_stale(&self) -> bool {
        self.cluster().is_some_and(Cluster::is_stale)
    }
}

const CATCH_UP_PAUSE: Duration = Duration::from_millis(100);
