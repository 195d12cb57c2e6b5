//! The recorder's task, which takes the chart samples.

use std::sync::Arc;
use std::time::Duration;

use prometheus::IntGauge;
use tokio::time::{MissedTickBehavior, interval};
use troupemq_cluster::{Cluster, MemberStatus};
use troupemq_core::replica::{NodeId, ShardId, State};
use troupemq_server::actor::mailbox::clock;

use super::Recorder;
use super::checks::QuickChecks;
use super::samples::{ConnectRates, Counters, Rates, Reading};
use crate::telemetry::{IncomingPacket, OutgoingPacket, resident_bytes};

const SAMPLE_EVERY: Duration = Duration::from_secs(1);

pub(super) async fn run(recorder: Arc<Recorder>) {
    let Some(cluster) = recorder.context.node().cluster() else {
        return;
    };
    let stopping = recorder.context.stopping();
    stopping
        .run_until_cancelled(sample(&recorder, cluster))
        .await;
}

async fn sample(recorder: &Recorder, cluster: &Cluster) {
    let mut ticks = interval(SAMPLE_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut before = (recorder.counters(), clock::now().mono_ms);
    let mut connects_before = recorder.connects();
    let mut checks = QuickChecks::default();
    loop {
        ticks.tick().await;
        if cluster.has_been_ready() {
            recorder.update_old_failovers(cluster);
        }
        checks.run(recorder, cluster);
        let counters = recorder.counters();
        let now = clock::now();
        let reading = recorder.reading(
            cluster,
            Rates::between(before.0, counters, now.mono_ms - before.1),
        );
        let mut totals = recorder.connects();
        totals[0] = totals[0].max(connects_before[0]);
        let connects = ConnectRates::between(connects_before, totals, now.mono_ms - before.1);
        connects_before = totals;
        before = (counters, now.mono_ms);
        recorder.broadcast(&reading, connects, &cluster.peers());
        recorder
            .samples
            .lock()
            .set_reading(cluster.node(), reading, connects, now.wall_ms);
        let connections = connections_by_node(cluster, &cluster.members());
        recorder.conditions.lock().retain(|id, _| {
            *id == cluster.node() || connections.iter().any(|(member, _)| member == id)
        });
        let stored: usize = (0..cluster.shards())
            .filter_map(|shard| cluster.read(ShardId(shard), State::queued_count))
            .sum();
        recorder
            .samples
            .lock()
            .take(connections, stored as u64, now.wall_ms);
    }
}

/// The MQTT connections of each member, according to the local replicas. They are unknown for a
/// member without a link: the replicas keep its connections until a majority declares it dead.
pub(crate) fn connections_by_node(
    cluster: &Cluster,
    members: &[MemberStatus],
) -> Vec<(NodeId, Option<u64>)> {
    let shards = (0..cluster.shards())
        .filter_map(|shard| cluster.read(ShardId(shard), State::connections_by_node));
    let counts: Vec<(NodeId, u64)> = shards.flatten().collect();
    let of = |node| {
        counts
            .iter()
            .filter(|(of, _)| *of == node)
            .map(|(_, count)| count)
            .sum()
    };
    members
        .iter()
        .map(|member| (member.id, member.connected.then(|| of(member.id))))
        .collect()
}

impl Recorder {
    fn counters(&self) -> Counters {
        let metrics = &self.context.node().metrics;
        let (read, written) = metrics.transferred_bytes();
        let traffic = [
            metrics.received_count(IncomingPacket::Publish),
            metrics.sent_count(OutgoingPacket::Publish),
            read,
            written,
        ];
        let [received, sent, read, written] = traffic.map(i64::unsigned_abs);
        let [dropped, expired, dead] = self.losses.lock().totals;
        [received, sent, read, written, dropped, expired, dead]
    }

    /// The accepted and the refused connects. The first total can briefly lack a connection that
    /// is closing.
    fn connects(&self) -> [u64; 2] {
        let metrics = &self.context.node().metrics;
        let closed = metrics.hivemq.connections_closed_total.get();
        let accepted = closed + metrics.hivemq.connections_current.get();
        [accepted.unsigned_abs(), metrics.refusals.total()]
    }

    fn reading(&self, cluster: &Cluster, per_second: Rates) -> Reading {
        let node = self.context.node();
        let disk = &node.metrics.disk;
        let value = |gauge: &IntGauge| u64::try_from(gauge.get()).unwrap_or(0);
        Reading {
            per_second,
            uptime_seconds: self.uptime_ms() / 1000,
            ready: cluster.accepts_clients() && !cluster.is_stale(),
            overload_level: node.load.overload().level,
            memory_bytes: resident_bytes().unwrap_or(0),
            disk_size_bytes: value(&disk.size_bytes),
            disk_free_bytes: value(&disk.free_bytes),
            disk_low: value(&disk.low) > 0,
            disk_full: value(&disk.full) > 0,
            queued_in_memory: node
                .memory()
                .queues()
                .iter()
                .map(|queue| queue.messages as u64)
                .sum(),
        }
    }
}
