//! Samples this node's memory, and turns the samples into admission limits, reports to peers,
//! metrics and warnings.

use std::sync::Arc;

use bytes::Bytes;

use super::buffers::Share;
use super::charge::SAMPLE_INTERVAL;
use super::state::cluster_budget::REPORT_INTERVAL_MS;
use super::state::{Level, MemoryStatus};
use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::cluster::Cluster;
use crate::cluster::clock::sleep_aligned;
use crate::config::MemoryMark;
use crate::replica::NodeId;
use crate::replica::footprint::Footprint;
use crate::telemetry::{MemoryUse, memory_use};

/// A release without this service ignores its messages.
const SERVICE: &str = "memory";
/// A lower level is logged once it has lasted this long, because each connection moves the count.
const SETTLE_MS: u64 = 5_000;

struct Monitor<M> {
    node: Arc<ServerContext>,
    measure: M,
    /// The last report, and its monotonic time.
    reported: Option<(MemoryStatus, u64)>,
    /// The level in the log, and when the node last had it.
    logged: (Level, u64),
}

/// Takes the first sample at once. The result takes the others, until it is dropped.
pub fn start(node: Arc<ServerContext>) -> impl Future<Output = ()> + Send {
    start_with(node, |_| memory_use())
}

/// Like `start`. The simulator's `measure` replaces the measurement, and can add to the count.
pub fn start_with(
    node: Arc<ServerContext>,
    measure: impl Fn(&mut Footprint) -> Option<MemoryUse> + Send + 'static,
) -> impl Future<Output = ()> + Send {
    let receiver = Arc::downgrade(&node);
    node.serve_calls(SERVICE, move |from, body| {
        if let (Some(node), Ok(status)) = (receiver.upgrade(), serde_json::from_slice(&body)) {
            node.memory_admission()
                .set_peer_status(from, status, clock::now().mono_ms);
        }
        std::future::ready(Ok(Bytes::new()))
    });
    let mut monitor = Monitor {
        node,
        measure,
        reported: None,
        logged: (Level::Ok, 0),
    };
    monitor.sample();
    async move {
        loop {
            sleep_aligned(SAMPLE_INTERVAL).await;
            monitor.sample();
        }
    }
}

impl<M: Fn(&mut Footprint) -> Option<MemoryUse>> Monitor<M> {
    fn sample(&mut self) {
        self.sample_memory();
        let node = &self.node;
        super::room::sample(node);
        let waits = &node.limits.room_waits;
        waits.resume(clock::now().mono_ms, |owner| node.is_queue_full(owner));
        let waiting_bytes_max = node.buffer_limit(Share::Waiting);
        node.memory().waiting.sample(waiting_bytes_max);
    }

    fn sample_memory(&mut self) {
        let node = &self.node;
        let Some(cluster) = node.cluster() else {
            return;
        };
        let mut stored = self.stored(cluster);
        let Some(measured) = (self.measure)(&mut stored) else {
            return;
        };
        let now = clock::now();
        let peers = cluster.peers();
        let members = cluster.members().len();
        let status = self.status(stored, &peers, members, measured);
        let admission = node.memory_admission();
        admission.sample((node.id(), status), &peers, members, now);
        let buffers = &node.memory().buffers;
        buffers.set_limit(measured.limit_bytes);
        node.fit_buffers(admission.spare_bytes());
        buffers.sample_sockets(measured.socket_bytes);
        for (limit, share) in [
            (&node.limits.broadcasts, Share::Broadcasts),
            (&node.limits.uploads, Share::Uploads),
        ] {
            // Every node holds the messages of all nodes.
            limit.set_max(node.buffer_limit(share) / (peers.len() + 1));
        }
        self.set_gauges(&status);
        self.log(&status, now.mono_ms);
        self.report(&status, &peers, now.mono_ms);
    }

    fn stored(&self, cluster: &Cluster) -> Footprint {
        let shards = cluster.local_shards();
        let mut stored: Footprint = shards.iter().map(|shard| shard.footprint()).sum();
        if self.node.disk.is_absent() {
            // The payloads, and a record for each item, are in memory too.
            stored = stored + stored;
            stored.queues += shards.iter().map(|shard| shard.stored_bytes()).sum::<u64>();
        }
        stored.subscriptions += self.node.routing.footprint();
        stored
    }

    fn status(
        &self,
        stored: Footprint,
        peers: &[NodeId],
        members: usize,
        measured: MemoryUse,
    ) -> MemoryStatus {
        let admission = self.node.memory_admission();
        let (own_connection_bytes, socket_bytes) = admission.connection_bytes();
        let socket_bytes = socket_bytes * u64::from(!measured.has_kernel_bytes);
        let of_peers: u64 = peers
            .iter()
            .filter_map(|peer| Some(admission.status_of(*peer)?.own_connection_bytes))
            .sum();
        // Dead members count, so that a failure does not change the result.
        let survivors = (members as u64).saturating_sub(1).max(1);
        let after_failure = (own_connection_bytes + of_peers) / survivors;
        let records = 1 + u64::from(self.node.disk.is_absent());
        let will_copy_bytes = MemoryStatus::WILL_COPIES * stored.wills / records;
        let mark = self.node.resources().memory_mark;
        MemoryStatus {
            limit_bytes: measured.limit_bytes,
            mark_bytes: mark.of(measured.limit_bytes),
            used_bytes: measured.used_bytes + socket_bytes + will_copy_bytes,
            stored,
            connection_bytes: after_failure.max(own_connection_bytes),
            own_connection_bytes,
            level: Level::Ok,
            is_off: mark == MemoryMark::Off,
        }
        .with_level()
    }

    fn set_gauges(&self, status: &MemoryStatus) {
        let gauges = &self.node.metrics.memory;
        let gauge = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        gauges.limit.set(gauge(status.limit_bytes));
        gauges.mark.set(gauge(status.mark_bytes));
        gauges.used.set(gauge(status.used_bytes));
        for (kind, bytes) in status.parts() {
            gauges.counted.with_label_values(&[kind]).set(gauge(bytes));
        }
        gauges.full.set(i64::from(status.level == Level::Full));
    }

    fn log(&mut self, status: &MemoryStatus, mono_ms: u64) {
        let (logged, at_ms) = self.logged;
        if status.level < logged && mono_ms.saturating_sub(at_ms) < SETTLE_MS {
            return;
        }
        self.logged = (status.level, mono_ms);
        if status.level < logged {
            let percent_of_mark = status.percent();
            tracing::info!(percent_of_mark, "the memory has room again");
        } else if status.level > logged
            && let Some(warning) = status.warning()
        {
            tracing::warn!("{warning}");
        }
    }

    fn report(&mut self, status: &MemoryStatus, peers: &[NodeId], mono_ms: u64) {
        let is_due = self.reported.is_none_or(|(reported, at_ms)| {
            mono_ms.saturating_sub(at_ms) >= REPORT_INTERVAL_MS || status.differs_from(&reported)
        });
        if !is_due || peers.is_empty() {
            return;
        }
        self.reported = Some((*status, mono_ms));
        let body = Bytes::from(serde_json::to_vec(status).unwrap_or_default());
        for peer in peers {
            // A peer that misses the report gets the next one.
            let _ = self.node.notify(*peer, SERVICE, body.clone());
        }
    }
}
