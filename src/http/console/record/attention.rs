//! The conditions that need an operator's attention, and their sentences. This module is pure.
//!
//! Each node sends its [`Conditions`] to the others with its chart reading, so an overview asks no
//! node.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::clip;
use troupemq_admin::rest::model::Timestamp;
use troupemq_admin::service::QueueLimit;

/// Drops and failed logins are listed for this long.
const RECENT_MINUTES: u64 = 5;
pub(crate) const RECENT_MS: u64 = RECENT_MINUTES * 60_000;
const NAMES_MAX: usize = 5;
/// Longer names and errors are cut.
pub(crate) const TEXT_BYTES_MAX: usize = 256;

/// One condition that needs an operator's attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Attention {
    pub kind: AttentionKind,
    /// The condition and its remedy in words.
    pub message: String,
    /// Up to five of the clients and shared subscriptions concerned, each cut to 256 bytes.
    pub names: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum AttentionKind {
    ConnectorFailing,
    PublishersHeldBack,
    QueuesFull,
    MessagesDropped,
    LoginsFailed,
    CertificateExpiring,
    StorageDamaged,
    ClientFindings,
    DeadLetters,
    MessageReturning,
}

/// What only a node itself knows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Conditions {
    pub failing_connectors: Vec<FailingConnector>,
    /// The number of each connector's dead letters, if it has any. Every node knows them.
    pub dead_letters: BTreeMap<String, u64>,
    /// The receivers that this node's publishers wait for.
    pub slow_receivers: Names,
    pub full_memory_queues: Names,
    /// The shared subscriptions with a message that keeps returning to this node's dispatcher.
    pub returning_groups: Names,
    pub recent_drops: u64,
    pub recent_failed_logins: u64,
    /// A warning for each TLS file whose certificates or revocation lists have expired or will
    /// soon.
    pub expiring_files: Vec<String>,
    pub damage: Damage,
    /// 100 is one core.
    pub cpu_percent: Option<u64>,
}

/// The damaged places in a node's data: those that remain, and those that were repaired or given up
/// since it started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Damage {
    pub remaining: u64,
    pub repaired: u64,
    pub lost: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailingConnector {
    pub name: String,
    pub backlog: u64,
    pub error: String,
}

/// A number of queue owners, and the names of the first few.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Names {
    count: u64,
    first: Vec<String>,
}

impl Names {
    pub(crate) fn add(&mut self, name: &str) {
        self.count += 1;
        if self.first.len() < NAMES_MAX {
            self.first.push(clip(name, TEXT_BYTES_MAX).into_owned());
        }
    }
}

impl<T: AsRef<str>> FromIterator<T> for Names {
    fn from_iter<I: IntoIterator<Item = T>>(all: I) -> Self {
        let mut names = Self::default();
        all.into_iter().for_each(|name| names.add(name.as_ref()));
        names
    }
}

/// The stored queues that are at least 80 % full.
#[derive(Debug, Clone, Default)]
pub(crate) struct FullQueues {
    /// Those that drop or refuse messages.
    dropping: Names,
    /// Those that have reached their limits, and take messages because of their grace periods.
    in_grace: Names,
    /// When the first of those periods ends. Its queue is the first in `in_grace`.
    first_grace_end: Option<Timestamp>,
    others: Names,
}

impl FullQueues {
    pub(crate) fn add(&mut self, name: &str, limit: QueueLimit) {
        let end = match limit {
            QueueLimit::GraceUntil(end) => end,
            QueueLimit::Full => return self.dropping.add(name),
            _ => return self.others.add(name),
        };
        if self.first_grace_end.is_some_and(|first| first <= end) {
            return self.in_grace.add(name);
        }
        self.first_grace_end = Some(end);
        let Names { count, first } = &mut self.in_grace;
        *count += 1;
        first.insert(0, clip(name, TEXT_BYTES_MAX).into_owned());
        first.truncate(NAMES_MAX);
    }

    fn drop_warning(&self) -> Option<String> {
        let subject = match self.dropping.count {
            0 => return None,
            1 => "1 queue is".to_owned(),
            count => format!("{count} queues are"),
        };
        Some(format!(
            "{subject} full, so messages are dropped or refused. A receiver is offline or too slow."
        ))
    }

    fn grace_warning(&self) -> Option<String> {
        let end = self.first_grace_end?.without_fraction();
        let subject = match self.in_grace.count {
            1 => "1 queue has reached its limit. Its grace period".to_owned(),
            count => format!("{count} queues have reached their limits. The first grace period"),
        };
        Some(format!(
            "{subject} ends at {end}, and messages are then dropped or refused. A receiver is offline or too slow."
        ))
    }
}

/// A sliding window over a counter. It keeps one entry for each sample in which the counter rose.
#[derive(Debug, Default)]
pub(crate) struct RecentIncrease {
    total: u64,
    /// The time of each rise, and the total before it.
    rises: VecDeque<(u64, u64)>,
}

impl RecentIncrease {
    /// Returns the increase within the window.
    pub(crate) fn sample(&mut self, total: u64, mono_ms: u64) -> u64 {
        if total > self.total {
            self.rises
                .push_back((mono_ms, std::mem::replace(&mut self.total, total)));
        }
        while self
            .rises
            .front()
            .is_some_and(|(at_ms, _)| at_ms + RECENT_MS <= mono_ms)
        {
            self.rises.pop_front();
        }
        self.rises
            .front()
            .map_or(0, |(_, before)| self.total - before)
    }
}

/// Describes the conditions of the named nodes and the full stored queues, most urgent first.
/// `is_partial` says that a node's counts are missing, or were lost in a restart.
pub(crate) fn list(
    nodes: &[(&str, &Conditions)],
    full_stored_queues: &FullQueues,
    is_partial: bool,
) -> Vec<Attention> {
    let mut all = Vec::new();
    let mut add = |kind, message, names| {
        all.push(Attention {
            kind,
            message,
            names,
        })
    };
    let conditions = || nodes.iter().map(|(_, conditions)| *conditions);
    for (node, conditions) in nodes {
        for FailingConnector {
            name,
            backlog,
            error,
        } in &conditions.failing_connectors
        {
            let message = format!(
                "Connector {name} is failing on {node} with {} waiting: {error}",
                count(*backlog, "message")
            );
            add(AttentionKind::ConnectorFailing, message, Vec::new());
        }
    }
    for (node, conditions) in nodes
        .iter()
        .filter(|(_, conditions)| conditions.damage != Damage::default())
    {
        let Damage {
            remaining,
            repaired,
            lost,
        } = conditions.damage;
        let lost = count(lost, "message");
        let outcome = format!("{repaired} repaired, {remaining} not repaired yet");
        let message = format!("{node} found damaged data: {outcome}, {lost} lost. Check its disk.");
        add(AttentionKind::StorageDamaged, message, Vec::new());
    }
    let dead_letters: BTreeMap<_, _> = conditions().flat_map(|it| &it.dead_letters).collect();
    for (name, number) in dead_letters {
        let message = format!(
            "Connector {name} has {}. Correct the cause and replay them, or purge them.",
            count(*number, "dead letter")
        );
        add(AttentionKind::DeadLetters, message, Vec::new());
    }
    let returning = first_names(conditions().map(|it| &it.returning_groups));
    if !returning.is_empty() {
        let message = "A message keeps returning to these shared subscriptions, because members disconnect before they acknowledge it. \
                       Make them refuse a message with a high troupemq-delivery-count.";
        add(
            AttentionKind::MessageReturning,
            message.to_owned(),
            returning,
        );
    }
    let slow = first_names(conditions().map(|it| &it.slow_receivers));
    if !slow.is_empty() {
        let message = "Publishers are held back until these receivers catch up. Make them faster, or disconnect them.";
        add(AttentionKind::PublishersHeldBack, message.to_owned(), slow);
    }
    let least = if is_partial { "At least " } else { "" };
    if let Some(message) = full_stored_queues.drop_warning() {
        let names = full_stored_queues.dropping.first.clone();
        add(AttentionKind::QueuesFull, message, names);
    }
    if let Some(message) = full_stored_queues.grace_warning() {
        let names = full_stored_queues.in_grace.first.clone();
        add(AttentionKind::QueuesFull, message, names);
    }
    let full = || {
        std::iter::once(&full_stored_queues.others)
            .chain(conditions().map(|it| &it.full_memory_queues))
    };
    let queues: u64 = full().map(|names| names.count).sum();
    if queues > 0 {
        let subject = if queues == 1 {
            "1 queue is".to_owned()
        } else {
            format!("{queues} queues are")
        };
        let message = format!("{subject} at least 80 % full. A receiver is offline or too slow.");
        add(AttentionKind::QueuesFull, message, first_names(full()));
    }
    let drops: u64 = conditions().map(|it| it.recent_drops).sum();
    if drops > 0 {
        let least = least.to_lowercase();
        let message = format!(
            "The broker dropped {least}{} in the last {RECENT_MINUTES} minutes.",
            count(drops, "message")
        );
        add(AttentionKind::MessagesDropped, message, Vec::new());
    }
    let logins: u64 = conditions().map(|it| it.recent_failed_logins).sum();
    if logins > 0 {
        let message = format!(
            "{least}{} failed in the last {RECENT_MINUTES} minutes.",
            count(logins, "client login")
        );
        add(AttentionKind::LoginsFailed, message, Vec::new());
    }
    for (node, conditions) in nodes {
        for warning in &conditions.expiring_files {
            add(
                AttentionKind::CertificateExpiring,
                format!("On {node}, in {warning}."),
                Vec::new(),
            );
        }
    }
    all
}

fn first_names<'a>(lists: impl Iterator<Item = &'a Names>) -> Vec<String> {
    let mut names: Vec<String> = lists
        .flat_map(|names| names.first.iter().cloned())
        .collect();
    names.sort_unstable();
    names.dedup();
    names.truncate(NAMES_MAX);
    names
}

fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_increase_is_forgotten_after_five_minutes() {
        let mut recent = RecentIncrease::default();
        let samples = [
            (0, 0),
            (3, 1),
            (10, 200),
            (10, 300),
            (10, 301),
            (10, 500),
            (11, 501),
        ];
        assert_eq!(
            samples.map(|(total, second)| recent.sample(total, second * 1_000)),
            [0, 3, 10, 10, 7, 0, 1]
        );
    }

    #[test]
    fn the_conditions_of_all_nodes_are_added_up_and_names_are_bounded() {
        let one = Conditions {
            slow_receivers: Names::from_iter(["slow"]),
            full_memory_queues: (0..100)
                .map(|number| format!("{number}{}", "x".repeat(60_000)))
                .collect(),
            recent_drops: 1,
            ..Conditions::default()
        };
        let other = Conditions {
            slow_receivers: one.slow_receivers.clone(),
            recent_drops: 2,
            ..Conditions::default()
        };
        assert!(serde_json::to_vec(&one).unwrap().len() < 2_000);
        let mut stored = FullQueues::default();
        stored.add("stored", QueueLimit::NotReached);
        let all = list(&[("n1", &one), ("n2", &other)], &stored, false);
        let [slow, full, drops] = all.as_slice() else {
            panic!("{all:?}")
        };
        assert_eq!(slow.names, ["slow"]);
        assert!(
            full.message.starts_with("101 queues are") && full.names.len() == NAMES_MAX,
            "{full:?}"
        );
        assert_eq!(
            drops.message,
            "The broker dropped 3 messages in the last 5 minutes."
        );
        let partial = list(&[("n2", &other)], &FullQueues::default(), true);
        assert_eq!(
            partial[1].message,
            "The broker dropped at least 2 messages in the last 5 minutes."
        );
    }

    #[test]
    fn the_queue_whose_grace_period_ends_first_is_named_first() {
        let mut stored = FullQueues::default();
        for second in [9, 8, 7, 6, 5, 2, 3] {
            stored.add(
                &format!("q{second}"),
                QueueLimit::GraceUntil(Timestamp(second * 1_000)),
            );
        }
        let all = list(&[], &stored, false);
        let [item] = all.as_slice() else {
            panic!("{all:?}")
        };
        assert_eq!(item.names, ["q2", "q5", "q6", "q7", "q8"]);
        let expected = "7 queues have reached their limits. The first grace period ends at 1970-01-01T00:00:02Z,";
        assert!(item.message.starts_with(expected), "{item:?}");
    }

    #[test]
    fn damage_is_listed_with_its_node_also_after_the_repair() {
        let node = Conditions {
            damage: Damage {
                remaining: 0,
                repaired: 2,
                lost: 1,
            },
            ..Conditions::default()
        };
        let all = list(
            &[("n1", &Conditions::default()), ("n2", &node)],
            &FullQueues::default(),
            false,
        );
        let expected = "n2 found damaged data: 2 repaired, 0 not repaired yet, 1 message lost. Check its disk.";
        assert_eq!(
            all,
            [Attention {
                kind: AttentionKind::StorageDamaged,
                message: expected.to_owned(),
                names: Vec::new()
            }]
        );
    }
}
