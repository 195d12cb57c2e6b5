//! What a mapping from Kafka has run with, and how far it has read.
//!
//! Kafka's committed offsets cannot tell a topic that is new to the mapping from one that was
//! created while no node ran, or whose offsets have expired. So `start-at` is decided from this
//! record, which is a checkpoint of the cluster. Its JSON is a data format.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use troupemq_core::replica::consumer::Checkpoint;
use troupemq_server::internal_client::InternalClient;

use super::settings::{FromKafka, Pattern, connector_name};

/// Enough for 30,000 partitions. The text travels in one log entry.
const CHECKPOINT_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History {
    /// All that the mapping has ever had, so that nodes with different files agree.
    topics: BTreeSet<String>,
    patterns: BTreeSet<String>,
    /// A partition without an entry was created after the mapping began to read its topic.
    partitions: BTreeMap<String, BTreeMap<i32, Place>>,
}

/// Where the mapping is in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Place {
    /// It starts with the oldest record that is left.
    Earliest,
    /// It starts at this offset, which may not be committed yet.
    Start(i64),
    /// It has read the records before this offset.
    Read(i64),
}

/// What a topic is to a mapping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Novelty {
    Known,
    /// `start-at` applies.
    New,
    /// It may have been created while no node ran, so it is read from its beginning.
    Uncertain,
}

impl History {
    /// Whether the mapping has run with all its topics and patterns.
    pub(crate) fn includes(&self, mapping: &FromKafka) -> bool {
        mapping
            .topics
            .iter()
            .all(|topic| self.topics.contains(topic))
            && mapping
                .patterns
                .iter()
                .all(|pattern| self.patterns.contains(pattern.text()))
    }

    /// `has_offsets` says whether the consumer group has any committed offset.
    pub(crate) fn novelty(&self, mapping: &FromKafka, topic: &str, has_offsets: bool) -> Novelty {
        let mut patterns = self.patterns.iter().filter_map(|text| Pattern::parse(text));
        if self.topics.is_empty() && self.patterns.is_empty() {
            // With offsets, the group has run before: in an older release, or in another program.
            if has_offsets {
                Novelty::Uncertain
            } else {
                Novelty::New
            }
        } else if self.topics.contains(topic) || patterns.any(|pattern| pattern.matches(topic)) {
            Novelty::Known
        } else if mapping.topics.iter().any(|name| name == topic) {
            Novelty::New
        } else {
            Novelty::Uncertain
        }
    }

    pub(crate) fn include(&mut self, mapping: &FromKafka) {
        self.topics.extend(mapping.topics.iter().cloned());
        self.patterns.extend(
            mapping
                .patterns
                .iter()
                .map(|pattern| pattern.text().to_owned()),
        );
    }

    pub(crate) fn place(&self, topic: &str, partition: i32) -> Option<Place> {
        self.partitions.get(topic)?.get(&partition).copied()
    }

    pub(crate) fn set(&mut self, topic: &str, partition: i32, place: Place) {
        self.partitions
            .entry(topic.to_owned())
            .or_default()
            .insert(partition, place);
    }

    /// Forgets the places in deleted topics. A topic of the same name is another one.
    pub(crate) fn forget(&mut self, is_deleted: impl Fn(&str) -> bool) {
        self.partitions.retain(|topic, _| !is_deleted(topic));
    }
}

/// The history of one mapping and consumer group. Its methods block.
pub(super) struct SharedHistory {
    client: InternalClient,
    runtime: Handle,
    name: String,
}

impl SharedHistory {
    pub(crate) fn new(client: InternalClient, runtime: Handle, mapping: &FromKafka) -> Self {
        let name = format!("{}\0{}", connector_name(&mapping.id), mapping.group);
        Self {
            client,
            runtime,
            name,
        }
    }

    /// The history and its revision.
    pub(crate) fn load(&self) -> Result<(History, u64), String> {
        let stored = self
            .client
            .checkpoint(&self.name)
            .ok_or("cannot read the mapping's start offsets from this node's replica")?;
        if stored.revision == 0 {
            return Ok((History::default(), 0));
        }
        let history = serde_json::from_str(&stored.text)
            .map_err(|error| format!("invalid stored start offsets: {error}"))?;
        Ok((history, stored.revision))
    }

    /// Applies `change` to the newest history, and again if another node has written meanwhile.
    pub(crate) fn update<E: From<String>>(
        &self,
        timeout: Duration,
        mut change: impl FnMut(&mut History) -> Result<(), E>,
    ) -> Result<(), E> {
        loop {
            let (before, revision) = self.load()?;
            let mut history = before.clone();
            change(&mut history)?;
            if (revision > 0 && history == before) || self.save(&history, revision + 1, timeout)? {
                return Ok(());
            }
        }
    }

    fn save(&self, history: &History, revision: u64, timeout: Duration) -> Result<bool, String> {
        let text = serde_json::to_string(history).map_err(|error| error.to_string())?;
        if text.len() > CHECKPOINT_BYTES_MAX {
            return Err(
                "the mapping has too many partitions to store their offsets; split it into several"
                    .to_owned(),
            );
        }
        let client = self.client.clone();
        let name = self.name.clone();
        let (reply, saved) = sync_channel(1);
        self.runtime.spawn(async move {
            reply.send(
                client
                    .save_checkpoint(
                        &name,
                        Checkpoint {
                            revision,
                            text: text.into(),
                        },
                    )
                    .await,
            )
        });
        let saved = saved.recv_timeout(timeout).ok().and_then(Result::ok);
        saved.ok_or_else(|| {
            "cannot store the mapping's start offsets, because this node reaches no majority"
                .to_owned()
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::Novelty::{Known, New, Uncertain};
    use super::*;
    use crate::kafka::settings::Cluster;

    fn mapping(topics: &[&str], patterns: &[&str]) -> FromKafka {
        let (id, bootstrap_servers) = Default::default();
        FromKafka {
            id: "in".to_owned(),
            cluster: Arc::new(Cluster {
                id,
                bootstrap_servers,
                tls: None,
                stores_hash: 0,
                sasl: None,
                properties: Vec::new(),
            }),
            topics: topics.iter().map(|topic| (*topic).to_owned()).collect(),
            patterns: patterns
                .iter()
                .map(|text| Pattern::parse(text).unwrap())
                .collect(),
            group: "group".to_owned(),
            start_at_end: true,
            conversion: crate::kafka::conversion::Conversion::default(),
        }
    }

    #[test]
    fn start_at_applies_only_to_topics_new_to_the_mapping() {
        let first = mapping(&["a"], &["p-.*"]);
        let mut history = History::default();
        assert_eq!(
            ["a", "p-1"].map(|topic| history.novelty(&first, topic, false)),
            [New, New]
        );
        assert_eq!(history.novelty(&first, "a", true), Uncertain);
        history.include(&first);
        let second = mapping(&["a", "b", "p-1"], &["q-.*"]);
        assert!(history.includes(&first) && !history.includes(&second));
        assert_eq!(
            ["a", "p-1", "b", "q-1"].map(|topic| history.novelty(&second, topic, false)),
            [Known, Known, New, Uncertain]
        );
        history.include(&second);
        assert!(history.includes(&first) && history.includes(&second));
    }

    #[test]
    fn the_history_keeps_its_encoding() {
        let mut history = History::default();
        history.include(&mapping(&["a"], &["p-.*"]));
        for (partition, place) in (0..).zip([Place::Earliest, Place::Start(5), Place::Read(7)]) {
            history.set("a", partition, place);
        }
        let json = r#"{"topics":["a"],"patterns":["p-.*"],"partitions":{"a":{"0":"earliest","1":{"start":5},"2":{"read":7}}}}"#;
        assert_eq!(serde_json::to_string(&history).unwrap(), json);
        assert_eq!(serde_json::from_str::<History>(json).unwrap(), history);
    }
}
