//! The task of every node. It observes the cluster and stores the node's notice. On the reporter,
//! it also writes the record.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::JoinHandle;

use super::ClusterEvents;
use super::event::{Event, Kind};
use super::observer::View;
use super::pacer::Pacer;
use super::record::{Gap, Notice, Reasons, Record, Stop};
use super::report::{self, Facts};
use super::store::{self, HEAD, SHARD, Write};
use crate::actor::mailbox::clock;
use crate::cluster::Cluster;
use crate::internal_client::InternalClient;
use crate::replica::{Incarnation, Outcome};
use crate::telemetry::metrics::DropCounts;

/// The resolution of the timeline during a failover, if there is a console.
const OBSERVE_EVERY_MS: u64 = 50;
/// Otherwise the task shares the wake-ups of the pings between nodes.
const PING_EVERY_MS: u64 = 100;
const WRITE_EVERY_MS: u64 = 200;

/// Runs until its runtime ends. Without `is_published`, failovers are only recorded.
pub async fn run(client: InternalClient, is_published: bool, message_expiry_s: Option<u32>) {
    let Some(cluster) = client.node().cluster() else {
        return;
    };
    let mut task = Task {
        cluster,
        shared: client.cluster_events(),
        is_published,
        message_expiry_s,
        drop_counts: BTreeMap::new(),
        draining_since_ms: None,
        noticed: None,
        written_ms: 0,
        is_behind: false,
        writes: Vec::new(),
    };
    let mut pacer = Pacer::default();
    loop {
        let metrics = &client.node().metrics;
        let now_ms = clock::now().mono_ms;
        if cluster.has_been_ready()
            && (pacer.is_due(cluster, metrics.drop_total(), now_ms)
                || !task.shared.observer.lock().skip(now_ms))
        {
            let view = view(cluster, metrics.drop_counts());
            task.step(&view);
            pacer.viewed(&view, &task.shared.record(cluster), task.is_behind);
        }
        let pause_ms = if task.noticed.is_some() && pacer.is_alone() {
            WRITE_EVERY_MS
        } else if pacer.is_eager && task.shared.is_watched.load(Ordering::Relaxed) {
            OBSERVE_EVERY_MS
        } else {
            PING_EVERY_MS
        };
        crate::cluster::clock::sleep_aligned(Duration::from_millis(pause_ms)).await;
    }
}

fn view(cluster: &Cluster, dropped: DropCounts) -> View {
    let own = cluster.node();
    let members = cluster.members();
    let silent = members
        .iter()
        .filter(|it| it.id != own && it.connected && !cluster.is_responsive(it.id));
    let skew_ms = store::skew_ms(cluster);
    let now = clock::now();
    View {
        own,
        now_ms: now.wall_ms.saturating_add_signed(skew_ms),
        skew_ms,
        mono_ms: now.mono_ms,
        silent: silent.map(|member| member.id).collect(),
        members,
        first_incarnations: cluster.first_incarnations(),
        groups: cluster.status().groups,
        has_majority: cluster.reaches_majority(),
        dropped,
    }
}

struct Task<'a> {
    cluster: &'a Cluster,
    shared: &'a ClusterEvents,
    is_published: bool,
    message_expiry_s: Option<u32>,
    /// For each failover that has not ended.
    drop_counts: BTreeMap<u64, DropCount>,
    draining_since_ms: Option<u64>,
    /// The incarnation in this node's stored notice.
    noticed: Option<Incarnation>,
    written_ms: u64,
    /// The last view may contain a change that is not stored yet.
    is_behind: bool,
    /// The commands that have no outcome yet.
    writes: Vec<JoinHandle<()>>,
}

struct DropCount {
    /// `View::dropped` at the start of the failover.
    at_start: DropCounts,
    /// What this node's earlier processes have counted.
    inherited: u64,
    inherited_reasons: Reasons,
}

impl DropCount {
    /// The total and the counts by reason, at this value of `View::dropped`.
    fn at(&self, dropped: &DropCounts) -> (u64, Reasons) {
        let (mut total, mut reasons) = (self.inherited, self.inherited_reasons.clone());
        for (reason, count) in dropped {
            let own = count.saturating_sub(self.at_start.get(reason).copied().unwrap_or(0));
            if own > 0 {
                total += own;
                *reasons.entry((*reason).to_owned()).or_default() += own;
            }
        }
        (total, reasons)
    }
}

impl Task<'_> {
    fn step(&mut self, view: &View) {
        let cluster = self.cluster;
        self.shared.observer.lock().observe(view);
        self.shared.learn_names(&view.members);
        self.draining_since_ms = cluster
            .is_draining()
            .then(|| self.draining_since_ms.unwrap_or(view.now_ms));
        self.writes.retain(|write| !write.is_finished());
        let is_due = self.noticed != Some(cluster.incarnation())
            || view.mono_ms / WRITE_EVERY_MS != self.written_ms / WRITE_EVERY_MS;
        self.is_behind = true;
        if !is_due || !self.writes.is_empty() || !can_write(cluster) || cluster.is_stale() {
            return;
        }
        self.written_ms = view.mono_ms;
        let (revision, record) = self.shared.revision_and_record(cluster);
        let written = self
            .write_notice(view, &record)
            .and_then(|()| self.write_record(view, revision, &record));
        self.is_behind = !self.writes.is_empty();
        if let Err(error) = written {
            tracing::error!(%error, "cannot encode a cluster event");
        }
    }

    fn write_notice(&mut self, view: &View, record: &Record) -> serde_json::Result<()> {
        let name = store::notice_name(view.own);
        let stored: Notice =
            store::parse(&store::checkpoint(self.cluster, &name)).unwrap_or_default();
        self.noticed = Some(stored.incarnation);
        let gap = self.shared.observer.lock().gap();
        let previous = self.shared.previous_run.get();
        let previous_ms = previous.map(|it| it.ended_ms.saturating_add_signed(view.skew_ms));
        let mut notice = Notice {
            incarnation: self.cluster.incarnation(),
            draining_since_ms: self.draining_since_ms,
            lacked_majority: self.shared.observer.lock().lacked_majority,
            gap: if gap.to_ms == stored.gap.to_ms {
                stored.gap
            } else {
                Gap {
                    from_ms: gap.from_ms.or(previous_ms),
                    ..gap
                }
            },
            // Removing the last count is not worth a write.
            ..stored.clone()
        };
        self.count_drops(view, record, &mut notice);
        if notice == stored {
            let mut failovers = record.failovers.values();
            if failovers.any(|it| it.node == view.own && it.ended_ms.is_none()) {
                let total = view.dropped.values().sum();
                self.shared.stored_drops.store(total, Ordering::Relaxed);
            }
            return Ok(());
        }
        let mut write = Write::default();
        write.put(&name, &notice)?;
        // The last node that stops has no majority with which to store that. A node of a release
        // without the record has stored no notice either.
        if let Some((previous, at_ms)) = previous.zip(previous_ms)
            && previous.has_stopped
            && (previous.incarnation == stored.incarnation || stored == Notice::default())
        {
            let name = store::stop_name(view.own);
            let incarnation = previous.incarnation;
            let known: Option<Stop> = store::parse(&store::checkpoint(self.cluster, &name));
            if known.is_none_or(|it| it.incarnation < incarnation) {
                write.put(&name, &Stop { incarnation, at_ms })?;
            }
        }
        self.submit(write, Vec::new(), view);
        Ok(())
    }

    /// Replaces the stored counts in `notice`, if a failover has not ended.
    fn count_drops(&mut self, view: &View, record: &Record, notice: &mut Notice) {
        let (mut totals, mut by_reason) = (BTreeMap::new(), BTreeMap::new());
        for failover in record.failovers.values().filter(|it| it.ended_ms.is_none()) {
            let id = failover.id;
            let count = self.drop_counts.entry(id).or_insert_with(|| DropCount {
                at_start: self
                    .shared
                    .observer
                    .lock()
                    .dropped_before(failover.started_ms),
                inherited: notice.dropped.get(&id).copied().unwrap_or(0),
                inherited_reasons: notice.drop_reasons.get(&id).cloned().unwrap_or_default(),
            });
            let (total, reasons) = count.at(&view.dropped);
            totals.insert(id, total);
            by_reason.extend((!reasons.is_empty()).then_some((id, reasons)));
        }
        self.drop_counts.retain(|id, _| totals.contains_key(id));
        if !totals.is_empty() {
            notice.dropped = totals;
            notice.drop_reasons = by_reason;
        }
    }

    fn write_record(
        &mut self,
        view: &View,
        revision: u64,
        record: &Record,
    ) -> serde_json::Result<()> {
        let cluster = self.cluster;
        if report::reporter(record, view) != Some((view.own, cluster.incarnation())) {
            return Ok(());
        }
        let mut write = Write::default();
        write.expected.push((HEAD.into(), revision));
        let mut stops = BTreeMap::new();
        for node in record.head.members.keys() {
            // `meta` may show the end of a node before this replica has its planned stop.
            let name = store::stop_name(*node);
            let stored = store::checkpoint(cluster, &name);
            write.expected.push((name.into(), stored.revision));
            stops.extend(store::parse::<Stop>(&stored).map(|stop| (*node, stop)));
        }
        let notices = view.members.iter().filter_map(|member| {
            let stored = store::checkpoint(cluster, &store::notice_name(member.id));
            Some((member.id, store::parse::<Notice>(&stored)?))
        });
        let (next, events) = report::advance(
            record,
            Facts {
                view,
                observer: &self.shared.observer.lock(),
                notices: &notices.collect(),
                stops: &stops,
                shards: cluster,
            },
        );
        if next == *record {
            return Ok(());
        }
        write.put(HEAD, &next.head)?;
        for (id, failover) in &next.failovers {
            if record.failovers.get(id) != Some(failover) {
                write.put(&store::failover_name(*id), failover)?;
            }
        }
        for event in events.iter().filter(|_| self.is_published) {
            write.messages.push(event.message(self.message_expiry_s)?);
        }
        self.submit(write, events, view);
        Ok(())
    }

    /// A write that fails needs no retry, because the next step starts from the stored state.
    fn submit(&mut self, write: Write, events: Vec<Event>, view: &View) {
        let Some(command) = write.into_command() else {
            return;
        };
        let outcome = self.cluster.submit(SHARD, command);
        let has_peers = view.members.len() > 1;
        self.writes.push(tokio::spawn(async move {
            if matches!(outcome.await, Ok(Outcome::Done)) && has_peers {
                events.iter().for_each(log);
            }
        }));
    }
}

fn log(event: &Event) {
    let text = event.sentence();
    if matches!(event.kind, Kind::Lost | Kind::MajorityRestored { .. }) {
        tracing::warn!(event.sequence, text, "cluster event");
    } else {
        tracing::info!(event.sequence, text, "cluster event");
    }
}

fn can_write(cluster: &Cluster) -> bool {
    cluster.is_registered()
        && !cluster.has_ended(cluster.node(), cluster.incarnation())
        && cluster.reaches_majority()
}

/// Stores that this node stops as planned. Call it before the node disconnects its clients.
pub fn announce_stop(cluster: &Cluster) {
    let stop = Stop {
        incarnation: cluster.incarnation(),
        at_ms: clock::wall_ms().saturating_add_signed(store::skew_ms(cluster)),
    };
    let mut write = Write::default();
    if can_write(cluster)
        && write.put(&store::stop_name(cluster.node()), &stop).is_ok()
        && let Some(command) = write.into_command()
        && let Err(error) = cluster.submit_nowait(SHARD, command)
    {
        tracing::info!(%error, "cannot record the planned stop; it may be reported as a loss");
    }
}
