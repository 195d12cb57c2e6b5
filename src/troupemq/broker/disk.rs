//! Samples the data volume, and turns the samples into admission limits, reports to peers, metrics
//! and health.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::actor::ServerContext;
use crate::actor::control::flush_times;
use crate::actor::mailbox::clock;
use crate::actor::memory::state::disk_budget::Allowance;
use crate::cluster::PeerMessage;
use crate::cluster::blocking::blocking;
use crate::cluster::clock::sleep_aligned;
use crate::storage::{DiskSpace, Storage};
use crate::telemetry::cpu_throttling::CpuThrottling;
use troupemq_http::{DiskHealth, DiskState};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between measurements and between reports to peers, unless the allowance is small.
const REPORT_INTERVAL_MS: u64 = 1_000;
const SMALL_ALLOWANCE_BYTES: u64 = 4 << 30;
/// A full node accepts messages again when an eighth of the reserve is available, or this much.
const RESUME_BYTES_MAX: u64 = 64 << 20;

/// Keeps one node's disk budget up to date.
pub(crate) struct DiskMonitor {
    node: Arc<ServerContext>,
    storage: Arc<Storage>,
    last: Mutex<Last>,
}

#[derive(Default)]
struct Last {
    sample: Option<(DiskSpace, DiskState)>,
    logged: Option<DiskState>,
    /// The allowance that was sent to the peers, and the monotonic time of that.
    report: Option<(Allowance, u64)>,
}

impl DiskMonitor {
    pub(crate) fn new(node: Arc<ServerContext>, storage: Arc<Storage>) -> Arc<Self> {
        Arc::new(Self {
            node,
            storage,
            last: Mutex::default(),
        })
    }

    /// Samples until the future is dropped.
    pub(crate) async fn run(self: Arc<Self>, cpu: fn() -> Option<CpuThrottling>) {
        let space = async {
            loop {
                sleep_aligned(SAMPLE_INTERVAL).await;
                let mono_ms = clock::now().mono_ms;
                match self.recent_ample_space(mono_ms) {
                    Some(space) => self.update(Some(space), mono_ms),
                    None => self.sample().await,
                }
            }
        };
        let totals = || {
            let stats = self.storage.stats();
            (stats.flushes, stats.flush_seconds_total)
        };
        let flushes = flush_times::run(&self.node, totals, cpu);
        tokio::join!(space, flushes);
    }

    /// The last measurement, if clients cannot use up its space before the next report is due. A
    /// new one would wake a blocking thread.
    fn recent_ample_space(&self, mono_ms: u64) -> Option<DiskSpace> {
        let last = self.last.lock();
        let ((space, _), (allowance, at_ms)) = last.sample.zip(last.report)?;
        let is_ample = allowance.stored_bytes >= SMALL_ALLOWANCE_BYTES;
        (is_ample && mono_ms.saturating_sub(at_ms) < REPORT_INTERVAL_MS).then_some(space)
    }

    pub(crate) async fn sample(&self) {
        let storage = Arc::clone(&self.storage);
        if let Ok(space) = blocking(move || storage.disk_space()).await {
            self.update(space, clock::now().mono_ms);
        }
    }

    fn update(&self, space: Option<DiskSpace>, mono_ms: u64) {
        let Some(cluster) = self.node.cluster() else {
            return;
        };
        let peers = cluster.peers();
        let mut last = self.last.lock();
        let before = last.sample.map_or(DiskState::Ok, |(_, state)| state);
        last.sample = space.map(|space| (space, next_state(before, &space)));
        let allowance = last.sample.map_or(Allowance::UNLIMITED, |(space, state)| {
            allowance(&space, state)
        });
        self.node
            .disk
            .sample((cluster.node(), allowance), &peers, mono_ms);
        let Some((space, state)) = last.sample else {
            return;
        };
        self.node.disk.set_reserved_bytes(usable_reserve(&space));
        self.set_gauges(&space, state);
        self.node.disk.sample_headroom(
            space.volume.total_bytes,
            space.volume.free_bytes,
            space.available_bytes,
            cluster
                .take_refused_snapshot_bytes()
                .saturating_sub(space.snapshot_room_bytes()),
        );
        // Peers ignore the disk of a node that is still catching up, and that node reports a lack
        // of space itself.
        if state != last.logged.unwrap_or(DiskState::Ok) && cluster.is_registered() {
            log_change(
                &space,
                last.logged.replace(state).unwrap_or(DiskState::Ok),
                state,
            );
        }
        let is_due = last.report.is_none_or(|(reported, at_ms)| {
            let is_small =
                allowance.stored_bytes.min(reported.stored_bytes) < SMALL_ALLOWANCE_BYTES;
            (is_small && reported != allowance)
                || mono_ms.saturating_sub(at_ms) >= REPORT_INTERVAL_MS
        });
        if is_due {
            last.report = Some((allowance, mono_ms));
            let Allowance {
                stored_bytes,
                transient_bytes,
            } = allowance;
            for peer in peers {
                // A peer that misses the report gets the next one.
                let _ = cluster.send(
                    peer,
                    PeerMessage::DiskAllowance {
                        stored_bytes,
                        transient_bytes,
                    },
                );
            }
        }
    }

    /// `None` without a data volume.
    pub(super) fn health(&self) -> Option<DiskHealth> {
        let (space, state) = self.last.lock().sample?;
        let full = self.node.disk.full_nodes();
        let members = self.node.cluster()?.members().into_iter();
        Some(DiskHealth {
            state,
            size_bytes: space.volume.total_bytes,
            free_bytes: space.volume.free_bytes,
            reserve_bytes: space.reserve_bytes,
            available_bytes: space.available_bytes,
            full_nodes: members
                .filter(|member| full.contains(&member.id))
                .map(|member| member.name)
                .collect(),
        })
    }

    fn set_gauges(&self, space: &DiskSpace, state: DiskState) {
        let gauges = &self.node.metrics.disk;
        let gauge = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        gauges.size_bytes.set(gauge(space.volume.total_bytes));
        gauges.free_bytes.set(gauge(space.volume.free_bytes));
        gauges.reserve_bytes.set(gauge(space.reserve_bytes));
        gauges.available_bytes.set(gauge(space.available_bytes));
        gauges.low.set(i64::from(state != DiskState::Ok));
        gauges.full.set(i64::from(state == DiskState::Full));
    }
}

fn next_state(before: DiskState, space: &DiskSpace) -> DiskState {
    let resume_bytes = if before == DiskState::Full {
        (space.reserve_bytes / 8).min(RESUME_BYTES_MAX)
    } else {
        0
    };
    // Garbage comes and goes, so the thresholds are higher on the way up.
    let low_bytes = space
        .low_bytes()
        .saturating_add(if before == DiskState::Ok {
            0
        } else {
            space.low_bytes() / 2
        });
    if space.available_bytes <= resume_bytes {
        DiskState::Full
    } else if space.available_bytes <= low_bytes {
        DiskState::Low
    } else {
        DiskState::Ok
    }
}

/// The part of the reserve that the last messages may take. Otherwise large ones would be refused
/// for good while the node is just above it.
fn usable_reserve(space: &DiskSpace) -> u64 {
    space.reserve_bytes / 4
}

fn allowance(space: &DiskSpace, state: DiskState) -> Allowance {
    let stored_bytes = if state == DiskState::Full {
        0
    } else {
        space.available_bytes.saturating_add(usable_reserve(space))
    };
    Allowance {
        stored_bytes,
        transient_bytes: space
            .volume
            .free_bytes
            .saturating_sub(space.unflushed_bytes)
            / 4,
    }
}

fn log_change(space: &DiskSpace, before: DiskState, state: DiskState) {
    let [free_mib, reserve_mib, available_mib] = [
        space.volume.free_bytes,
        space.reserve_bytes,
        space.available_bytes,
    ]
    .map(|bytes| bytes >> 20);
    match (before, state) {
        (_, DiskState::Full) => tracing::warn!(
            free_mib,
            reserve_mib,
            "the disk reserve is reached, so all nodes refuse new queued and retained messages; drain the queues or enlarge the volume"
        ),
        (DiskState::Full, _) => tracing::info!(
            available_mib,
            "the disk has space for stored messages again"
        ),
        (_, DiskState::Low) => tracing::warn!(
            available_mib,
            "disk space is low; drain the queues or enlarge the volume"
        ),
        (_, DiskState::Ok) => tracing::info!(available_mib, "disk space is no longer low"),
    }
}
