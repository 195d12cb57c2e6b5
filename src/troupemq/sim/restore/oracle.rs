//! Checks the cluster after each restore that reaches its end: every item of the backup is there
//! once and in order, or has expired, or is named. Nothing newer is lost.

use std::collections::{BTreeMap, BTreeSet};

use crate::replica::backup::{DeliveryOptions, Item, Shared};
use crate::replica::consumer;
use troupemq_admin::backup::in_memory::Restored;
use troupemq_admin::backup::model::{ItemKind, LeftOutReason};

use super::workload::{EXPIRING, owns};
use crate::sim::oracle::Oracle;

/// An item's kind, its name in a restore's result, and what tells it from all others.
pub(super) type Fact = (ItemKind, String, String);

#[derive(Default)]
pub(super) struct Ledger {
    /// The items of the backup, in order.
    backup: Vec<Fact>,
    /// What the second cluster has acknowledged. The first `newer_at_start` precede the current
    /// restore.
    newer: Vec<Fact>,
    newer_at_start: usize,
    /// The restores that have reached their end.
    pub finished: u32,
    /// The last of them has left nothing for a later one.
    is_settled: bool,
    events: Vec<(&'static str, String)>,
    failure: Option<String>,
}

impl Ledger {
    pub(super) fn new(backup: &[Item]) -> Self {
        Self {
            backup: facts(backup),
            ..Self::default()
        }
    }

    /// Notes items that no restore may remove. A session that is not persistent is not among them.
    pub(super) fn keep(&mut self, items: &[Item]) {
        self.newer.extend(facts(items));
    }

    pub(super) fn acknowledged(&mut self, fact: Fact) {
        self.newer.push(fact);
    }

    /// Returns whether the restore is a repetition.
    pub(super) fn begin(&mut self) -> bool {
        self.newer_at_start = self.newer.len();
        self.finished > 0
    }

    pub(super) fn failed(&mut self, error: &str) {
        self.events.push(("restores failed", error.to_owned()));
    }

    pub(super) fn check(&mut self, result: &Restored, items: &[Item]) {
        self.failure = self
            .failure
            .take()
            .or(self.verify(result, &facts(items)).err());
        let what = match self.finished {
            0 if result.skipped.queued_messages > 1 && result.restored.total() > 0 => {
                "restores that completed another"
            }
            0 => "restores finished",
            _ => "restores repeated",
        };
        self.events.push((
            what,
            format!(
                "restored {:?}, skipped {:?}",
                result.restored, result.skipped
            ),
        ));
        self.events.extend(
            result
                .left_out
                .iter()
                .map(|group| ("items named", format!("{:?} {:?}", group.kind, group.names))),
        );
        self.finished += 1;
        self.is_settled = result
            .left_out
            .iter()
            .all(|group| group.reason != LeftOutReason::NoSession);
    }

    fn verify(&self, result: &Restored, found: &[Fact]) -> Result<(), String> {
        let mut positions = BTreeMap::new();
        if let Some((_, fact)) = found
            .iter()
            .enumerate()
            .find(|(at, fact)| positions.insert(*fact, *at).is_some())
        {
            return Err(format!("the cluster has {fact:?} twice"));
        }
        if let Some(fact) = self.newer[..self.newer_at_start]
            .iter()
            .find(|fact| !positions.contains_key(fact))
        {
            return Err(format!("the restore has removed {fact:?}"));
        }
        let mut missing = BTreeMap::<ItemKind, (u64, BTreeSet<&str>)>::new();
        let mut last = BTreeMap::new();
        for fact @ (kind, name, content) in &self.backup {
            match (
                positions.get(fact),
                name.starts_with(EXPIRING) || content.starts_with(EXPIRING),
            ) {
                (Some(_), true) => {
                    return Err(format!("{fact:?} is restored although it has expired"));
                }
                (Some(at), false)
                    if last
                        .insert((kind, name), at)
                        .is_some_and(|before| before > at) =>
                {
                    return Err(format!("{fact:?} is out of order"));
                }
                (None, false) => {
                    let (count, names) = missing.entry(*kind).or_default();
                    *count += 1;
                    names.insert(name);
                }
                (Some(_), false) | (None, true) => {}
            }
        }
        let mut named = BTreeMap::<ItemKind, (u64, BTreeSet<&str>)>::new();
        for group in &result.left_out {
            let (count, names) = named.entry(group.kind).or_default();
            *count += group.count;
            names.extend(group.names.iter().map(String::as_str));
        }
        if named != missing {
            return Err(format!(
                "the restore names {named:?}, but the cluster lacks {missing:?}"
            ));
        }
        // Only `returned` and `connected` have connected to the second cluster.
        if let Some((kind, _)) = missing
            .iter()
            .find(|(_, (_, names))| names.iter().any(|name| name.starts_with("offline")))
        {
            return Err(format!(
                "the restore leaves out a {kind:?} of a client that is new to the cluster"
            ));
        }
        if self.is_settled && result.restored.total() > 0 {
            return Err(format!(
                "a repeated restore has added {:?}",
                result.restored
            ));
        }
        Ok(())
    }

    /// Passes the findings so far to the oracle.
    pub(super) fn report(&mut self, now_ms: u64, oracle: &mut Oracle) {
        for (what, detail) in self.events.drain(..) {
            oracle.coverage.hit(what);
            oracle
                .trace
                .record(now_ms, format_args!("{what}: {detail}"));
        }
        self.failure
            .take()
            .into_iter()
            .for_each(|failure| oracle.fail(failure));
    }
}

/// Replaces the references to backlogs with the entries of plain queues.
fn without_backlogs(items: &[Item]) -> Vec<Item> {
    let mut shared = Vec::new();
    let mut plain = Vec::new();
    for item in items {
        let (client, numbers): (_, Vec<(u64, DeliveryOptions)>) = match item {
            Item::Shared(content) => {
                shared.push(content);
                continue;
            }
            Item::Linked {
                client,
                number,
                options,
                ..
            } => (client, vec![(*number, *options)]),
            Item::Cursors {
                client, cursors, ..
            } => {
                let unread = cursors
                    .iter()
                    .flat_map(|it| (it.next..it.end).map(|number| (number, it.options)));
                (client, unread.collect())
            }
            other => {
                plain.push(other.clone());
                continue;
            }
        };
        let is_linked = matches!(item, Item::Linked { .. });
        let entry = |(number, options): (u64, DeliveryOptions)| {
            let Shared::Entry(entry) = shared[usize::try_from(number).unwrap()] else {
                panic!("{client} refers to item {number}, which is no entry");
            };
            (is_linked || !entry.has_expired).then_some((entry, options))
        };
        let mut entries: Vec<_> = numbers.into_iter().filter_map(entry).collect();
        entries.sort_by_key(|(entry, _)| entry.position);
        let own = entries.into_iter();
        plain.extend(own.map(|(it, options)| Item::Entry(it.for_session(client.clone(), options))));
    }
    plain
}

fn facts(items: &[Item]) -> Vec<Fact> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let fact = |item: &Item| {
        Some(match item {
            Item::Session(session) => (
                ItemKind::Session,
                session.facts.client_id.to_string(),
                session.session_expiry_interval_s.to_string(),
            ),
            Item::Subscription {
                client,
                subscription,
            } => (
                ItemKind::Subscription,
                format!("{client}: {}", subscription.filter.full()),
                format!("{:?}", subscription.options),
            ),
            Item::Entry(entry) => {
                let key = entry.owner.key();
                let name = consumer::name_of(&key)
                    .map_or_else(|| key.to_string(), |name| format!("connector {name}"));
                (
                    ItemKind::QueuedMessage,
                    name,
                    text(&entry.message.as_ref()?.message.payload),
                )
            }
            Item::Retained(held) => (
                ItemKind::RetainedMessage,
                held.message.topic.to_string(),
                text(&held.message.payload),
            ),
            Item::Will(will) => (
                ItemKind::Will,
                will.client.to_string(),
                text(&will.will.message.payload),
            ),
            Item::Received { client, packet_id } => (
                ItemKind::PacketIdentifier,
                client.to_string(),
                packet_id.to_string(),
            ),
            Item::Channel(channel) => (
                ItemKind::Channel,
                channel.key.topic().to_string(),
                String::new(),
            ),
            Item::ChannelMessage { key, message } => (
                ItemKind::ChannelMessage,
                key.topic().to_string(),
                text(&message.content.body),
            ),
            Item::Shared(_)
            | Item::AwaitsRetained { .. }
            | Item::Linked { .. }
            | Item::Cursors { .. } => return None,
        })
    };
    without_backlogs(items)
        .iter()
        .filter_map(fact)
        .filter(|(_, name, _)| owns(name))
        .collect()
}
