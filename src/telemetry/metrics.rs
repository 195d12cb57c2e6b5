//! The metric registry of one node.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use prometheus::{IntCounterVec, IntGauge, Opts, Registry, TextEncoder};

use super::addon_counter::AddonCounter;
use super::damage_metrics::DamageMetrics;
use super::disk_metrics::DiskMetrics;
use super::forecast_metrics::ForecastMetrics;
use super::histogram::Histogram;
use super::hivemq::HiveMqMetrics;
use super::memory_metrics::MemoryMetrics;
use super::naming::{self, Kind};
use super::native_metrics::{NativeMetrics, added};
use super::node_metrics::NodeMetrics;
use super::packet_type::{IncomingPacket, OutgoingPacket, PacketCounts};
use super::per_thread::PerThread;
use super::process::ProcessMetrics;
use super::recent::RecentMetrics;
use super::refusal_metrics::RefusalMetrics;
use super::system::SystemMetrics;
use crate::mqtt::{Packet, ReasonCode};
use crate::signal::removal::{Removal, RemovalReason};
use crate::signal::{DropReason, Initiator};

/// Numbers of dropped and removed messages, by the text of their reason.
pub type DropCounts = BTreeMap<&'static str, u64>;

/// All metrics of one node, shared through an `Arc`. Only counting a lost message takes a lock.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// Metrics under HiveMQ's names.
    pub hivemq: HiveMqMetrics,
    /// General `troupemq_*` metrics.
    pub own: NativeMetrics,
    /// `troupemq_*` metrics of threads, disk, queues and peer links.
    pub vitals: NodeMetrics,
    /// `troupemq_memory_*` metrics.
    pub memory: MemoryMetrics,
    /// `troupemq_disk_*` metrics.
    pub disk: DiskMetrics,
    pub forecasts: ForecastMetrics,
    pub damage: DamageMetrics,
    pub refusals: RefusalMetrics,
    /// Dead messages without the broker's own events, as the console counts them. Only the status
    /// page shows it.
    pub dead_without_events: std::sync::atomic::AtomicI64,
    /// Messages that were removed together from a queue. `dropped.count` does not include them.
    pub removed_in_bulk: std::sync::atomic::AtomicI64,
    /// Only the record of failovers shows them.
    drop_counts: Mutex<DropCounts>,
    packets: PacketCounts,
    /// Client traffic in bytes, indexed by `READ` and `WRITTEN`.
    transferred: PerThread<2>,
    /// Held while per-thread counts are summed, so that the slower of two concurrent scrapes cannot
    /// move a counter backwards.
    summing: Mutex<()>,
    addon: Vec<IntGauge>,
    removed: IntCounterVec,
    process: ProcessMetrics,
    system: SystemMetrics,
    recent: RecentMetrics,
}

/// A metric name is invalid or registered twice. This is a bug in the broker.
#[derive(Debug, thiserror::Error)]
#[error("cannot register a metric: {0}")]
pub struct MetricsError(#[from] prometheus::Error);

/// A source of values that are read only at scrape time.
pub trait Sampled {
    /// Updates this source's gauges. Called on every scrape, so it must be fast and not block.
    fn sample(&self, metrics: &Metrics);
}

impl Metrics {
    /// Registers all metrics in a new registry, so that several nodes can share a process.
    pub fn new() -> Result<Self, MetricsError> {
        let registry = Registry::new();
        let addon = AddonCounter::ALL
            .iter()
            .map(|counter| naming::register(&registry, Kind::Counter, counter.name()))
            .collect::<Result<_, _>>()?;
        let removed = Opts::new(
            "troupemq_messages_removed_total",
            "Queued messages that were removed undelivered.",
        );
        let removed = added(&registry, IntCounterVec::new(removed, &["reason"])?)?;
        RemovalReason::ALL
            .iter()
            .for_each(|reason| _ = removed.with_label_values(&[reason.label()]));
        let metrics = Self {
            hivemq: HiveMqMetrics::register(&registry)?,
            own: NativeMetrics::register(&registry)?,
            vitals: NodeMetrics::register(&registry)?,
            memory: MemoryMetrics::register(&registry)?,
            disk: DiskMetrics::register(&registry)?,
            forecasts: ForecastMetrics::register(&registry)?,
            damage: DamageMetrics::register(&registry)?,
            refusals: RefusalMetrics::register(&registry)?,
            dead_without_events: 0.into(),
            removed_in_bulk: 0.into(),
            drop_counts: Mutex::default(),
            packets: PacketCounts::register(&registry)?,
            transferred: PerThread::default(),
            summing: Mutex::default(),
            addon,
            removed,
            process: ProcessMetrics::register(&registry)?,
            system: SystemMetrics::register(&registry)?,
            recent: RecentMetrics::register(&registry)?,
            registry,
        };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        metrics.hivemq.cpu_cores_used.set(clamp(cores));
        Ok(metrics)
    }

    /// Counts a packet that was read from a client.
    pub fn received(&self, packet: &Packet) {
        if let Some(kind) = IncomingPacket::of(packet) {
            self.received_many(kind, 1);
        }
    }

    /// Counts `count` packets read from clients.
    pub(crate) fn received_many(&self, kind: IncomingPacket, count: usize) {
        self.packets.received(kind, count);
    }

    /// Counts a packet that was written to a client.
    pub fn sent(&self, packet: &Packet) {
        if let Some(kind) = OutgoingPacket::of(packet) {
            self.sent_many(kind, 1);
        }
    }

    /// Counts `count` packets written to clients, for fan-out that shares encoded bytes.
    pub fn sent_many(&self, kind: OutgoingPacket, count: usize) {
        self.packets.sent(kind, count);
    }

    pub fn received_count(&self, kind: IncomingPacket) -> i64 {
        self.packets.received_count(kind)
    }

    pub fn sent_count(&self, kind: OutgoingPacket) -> i64 {
        self.packets.sent_count(kind)
    }

    /// Records the size of a packet read from a client.
    pub fn received_bytes(&self, is_publish: bool, bytes: usize) {
        self.recent.received(is_publish, bytes);
    }

    /// Records the size of a packet written to a client.
    pub fn sent_bytes(&self, is_publish: bool, bytes: usize) {
        self.recent.sent(is_publish, bytes);
    }

    /// Advances the sliding-window metrics. Call it several times per second.
    pub fn tick(&self, mono_ms: u64) {
        let [read, written] =
            [READ, WRITTEN].map(|direction| self.transferred.signed_sum(direction));
        self.recent.tick(
            mono_ms,
            read,
            written,
            self.hivemq.connections_current.get(),
        );
    }

    /// Records the number and size of retained messages in the shards that this node leads.
    #[expect(
        clippy::cast_precision_loss,
        reason = "bytes of memory, far below 2^53"
    )]
    pub fn observe_retained(&self, count: usize, bytes: usize) {
        self.hivemq.retained_current.set(clamp(count));
        self.hivemq.retained_memory_bytes.set(clamp(bytes));
        self.own.retained_bytes.set(clamp(bytes));
        if count > 0 {
            self.recent.observe_retained(bytes as f64 / count as f64);
        }
    }

    /// Sets how long Raft groups were without a leader, in seconds.
    pub fn set_failovers(&self, durations: Histogram) {
        self.recent.set_failovers(&durations);
        self.vitals.set_failovers(durations);
    }

    /// Adds bytes read from and written to clients.
    pub fn transferred(&self, read_bytes: usize, written_bytes: usize) {
        self.transferred.add(READ, read_bytes);
        self.transferred.add(WRITTEN, written_bytes);
    }

    /// The bytes read from and written to clients since the start.
    pub fn transferred_bytes(&self) -> (i64, i64) {
        (
            self.transferred.signed_sum(READ),
            self.transferred.signed_sum(WRITTEN),
        )
    }

    /// Counts a connection whose CONNECT was accepted.
    pub fn connection_opened(&self) {
        self.hivemq.connections_current.inc();
    }

    /// Counts the end of a connection that [`Self::connection_opened`] counted. It is graceful if
    /// the client sent DISCONNECT.
    pub fn connection_closed(&self, initiator: Initiator, reason_code: Option<ReasonCode>) {
        self.hivemq.connections_current.dec();
        self.hivemq.connections_closed_total.inc();
        match initiator {
            Initiator::Client => self.hivemq.connections_closed_graceful.inc(),
            Initiator::Server | Initiator::SessionTakenOver | Initiator::Unspecified => {
                self.hivemq.connections_closed_ungraceful.inc();
            }
        }
        if initiator == Initiator::Server && reason_code == Some(ReasonCode::KeepAliveTimeout) {
            self.hivemq.keep_alive_disconnects.inc();
        }
    }

    /// Increments only the drop reason's counter. `addon::record` also increments `dropped.count`.
    pub(crate) fn dropped_because(&self, reason: DropReason) {
        if let Some(counter) = self.hivemq.drop_reason(reason) {
            counter.inc();
        } else if reason == DropReason::ExtensionPreventedOutbound {
            self.own.deliveries_prevented_total.inc();
        }
    }

    /// Like `dropped_because`. It also counts a message that its receiver may not read as removed,
    /// and has a counter for refusals.
    pub fn dropped(&self, dropped: &crate::signal::Dropped) {
        self.count_drops(dropped.reason_text(), 1);
        if dropped.is_refused() {
            return self.vitals.deliveries_refused_total.inc();
        }
        self.dropped_because(dropped.reason);
        if dropped.is_withheld() {
            self.removed
                .with_label_values(&[RemovalReason::PermissionWithdrawn.label()])
                .inc();
        }
    }

    /// Counts queued messages that were removed undelivered. Call it once in the cluster.
    pub fn removed(&self, removal: &Removal) {
        self.count_drops(removal.reason.text(), removal.messages);
        self.count_removed(removal.reason, removal.messages);
        self.removed_in_bulk.fetch_add(
            i64::try_from(removal.messages).unwrap_or(0),
            std::sync::atomic::Ordering::Relaxed,
        );
    }

    fn count_drops(&self, reason: &'static str, messages: u64) {
        *self.drop_counts.lock().entry(reason).or_default() += messages;
    }

    /// The messages of [`Self::dropped`] and [`Self::removed`].
    pub fn drop_counts(&self) -> DropCounts {
        self.drop_counts.lock().clone()
    }

    /// The sum of [`Self::drop_counts`].
    pub fn drop_total(&self) -> u64 {
        self.drop_counts.lock().values().sum()
    }

    pub fn count_removed(&self, reason: RemovalReason, messages: u64) {
        self.removed
            .with_label_values(&[reason.label()])
            .inc_by(messages);
    }

    /// Adds to an add-on counter.
    pub fn addon(&self, counter: AddonCounter, count: usize) {
        if let Some(gauge) = self.addon.get(counter as usize) {
            gauge.add(clamp(count));
        }
    }

    /// The value of an add-on counter.
    pub fn addon_count(&self, counter: AddonCounter) -> i64 {
        self.addon.get(counter as usize).map_or(0, IntGauge::get)
    }

    /// Adds the metrics of an optional service.
    pub fn register(
        &self,
        collector: Box<dyn prometheus::core::Collector>,
    ) -> Result<(), MetricsError> {
        Ok(self.registry.register(collector)?)
    }

    /// Samples and encodes the response to `/metrics`.
    pub fn scrape(&self, sampled: &dyn Sampled) -> String {
        sampled.sample(self);
        self.encode()
    }

    /// Encodes the current values in text exposition format 0.0.4.
    pub fn encode(&self) -> String {
        self.sum_up();
        self.process.sample();
        self.system.sample();
        self.recent.update();
        let mut text = String::with_capacity(ENCODED_BYTES_TYPICAL);
        if let Err(error) = TextEncoder::new().encode_utf8(&self.registry.gather(), &mut text) {
            tracing::error!(%error, "cannot encode all metrics");
        }
        naming::untype_reserved(&text)
    }

    fn sum_up(&self) {
        let _summing = self.summing.lock();
        self.packets.sum_up();
        self.hivemq
            .bytes_read_total
            .set(self.transferred.signed_sum(READ));
        self.hivemq
            .bytes_written_total
            .set(self.transferred.signed_sum(WRITTEN));
    }
}

const READ: usize = 0;
const WRITTEN: usize = 1;

/// Content type of [`Metrics::encode`].
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

const ENCODED_BYTES_TYPICAL: usize = 24 * 1024;

fn clamp(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

#[cfg(test)]
#[path = "metrics_test.rs"]
mod tests;
