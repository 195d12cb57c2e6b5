//! `troupemq_*` metrics of a node's threads, disk, queues, peer links and failovers.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use prometheus::{
    GaugeVec, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    Registry,
};

use super::backlog_metrics::BacklogMetrics;
use super::delay_metrics::DelayMetrics;
use super::distribution::Distribution;
use super::histogram::{Histogram, MESSAGES, SECONDS};
use super::native_metrics::{added, counter};
use super::version_metrics::VersionMetrics;

/// A sample of one outgoing connection to a peer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerLinkSample {
    /// The peer's name.
    pub peer: String,
    /// `consensus` or `messages`.
    pub class: &'static str,
    pub up: bool,
    /// The link is up and uses TLS.
    pub encrypted: bool,
    /// Since the start of this process.
    pub connects: u64,
    pub sent_bytes: u64,
    /// Bytes waiting to be written.
    pub queue_bytes: u64,
}

/// A sample of disk usage, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskSample {
    pub log_bytes: u64,
    pub state_bytes: u64,
    pub log_bytes_appended: u64,
}

/// The metrics of a node's threads, disk, queues, peer links and failovers.
#[derive(Debug)]
pub struct NodeMetrics {
    /// Timer delay, per arbiter.
    pub loop_lag: HistogramVec,
    flushes: Distribution,
    log_bytes: IntGauge,
    state_bytes: IntGauge,
    log_bytes_appended_total: IntCounter,
    queues: Distribution,
    backlogs: BacklogMetrics,
    pub(super) deliveries_refused_total: IntCounter,
    failovers: Distribution,
    quorum_margin: IntGauge,
    unreachable_voters: IntGauge,
    version: VersionMetrics,
    pub delays: DelayMetrics,
    shard_clock_skew: GaugeVec,
    shard_stored_bytes: IntGaugeVec,
    shard_outbox_bytes: IntGaugeVec,
    shard_fetched_bytes: IntGaugeVec,
    shard_backlogs: IntGaugeVec,
    /// Publishes refused because all stored queues together were full.
    pub stored_limit_refusals_total: IntCounter,
    /// Publishes refused for a full queue, before they were submitted.
    pub queue_full_refusals_total: IntCounter,
    /// Publishers that wait, by receiver. A series exists only while its receiver holds them back.
    pub backpressure_waiting_publishers: IntGaugeVec,
    pub backpressure_releases_total: IntCounter,
    pub backpressure_early_drops_total: IntCounter,
    link_up: IntGaugeVec,
    link_encrypted: IntGaugeVec,
    link_queue_bytes: IntGaugeVec,
    link_connects_total: IntCounterVec,
    link_sent_bytes_total: IntCounterVec,
    frames_sent_total: IntCounter,
    /// Label pairs that currently have series.
    links: Mutex<BTreeSet<(String, &'static str)>>,
}

/// The kinds of replicated queues.
const QUEUES: [&str; 2] = ["session", "shared"];

impl NodeMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let lag = "Timer delay on each event loop, a lower bound for the delay of its other tasks.";
        let lag =
            HistogramOpts::new("troupemq_event_loop_lag_seconds", lag).buckets(SECONDS.to_vec());
        let links = &["peer", "class"];
        let link = |name: &str, help: &str| Opts::new(format!("troupemq_peer_link_{name}"), help);
        let shard = |name: &str, help: &str| Opts::new(format!("troupemq_shard_{name}"), help);
        let by_shard = |name: &str, help: &str| {
            added(registry, IntGaugeVec::new(shard(name, help), &["shard"])?)
        };
        let waiting = "This node's publishers that wait for a full receiver.";
        let waiting = IntGaugeVec::new(
            Opts::new("troupemq_backpressure_waiting_publishers", waiting),
            &["kind", "receiver"],
        )?;
        // A sum over the receivers is then 0 instead of absent.
        waiting.with_label_values(&["", ""]).set(0);
        Ok(Self {
            loop_lag: added(registry, HistogramVec::new(lag, &["arbiter"])?)?,
            flushes: Distribution::register(
                registry,
                (
                    "storage_flush_duration_seconds",
                    "Duration of Raft log flushes.",
                ),
                SECONDS,
                None,
            )?,
            log_bytes: added(
                registry,
                IntGauge::new(
                    "troupemq_storage_log_bytes",
                    "Disk usage of the Raft logs, including space not yet reclaimed.",
                )?,
            )?,
            state_bytes: added(
                registry,
                IntGauge::new(
                    "troupemq_storage_state_bytes",
                    "Disk usage of the state, including space not yet reclaimed.",
                )?,
            )?,
            log_bytes_appended_total: counter(
                registry,
                "storage_log_appended_bytes_total",
                "Bytes written to the Raft logs.",
            )?,
            queues: Distribution::register(
                registry,
                (
                    "queue_messages",
                    "Current lengths of session and shared subscription queues in the shards that this node \
                     leads. Not cumulative over time.",
                ),
                MESSAGES,
                Some(("queue", &QUEUES)),
            )?,
            backlogs: BacklogMetrics::register(registry)?,
            deliveries_refused_total: counter(
                registry,
                "deliveries_refused_total",
                "Messages that were dropped because a subscriber refused them in PUBACK or PUBREC.",
            )?,
            failovers: Distribution::register(
                registry,
                (
                    "raft_failover_seconds",
                    "Time from the last contact with a Raft leader until this node had a new one, including planned transfers.",
                ),
                SECONDS,
                None,
            )?,
            shard_clock_skew: added(
                registry,
                GaugeVec::new(
                    shard(
                        "clock_skew_seconds",
                        "The shard's time minus this node's wall clock.",
                    ),
                    &["shard"],
                )?,
            )?,
            shard_stored_bytes: by_shard(
                "stored_bytes",
                "Bytes of the shard's queued messages. A shared payload counts once.",
            )?,
            shard_outbox_bytes: by_shard(
                "outbox_bytes",
                "Memory of the messages in the shard's outbox.",
            )?,
            shard_fetched_bytes: by_shard(
                "fetched_bytes",
                "Memory of the payloads that were read from disk for delivery.",
            )?,
            shard_backlogs: by_shard(
                "backlogs",
                "Backlogs in which offline sessions of the shard share their messages.",
            )?,
            stored_limit_refusals_total: counter(
                registry,
                "stored_limit_refusals_total",
                "Publishes refused with 0x97 because the stored queues had reached stored-max-bytes.",
            )?,
            queue_full_refusals_total: counter(
                registry,
                "queue_full_refusals_total",
                "Publishes that this node refused because a stored queue was full.",
            )?,
            backpressure_waiting_publishers: added(registry, waiting)?,
            backpressure_releases_total: counter(
                registry,
                "backpressure_releases_total",
                "Times that publishers stopped waiting for a full receiver, because it was too slow.",
            )?,
            backpressure_early_drops_total: counter(
                registry,
                "backpressure_early_drops_total",
                "Messages that this node dropped for a full queue without sending them to it.",
            )?,
            quorum_margin: added(
                registry,
                IntGauge::new(
                    "troupemq_cluster_quorum_margin",
                    "Voters that may still fail before a Raft group loses its majority. Negative without a majority.",
                )?,
            )?,
            unreachable_voters: added(
                registry,
                IntGauge::new(
                    "troupemq_cluster_unreachable_voters",
                    "Unreachable voters of the group with the smallest margin.",
                )?,
            )?,
            version: VersionMetrics::register(registry)?,
            delays: DelayMetrics::register(registry)?,
            link_up: added(
                registry,
                IntGaugeVec::new(
                    link(
                        "up",
                        "Whether this node's connection to another node is up.",
                    ),
                    links,
                )?,
            )?,
            link_encrypted: added(
                registry,
                IntGaugeVec::new(
                    link(
                        "encrypted",
                        "Whether this node's connection to another node is up and encrypted.",
                    ),
                    links,
                )?,
            )?,
            link_queue_bytes: added(
                registry,
                IntGaugeVec::new(
                    link(
                        "queue_bytes",
                        "Bytes waiting to be written to another node.",
                    ),
                    links,
                )?,
            )?,
            link_connects_total: added(
                registry,
                IntCounterVec::new(
                    link(
                        "connects_total",
                        "Times this node connected to another node.",
                    ),
                    links,
                )?,
            )?,
            link_sent_bytes_total: added(
                registry,
                IntCounterVec::new(
                    link(
                        "sent_bytes_total",
                        "Bytes that this node wrote to another node.",
                    ),
                    links,
                )?,
            )?,
            frames_sent_total: added(
                registry,
                IntCounter::new(
                    "troupemq_cluster_frames_sent_total",
                    "Requests, responses and messages sent to other nodes.",
                )?,
            )?,
            links: Mutex::default(),
        })
    }

    pub fn set_flushes(&self, durations: Histogram) {
        self.flushes.set(durations);
    }

    pub(crate) fn set_failovers(&self, durations: Histogram) {
        self.failovers.set(durations);
    }

    pub fn set_quorum(&self, margin: i64, unreachable_voters: i64) {
        self.quorum_margin.set(margin);
        self.unreachable_voters.set(unreachable_voters);
    }

    /// `awaited` names the members that an unfinished upgrade waits for.
    pub fn set_cluster_version(
        &self,
        version: u16,
        members: BTreeSet<String>,
        awaited: Option<&[String]>,
    ) {
        self.version.set(version, members, awaited);
    }

    /// Sets the backlog of each declared shared subscription, by its full name.
    pub fn set_backlogs(&self, backlogs: BTreeMap<String, i64>) {
        self.backlogs.set(backlogs);
    }

    /// Sets the queue lengths of sessions and of shared subscriptions.
    pub fn set_queues(&self, sessions: Histogram, shared: Histogram) {
        for (kind, histogram) in QUEUES.into_iter().zip([sessions, shared]) {
            self.queues.set_for(kind, histogram);
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "exact for 285,000 years")]
    pub fn set_shard_clock_skew(&self, shard: u16, skew_ms: i64) {
        self.shard_clock_skew
            .with_label_values(&[shard.to_string()])
            .set(skew_ms as f64 / 1000.0);
    }

    pub fn set_shard_backlogs(&self, shard: u16, count: u64) {
        self.shard_backlogs
            .with_label_values(&[shard.to_string()])
            .set(clamp(count));
    }

    pub fn set_shard_bytes(&self, shard: u16, stored: u64, outbox: u64, fetched: u64) {
        let labels = [shard.to_string()];
        self.shard_stored_bytes
            .with_label_values(&labels)
            .set(clamp(stored));
        self.shard_outbox_bytes
            .with_label_values(&labels)
            .set(clamp(outbox));
        self.shard_fetched_bytes
            .with_label_values(&labels)
            .set(clamp(fetched));
    }

    pub fn set_disk(&self, sample: DiskSample) {
        self.log_bytes.set(clamp(sample.log_bytes));
        self.state_bytes.set(clamp(sample.state_bytes));
        self.log_bytes_appended_total.inc_by(
            sample
                .log_bytes_appended
                .saturating_sub(self.log_bytes_appended_total.get()),
        );
    }

    pub fn set_sent_frames(&self, total: u64) {
        self.frames_sent_total
            .inc_by(total.saturating_sub(self.frames_sent_total.get()));
    }

    /// Replaces the link samples, and removes the series of links that no longer exist.
    pub fn set_links(&self, samples: &[PeerLinkSample]) {
        // Remove series one by one. After a reset, a concurrent scrape would miss the others.
        let mut known = self.links.lock();
        let now: BTreeSet<_> = samples
            .iter()
            .map(|sample| (sample.peer.clone(), sample.class))
            .collect();
        for (peer, class) in known.difference(&now) {
            let labels = [peer.as_str(), class];
            // These fail only if the series does not exist.
            let _absent = self.link_up.remove_label_values(&labels);
            let _absent = self.link_encrypted.remove_label_values(&labels);
            let _absent = self.link_queue_bytes.remove_label_values(&labels);
            let _absent = self.link_connects_total.remove_label_values(&labels);
            let _absent = self.link_sent_bytes_total.remove_label_values(&labels);
        }
        *known = now;
        for sample in samples {
            let labels = [sample.peer.as_str(), sample.class];
            self.link_up
                .with_label_values(&labels)
                .set(i64::from(sample.up));
            self.link_encrypted
                .with_label_values(&labels)
                .set(i64::from(sample.encrypted));
            self.link_queue_bytes
                .with_label_values(&labels)
                .set(clamp(sample.queue_bytes));
            let up_to = |counter: IntCounter, total: u64| {
                counter.inc_by(total.saturating_sub(counter.get()))
            };
            up_to(
                self.link_connects_total.with_label_values(&labels),
                sample.connects,
            );
            up_to(
                self.link_sent_bytes_total.with_label_values(&labels),
                sample.sent_bytes,
            );
        }
    }
}

fn clamp(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Metrics;

    #[test]
    fn links_are_labelled_count_up_and_leave_with_their_node() {
        let metrics = Metrics::new().unwrap();
        let link = |peer: &str, connects, sent_bytes| PeerLinkSample {
            peer: peer.to_owned(),
            class: "messages",
            up: true,
            encrypted: peer == "b",
            connects,
            sent_bytes,
            queue_bytes: 7,
        };
        metrics
            .vitals
            .set_links(&[link("b", 1, 10), link("c", 1, 20)]);
        metrics.vitals.set_links(&[link("b", 2, 15)]);
        let text = metrics.encode();
        for line in [
            "troupemq_peer_link_up{class=\"messages\",peer=\"b\"} 1",
            "troupemq_peer_link_encrypted{class=\"messages\",peer=\"b\"} 1",
            "troupemq_peer_link_connects_total{class=\"messages\",peer=\"b\"} 2",
            "troupemq_peer_link_sent_bytes_total{class=\"messages\",peer=\"b\"} 15",
            "troupemq_peer_link_queue_bytes{class=\"messages\",peer=\"b\"} 7",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}");
        }
        assert!(!text.contains("peer=\"c\""));
    }

    #[test]
    fn sizes_and_durations_are_shown() {
        let metrics = Metrics::new().unwrap();
        let mut histogram = Histogram::new(SECONDS);
        histogram.observe(0.75);
        metrics.vitals.set_failovers(histogram.clone());
        metrics.vitals.set_flushes(histogram);
        metrics.vitals.set_disk(DiskSample {
            log_bytes: 1,
            state_bytes: 2,
            log_bytes_appended: 3,
        });
        metrics.vitals.set_disk(DiskSample {
            log_bytes: 4,
            state_bytes: 5,
            log_bytes_appended: 6,
        });
        let text = metrics.encode();
        for line in [
            "troupemq_raft_failover_seconds_bucket{le=\"0.5\"} 0",
            "troupemq_raft_failover_seconds_bucket{le=\"1\"} 1",
            "troupemq_storage_flush_duration_seconds_count 1",
            "troupemq_storage_log_bytes 4",
            "troupemq_storage_state_bytes 5",
            "troupemq_storage_log_appended_bytes_total 6",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}");
        }
    }
}
