//! Checks that each subscriber's last message for a topic is the retained one, once publishing has
//! stopped. For a deleted value, it is empty.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::matches;
use crate::mqtt::Message;
use crate::sim::payload;
use crate::sim::workload::Profile;

/// What each client has seen on its present connection.
#[derive(Default)]
pub(super) struct LastValues(BTreeMap<usize, Seen>);

#[derive(Default)]
struct Seen {
    /// It is owed all matching topics. A resumed session is owed those that it has heard of since.
    has_subscribed: bool,
    /// The label of each topic's last payload.
    labels: BTreeMap<String, String>,
    /// The labels of QoS 0 messages that the disk reserve may have kept from being retained.
    unretained: BTreeSet<String>,
}

impl LastValues {
    pub(super) fn subscribed(&mut self, client: usize) {
        self.0.entry(client).or_default().has_subscribed = true;
    }

    pub(super) fn delivered(&mut self, client: usize, topic: &str, label: &str) {
        if !topic.starts_with('$') {
            self.0
                .entry(client)
                .or_default()
                .labels
                .insert(topic.to_owned(), label.to_owned());
        }
    }

    /// Such a message is newer than the stored one, so no correction replaces it.
    pub(super) fn may_be_unretained(&mut self, client: usize, label: &str) {
        let seen = self.0.entry(client).or_default();
        seen.unretained.insert(label.to_owned());
    }

    pub(super) fn left(&mut self, client: usize) {
        self.0.remove(&client);
    }

    /// Returns the number of values that it has compared. `deleted` are the topics that have had a
    /// deletion.
    pub(super) fn at_rest(
        &self,
        profiles: &[Profile],
        retained: &[Arc<Message>],
        mut deleted: BTreeSet<&str>,
    ) -> Result<u64, String> {
        let mut compared = 0;
        for message in retained {
            let topic = &*message.topic;
            deleted.remove(topic);
            let (label, _) = payload::split(&message.payload);
            for (client, seen) in &self.0 {
                let Profile { id, filters, .. } = &profiles[*client];
                let last = seen.labels.get(topic);
                let is_owed = (seen.has_subscribed || last.is_some())
                    && last.is_none_or(|last| !seen.unretained.contains(last))
                    && filters.iter().any(|(filter, _)| matches(filter, topic));
                if is_owed && last != Some(&label) {
                    return Err(format!(
                        "{id} is left with {last:?} on {topic}, which retains {label}"
                    ));
                }
                compared += u64::from(is_owed);
            }
        }
        for (client, seen) in &self.0 {
            for (topic, last) in seen
                .labels
                .iter()
                .filter(|(topic, _)| deleted.contains(topic.as_str()))
            {
                if !last.is_empty() && !seen.unretained.contains(last) {
                    let id = &profiles[*client].id;
                    return Err(format!(
                        "{id} is left with {last} on {topic}, whose value is deleted"
                    ));
                }
                compared += 1;
            }
        }
        Ok(compared)
    }
}
