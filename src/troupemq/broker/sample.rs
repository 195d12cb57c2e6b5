//! Gauges that are computed on each metrics scrape.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use super::session_stats::{SessionCounts, SessionStats};
use crate::actor::ServerContext;
use crate::actor::mailbox::clock;
use crate::actor::memory::state::usage::NEARLY_FULL_PERCENT;
use crate::cluster::DamageStatus;
use crate::replica::{ShardId, State};
use crate::storage::Storage;
use crate::telemetry::damage_metrics::DamageMetrics;
use crate::telemetry::{DiskSample, Metrics, RaftGroupSample, Sampled};

pub(super) struct Sampler {
    node: Arc<ServerContext>,
    storage: Arc<Storage>,
    session_stats: Mutex<SessionStats>,
}

/// Sums over the shards that this node leads. Adding up all nodes gives the cluster total.
#[derive(Default)]
struct Sums {
    sessions: usize,
    queued: usize,
    queue_memory: usize,
    retained: usize,
    retained_bytes: usize,
    subscriptions: usize,
}

impl Sampler {
    pub(super) fn new(node: Arc<ServerContext>, storage: Arc<Storage>) -> Self {
        Self {
            node,
            storage,
            session_stats: Mutex::default(),
        }
    }

    fn sums(&self) -> (Sums, SessionCounts) {
        let mut sums = Sums::default();
        let mut counted = SessionCounts::default();
        let Some(cluster) = self.node.cluster() else {
            return (sums, counted);
        };
        let led: Vec<ShardId> = (0..cluster.shards())
            .map(ShardId)
            .filter(|shard| cluster.leads(*shard))
            .collect();
        for shard in &led {
            cluster.read(*shard, |state| sums.add(state));
        }
        let now_ms = clock::now().mono_ms;
        let size = |shard| cluster.read(shard, State::session_count).unwrap_or(0);
        let count = |shard| cluster.read(shard, SessionCounts::of).unwrap_or_default();
        counted.add_all(self.session_stats.lock().sample(&led, now_ms, size, count));
        (sums, counted)
    }

    /// The backlog of each declared shared subscription. Every node reports all of them, so that an
    /// autoscaler sees no gap during an election. A node that may be out of date reports none.
    fn backlogs(&self) -> BTreeMap<String, i64> {
        let Some(cluster) = self.node.cluster().filter(|it| it.accepts_clients()) else {
            return BTreeMap::new();
        };
        let shards = || (0..cluster.shards()).map(ShardId);
        let mut backlogs = BTreeMap::new();
        for shard in shards() {
            cluster.read(shard, |state| {
                backlogs.extend(state.declared().map(|(id, _)| {
                    let queued = state.group(id).map_or(0, |it| it.queue.entries.len());
                    (id.clone(), queued)
                }));
            });
        }
        // A QoS 2 message moves to its member's own queue.
        for shard in shards() {
            cluster.read(shard, |state| {
                for id in state.assigned_groups() {
                    if let Some(messages) = backlogs.get_mut(id) {
                        *messages += 1;
                    }
                }
            });
        }
        backlogs
            .into_iter()
            .map(|(id, messages)| (id.full().to_string(), gauge(messages)))
            .collect()
    }

    /// Sets the gauges of the memory budget, and adds this node's in-memory queues to the sums.
    fn memory(&self, metrics: &Metrics, sums: &mut Sums, counted: &mut SessionCounts) {
        let memory = self.node.memory();
        for queue in memory.queues() {
            sums.queued += queue.messages;
            counted.nearly_full += usize::from(queue.percent >= NEARLY_FULL_PERCENT);
        }
        sums.queue_memory += memory.queued_bytes();
        metrics
            .memory
            .budget
            .set(gauge(self.node.resources().budget_share(1)));
        metrics.memory.queues_used.set(gauge(memory.queued_bytes()));
        metrics
            .memory
            .queues_max
            .set(gauge(memory.fitted_limits().node));
        metrics
            .memory
            .hub_inboxes_used
            .set(gauge(memory.hub_inboxes.used()));
        metrics
            .memory
            .storing_used
            .set(gauge(memory.storing.used()));
        #[cfg(not(troupemq_system_allocator))]
        match allocated_bytes() {
            Ok(bytes) => metrics.memory.allocated.set(gauge(bytes)),
            Err(error) => tracing::debug!(%error, "cannot read the allocator's statistics"),
        }
    }

    fn raft(&self, metrics: &Metrics) {
        let Some(cluster) = self.node.cluster() else {
            return;
        };
        let status = cluster.status();
        let alive = status
            .members
            .iter()
            .filter(|member| member.is_reachable)
            .count();
        metrics.hivemq.cluster_nodes.set(gauge(alive));
        metrics
            .own
            .ready
            .set(i64::from(status.ready && self.node.has_declared_queues()));
        metrics
            .own
            .draining
            .set(i64::from(cluster.is_draining_or_stopping()));
        let samples: Vec<RaftGroupSample> = status
            .groups
            .iter()
            .map(|group| RaftGroupSample {
                group: group.name.clone(),
                has_leader: group.leader.is_some(),
                is_leader: group.leader == Some(status.node),
                term: group.term,
                last_log_index: group.last_log_index,
                committed_index: Some(group.applied_index + group.lag),
                applied_index: group.applied_index,
                snapshot_index: group.snapshot_index,
                lag: group.lag,
                leader_changes: group.leader_changes,
            })
            .collect();
        metrics.own.set_raft_groups(&samples);
        // A node that knows no voters has no majority.
        let (margin, unreachable) = cluster
            .quorum()
            .map_or((-1, 0), |quorum| (quorum.margin, quorum.unreachable.len()));
        metrics.vitals.set_quorum(margin, gauge(unreachable));
        metrics.vitals.set_cluster_version(
            cluster.cluster_version(),
            status
                .members
                .into_iter()
                .map(|member| member.name)
                .collect(),
            cluster.unfinished_upgrade().as_deref(),
        );
    }
}

impl Sums {
    fn add(&mut self, state: &State) {
        self.queued += state.queued_count();
        self.retained += state.retained_count();
        self.retained_bytes += state.retained_bytes();
        self.subscriptions += state.subscription_count()
            - state
                .stored_internal_sessions()
                .map(|own| own.subscriptions.len())
                .sum::<usize>();
        self.sessions += state.session_count() - state.stored_internal_sessions().count();
        self.queue_memory += state.resident_bytes();
    }
}

impl Sampled for Sampler {
    fn sample(&self, metrics: &Metrics) {
        let (mut sums, mut counted) = self.sums();
        self.memory(metrics, &mut sums, &mut counted);
        metrics.hivemq.sessions_current.set(gauge(sums.sessions));
        metrics
            .hivemq
            .sessions_persistent_active
            .set(gauge(counted.persistent));
        metrics.hivemq.queued_current.set(gauge(sums.queued));
        metrics
            .own
            .queues_nearly_full
            .set(gauge(counted.nearly_full));
        metrics.vitals.set_queues(counted.sessions, counted.groups);
        metrics.vitals.set_backlogs(self.backlogs());
        metrics.own.queue_memory_bytes.set(gauge(sums.queue_memory));
        metrics
            .hivemq
            .queued_memory_bytes
            .set(gauge(sums.queue_memory));
        metrics.observe_retained(sums.retained, sums.retained_bytes);
        metrics
            .hivemq
            .subscriptions_current
            .set(gauge(sums.subscriptions));
        metrics.hivemq.wills_current.set(gauge(counted.wills));
        metrics
            .hivemq
            .qos0_memory_used_bytes
            .set(gauge(self.node.qos0_bytes.load(Ordering::Relaxed)));
        metrics
            .hivemq
            .qos0_memory_max_bytes
            .set(gauge(self.node.settings.qos0_total_bytes_max));
        let aliases = &self.node.settings.session.alias_memory;
        metrics.hivemq.topic_alias_count.set(gauge(aliases.count()));
        metrics
            .hivemq
            .topic_alias_memory_bytes
            .set(gauge(aliases.used_bytes()));
        metrics
            .hivemq
            .overload_level
            .set(i64::from(self.node.load.overload().level));
        metrics.own.bans.set(gauge(self.node.guard.bans_len()));
        metrics
            .own
            .incomplete_packet_bytes
            .set(gauge(self.node.incomplete.used()));
        metrics
            .own
            .set_addon_signals_lost(self.node.signals.overflowed());
        self.raft(metrics);
        let stats = self.storage.stats();
        metrics
            .own
            .set_flushes(stats.flushes, stats.flush_seconds_total);
        if let Some(cluster) = self.node.cluster() {
            metrics.own.set_peers_left_out(cluster.excluded_total());
            metrics
                .own
                .outbox_events_untaken
                .set(gauge(cluster.unconsumed_events()));
            metrics.vitals.set_links(&cluster.links());
            metrics.vitals.delays.sample(&cluster.round_trips());
            metrics.vitals.set_sent_frames(cluster.sent_frames());
            cluster
                .local_shards()
                .iter()
                .for_each(|shard| shard.sample(metrics));
            metrics.set_failovers(cluster.failover_seconds());
            set_damage(&metrics.damage, cluster.damage());
        }
        let (log_bytes, state_bytes) = self.storage.disk_bytes();
        metrics.vitals.set_disk(DiskSample {
            log_bytes,
            state_bytes,
            log_bytes_appended: stats.log_bytes_appended,
        });
        metrics.vitals.set_flushes(self.storage.flush_seconds());
        metrics.own.set_refills(self.storage.refills());
        metrics.own.storage_poisoned.set(i64::from(stats.poisoned));
    }
}

#[cfg(not(troupemq_system_allocator))]
fn allocated_bytes() -> tikv_jemalloc_ctl::Result<usize> {
    // jemalloc updates its statistics only when its epoch advances.
    tikv_jemalloc_ctl::epoch::advance()?;
    tikv_jemalloc_ctl::stats::allocated::read()
}

fn set_damage(metrics: &DamageMetrics, status: DamageStatus) {
    metrics
        .damaged
        .set(i64::try_from(status.waiting + status.damaged_states).unwrap_or(i64::MAX));
    for (counter, total) in [
        (&metrics.repaired_total, status.repaired),
        (&metrics.lost_total, status.lost),
        (&metrics.checked_bytes_total, status.checked_bytes),
        (&metrics.checks_total, status.passes),
    ] {
        counter.inc_by(total.saturating_sub(counter.get()));
    }
}

fn gauge(value: usize) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
