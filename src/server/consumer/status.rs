//! The state of connectors, for logs, metrics, health details and the REST API.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::left_out::LeftOut;
use crate::actor::mailbox::clock;
use crate::telemetry::RateLimited;

/// Longer error texts are cut.
const ERROR_CHARS_MAX: usize = 1_000;
/// A failing connector logs a changed error at most this often.
const RELOG_MS: u64 = 10_000;

/// What a connector is doing on one node. Later variants take precedence in the cluster's view.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ConnectorState {
    /// The queue has messages, but the node has no configuration for it.
    Unconfigured,
    /// Another node runs it.
    Standby,
    Starting,
    Running,
    /// It retries; see the last error.
    Failing,
}

impl ConnectorState {
    pub fn text(self) -> &'static str {
        match self {
            Self::Unconfigured => "unconfigured",
            Self::Standby => "standby",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Failing => "failing",
        }
    }
}

/// The status of one connector on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub struct ConnectorStatus {
    pub name: String,
    /// For example `kafka` or `mongodb`. Empty if the connector is not configured.
    pub kind: String,
    /// The name of the reporting node.
    pub node: String,
    pub state: ConnectorState,
    /// When the state began, in Unix ms.
    pub since_ms: u64,
    /// Queued messages. 0 for a connector that only publishes.
    pub backlog: u64,
    pub backlog_bytes: u64,
    /// The queue's limit in messages.
    pub backlog_max: u64,
    /// Only the node that runs the connector knows it.
    pub oldest_age_ms: Option<u64>,
    pub last_error: Option<String>,
    /// Messages passed on since this node started.
    pub delivered: u64,
    /// Messages that could never be passed on.
    pub rejected: u64,
    /// Failed attempts.
    pub failures: u64,
}

pub(super) struct Reported {
    pub(super) status: ConnectorStatus,
    /// When the message at the head of the queue arrived, in Unix ms.
    pub(super) oldest_ms: Option<u64>,
    logged_ms: u64,
    /// When this was created, in Unix ms.
    pub(super) started_ms: u64,
    /// The count of each reason, and the limit of its log lines.
    pub(super) left_out: BTreeMap<LeftOut, (u64, RateLimited)>,
}

/// Records a connector's state, and logs its changes. The connector is listed while a clone exists.
#[derive(Clone)]
pub struct Reporter(pub(super) Arc<Mutex<Reported>>);

impl ConnectorStatus {
    pub(super) fn new(name: &str, kind: &str, state: ConnectorState) -> Self {
        Self {
            name: name.to_owned(),
            kind: kind.to_owned(),
            node: String::new(),
            state,
            since_ms: clock::wall_ms(),
            backlog: 0,
            backlog_bytes: 0,
            backlog_max: 0,
            oldest_age_ms: None,
            last_error: None,
            delivered: 0,
            rejected: 0,
            failures: 0,
        }
    }

    fn enter(&mut self, state: ConnectorState) {
        if std::mem::replace(&mut self.state, state) != state {
            self.since_ms = clock::wall_ms();
        }
    }
}

impl Reporter {
    pub(super) fn new(name: &str, kind: &str) -> Self {
        let status = ConnectorStatus::new(name, kind, ConnectorState::Starting);
        Self(Arc::new(Mutex::new(Reported {
            started_ms: status.since_ms,
            status,
            oldest_ms: None,
            logged_ms: 0,
            left_out: BTreeMap::new(),
        })))
    }

    /// The connector works.
    pub fn running(&self) {
        let status = &mut self.0.lock().status;
        if status.state == ConnectorState::Failing {
            tracing::info!(connector = status.name, "the connector works again");
        }
        status.enter(ConnectorState::Running);
    }

    /// An attempt failed and will be repeated. The same error is logged once.
    pub fn failing(&self, error: &str) {
        let (mut reported, error, now_ms) = (self.0.lock(), cut(error), clock::now().mono_ms);
        let is_new = reported.status.last_error.as_ref() != Some(&error) && now_ms >= reported.logged_ms + RELOG_MS;
        if reported.status.state != ConnectorState::Failing || is_new {
            reported.logged_ms = now_ms;
            tracing::warn!(connector = reported.status.name, error, "the connector failed and keeps retrying");
        }
        reported.status.enter(ConnectorState::Failing);
        reported.status.last_error = Some(error);
        reported.status.failures += 1;
    }

    pub fn delivered(&self, messages: u64) {
        self.0.lock().status.delivered += messages;
    }

    /// A message can never be passed on. `detail` names it and the cause.
    pub fn rejected(&self, detail: &str) {
        self.left_out(LeftOut::Refused, 1, detail);
    }

    /// The external system refused a message, and the connector has stored it elsewhere. `detail`
    /// names the cause and the place.
    pub fn set_aside(&self, detail: &str) {
        self.left_out(LeftOut::DeadLetter, 1, detail);
    }

    /// Counts and logs messages that are not passed on. `detail` names them and the cause. Each
    /// reason has its own rate limit, so that a frequent one does not hide a rare one.
    #[doc(hidden)]
    pub fn left_out(&self, reason: LeftOut, messages: u64, detail: impl Display) {
        let Reported { status, left_out, .. } = &mut *self.0.lock();
        let (count, limit) = left_out.entry(reason).or_insert_with(|| (0, RateLimited::new(reason.log_interval())));
        *count += messages;
        if reason.is_rejection() {
            status.rejected += messages;
            status.last_error = Some(cut(&detail.to_string()));
        }
        let Some(suppressed) = limit.admit(Instant::now()) else { return };
        let (connector, label, detail) = (&*status.name, reason.label(), cut(&detail.to_string()));
        if reason.is_intended() {
            tracing::info!(connector, reason = label, messages, suppressed, detail, "the connector left out a message");
        } else {
            tracing::warn!(connector, reason = label, messages, suppressed, detail, "the connector left out a message");
        }
    }

    pub(super) fn enter(&self, state: ConnectorState) {
        let mut reported = self.0.lock();
        reported.status.enter(state);
        reported.oldest_ms = None;
    }

    pub(super) fn is_failing(&self) -> bool {
        self.0.lock().status.state == ConnectorState::Failing
    }

    pub(super) fn set_oldest(&self, received_at_ms: Option<u64>) {
        self.0.lock().oldest_ms = received_at_ms;
    }
}

fn cut(text: &str) -> String {
    text.chars().take(ERROR_CHARS_MAX).collect()
}
