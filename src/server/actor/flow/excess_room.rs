//! The room that the cluster has for queues beyond their limits in messages.
//!
//! It is the real memory and disk space, and what `stored-max-bytes` leaves. Each of them keeps a
//! *margin* before the point at which messages are refused, and the fullest node decides.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::cluster_budget::ClusterBudget;
use super::memory_room::{self, MemoryStatus};
use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::cluster::{Cluster, ExcessRoom};
use crate::replica::NodeId;
use crate::signal::shortage::Shortage;

/// A release without this service ignores its messages.
const SERVICE: &str = "excess-room";
/// Interval between reports to peers, unless the level changes.
const REPORT_INTERVAL_MS: u64 = 1_000;
/// Room counts as needed for this long after a refusal, because a large message can lack room that
/// lies outside the margin.
const REFUSAL_MS: u64 = 2_000;
/// The margin of a disk is its reserve, within the bounds of the default one.
const DISK_MARGIN_BYTES: (u64, u64) = (8 << 20, 1 << 30);

/// How much of a margin is left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Ample,
    /// Less than all of it. Expired excess is removed.
    Needed,
    /// Less than three eighths. Publishers wait for a slow subscriber, whose queue will stop growing.
    Scarce,
    /// A quarter or less, which is for messages within the limits.
    UsedUp,
}

/// One resource of one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Space {
    /// The bytes until messages are refused.
    free_bytes: u64,
    margin_bytes: u64,
}

impl Space {
    fn of_memory(status: &MemoryStatus) -> Self {
        Self {
            free_bytes: status.queue_room_bytes(),
            margin_bytes: status.limit_bytes / 8,
        }
    }

    /// What new excess can take.
    fn room_bytes(self) -> u64 {
        self.free_bytes.saturating_sub(self.margin_bytes / 4)
    }

    fn level(self) -> Level {
        match self.room_bytes() {
            0 => Level::UsedUp,
            room if room < self.margin_bytes / 8 => Level::Scarce,
            _ if self.free_bytes < self.margin_bytes => Level::Needed,
            _ => Level::Ample,
        }
    }
}

/// Nodes send it to each other as JSON, so its names must not change.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
struct Report {
    /// `None` without a data volume.
    disk: Option<Space>,
    has_refused: bool,
}

impl Report {
    fn summary(&self) -> (Option<Level>, bool) {
        (self.disk.map(Space::level), self.has_refused)
    }
}

/// This node's view of the room.
#[derive(Debug)]
pub(crate) struct RoomSamples {
    reports: ClusterBudget<Report, 0>,
    /// A message was refused for lack of room since the last sample.
    has_refused: AtomicBool,
    is_scarce: AtomicBool,
    last: Mutex<Last>,
}

/// The times are monotonic.
#[derive(Debug, Default)]
struct Last {
    room: Option<ExcessRoom>,
    refused_until_ms: u64,
    reported: Option<(Report, u64)>,
}

impl Default for RoomSamples {
    fn default() -> Self {
        Self {
            reports: ClusterBudget::new(|_| []),
            has_refused: AtomicBool::new(false),
            is_scarce: AtomicBool::new(false),
            last: Mutex::default(),
        }
    }
}

impl RoomSamples {
    /// `None` before the first sample.
    pub(crate) fn room(&self) -> Option<ExcessRoom> {
        self.last.lock().room
    }

    /// Whether queues will soon have to stop growing.
    pub(crate) fn is_scarce(&self) -> bool {
        self.is_scarce.load(Ordering::Relaxed)
    }

    pub(crate) fn note_refusal(&self) {
        self.has_refused.store(true, Ordering::Relaxed);
    }
}

/// Takes the reports of peers from now on.
pub fn listen(node: &Arc<ServerContext>) {
    let receiver = Arc::downgrade(node);
    node.serve_calls(SERVICE, move |from, body| {
        if let (Some(node), Ok(report)) = (receiver.upgrade(), serde_json::from_slice(&body)) {
            let reports = &node.limits.excess_room.reports;
            reports.set_peer_report(from, report, clock::now().mono_ms);
        }
        std::future::ready(Ok(Bytes::new()))
    });
}

/// Recomputes the room. `disk` has the available bytes and the reserve of this node's volume.
pub fn sample(node: &ServerContext, cluster: &Cluster, disk: Option<(u64, u64)>) {
    let samples = &node.limits.excess_room;
    let mono_ms = clock::now().mono_ms;
    let peers = cluster.peers();
    let mut last = samples.last.lock();
    if samples.has_refused.swap(false, Ordering::Relaxed) {
        last.refused_until_ms = mono_ms + REFUSAL_MS;
    }
    let own = Report {
        disk: disk.map(|(free_bytes, reserve_bytes)| Space {
            free_bytes,
            margin_bytes: reserve_bytes.clamp(DISK_MARGIN_BYTES.0, DISK_MARGIN_BYTES.1),
        }),
        has_refused: mono_ms < last.refused_until_ms,
    };
    samples.reports.sample((node.id(), own), &peers, mono_ms);
    let reports: Vec<Report> = samples
        .reports
        .with_reports(|all| all.iter().map(|(_, report)| *report).collect());
    let memory = node.memory_room().statuses();
    let stored = node.resources().stored_max_bytes.map(|max| Space {
        free_bytes: max.saturating_sub(node.stored_bytes()),
        margin_bytes: max / 4,
    });
    let resources: [(Shortage, &str, Vec<Space>); 3] = [
        (
            Shortage::Disk,
            "disk",
            reports.iter().filter_map(|report| report.disk).collect(),
        ),
        (
            Shortage::Memory,
            "memory",
            memory.iter().map(Space::of_memory).collect(),
        ),
        (
            Shortage::StoredBytes,
            "stored-max-bytes",
            stored.into_iter().collect(),
        ),
    ];
    let mut worst = Level::Ample;
    let mut shortage = None;
    for (lacking, label, spaces) in resources {
        let Some(room_bytes) = spaces.iter().map(|space| space.room_bytes()).min() else {
            continue;
        };
        let gauge = node
            .metrics
            .disk
            .grace_room_bytes
            .with_label_values(&[label]);
        gauge.set(i64::try_from(room_bytes).unwrap_or(i64::MAX));
        worst = spaces.iter().map(|it| it.level()).fold(worst, Level::max);
        shortage = shortage.or((room_bytes == 0).then_some(lacking));
    }
    // New sessions are refused at the memory mark, long before messages are.
    let is_near_mark = memory.iter().any(|it| it.level != memory_room::Level::Ok);
    last.room = Some(ExcessRoom {
        is_needed: worst >= Level::Needed
            || is_near_mark
            || reports.iter().any(|report| report.has_refused),
        shortage,
    });
    samples
        .is_scarce
        .store(worst >= Level::Scarce, Ordering::Relaxed);
    report(node, &mut last, own, &peers, mono_ms);
}

fn report(node: &ServerContext, last: &mut Last, own: Report, peers: &[NodeId], mono_ms: u64) {
    let is_due = last.reported.is_none_or(|(reported, at_ms)| {
        mono_ms.saturating_sub(at_ms) >= REPORT_INTERVAL_MS || reported.summary() != own.summary()
    });
    if !is_due || peers.is_empty() {
        return;
    }
    last.reported = Some((own, mono_ms));
    let body = Bytes::from(serde_json::to_vec(&own).unwrap_or_default());
    for peer in peers {
        // A peer that misses the report gets the next one.
        let _ = node.notify(*peer, SERVICE, body.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_read_from_its_text() {
        let text = r#"{"disk":{"free_bytes":20,"margin_bytes":80},"has_refused":true}"#;
        let report: Report = serde_json::from_str(text).unwrap();
        assert_eq!(report.summary(), (Some(Level::UsedUp), true));
        assert_eq!(serde_json::to_string(&report).unwrap(), text);
    }
}
