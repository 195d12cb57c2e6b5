//! Checks that a device's old will never takes effect after the birth message of a later
//! connection: neither for subscribers nor as the retained message.
//!
//! A connection is identified by the number of its will. Later connections have higher numbers.

use std::collections::{BTreeMap, BTreeSet};

/// The newest connection per status topic.
type Newest = BTreeMap<String, usize>;

#[derive(Clone, Default)]
struct Watcher {
    /// The births that were acknowledged before it subscribed.
    acked: Newest,
    /// The births that it has received.
    received: Newest,
    wills: BTreeSet<usize>,
}

pub(super) struct Availability {
    acked: Newest,
    watchers: Vec<Watcher>,
}

fn raise(newest: &mut Newest, topic: &str, connection: usize) {
    let newest = newest.entry(topic.to_owned()).or_default();
    *newest = (*newest).max(connection);
}

impl Availability {
    pub(super) fn new(clients: usize) -> Self {
        Self {
            acked: Newest::new(),
            watchers: vec![Watcher::default(); clients],
        }
    }

    pub(super) fn birth_acknowledged(&mut self, topic: &str, connection: usize) {
        raise(&mut self.acked, topic, connection);
    }

    pub(super) fn subscribing(&mut self, client: usize) {
        self.watchers[client] = Watcher {
            acked: self.acked.clone(),
            ..Watcher::default()
        };
    }

    pub(super) fn birth_delivered(&mut self, client: usize, topic: &str, connection: usize) {
        raise(&mut self.watchers[client].received, topic, connection);
    }

    /// Checks a will that reached an existing subscription.
    pub(super) fn will_delivered(
        &mut self,
        client: usize,
        topic: &str,
        will: usize,
    ) -> Result<(), String> {
        let watcher = &mut self.watchers[client];
        let is_first = watcher.wills.insert(will);
        match watcher.received.get(topic) {
            Some(newer) if is_first && *newer > will => Err(format!(
                "will w{will} arrived on {topic} after the birth message of the later connection with will w{newer}"
            )),
            _ => Ok(()),
        }
    }

    /// Checks a will that a new subscription found as the retained message.
    pub(super) fn will_retained(
        &self,
        client: usize,
        topic: &str,
        will: usize,
    ) -> Result<(), String> {
        match self.watchers[client].acked.get(topic) {
            Some(newer) if *newer > will => Err(format!(
                "will w{will} is retained on {topic} over the birth message of the later connection with will w{newer}"
            )),
            _ => Ok(()),
        }
    }
}
