//! The state of connectors, for logs, metrics, health details and the REST API.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::backlog::Trend;
use super::description::{DeadLetters, Description};
use super::left_out::LeftOut;
use super::sink::Verdict;
use crate::actor::mailbox::clock;
use crate::telemetry::RateLimited;

/// Longer error texts are cut.
const ERROR_CHARS_MAX: usize = 1_000;
/// A failing connector logs a changed error at most this often.
const RELOG_MS: u64 = 10_000;
/// A message that is aside counts as late this much later than others, because its retries take
/// time.
const ASIDE_GRACE_MS: u64 = 15_000;
/// A message that is aside for this long makes the connector failing. A refused one is normally
/// dropped sooner.
const ASIDE_FAILING: Duration = Duration::from_secs(10);
/// The connector is failing once this many messages in a row were refused.
const REFUSALS_FAILING: u64 = 20;
const BEHIND: &str =
    "the backlog keeps growing: messages arrive faster than the connector can pass them on";

/// What a connector is doing on one node. Later variants take precedence in the cluster's view.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConnectorState {
    /// The queue has messages, but the node has no configuration for it.
    Unconfigured,
    /// Another node runs it.
    Standby,
    Starting,
    Running,
    /// It retries, a message keeps failing, all messages are refused, or its backlog keeps growing;
    /// see the last error.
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
    /// `None` if the connector keeps no dead letters in the broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letters: Option<u64>,
}

pub(super) struct Reported {
    pub(super) status: ConnectorStatus,
    pub(super) description: Description,
    refusals: Refusals,
    /// The count of dead letters after the last write.
    dead_letters_sampled: u64,
    /// When the next message to write arrived, and the oldest that is aside, in Unix ms.
    oldest_ms: (Option<u64>, Option<u64>),
    trend: Trend,
    /// Since when the backlog keeps growing, in Unix ms.
    behind_since_ms: Option<u64>,
    /// Since when the oldest message that is aside fails.
    aside_since: Option<Instant>,
    /// Since when that is longer ago than `ASIDE_FAILING`, in Unix ms.
    stuck_since_ms: Option<u64>,
    /// The error of the last failed write, even if the connector went on with other messages.
    write_error: String,
    /// The failure that was logged last, and when.
    logged: (String, u64),
    /// When this was created, in Unix ms.
    pub(super) started_ms: u64,
    /// The count of each reason, and the limit of its log lines.
    pub(super) left_out: BTreeMap<LeftOut, (u64, RateLimited)>,
}

/// The refused messages since the last write in which one passed.
#[derive(Default)]
struct Refusals {
    count: u64,
    /// One of them was dropped, so a replay cannot store them all.
    has_dropped: bool,
    /// When they reached `REFUSALS_FAILING`, in Unix ms.
    failing_since_ms: Option<u64>,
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
            dead_letters: None,
        }
    }

    fn enter(&mut self, state: ConnectorState) {
        if std::mem::replace(&mut self.state, state) != state {
            self.since_ms = clock::wall_ms();
        }
    }
}

impl Reported {
    /// The status, without the figures of the queue.
    pub(super) fn current(&self) -> ConnectorStatus {
        let oldest_ms = self.oldest_ms.0.into_iter().chain(self.oldest_ms.1).min();
        let oldest_age_ms = oldest_ms.map(|at_ms| clock::wall_ms().saturating_sub(at_ms));
        let status = ConnectorStatus {
            oldest_age_ms,
            ..self.status.clone()
        };
        let behind = self
            .behind_since_ms
            .map(|since_ms| (since_ms, BEHIND.to_owned()));
        let stuck = || {
            self.stuck_since_ms.map(|since_ms| {
                (
                    since_ms,
                    format!("a message keeps failing: {}", self.write_error),
                )
            })
        };
        let refused = |since_ms| {
            (
                since_ms,
                format!(
                    "every message is refused: {}",
                    self.status.last_error.as_deref().unwrap_or_default()
                ),
            )
        };
        match self
            .refusals
            .failing_since_ms
            .map(refused)
            .or(behind)
            .or_else(stuck)
            .filter(|_| status.state != ConnectorState::Failing)
        {
            Some((since_ms, error)) => ConnectorStatus {
                state: ConnectorState::Failing,
                since_ms,
                last_error: Some(error),
                ..status
            },
            None => status,
        }
    }
}

impl Reporter {
    pub(super) fn new(name: &str, kind: &str) -> Self {
        let status = ConnectorStatus::new(name, kind, ConnectorState::Starting);
        Self(Arc::new(Mutex::new(Reported {
            started_ms: status.since_ms,
            status,
            description: Description::default(),
            refusals: Refusals::default(),
            dead_letters_sampled: 0,
            oldest_ms: (None, None),
            trend: Trend::default(),
            behind_since_ms: None,
            aside_since: None,
            stuck_since_ms: None,
            write_error: String::new(),
            logged: (String::new(), 0),
            left_out: BTreeMap::new(),
        })))
    }

    /// `destination` names the external system, and must contain no secret.
    pub fn set_destination(&self, destination: String) {
        self.0.lock().description.destination = Some(destination);
    }

    /// They must not hold this reporter, which would then never be dropped.
    pub fn set_dead_letters(&self, dead_letters: Arc<dyn DeadLetters>) {
        self.0.lock().description.dead_letters = Some(dead_letters);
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
        self.failing_at(error, clock::now().mono_ms);
    }

    fn failing_at(&self, error: &str, now_ms: u64) {
        let mut reported = self.0.lock();
        let error = cut(error);
        let is_new = reported.logged.0 != error && now_ms >= reported.logged.1 + RELOG_MS;
        if reported.status.state != ConnectorState::Failing || is_new {
            reported.logged = (error.clone(), now_ms);
            tracing::warn!(
                connector = reported.status.name,
                error,
                "the connector failed and keeps retrying"
            );
        }
        reported.status.enter(ConnectorState::Failing);
        reported.status.last_error = Some(error);
        reported.status.failures += 1;
    }

    pub fn delivered(&self, messages: u64) {
        self.0.lock().status.delivered += messages;
    }

    /// Counts and logs messages that are not passed on. `detail` names them and the cause. Each
    /// reason has its own rate limit, so that a frequent one does not hide a rare one.
    pub fn left_out(&self, reason: LeftOut, messages: u64, detail: impl Display) {
        let Reported {
            status, left_out, ..
        } = &mut *self.0.lock();
        let (count, limit) = left_out
            .entry(reason)
            .or_insert_with(|| (0, RateLimited::new(reason.log_interval())));
        *count += messages;
        if reason.is_rejection() {
            status.rejected += messages;
            status.last_error = Some(cut(&detail.to_string()));
        }
        let Some(suppressed) = limit.admit(Instant::now().into_std()) else {
            return;
        };
        let connector = &*status.name;
        let label = reason.label();
        let detail = cut(&detail.to_string());
        if reason.is_intended() {
            tracing::info!(
                connector,
                reason = label,
                messages,
                suppressed,
                detail,
                "the connector left out a message"
            );
        } else {
            tracing::warn!(
                connector,
                reason = label,
                messages,
                suppressed,
                detail,
                "the connector left out a message"
            );
        }
    }

    pub(super) fn enter(&self, state: ConnectorState) {
        let mut reported = self.0.lock();
        reported.status.enter(state);
        reported.oldest_ms = (None, None);
        reported.trend = Trend::default();
        reported.behind_since_ms = None;
        reported.aside_since = None;
        reported.stuck_since_ms = None;
        reported.refusals = Refusals::default();
    }

    pub(super) fn is_failing(&self) -> bool {
        self.0.lock().status.state == ConnectorState::Failing
    }

    pub(super) fn set_oldest(&self, next_ms: Option<u64>, aside_ms: Option<u64>) {
        self.0.lock().oldest_ms = (next_ms, aside_ms);
    }

    pub(super) fn set_aside_since(&self, since: Option<Instant>) {
        self.0.lock().aside_since = since;
    }

    pub(super) fn note_error(&self, error: &str) {
        self.0.lock().write_error = cut(error);
    }

    /// Call this every second. The connector is shown as failing while a message stays aside, even
    /// if the others pass.
    pub(super) fn sample_aside(&self, now: Instant) {
        let Reported {
            status,
            aside_since,
            stuck_since_ms,
            write_error,
            ..
        } = &mut *self.0.lock();
        if aside_since.is_none_or(|since| now < since + ASIDE_FAILING) {
            if stuck_since_ms.take().is_some() {
                tracing::info!(
                    connector = status.name,
                    "no message of the connector keeps failing any more"
                );
            }
        } else if stuck_since_ms.is_none() && status.state != ConnectorState::Failing {
            *stuck_since_ms = Some(clock::wall_ms());
            tracing::warn!(
                connector = status.name,
                error = write_error.as_str(),
                "a message of the connector keeps failing"
            );
        }
    }

    /// Call this after each write, once its dead letters are counted. Their verdict is `Done`.
    pub(super) fn sample_refusals(&self, verdicts: &[Verdict]) {
        let finished = verdicts
            .iter()
            .filter(|verdict| **verdict != Verdict::Retry)
            .count() as u64;
        let done = verdicts
            .iter()
            .filter(|verdict| **verdict == Verdict::Done)
            .count() as u64;
        let Reported {
            status,
            refusals,
            dead_letters_sampled,
            left_out,
            ..
        } = &mut *self.0.lock();
        let dead_letters = left_out
            .get(&LeftOut::DeadLetter)
            .map_or(0, |(count, _)| *count);
        if done > dead_letters - std::mem::replace(dead_letters_sampled, dead_letters) {
            if std::mem::take(refusals).failing_since_ms.is_some() {
                tracing::info!(
                    connector = status.name,
                    "messages of the connector are accepted again"
                );
            }
            return;
        }
        refusals.count += finished;
        refusals.has_dropped |= finished > done;
        if refusals.count >= REFUSALS_FAILING && refusals.failing_since_ms.is_none() {
            refusals.failing_since_ms = Some(clock::wall_ms());
            tracing::warn!(
                connector = status.name,
                messages = refusals.count,
                "every message of the connector is refused"
            );
        }
    }

    /// Whether the connector is failing because all its recent messages became dead letters.
    pub(super) fn awaits_replay(&self) -> bool {
        let reported = self.0.lock();
        reported.refusals.failing_since_ms.is_some() && !reported.refusals.has_dropped
    }

    /// The external system has accepted a dead letter, so it does not refuse every message.
    pub(super) fn accepted(&self) {
        self.0.lock().refusals = Refusals::default();
    }

    /// No dead letter remains.
    pub(super) fn replayed(&self) {
        let mut reported = self.0.lock();
        reported.refusals = Refusals::default();
        tracing::info!(
            connector = reported.status.name,
            "the connector has no dead letters any more"
        );
    }

    /// Whether a queued message has waited for longer than `limit`.
    pub(super) fn is_late(&self, limit: Duration) -> bool {
        let (next_ms, aside_ms) = self.0.lock().oldest_ms;
        let mut arrivals = next_ms
            .into_iter()
            .chain(aside_ms.map(|at_ms| at_ms + ASIDE_GRACE_MS));
        arrivals.any(|at_ms| Duration::from_millis(clock::wall_ms().saturating_sub(at_ms)) > limit)
    }

    /// Call this every second or two. The connector is shown as failing while its backlog is late,
    /// and keeps growing or is at its limit.
    pub fn sample_backlog(&self, messages: u64, is_late: bool, is_full: bool) {
        let Reported {
            status,
            trend,
            behind_since_ms,
            ..
        } = &mut *self.0.lock();
        if !trend.sample(messages, is_late, is_full) {
            if behind_since_ms.take().is_some() {
                tracing::info!(
                    connector = status.name,
                    messages,
                    "the connector's backlog has stopped growing"
                );
            }
        } else if behind_since_ms.is_none() && status.state != ConnectorState::Failing {
            *behind_since_ms = Some(clock::wall_ms());
            tracing::warn!(
                connector = status.name,
                messages,
                "the connector's backlog keeps growing"
            );
        }
    }
}

fn cut(text: &str) -> String {
    text.chars().take(ERROR_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::signal::DropReason;

    #[test]
    fn a_connector_is_failing_while_all_its_messages_are_dropped_or_become_dead_letters() {
        let rejected = Verdict::Rejected {
            reason: DropReason::InternalError,
            detail: String::new(),
        };
        for (reason, verdict) in [
            (LeftOut::Refused, rejected),
            (LeftOut::DeadLetter, Verdict::Done),
        ] {
            let reporter = Reporter::new("sink", "any");
            let after_refusal_beside = |other| {
                reporter.left_out(reason, 1, "invalid");
                reporter.sample_refusals(&[verdict.clone(), other]);
                reporter.running();
                reporter.0.lock().current()
            };
            for _ in 1..REFUSALS_FAILING {
                assert_eq!(
                    after_refusal_beside(Verdict::Retry).state,
                    ConnectorState::Running
                );
            }
            let status = after_refusal_beside(Verdict::Retry);
            assert_eq!(status.state, ConnectorState::Failing);
            assert_eq!(
                status.last_error.unwrap(),
                "every message is refused: invalid"
            );
            assert_eq!(reporter.awaits_replay(), reason == LeftOut::DeadLetter);
            assert_eq!(
                after_refusal_beside(Verdict::Done).state,
                ConnectorState::Running
            );
        }
    }

    #[test]
    fn a_cause_that_changes_soon_after_a_log_line_is_logged_later() {
        let reporter = Reporter::new("table", "postgresql");
        let logged_after = |error, now_ms| {
            reporter.failing_at(error, now_ms);
            reporter.0.lock().logged.clone()
        };
        assert_eq!(logged_after("no table", 1), ("no table".to_owned(), 1));
        assert_eq!(logged_after("no right", 2), ("no table".to_owned(), 1));
        assert_eq!(
            logged_after("no right", 1 + RELOG_MS),
            ("no right".to_owned(), 1 + RELOG_MS)
        );
        assert_eq!(
            logged_after("no right", 9 * RELOG_MS),
            ("no right".to_owned(), 1 + RELOG_MS)
        );
    }

    #[test]
    fn a_connector_is_failing_while_a_message_stays_aside_even_if_others_pass() {
        let reporter = Reporter::new("hook", "webhook");
        let start = Instant::now();
        let after = |time| {
            reporter.sample_aside(start + time);
            reporter.running();
            let status = reporter.0.lock().current();
            (status.state, status.last_error)
        };
        reporter.note_error("no answer");
        reporter.set_aside_since(Some(start));
        assert_eq!(after(ASIDE_FAILING / 2), (ConnectorState::Running, None));
        assert_eq!(
            after(ASIDE_FAILING),
            (
                ConnectorState::Failing,
                Some("a message keeps failing: no answer".to_owned())
            )
        );
        reporter.set_aside_since(None);
        assert_eq!(after(ASIDE_FAILING * 2), (ConnectorState::Running, None));
    }
}
