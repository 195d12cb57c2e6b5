//! What the clients of queues and stores have sent and received, and the invariants on it.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;

use crate::kubemq::patterns::channels::Content;
use crate::kubemq::patterns::queue::QueueMessage;
use crate::kubemq::patterns::store::StoredEvent;
use crate::sim::Coverage;

/// A receiver while it holds messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Holder {
    pub node: usize,
    pub incarnation: u64,
    serial: u64,
}

/// What happened since the world last looked.
#[derive(Default)]
pub(crate) struct Findings {
    pub lines: Vec<String>,
    pub failures: Vec<String>,
    pub coverage: Coverage,
    /// Messages that were delivered while this receiver held them. Its node must not be serving.
    pub held_again: Vec<(ByteString, Holder)>,
}

/// Messages are known by their ids.
#[derive(Default)]
pub(crate) struct Ledger {
    pub is_quiet: bool,
    pub findings: Findings,
    serial: u64,
    /// Queue messages whose send was acknowledged.
    sent: BTreeSet<ByteString>,
    holds: BTreeMap<ByteString, Holder>,
    /// For each message, the acknowledgements that were submitted and are not known to have failed.
    acknowledging: BTreeMap<ByteString, u32>,
    acknowledged: BTreeSet<ByteString>,
    /// Each event as it was first seen, by its sender or by a subscriber.
    events: BTreeMap<u64, Content>,
    sequences: BTreeMap<ByteString, u64>,
    /// The last sequence that each node's live and replaying subscriber has reached.
    reached: BTreeMap<(usize, bool), u64>,
    /// The events that each group has processed.
    shared: BTreeSet<(&'static str, u64)>,
    /// The last event that each node's buffering member saw. Its client outlives the node.
    pub last_seen: BTreeMap<usize, u64>,
}

impl Ledger {
    pub(crate) fn new_content(&mut self) -> Content {
        self.serial += 1;
        let id = ByteString::from(format!("c{}", self.serial));
        Content {
            body: id.as_bytes().clone(),
            tags: vec![("of".into(), id.clone())],
            id,
            ..Content::default()
        }
    }

    fn record(&mut self, what: &'static str, detail: std::fmt::Arguments<'_>) {
        self.findings.coverage.hit(what);
        self.findings.lines.push(format!("{what}: {detail}"));
    }

    pub(crate) fn sent(&mut self, message: &Content) {
        self.record("queue messages sent", format_args!("{}", message.id));
        self.sent.insert(message.id.clone());
    }

    pub(crate) fn received(
        &mut self,
        node: usize,
        incarnation: u64,
        messages: &[QueueMessage],
    ) -> Holder {
        self.serial += 1;
        let holder = Holder {
            node,
            incarnation,
            serial: self.serial,
        };
        for QueueMessage {
            content,
            receive_count,
            rerouted_from,
            ..
        } in messages
        {
            let id = &content.id;
            self.record(
                "queue messages received",
                format_args!("{id} on node {node}, count {receive_count}"),
            );
            self.findings.coverage.add(
                "queue messages received again",
                u64::from(*receive_count > 1),
            );
            self.findings.coverage.add(
                "queue messages received after a transfer",
                u64::from(rerouted_from.is_some()),
            );
            if self.acknowledged.contains(id) {
                self.findings.failures.push(format!(
                    "{id} was delivered after its acknowledgement was committed"
                ));
            }
            if content.body != id.as_bytes() {
                self.findings
                    .failures
                    .push(format!("{id} has the body {:?}", content.body));
            }
            self.findings.held_again.extend(
                self.holds
                    .insert(id.clone(), holder)
                    .map(|other| (id.clone(), other)),
            );
        }
        holder
    }

    pub(crate) fn released(&mut self, holder: Holder) {
        self.holds.retain(|_, held_by| *held_by != holder);
    }

    pub(crate) fn acknowledging(&mut self, messages: &[QueueMessage]) {
        messages.iter().for_each(|message| {
            *self
                .acknowledging
                .entry(message.content.id.clone())
                .or_default() += 1
        });
    }

    pub(crate) fn not_acknowledged(&mut self, messages: &[QueueMessage]) {
        messages.iter().for_each(|message| {
            *self
                .acknowledging
                .entry(message.content.id.clone())
                .or_insert(1) -= 1
        });
    }

    pub(crate) fn acknowledged(&mut self, messages: &[QueueMessage]) {
        for id in messages.iter().map(|message| &message.content.id) {
            self.record("queue messages acknowledged", format_args!("{id}"));
            if !self.acknowledged.insert(id.clone()) {
                self.findings
                    .failures
                    .push(format!("{id} was acknowledged twice"));
            }
        }
    }

    pub(crate) fn appended(&mut self, sequence: u64, event: &Content) {
        self.record("events stored", format_args!("{} as {sequence}", event.id));
        self.check_event(sequence, event);
    }

    /// A sequence has one event, and an event has one sequence.
    fn check_event(&mut self, sequence: u64, event: &Content) {
        let known = self.events.entry(sequence).or_insert_with(|| event.clone());
        if known != event {
            self.findings.failures.push(format!(
                "sequence {sequence} was {known:?}, and is now {event:?}"
            ));
        }
        let first = *self.sequences.entry(event.id.clone()).or_insert(sequence);
        if first != sequence {
            self.findings.failures.push(format!(
                "{} has the sequences {first} and {sequence}",
                event.id
            ));
        }
    }

    /// Checks the events that follow sequence `last` in a subscription. Returns the new last one.
    pub(crate) fn delivered(
        &mut self,
        node: usize,
        is_replay: bool,
        mut last: u64,
        events: &[StoredEvent],
    ) -> u64 {
        for StoredEvent {
            content, sequence, ..
        } in events
        {
            if *sequence != last + 1 {
                self.findings.failures.push(format!(
                    "a subscriber on node {node} got sequence {sequence} after {last}"
                ));
            }
            self.check_event(*sequence, content);
            last = *sequence;
        }
        self.findings.coverage.add(
            if is_replay {
                "events replayed"
            } else {
                "events followed"
            },
            events.len() as u64,
        );
        self.reached.insert((node, is_replay), last);
        last
    }

    pub(crate) fn shared(&mut self, group: &'static str, events: &[StoredEvent]) {
        for StoredEvent {
            content, sequence, ..
        } in events
        {
            self.record(
                "events shared in a group",
                format_args!("{sequence} in {group}"),
            );
            self.check_event(*sequence, content);
            self.shared.insert((group, *sequence));
        }
    }

    /// Describes something that was acknowledged and has not arrived.
    pub(crate) fn missing(&self, nodes: usize) -> Option<String> {
        if let Some(id) = self
            .sent
            .iter()
            .find(|id| self.acknowledging.get(*id).is_none_or(|count| *count == 0))
        {
            return Some(format!(
                "{id} was sent to a queue, and is gone although no receiver acknowledged it"
            ));
        }
        let last = self.events.keys().next_back().copied().unwrap_or(0);
        let mut subscribers = (0..nodes).flat_map(|node| [(node, false), (node, true)]);
        if let Some((node, _)) =
            subscribers.find(|subscriber| self.reached.get(subscriber).copied().unwrap_or(0) < last)
        {
            return Some(format!(
                "a subscriber on node {node} has not reached sequence {last}"
            ));
        }
        let mut due = [super::GROUP, super::group::GROUP]
            .into_iter()
            .flat_map(|group| (1..=last).map(move |at| (group, at)));
        due.find(|due| !self.shared.contains(due))
            .map(|(group, at)| format!("the group {group:?} never processed event {at}"))
    }
}
