//! Collects the next batch of a consumer from the local replica of its queue.

use std::sync::Arc;

use bytestring::ByteString;

use super::aside::Aside;
use super::durable::{self, ConsumerSpec, submit};
use super::sink::{DeliveryId, Item};
use crate::actor::context::ServerContext;
use crate::actor::memory::buffers::Share;
use crate::actor::worker::fetch::{self, Fetched};
use crate::cluster::{Cluster, SubmitError};
use crate::mqtt::Message;
use crate::replica::command::QueueStep;
use crate::replica::consumer::{self, ConsumerAction};
use crate::replica::{ShardId, State};
use crate::signal::DropReason;

/// The most entries that one purge command removes.
const PURGE_STEP: usize = 1_000;

pub(super) struct Reader<'a> {
    node: &'a ServerContext,
    cluster: &'a Cluster,
    shard: ShardId,
    client: ByteString,
    queue: Arc<str>,
    messages_max: usize,
    bytes_max: usize,
    /// The position of the last entry that was read.
    after: u64,
    items: Vec<Item>,
    bytes: usize,
    is_full: bool,
    fetched: Fetched,
    /// The reads of `read_at`.
    fetched_singly: Fetched,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        node: &'a ServerContext,
        cluster: &'a Cluster,
        spec: &ConsumerSpec,
        epoch: u64,
    ) -> Self {
        let cluster_id = cluster.status().cluster_id.unwrap_or_default();
        Self {
            node,
            cluster,
            shard: durable::shard_of(cluster, &spec.name),
            client: consumer::client_id(&spec.name),
            queue: format!("{cluster_id}/{}/{epoch}", spec.name).into(),
            messages_max: spec.batch_messages_max.max(1),
            bytes_max: spec
                .batch_bytes_max
                .min(node.resources().share(Share::ConnectorBatch)),
            after: 0,
            items: Vec::new(),
            bytes: 0,
            is_full: false,
            fetched: Fetched::default(),
            fetched_singly: Fetched::default(),
        }
    }

    pub(super) fn starting_after(self, after: u64) -> Self {
        Self { after, ..self }
    }

    pub(super) fn items(&self) -> &[Item] {
        &self.items
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Takes the first messages.
    pub(super) fn take(&mut self, messages: usize) -> Vec<Item> {
        let taken: Vec<Item> = self.items.drain(..messages).collect();
        self.bytes -= size_bytes(&taken);
        self.is_full = self.items.len() >= self.messages_max;
        taken
    }

    /// Returns unfinished messages to the front.
    pub(super) fn put_back(&mut self, items: Vec<Item>) {
        self.bytes += size_bytes(&items);
        self.items.splice(..0, items);
        self.is_full |= self.items.len() >= self.messages_max;
    }

    /// The first messages, within the byte limit of a batch and up to a number and a position.
    pub(super) fn head(&self, messages: usize, through: u64) -> &[Item] {
        let mut bytes = 0;
        let fits = |item: &&Item| {
            let is_first = bytes == 0;
            bytes += item.message.memory_bytes();
            is_first || (item.id.position <= through && bytes <= self.bytes_max)
        };
        &self.items[..self.items.iter().take(messages).take_while(fits).count()]
    }

    /// Starts again at the head of the queue.
    pub(super) fn rewind(&mut self) {
        self.take(self.items.len());
        self.after = 0;
        self.fetched = Fetched::default();
    }

    pub(super) fn is_queued(&self, position: u64) -> bool {
        self.cluster
            .read(self.shard, |state| state.is_queued(&self.client, position))
            != Some(false)
    }

    /// Reads single messages, up to the byte limit of a batch. Returns `None` if the reader must be
    /// rewound first, because it may hold the budget that a read from disk would wait for.
    pub(super) async fn read_at(&mut self, positions: &[u64]) -> Option<Vec<Item>> {
        let mut items = Vec::new();
        let mut bytes = 0;
        for &position in positions {
            let read = self
                .cluster
                .read(self.shard, |state| {
                    state.read_queue(&self.client, position - 1, 1)
                })
                .unwrap_or_default();
            let Some(found) = read.found.into_iter().find(|found| found.seq == position) else {
                continue;
            };
            let mut entry = found.entry;
            if let Some(pending) = read.fetch {
                if pending.is_budget_spent() && (self.after > 0 || !items.is_empty()) {
                    return Some(items).filter(|items| !items.is_empty());
                }
                let fetched = &mut self.fetched_singly;
                fetched.resume();
                fetched.begin(read.queue, position);
                if !fetched.end(
                    fetch::run(
                        Arc::clone(&self.node.limits.fetches),
                        pending.of(position, position),
                    )
                    .await,
                ) {
                    fetched.stop_where_missing(self.node);
                }
                entry = fetched.take(read.queue, position);
            }
            let Some(message) = entry.and_then(|entry| entry.message) else {
                continue;
            };
            bytes += message.memory_bytes();
            if !items.is_empty() && bytes > self.bytes_max {
                break;
            }
            items.push(self.item(position, message));
        }
        Some(items)
    }

    fn item(&self, position: u64, message: Arc<Message>) -> Item {
        Item {
            id: DeliveryId {
                queue: Arc::clone(&self.queue),
                position,
            },
            message,
        }
    }

    /// Removes the items that have expired or were discarded since they were read.
    pub(super) fn keep_queued(&self, items: &mut Vec<Item>) {
        self.cluster.read(self.shard, |state| {
            items.retain(|item| state.is_queued(&self.client, item.id.position))
        });
    }

    /// Adds the messages that are not aside, until the batch is full or the queue has no more.
    pub(super) async fn fill(&mut self, aside: &Aside) {
        while !self.is_full {
            let wanted = self.messages_max - self.items.len();
            let Some(read) = self.cluster.read(self.shard, |state| {
                state.read_queue(&self.client, self.after, wanted)
            }) else {
                return;
            };
            let mut missing = None;
            let last = read.found.last().map_or(0, |found| found.seq);
            let has_more = read.found.len() == wanted;
            for found in read.found {
                if aside.contains(found.seq) {
                    drop(self.fetched.take(read.queue, found.seq));
                    self.after = found.seq;
                    continue;
                }
                let Some(entry) = found
                    .entry
                    .or_else(|| self.fetched.take(read.queue, found.seq))
                else {
                    missing = Some(found.seq);
                    break;
                };
                if let Some(message) = entry.message {
                    let bytes = message.memory_bytes();
                    if !self.items.is_empty() && self.bytes + bytes > self.bytes_max {
                        self.is_full = true;
                        return;
                    }
                    self.bytes += bytes;
                    self.items.push(self.item(found.seq, message));
                }
                self.after = found.seq;
            }
            self.is_full = self.items.len() >= self.messages_max;
            if missing.is_none() && has_more {
                continue;
            }
            let (Some(first), Some(pending)) = (missing, read.fetch) else {
                return;
            };
            // This batch may hold the budget that the read would wait for.
            if !self.items.is_empty() && pending.is_budget_spent() {
                self.is_full = true;
                return;
            }
            self.fetched.resume();
            self.fetched.begin(read.queue, first);
            if !self.fetched.end(
                fetch::run(
                    Arc::clone(&self.node.limits.fetches),
                    pending.of(first, last),
                )
                .await,
            ) {
                self.fetched.stop_where_missing(self.node);
                tokio::time::sleep(fetch::RETRY).await;
            }
        }
    }
}

fn size_bytes(items: &[Item]) -> usize {
    items.iter().map(|item| item.message.memory_bytes()).sum()
}

/// Drops the messages before a `seq` that are queued now. `count` gets their number after each step.
pub(super) async fn purge(
    cluster: &Cluster,
    name: &str,
    before_seq: u64,
    count: impl Fn(usize),
) -> Result<Option<u64>, SubmitError> {
    let shard = durable::shard_of(cluster, name);
    let client = consumer::client_id(name);
    let Some(epoch) = durable::read(cluster, name).map(|queue| queue.epoch) else {
        return Ok(None);
    };
    let end = cluster
        .read(shard, |state| {
            state
                .stored_session(&client)
                .map(|session| session.queue_head.next_seq.min(before_seq))
        })
        .flatten();
    let mut after = 0;
    let mut purged = 0;
    loop {
        let next = |state: &State| state.read_queue(&client, after, PURGE_STEP).found;
        let seqs = cluster
            .read(shard, next)
            .into_iter()
            .flatten()
            .map(|found| found.seq)
            .filter(|seq| Some(*seq) < end);
        let steps: Vec<_> = seqs
            .map(|seq| {
                (
                    seq,
                    QueueStep::Dropped(DropReason::ExtensionPreventedOutbound),
                )
            })
            .collect();
        let Some((last, _)) = steps.last() else {
            return Ok(Some(purged));
        };
        let messages = steps.len();
        after = *last;
        purged += messages as u64;
        submit(cluster, name, ConsumerAction::Acknowledge { epoch, steps }).await?;
        count(messages);
    }
}
