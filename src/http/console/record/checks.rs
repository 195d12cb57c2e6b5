//! The periodic checks that find this node's [`Conditions`](super::attention::Conditions) and the
//! full stored queues.

use std::collections::BTreeSet;

use bytestring::ByteString;
use prometheus::core::Collector;
use troupemq_cluster::Cluster;
use troupemq_core::replica::session::{Queue, QueueHead};
use troupemq_core::replica::{QueueOwner, ShardId, State, consumer};
use troupemq_server::actor::mailbox::clock;
use troupemq_server::actor::memory::state::usage::NEARLY_FULL_PERCENT;
use troupemq_server::consumer::{ConnectorState, ConnectorStatus};

use super::attention::{Damage, FailingConnector, FullQueues, RecentIncrease, TEXT_BYTES_MAX};
use super::{Recorder, clip};
use crate::telemetry::process_cpu_ms;
use troupemq_admin::service::QueueLimit;

const CONNECTORS_MAX: usize = 20;
const EXPIRING_FILES_MAX: usize = 20;
/// The most sessions that are checked each second, and under one lock.
const SESSIONS_PER_STEP: usize = 20_000;
const SESSIONS_PER_LOCK: usize = 128;

/// The checks that run with each chart sample.
#[derive(Default)]
pub(super) struct QuickChecks {
    drops: RecentIncrease,
    failed_logins: RecentIncrease,
    /// The receivers that publishers waited for at the previous check.
    waited_for: BTreeSet<String>,
    scan: QueueScan,
    cpu: CpuUse,
}

impl QuickChecks {
    pub(super) fn run(&mut self, recorder: &Recorder, cluster: &Cluster) {
        let node = recorder.context.node();
        let connectors = recorder.context.client().connectors();
        let dead_letters = connectors
            .iter()
            .filter_map(|it| Some((it.name.clone(), it.dead_letters.filter(|n| *n > 0)?)))
            .take(CONNECTORS_MAX)
            .collect();
        let failing = connectors
            .into_iter()
            .filter(|it| it.state == ConnectorState::Failing);
        let describe = |ConnectorStatus {
                            name,
                            backlog,
                            last_error,
                            ..
                        }| FailingConnector {
            name,
            backlog,
            error: clip(&last_error.unwrap_or_default(), TEXT_BYTES_MAX).into_owned(),
        };
        let queues = node.memory().queues();
        let full = queues
            .iter()
            .filter(|it| it.percent >= NEARLY_FULL_PERCENT && !consumer::is_internal(&it.client));
        let series = node
            .metrics
            .vitals
            .backpressure_waiting_publishers
            .collect();
        let labels = series
            .iter()
            .flat_map(|family| family.get_metric())
            .flat_map(|metric| metric.get_label());
        let receivers =
            labels.filter(|label| label.name() == "receiver" && !label.value().is_empty());
        let before = std::mem::replace(
            &mut self.waited_for,
            receivers.map(|label| label.value().to_owned()).collect(),
        );
        let returning = node.groups.with_returning_message(node);
        let damage = cluster.damage();
        let [dropped, ..] = recorder.losses.lock().totals;
        {
            let mut conditions = recorder.conditions.lock();
            let own = conditions.entry(node.id()).or_default();
            own.failing_connectors = failing.take(CONNECTORS_MAX).map(describe).collect();
            own.dead_letters = dead_letters;
            own.full_memory_queues = full.map(|queue| &*queue.client).collect();
            own.returning_groups = returning.iter().map(|group| group.full()).collect();
            // A single short wait is normal flow control.
            own.slow_receivers = self.waited_for.intersection(&before).collect();
            own.damage = Damage {
                remaining: damage.waiting + damage.damaged_states,
                repaired: damage.repaired,
                lost: damage.lost,
            };
            own.expiring_files = recorder
                .sources
                .expiring
                .borrow()
                .iter()
                .take(EXPIRING_FILES_MAX)
                .cloned()
                .collect();
            own.cpu_percent = self.cpu.percent();
            own.recent_drops = self.drops.sample(dropped, clock::now().mono_ms);
            own.recent_failed_logins = self
                .failed_logins
                .sample(node.metrics.own.login_failures(), clock::now().mono_ms);
        }
        // Only a node with a listener shows the result, and has the ordered index of sessions.
        if recorder.is_listening
            && let Some(full) = self.scan.step(cluster)
        {
            *recorder.full_stored_queues.lock() = full;
        }
    }
}

#[derive(Default)]
struct CpuUse {
    /// The CPU time of the process and the monotonic time at the previous check, in ms.
    before: Option<(u64, u64)>,
}

impl CpuUse {
    fn percent(&mut self) -> Option<u64> {
        let used_ms = process_cpu_ms()?;
        let now_ms = clock::now().mono_ms;
        let (used_before_ms, before_ms) = self.before.replace((used_ms, now_ms))?;
        (used_ms.saturating_sub(used_before_ms) * 100).checked_div(now_ms.saturating_sub(before_ms))
    }
}

/// One pass over the stored queues of the local replicas, spread over as many steps as it needs.
#[derive(Default)]
struct QueueScan {
    shard: u16,
    after: Option<ByteString>,
    full: FullQueues,
}

impl QueueScan {
    /// Returns the full queues when a pass has ended.
    fn step(&mut self, cluster: &Cluster) -> Option<FullQueues> {
        for _ in 0..SESSIONS_PER_STEP / SESSIONS_PER_LOCK {
            if self.shard >= cluster.shards() {
                return Some(std::mem::take(self).full);
            }
            self.after = cluster
                .read(ShardId(self.shard), |state| self.read(state))
                .flatten();
            self.shard += u16::from(self.after.is_none());
        }
        None
    }

    /// Checks the next sessions of a shard. Returns the last one's id if more may follow.
    fn read(&mut self, state: &State) -> Option<ByteString> {
        if state.queued_count() == 0 {
            return None;
        }
        let nearly_bytes = state
            .limits()
            .map_or(u64::MAX, |limits| limits.queue_bytes_max / 5 * 4);
        let is_full = |queue: &Queue, head: &QueueHead| {
            queue.is_nearly_full(head) || queue.bytes() >= nearly_bytes
        };
        // An unlimited queue has a forecast instead.
        if self.after.is_none() && !state.has_unlimited_queues() {
            let groups = state.groups().filter(|(id, it)| {
                !consumer::is_internal(&id.share) && is_full(&it.queue, &it.queue_head)
            });
            for (id, _) in groups {
                let owner = QueueOwner::Group(id.clone());
                self.full.add(&id.full(), QueueLimit::of(state, &owner));
            }
        }
        let mut sessions = state.stored_sessions_after(self.after.as_deref());
        let mut last = None;
        for session in sessions.by_ref().take(SESSIONS_PER_LOCK) {
            last = Some(&session.client);
            if !consumer::is_internal(&session.client)
                && is_full(&session.queue, &session.queue_head)
                && !state.is_session_unlimited(&session.client)
            {
                let owner = QueueOwner::Session(session.client.clone());
                self.full
                    .add(&session.client, QueueLimit::of(state, &owner));
            }
        }
        sessions.next().and(last).cloned()
    }
}
