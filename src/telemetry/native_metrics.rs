//! Metrics without a HiveMQ equivalent. They are named `troupemq_*` and follow Prometheus
//! conventions.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use prometheus::core::Collector;
use prometheus::{Counter, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};

use crate::mqtt::{PublishRefusal, ReasonCode};

/// The `cause` label of a failed shard command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubmitFailure {
    Unavailable,
    Overloaded,
    Unknown,
}

impl SubmitFailure {
    const ALL: [Self; 3] = [Self::Unavailable, Self::Overloaded, Self::Unknown];

    fn label(self) -> &'static str {
        match self {
            Self::Unavailable => "unavailable",
            Self::Overloaded => "overloaded",
            Self::Unknown => "unknown",
        }
    }
}

/// The `cause` label of a refused login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoginFailure {
    NotAuthorized,
    BadUserNameOrPassword,
    BadAuthenticationMethod,
    ClientIdentifierNotValid,
    TooManyFailures,
    /// Overload is not a failed login. It counts in `troupemq_logins_overloaded_total`.
    Busy,
    Timeout,
    Banned,
    Will,
    AnotherUser,
}

impl LoginFailure {
    const ALL: [Self; 10] = [
        Self::NotAuthorized,
        Self::BadUserNameOrPassword,
        Self::BadAuthenticationMethod,
        Self::ClientIdentifierNotValid,
        Self::TooManyFailures,
        Self::Busy,
        Self::Timeout,
        Self::Banned,
        Self::Will,
        Self::AnotherUser,
    ];

    /// Maps a CONNACK reason code to its label.
    pub fn of(code: ReasonCode) -> Self {
        match code {
            ReasonCode::BadUserNameOrPassword => Self::BadUserNameOrPassword,
            ReasonCode::BadAuthenticationMethod => Self::BadAuthenticationMethod,
            ReasonCode::ClientIdentifierNotValid => Self::ClientIdentifierNotValid,
            ReasonCode::ConnectionRateExceeded => Self::TooManyFailures,
            ReasonCode::ServerBusy => Self::Busy,
            ReasonCode::Banned => Self::Banned,
            _ => Self::NotAuthorized,
        }
    }

    fn label(self) -> &'static str {
        match self {
            Self::NotAuthorized => "not-authorized",
            Self::BadUserNameOrPassword => "bad-user-name-or-password",
            Self::BadAuthenticationMethod => "bad-authentication-method",
            Self::ClientIdentifierNotValid => "client-identifier-not-valid",
            Self::TooManyFailures => "too-many-failures",
            Self::Busy => "busy",
            Self::Timeout => "timeout",
            Self::Banned => "banned",
            Self::Will => "will",
            Self::AnotherUser => "another-user",
        }
    }
}

/// The `cause` labels of `troupemq_unstable_clients_total`.
const UNSTABLE: [&str; 2] = ["flapping", "fight"];

/// A sample of one Raft group, as seen by this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RaftGroupSample {
    /// `meta` or the shard's number.
    pub group: String,
    /// Whether this node knows a leader.
    pub has_leader: bool,
    /// Whether this node is the leader.
    pub is_leader: bool,
    pub term: u64,
    pub last_log_index: u64,
    /// `None` if this node does not know it.
    pub committed_index: Option<u64>,
    pub applied_index: u64,
    pub snapshot_index: u64,
    /// Entries that this node knows to be committed but has not applied.
    pub lag: u64,
    /// Leader changes that this node has seen.
    pub leader_changes: u64,
}

/// The general `troupemq_*` metrics.
#[derive(Debug)]
pub struct NativeMetrics {
    storage_flushes_total: IntCounter,
    storage_refills_total: IntCounter,
    storage_flush_seconds_total: Counter,
    /// 1 once the data directory can no longer be written.
    pub storage_poisoned: IntGauge,
    pub outbox_events_untaken: IntGauge,
    /// 1 while readiness is UP.
    pub ready: IntGauge,
    /// 1 while the node disconnects its clients and refuses new ones.
    pub draining: IntGauge,
    /// Messages to a peer that its link refused.
    pub peer_messages_lost_total: IntCounter,
    /// Messages not republished because their topic would exceed 65,535 bytes.
    pub addon_topics_too_long_total: IntCounter,
    /// Republished messages that were not stored in time, so persistent receivers miss them.
    pub addon_messages_not_stored_total: IntCounter,
    addon_signals_lost_total: IntCounter,
    peers_left_out_total: IntCounter,
    /// Connections delayed by their listener's connect rate limit.
    pub connects_held_total: IntCounter,
    /// Connections closed before CONNECT, because the rate limit would have delayed them too long
    /// or file descriptors ran short.
    pub connects_refused_total: IntCounter,
    /// Failed client TLS handshakes, excluding network errors and timeouts.
    pub tls_handshakes_failed_total: IntCounter,
    /// Bytes buffered for partly received packets.
    pub incomplete_packet_bytes: IntGauge,
    /// Subscriptions removed because their client is no longer authorized.
    pub subscriptions_withdrawn_total: IntCounter,
    /// Client ids and addresses that are banned on this node.
    pub bans: IntGauge,
    /// Lines of the event log that were not written.
    pub event_log_lines_lost_total: IntCounter,
    /// Queues of sessions and shared subscriptions at 80 % of their limit or above.
    pub queues_nearly_full: IntGauge,
    /// Bytes of queued messages that are on disk and also cached in memory.
    pub queue_memory_bytes: IntGauge,
    /// Bytes of retained messages in the shards that this node leads.
    pub retained_bytes: IntGauge,
    /// Messages withheld from a subscriber by a rule or for lack of permission.
    pub(super) deliveries_prevented_total: IntCounter,
    logins_overloaded_total: IntCounter,
    publishes_refused_total: IntCounterVec,
    submit_failures_total: IntCounterVec,
    login_failures_total: IntCounterVec,
    unstable_clients_total: IntCounterVec,
    raft_has_leader: IntGaugeVec,
    raft_is_leader: IntGaugeVec,
    raft_term: IntGaugeVec,
    raft_last_log_index: IntGaugeVec,
    raft_committed_index: IntGaugeVec,
    raft_applied_index: IntGaugeVec,
    raft_snapshot_index: IntGaugeVec,
    raft_lag: IntGaugeVec,
    raft_leader_changes_total: IntCounterVec,
    /// Group labels that currently have series.
    raft_groups: Mutex<BTreeSet<String>>,
}

impl NativeMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let build = IntGaugeVec::new(
            Opts::new("troupemq_build_info", "Always 1; the version is the label."),
            &["version"],
        )?;
        added(registry, build)?
            .with_label_values(&[env!("CARGO_PKG_VERSION")])
            .set(1);
        let failures = Opts::new(
            "troupemq_submit_failures_total",
            "Shard commands that failed or whose outcome is unknown, by cause.",
        );
        let logins = Opts::new("troupemq_login_failures_total", "Refused logins, by cause.");
        let unstable = Opts::new(
            "troupemq_unstable_clients_total",
            "Flapping clients detected, by cause: reconnects (flapping) or takeovers (fight).",
        );
        let refused = Opts::new(
            "troupemq_publishes_refused_total",
            "Messages from clients that were refused, by reason.",
        );
        let metrics = Self {
            publishes_refused_total: added(registry, IntCounterVec::new(refused, &["reason"])?)?,
            deliveries_prevented_total: counter(
                registry,
                "deliveries_prevented_total",
                "Messages withheld from a subscriber by a prevented-messages rule or for lack of permission.",
            )?,
            logins_overloaded_total: counter(
                registry,
                "logins_overloaded_total",
                "Logins refused with 0x89 because the node could not check them in time.",
            )?,
            unstable_clients_total: added(registry, IntCounterVec::new(unstable, &["cause"])?)?,
            login_failures_total: added(registry, IntCounterVec::new(logins, &["cause"])?)?,
            storage_refills_total: counter(
                registry,
                "storage_refills_total",
                "Refills from the peers after damaged or stale data, since the data directory was created.",
            )?,
            storage_flushes_total: counter(
                registry,
                "storage_flushes_total",
                "Flushes of the Raft log to disk.",
            )?,
            storage_flush_seconds_total: added(
                registry,
                Counter::new(
                    "troupemq_storage_flush_seconds_total",
                    "Time spent in flushes of the Raft log.",
                )?,
            )?,
            storage_poisoned: added(
                registry,
                IntGauge::new(
                    "troupemq_storage_poisoned",
                    "Whether storage has stopped after an I/O error.",
                )?,
            )?,
            queues_nearly_full: added(
                registry,
                IntGauge::new(
                    "troupemq_queues_nearly_full",
                    "Queues at or above 80 % of their limit.",
                )?,
            )?,
            queue_memory_bytes: added(
                registry,
                IntGauge::new(
                    "troupemq_queue_memory_bytes",
                    "Bytes of queued messages that are on disk and also cached in memory.",
                )?,
            )?,
            outbox_events_untaken: added(
                registry,
                IntGauge::new(
                    "troupemq_outbox_events_untaken",
                    "Outbox events, such as lifecycle events and dropped messages, not yet consumed by all shards.",
                )?,
            )?,
            ready: added(
                registry,
                IntGauge::new("troupemq_ready", "Whether the node is ready for clients.")?,
            )?,
            draining: added(
                registry,
                IntGauge::new(
                    "troupemq_draining",
                    "Whether the node is draining its clients and Raft leadership.",
                )?,
            )?,
            peer_messages_lost_total: counter(
                registry,
                "peer_messages_lost_total",
                "Messages to a peer that its link refused.",
            )?,
            addon_topics_too_long_total: counter(
                registry,
                "addon_topics_too_long_total",
                "Add-on messages not published because the topic would be too long.",
            )?,
            addon_messages_not_stored_total: counter(
                registry,
                "addon_messages_not_stored_total",
                "Messages of add-on topics that were not stored for their persistent receivers.",
            )?,
            addon_signals_lost_total: counter(
                registry,
                "addon_signals_lost_total",
                "Dropped, expired and dead messages missing from add-on topics because the backlog was full.",
            )?,
            peers_left_out_total: counter(
                registry,
                "peers_left_out_total",
                "Times this node stopped waiting for a peer that did not report its applied index.",
            )?,
            connects_held_total: counter(
                registry,
                "connects_held_total",
                "Connections delayed by connect-overload-protection.",
            )?,
            connects_refused_total: counter(
                registry,
                "connects_refused_total",
                "Connections closed by connect-overload-protection or because of the open file limit.",
            )?,
            tls_handshakes_failed_total: counter(
                registry,
                "tls_handshakes_failed_total",
                "Client TLS handshakes that failed because of a certificate, a version or non-TLS input.",
            )?,
            subscriptions_withdrawn_total: counter(
                registry,
                "subscriptions_withdrawn_total",
                "Subscriptions removed because their client is no longer authorized.",
            )?,
            bans: added(
                registry,
                IntGauge::new(
                    "troupemq_bans",
                    "Client ids and addresses banned on this node.",
                )?,
            )?,
            event_log_lines_lost_total: counter(
                registry,
                "event_log_lines_lost_total",
                "Events missing from the event log.",
            )?,
            retained_bytes: added(
                registry,
                IntGauge::new(
                    "troupemq_retained_bytes",
                    "Bytes of retained messages in the shards that this node leads.",
                )?,
            )?,
            incomplete_packet_bytes: added(
                registry,
                IntGauge::new(
                    "troupemq_incomplete_packet_bytes",
                    "Bytes buffered for partly received packets.",
                )?,
            )?,
            submit_failures_total: added(registry, IntCounterVec::new(failures, &["cause"])?)?,
            raft_has_leader: by_group(
                registry,
                "has_leader",
                "Whether the node knows a leader of the Raft group.",
            )?,
            raft_is_leader: by_group(
                registry,
                "is_leader",
                "Whether the node leads the Raft group.",
            )?,
            raft_term: by_group(registry, "term", "Current term of the Raft group.")?,
            raft_last_log_index: by_group(
                registry,
                "last_log_index",
                "Index of the last entry in the node's log.",
            )?,
            raft_committed_index: by_group(
                registry,
                "committed_index",
                "Index of the last entry known to be committed.",
            )?,
            raft_applied_index: by_group(
                registry,
                "applied_index",
                "Index of the last entry applied on the node.",
            )?,
            raft_snapshot_index: by_group(
                registry,
                "snapshot_index",
                "Index of the last entry in the node's latest snapshot.",
            )?,
            raft_lag: by_group(
                registry,
                "lag_entries",
                "Committed entries that the node has not applied.",
            )?,
            raft_leader_changes_total: added(
                registry,
                IntCounterVec::new(
                    Opts::new(
                        "troupemq_raft_leader_changes_total",
                        "Leader changes of the Raft group.",
                    ),
                    &["group"],
                )?,
            )?,
            raft_groups: Mutex::default(),
        };
        for failure in SubmitFailure::ALL {
            metrics
                .submit_failures_total
                .with_label_values(&[failure.label()]);
        }
        for failure in LoginFailure::ALL {
            metrics
                .login_failures_total
                .with_label_values(&[failure.label()]);
        }
        for refusal in PublishRefusal::ALL {
            metrics
                .publishes_refused_total
                .with_label_values(&[refusal.label()]);
        }
        for cause in UNSTABLE {
            metrics.unstable_clients_total.with_label_values(&[cause]);
        }
        Ok(metrics)
    }

    /// Counts a flapping client. `fights` means that several clients share one client id.
    pub fn unstable_client(&self, fights: bool) {
        let [flapping, fight] = UNSTABLE;
        self.unstable_clients_total
            .with_label_values(&[if fights { fight } else { flapping }])
            .inc();
    }

    /// Counts a client that authentication refused.
    pub fn login_failed(&self, failure: LoginFailure) {
        match failure {
            LoginFailure::Busy => self.logins_overloaded_total.inc(),
            _ => self
                .login_failures_total
                .with_label_values(&[failure.label()])
                .inc(),
        }
    }

    /// The refused logins of all causes.
    pub fn login_failures(&self) -> u64 {
        LoginFailure::ALL
            .iter()
            .map(|failure| {
                self.login_failures_total
                    .with_label_values(&[failure.label()])
                    .get()
            })
            .sum()
    }

    /// Counts a PUBLISH that the broker did not accept.
    pub fn publish_refused(&self, refusal: PublishRefusal) {
        self.publishes_refused_total
            .with_label_values(&[refusal.label()])
            .inc();
    }

    /// Raises the counter of refills to the storage's total.
    pub fn set_refills(&self, refills: u64) {
        self.storage_refills_total
            .inc_by(refills.saturating_sub(self.storage_refills_total.get()));
    }

    /// Raises the flush counters to the storage's totals.
    pub fn set_flushes(&self, flushes: u64, seconds: f64) {
        self.storage_flushes_total
            .inc_by(flushes.saturating_sub(self.storage_flushes_total.get()));
        self.storage_flush_seconds_total
            .inc_by((seconds - self.storage_flush_seconds_total.get()).max(0.0));
    }

    /// Raises the counter of peers that were not waited for to the cluster's total.
    pub fn set_peers_left_out(&self, total: u64) {
        self.peers_left_out_total
            .inc_by(total.saturating_sub(self.peers_left_out_total.get()));
    }

    pub fn set_addon_signals_lost(&self, total: u64) {
        self.addon_signals_lost_total
            .inc_by(total.saturating_sub(self.addon_signals_lost_total.get()));
    }

    /// Counts several failed shard commands.
    pub fn add_submit_failures(&self, failure: SubmitFailure, commands: u64) {
        self.submit_failures_total
            .with_label_values(&[failure.label()])
            .inc_by(commands);
    }

    /// Replaces the Raft group samples, and removes the series of groups that no longer exist.
    pub fn set_raft_groups(&self, groups: &[RaftGroupSample]) {
        // Remove series one by one. After a reset, a concurrent scrape would miss the others.
        let mut known = self.raft_groups.lock();
        for gone in known
            .iter()
            .filter(|known| groups.iter().all(|sample| sample.group != **known))
        {
            for gauge in self.raft_gauges() {
                // This fails only if the group never had the series.
                let _absent = gauge.remove_label_values(&[gone.as_str()]);
            }
            let _absent = self
                .raft_leader_changes_total
                .remove_label_values(&[gone.as_str()]);
        }
        *known = groups.iter().map(|sample| sample.group.clone()).collect();
        for sample in groups {
            self.set_raft_group(sample);
        }
    }

    fn set_raft_group(&self, sample: &RaftGroupSample) {
        let label = [sample.group.as_str()];
        let set = |gauge: &IntGaugeVec, value: u64| {
            gauge
                .with_label_values(&label)
                .set(i64::try_from(value).unwrap_or(i64::MAX));
        };
        set(&self.raft_has_leader, sample.has_leader.into());
        set(&self.raft_is_leader, sample.is_leader.into());
        set(&self.raft_term, sample.term);
        set(&self.raft_last_log_index, sample.last_log_index);
        set(&self.raft_applied_index, sample.applied_index);
        set(&self.raft_snapshot_index, sample.snapshot_index);
        set(&self.raft_lag, sample.lag);
        let changes = self.raft_leader_changes_total.with_label_values(&label);
        changes.inc_by(sample.leader_changes.saturating_sub(changes.get()));
        match sample.committed_index {
            Some(committed) => set(&self.raft_committed_index, committed),
            None => {
                let _absent = self.raft_committed_index.remove_label_values(&label);
            }
        }
    }

    fn raft_gauges(&self) -> [&IntGaugeVec; 8] {
        [
            &self.raft_has_leader,
            &self.raft_is_leader,
            &self.raft_term,
            &self.raft_last_log_index,
            &self.raft_committed_index,
            &self.raft_applied_index,
            &self.raft_snapshot_index,
            &self.raft_lag,
        ]
    }
}

pub(super) fn added<C: Collector + Clone + 'static>(
    registry: &Registry,
    collector: C,
) -> Result<C, prometheus::Error> {
    registry.register(Box::new(collector.clone()))?;
    Ok(collector)
}

pub(super) fn counter(
    registry: &Registry,
    name: &str,
    help: &str,
) -> Result<IntCounter, prometheus::Error> {
    added(registry, IntCounter::new(format!("troupemq_{name}"), help)?)
}

fn by_group(registry: &Registry, name: &str, help: &str) -> Result<IntGaugeVec, prometheus::Error> {
    added(
        registry,
        IntGaugeVec::new(Opts::new(format!("troupemq_raft_{name}"), help), &["group"])?,
    )
}
