//! Checks that a new subscriber's retained messages are at least as new as those acknowledged
//! before it subscribed. So a deleted message never returns. A persistent session gets them also if
//! its connection ends first.

use std::collections::{BTreeMap, BTreeSet};

use super::{Published, matches};
use crate::sim::clients::workload::Profile;

/// How long a node may delay retained messages after its links recover.
const DELAY_MS_MAX: u64 = 15_000;

pub(super) struct Retained {
    /// The newest acknowledged message per topic.
    acked: BTreeMap<String, usize>,
    visits: Vec<Option<Visit>>,
    cut_off_ms: Vec<Option<u64>>,
    /// The persistent sessions that have sent a SUBSCRIBE.
    subscribers: BTreeSet<usize>,
    /// Per persistent session and topic, the oldest acceptable message that it has yet to get.
    owed: BTreeMap<(usize, String), usize>,
    /// The messages that had no room to be retained, and so have removed their topic's value.
    unretained: BTreeSet<usize>,
}

/// One subscription: per topic, the oldest acceptable message and the newest one received.
struct Visit {
    /// Whether the messages may be late, because the node had a cut link.
    excused: bool,
    /// The session's queue may still have the messages for an earlier SUBSCRIBE.
    is_repeated: bool,
    expected: BTreeMap<String, usize>,
    given: BTreeMap<String, usize>,
}

impl Retained {
    pub(super) fn new(clients: usize, nodes: usize) -> Self {
        Self {
            acked: BTreeMap::new(),
            visits: (0..clients).map(|_| None).collect(),
            cut_off_ms: vec![None; nodes],
            subscribers: BTreeSet::new(),
            owed: BTreeMap::new(),
            unretained: BTreeSet::new(),
        }
    }

    pub(super) fn not_retained(&mut self, message: usize) {
        self.unretained.insert(message);
    }

    pub(super) fn acknowledged(&mut self, messages: &[Published], message: usize) {
        let newest = self
            .acked
            .entry(messages[message].topic.clone())
            .or_default();
        *newest = (*newest).max(message);
    }

    pub(super) fn node_cut_off(&mut self, node: usize, now_ms: u64) {
        self.cut_off_ms[node] = Some(now_ms);
    }

    fn is_cut_off(&self, node: usize, now_ms: u64) -> bool {
        self.cut_off_ms[node].is_some_and(|at| now_ms < at + DELAY_MS_MAX)
    }

    /// Whether the client has subscribed on its present connection.
    pub(super) fn is_visiting(&self, client: usize) -> bool {
        self.visits[client].is_some()
    }

    pub(super) fn subscribing(
        &mut self,
        (client, profile): (usize, &Profile),
        node: usize,
        now_ms: u64,
    ) {
        let mut expected = self.acked.clone();
        expected.retain(|topic, _| profile.filters.iter().any(|it| matches(&it.0, topic)));
        let excused = self.is_cut_off(node, now_ms);
        self.visits[client] = Some(Visit {
            excused,
            is_repeated: profile.persistent && !self.subscribers.insert(client),
            expected,
            given: BTreeMap::new(),
        });
    }

    /// Records the SUBACK of a persistent session.
    pub(super) fn subscribed(&mut self, client: usize) {
        let Some(visit) = &self.visits[client] else {
            return;
        };
        for (topic, expected) in &visit.expected {
            if visit.given.get(topic).is_none_or(|given| given < expected) {
                self.owed.insert((client, topic.clone()), *expected);
            }
        }
    }

    /// Records that a session has received a message, or that its loss was reported.
    pub(super) fn settled(&mut self, messages: &[Published], client: usize, message: usize) {
        let key = (client, messages[message].topic.clone());
        if self.owed.get(&key).is_some_and(|owed| *owed <= message) {
            self.owed.remove(&key);
        }
    }

    pub(super) fn left(&mut self, client: usize) {
        self.visits[client] = None;
    }

    pub(super) fn delivered(
        &mut self,
        messages: &[Published],
        client: usize,
        node: usize,
        message: usize,
        retain: bool,
        now_ms: u64,
    ) -> Result<(), String> {
        self.settled(messages, client, message);
        let cut_off = self.is_cut_off(node, now_ms);
        let Some(visit) = &mut self.visits[client] else {
            return Ok(());
        };
        visit.excused |= cut_off;
        let topic = &messages[message].topic;
        let given = visit.given.entry(topic.clone()).or_default();
        *given = (*given).max(message);
        match visit.expected.get(topic) {
            Some(expected) if retain && !visit.is_repeated && message < *expected => Err(format!(
                "m{message} is retained on {topic} though m{expected} was acknowledged before"
            )),
            _ => Ok(()),
        }
    }

    pub(super) fn visited(
        &mut self,
        messages: &[Published],
        client: usize,
        node: usize,
        now_ms: u64,
    ) -> Result<(), String> {
        let cut_off = self.is_cut_off(node, now_ms);
        let Some(visit) = self.visits[client]
            .take()
            .filter(|visit| !visit.excused && !cut_off)
        else {
            return Ok(());
        };
        for (topic, expected) in &visit.expected {
            if visit.given.get(topic).is_none_or(|given| given < expected)
                && !self.may_be_deleted(messages, *expected)
            {
                return Err(format!(
                    "nothing is retained on {topic} though m{expected} was acknowledged before"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn at_rest(
        &self,
        messages: &[Published],
        profiles: &[Profile],
    ) -> Result<(), String> {
        let missing = (self.owed.iter()).find(|(_, owed)| !self.may_be_deleted(messages, **owed));
        missing.map_or(Ok(()), |((client, topic), message)| {
            let id = &profiles[*client].id;
            Err(format!(
                "{id} never got the retained message of {topic}, though m{message} was acknowledged before it subscribed"
            ))
        })
    }

    /// Whether the message, or a later one of its topic, is a deletion or was not retained.
    fn may_be_deleted(&self, messages: &[Published], message: usize) -> bool {
        (message..messages.len()).any(|later| {
            (messages[later].is_deletion || self.unretained.contains(&later))
                && messages[later].topic == messages[message].topic
        })
    }
}
