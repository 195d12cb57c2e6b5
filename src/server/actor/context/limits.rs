//! The part of `ServerContext` that decides whether the node takes more input.

use std::sync::Arc;

use tokio::sync::Semaphore;

use super::resources::Resources;
use super::{NodeSettings, ServerContext};
use crate::actor::flow::receiver_window::{ReceiverWindows, Usage};
use crate::actor::flow::room_waits::RoomWaits;
use crate::actor::flow::tenant_pending::TenantPending;
use crate::actor::mailbox::inbox::InboxPressure;
use crate::actor::memory::state::MemoryAdmission;
use crate::actor::memory::state::room::RoomSample;
use crate::actor::memory::state::transit::TransitLimit;
use crate::actor::memory::state::usage::Memory;
use crate::actor::order::state::recent_wills::RecentWills;
use crate::cluster::Cluster;
use crate::telemetry::Metrics;

/// Reads pause when more items than this wait for one arbiter, or more than its share.
pub(crate) const HUB_ITEMS_MAX: usize = 20_000;
/// Reads pause when more events than this wait in all outboxes. It is a few seconds' worth at the
/// highest rate.
pub(crate) const OUTBOX_EVENTS_MAX: usize = 200_000;
/// Concurrent disk reads of each kind, for all queues of the node.
pub(crate) const FETCHES_MAX: usize = 4;

/// A node's limits, and their use.
pub(crate) struct NodeLimits {
    resources: Resources,
    memory: Memory,
    memory_admission: MemoryAdmission,
    pub(crate) room: RoomSample,
    pub(crate) room_waits: RoomWaits,
    pub(crate) broadcasts: Arc<TransitLimit>,
    pub(crate) uploads: Arc<TransitLimit>,
    pub(crate) windows: ReceiverWindows,
    pub(crate) tenant_pending: TenantPending,
    pub(crate) hub_pressure: Arc<InboxPressure>,
    /// Permits for reading queued messages from disk.
    pub(crate) fetches: Arc<Semaphore>,
    /// The first read of a connection's large message, and the later reads of its ranges. Each kind
    /// has its own permits, so that it waits for no other.
    pub(crate) large_fetches: Arc<Semaphore>,
    pub(crate) range_fetches: Arc<Semaphore>,
}

impl NodeLimits {
    pub(crate) fn new(settings: &NodeSettings, resources: Resources, metrics: &Metrics) -> Self {
        Self {
            resources,
            memory: Memory::new(settings, &resources),
            memory_admission: MemoryAdmission::new(metrics.memory.refusals_total.clone()),
            room: RoomSample::default(),
            room_waits: RoomWaits::default(),
            broadcasts: Arc::default(),
            uploads: Arc::default(),
            windows: ReceiverWindows::default(),
            tenant_pending: TenantPending::default(),
            hub_pressure: Arc::new(InboxPressure::new(resources.arbiter_share(HUB_ITEMS_MAX))),
            fetches: Arc::new(Semaphore::new(FETCHES_MAX)),
            large_fetches: Arc::new(Semaphore::new(FETCHES_MAX)),
            range_fetches: Arc::new(Semaphore::new(FETCHES_MAX)),
        }
    }
}

impl ServerContext {
    /// The largest message that this node's memory allows, whatever `max-packet-size` says.
    pub fn publish_bytes_max(&self) -> usize {
        self.limits
            .resources
            .publish_bytes_max(self.settings.incomplete_bytes_max)
    }

    /// Sets the memory budget and the other byte limits. The node's settings should come from
    /// [`crate::settings::node`] with the same value.
    #[must_use]
    pub fn with_resources(mut self, resources: Resources) -> Self {
        self.signals.limit_bytes(resources.signals_bytes());
        self.wills = RecentWills::new(&resources);
        self.limits = NodeLimits::new(&self.settings, resources, &self.metrics);
        self
    }

    pub fn resources(&self) -> &Resources {
        &self.limits.resources
    }

    pub fn memory(&self) -> &Memory {
        &self.limits.memory
    }

    pub fn memory_admission(&self) -> &MemoryAdmission {
        &self.limits.memory_admission
    }

    /// Whether so much work waits for the hubs or the add-ons that reads must pause.
    pub(crate) fn is_backpressured(&self) -> bool {
        self.limits.hub_pressure.is_any()
            || self.limits.memory.hub_inboxes.is_exceeded()
            || self.signals.is_backpressured()
    }

    /// Whether reads from registered clients are paused.
    pub(crate) fn pauses_clients(&self) -> bool {
        self.is_backpressured() || self.is_stale() || self.is_behind_with_events()
    }

    /// Whether reads from unregistered connections are paused. A stale node that accepts no clients
    /// still reads them, in order to refuse them.
    pub(crate) fn pauses_new_connections(&self) -> bool {
        self.is_backpressured()
            || self.is_behind_with_events()
            || (self.is_stale() && self.cluster().is_some_and(Cluster::accepts_clients))
    }

    /// Whether so many events wait in outboxes that reads must pause. Outboxes are held in memory,
    /// and clients cause the events.
    fn is_behind_with_events(&self) -> bool {
        self.cluster().is_some_and(|cluster| {
            cluster.unconsumed_events() > OUTBOX_EVENTS_MAX
                || cluster
                    .local_shards()
                    .iter()
                    .any(|shard| shard.is_outbox_full())
        })
    }

    /// Whether this many more stored bytes would exceed `stored-max-bytes`.
    pub fn exceeds_stored_bytes(&self, bytes: usize) -> bool {
        self.resources()
            .stored_max_bytes
            .is_some_and(|max| self.stored_bytes() + bytes as u64 > max)
    }

    /// The bytes that count for `stored-max-bytes`.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.cluster().map_or(0, |cluster| {
            cluster
                .local_shards()
                .iter()
                .map(|shard| shard.stored_bytes())
                .sum()
        })
    }

    /// Whether publishers on this node wait for a client, or for one of its shared subscriptions.
    pub fn is_holding_publishers(&self, client: &str) -> bool {
        let windows = &self.limits.windows;
        let own = self
            .routing
            .client(client)
            .and_then(|route| windows.status(Usage(route.routed())));
        let groups = self.routing.groups_of(client);
        groups
            .iter()
            .filter_map(|group| windows.existing_group(group))
            .filter_map(|counter| windows.status(Usage(&counter)))
            .chain(own)
            .any(|status| status.held_publishers > 0)
    }
}
