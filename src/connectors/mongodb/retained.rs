//! Stores the retained values of each `<mongo-sink>` entry once, as a new subscriber would receive
//! them.
//!
//! This precedes the sink's writes. So a retained message is stored here unless it is still in the
//! queue, from which it reaches the new entry as a live message.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use troupemq_cluster::Cluster;
use troupemq_cluster::clock::wall_ms;
use troupemq_core::replica::ShardId;
use troupemq_core::replica::consumer::{self, Checkpoint};
use troupemq_mqtt::Message;
use troupemq_server::consumer::{LeftOut, Verdict};
use troupemq_server::internal_client::InternalClient;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::NAME;
use super::database::{Server, WriteError};
use super::document::Reception;
use super::history::History;
use super::queue::{self, unreadable};
use super::sink::shard;
use super::store::Store;
use super::waiting::Waiting;
use crate::local_queue::{skew_ms, stored_at_ms};

/// The pause before the next attempt for a collection that refuses all writes.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);
const QUEUE_PAGE: usize = 1_000;

/// Belongs to one instance of the sink.
pub(super) struct Retained {
    client: InternalClient,
    cluster: Cluster,
    store: Arc<Store>,
    /// The queue was declared before this time, so it gets all later messages.
    pub started_at_ms: u64,
    /// `None` until it is loaded.
    history: Option<History>,
    /// The history as the checkpoint has it.
    saved: Option<History>,
    /// When the entries that are not in the history get their values. `None` if there are none.
    due_at: Option<Instant>,
}

impl Retained {
    pub(super) fn new(client: InternalClient, cluster: Cluster, store: Arc<Store>) -> Self {
        Self {
            client,
            cluster,
            store,
            started_at_ms: wall_ms(),
            history: None,
            saved: None,
            due_at: Some(Instant::now()),
        }
    }

    /// Loads the history, and saves its changes. It needs no MongoDB.
    pub(super) async fn record(&mut self) -> Result<(), WriteError> {
        if self.history.is_none() {
            self.history = Some(self.load()?);
        }
        if self.history == self.saved {
            return Ok(());
        }
        let text = serde_json::to_string(&self.history)
            .map_err(|error| WriteError::Other(error.to_string()))?;
        let revision = self
            .client
            .checkpoint(NAME)
            .ok_or_else(unreadable)?
            .revision
            + 1;
        if !matches!(
            self.client
                .save_checkpoint(
                    NAME,
                    Checkpoint {
                        revision,
                        text: text.into()
                    }
                )
                .await,
            Ok(true)
        ) {
            return Err(WriteError::Other(
                "the cluster did not store the list of <mongo-sink> entries".to_owned(),
            ));
        }
        self.saved.clone_from(&self.history);
        Ok(())
    }

    fn load(&mut self) -> Result<History, WriteError> {
        let client = consumer::client_id(NAME);
        let targets = &self.store.settings.targets;
        let queue = self.cluster.read(shard(&self.cluster), |state| {
            let queue = state.consumer(NAME)?;
            let next_seq = state.stored_session(&client)?.queue_head.next_seq;
            Some((queue.epoch, queue.messages as u64 + 1 == next_seq))
        });
        let (epoch, is_untouched) = queue.flatten().ok_or_else(unreadable)?;
        let checkpoint = self.client.checkpoint(NAME).ok_or_else(unreadable)?;
        self.saved = serde_json::from_str::<History>(&checkpoint.text)
            .ok()
            .filter(|saved| saved.epoch == epoch);
        let mut history = self.saved.clone().unwrap_or_else(|| History::new(epoch));
        // The sink has run without a history, and stored the retained values before its first
        // message.
        if self.saved.is_none() && !is_untouched {
            for target in targets {
                target
                    .filters
                    .iter()
                    .for_each(|filter| history.include(target, filter));
            }
        }
        history.note_removed(targets, self.started_at_ms);
        Ok(history)
    }

    /// Stores the values of the entries that are new. Repeating it after a failure adds no
    /// document, because each has its `_id`.
    pub(super) async fn store_due(&mut self, server: &Server) -> Result<(), WriteError> {
        self.record().await?;
        if self.due_at.is_none_or(|at| Instant::now() < at) {
            return Ok(());
        }
        let store = Arc::clone(&self.store);
        let mut queued = None;
        let mut due_at = None;
        let targets = &store.settings.targets;
        for (index, target) in targets.iter().enumerate() {
            for filter in &target.filters {
                let Some(history) = self
                    .history
                    .as_ref()
                    .filter(|history| !history.includes(target, filter))
                else {
                    continue;
                };
                let stored = self
                    .store_entry(server, history, (index, filter.as_str()), &mut queued)
                    .await;
                match stored {
                    Ok(()) => self
                        .history
                        .iter_mut()
                        .for_each(|history| history.include(target, filter)),
                    // The other collections continue.
                    Err(error) if error.is_refusal() && targets.len() > 1 => {
                        let collection = format!("{}.{}", target.database, target.collection);
                        tracing::warn!(
                            connector = NAME,
                            collection,
                            %error,
                            "cannot store the retained values; retrying in a minute"
                        );
                        due_at = Some(Instant::now() + REFUSED_PAUSE);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        self.due_at = due_at;
        self.record().await
    }

    /// `queued` holds the result of [`queued_retained`], from its first use.
    async fn store_entry(
        &self,
        server: &Server,
        history: &History,
        (index, filter): (usize, &str),
        queued: &mut Option<HashSet<u64>>,
    ) -> Result<(), WriteError> {
        let target = &self.store.settings.targets[index];
        let page_max = self.store.settings.drain.batch_size as usize;
        let queue = format!(
            "{}/{NAME}/{}",
            self.cluster.status().cluster_id.unwrap_or_default(),
            history.epoch
        );
        for shard in (0..self.cluster.shards()).map(ShardId) {
            let mut after = None;
            loop {
                let page = self.cluster.read(shard, |state| {
                    state
                        .search_retained(filter, after.as_deref(), page_max, wall_ms())
                        .0
                });
                let mut page = page.ok_or_else(unreadable)?;
                page.messages.retain(|message| {
                    message.received_at_ms < self.started_at_ms && !history.covers(target, message)
                });
                if !page.messages.is_empty() && queued.is_none() {
                    *queued = Some(queued_retained(&self.cluster).await?);
                }
                let mut pending = Vec::new();
                for message in &page.messages {
                    if queued
                        .as_ref()
                        .is_none_or(|queued| !queued.contains(&fingerprint(message)))
                    {
                        let stored_at_ms = stored_at_ms(message, skew_ms(&self.cluster, shard));
                        pending.push(Reception {
                            message,
                            queue: &queue,
                            position: None,
                            stored_at_ms,
                            nanos: 0,
                            lacks_entry: false,
                            precedes_sink: true,
                        });
                    }
                }
                // The broker still has these messages, so one that is refused is not written again.
                let stored = self
                    .store
                    .store(server, &pending, Some(index), &mut Waiting::default())
                    .await?;
                for (pending, verdict) in pending.iter().zip(&stored.verdicts) {
                    match verdict {
                        Verdict::Done => {}
                        Verdict::Rejected { reason, detail } => {
                            self.store
                                .left_out(LeftOut::of_rejection(*reason), detail, pending);
                        }
                        Verdict::Retry => self.store.left_out(
                            LeftOut::Refused,
                            "MongoDB stored neither a retained message nor a dead letter for it",
                            pending,
                        ),
                    }
                }
                after = page.through;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// The fingerprints of the queued messages that were published with RETAIN.
async fn queued_retained(cluster: &Cluster) -> Result<HashSet<u64>, WriteError> {
    let shard = shard(cluster);
    let client = consumer::client_id(NAME);
    let end = cluster
        .read(shard, |state| {
            Some(state.stored_session(&client)?.queue_head.next_seq)
        })
        .flatten()
        .ok_or_else(unreadable)?;
    let mut after = 0;
    let mut fingerprints = HashSet::new();
    while after + 1 < end {
        let Some((entries, through)) = queue::read(cluster, after, QUEUE_PAGE).await? else {
            break;
        };
        after = through;
        let messages = entries.iter().filter_map(|entry| entry.message.as_deref());
        fingerprints.extend(messages.filter(|message| message.retain).map(fingerprint));
        tokio::task::yield_now().await;
    }
    Ok(fingerprints)
}

fn fingerprint(message: &Message) -> u64 {
    xxh3_64_with_seed(&message.payload, xxh3_64(str::as_bytes(&message.topic)))
}
