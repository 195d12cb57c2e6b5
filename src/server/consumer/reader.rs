//! Collects the next batch of a consumer from the local replica of its queue.

use std::sync::Arc;

use bytestring::ByteString;

use super::durable::{self, ConsumerSpec, submit};
use super::sink::{DeliveryId, Item};
use crate::actor::context::ServerContext;
use crate::actor::worker::fetch::{self, Fetched};
use crate::cluster::{Cluster, SubmitError};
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
}

impl<'a> Reader<'a> {
    pub(super) fn new(node: &'a ServerContext, cluster: &'a Cluster, spec: &ConsumerSpec, epoch: u64) -> Self {
        let cluster_id = cluster.status().cluster_id.unwrap_or_default();
        Self {
            node,
            cluster,
            shard: durable::shard_of(cluster, &spec.name),
            client: consumer::client_id(&spec.name),
            queue: format!("{cluster_id}/{}/{epoch}", spec.name).into(),
            messages_max: spec.batch_messages_max.max(1),
            bytes_max: spec.batch_bytes_max.min(node.resources().budget_share(32)),
            after: 0,
            items: Vec::new(),
            bytes: 0,
            is_full: false,
            fetched: Fetched::default(),
        }
    }

    pub(super) fn first(&self) -> Option<&Item> {
        self.items.first()
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    pub(super) fn take(&mut self) -> Vec<Item> {
        (self.bytes, self.is_full) = (0, false);
        std::mem::take(&mut self.items)
    }

    /// Starts again at the head of the queue.
    pub(super) fn rewind(&mut self) {
        self.take();
        (self.after, self.fetched) = (0, Fetched::default());
    }

    /// Removes the items that have expired or were discarded since they were read.
    pub(super) fn keep_queued(&self, items: &mut Vec<Item>) {
        self.cluster.read(self.shard, |state| items.retain(|item| state.is_queued(&self.client, item.id.position)));
    }

    /// Adds queued messages to the batch, until it is full or the queue has no more.
    pub(super) async fn fill(&mut self) {
        while !self.is_full {
            let wanted = self.messages_max - self.items.len();
            let Some(read) = self.cluster.read(self.shard, |state| state.read_queue(&self.client, self.after, wanted)) else {
                return;
            };
            let (mut missing, last) = (None, read.found.last().map_or(0, |found| found.seq));
            for found in read.found {
                let Some(entry) = found.entry.or_else(|| self.fetched.take(read.queue, found.seq)) else {
                    missing = Some(found.seq);
                    break;
                };
                if let Some(message) = entry.message {
                    let bytes = message.size_bytes();
                    if !self.items.is_empty() && self.bytes + bytes > self.bytes_max {
                        self.is_full = true;
                        return;
                    }
                    self.bytes += bytes;
                    self.items.push(Item { id: DeliveryId { queue: Arc::clone(&self.queue), position: found.seq }, message });
                }
                self.after = found.seq;
            }
            self.is_full = self.items.len() >= self.messages_max;
            let (Some(first), Some(pending)) = (missing, read.fetch) else { return };
            // This batch may hold the budget that the read would wait for.
            if !self.items.is_empty() && pending.is_budget_spent() {
                self.is_full = true;
                return;
            }
            self.fetched.resume();
            self.fetched.begin(read.queue, first);
            if !self.fetched.end(fetch::run(Arc::clone(&self.node.limits.fetches), pending.of(first, last)).await) {
                self.fetched.stop_where_missing(self.node);
                tokio::time::sleep(fetch::RETRY).await;
            }
        }
    }
}

/// Drops the messages that are queued now.
pub(super) async fn purge(cluster: &Cluster, name: &str) -> Result<Option<u64>, SubmitError> {
    let (shard, client) = (durable::shard_of(cluster, name), consumer::client_id(name));
    let Some(epoch) = durable::read(cluster, name).map(|queue| queue.epoch) else { return Ok(None) };
    let end = cluster.read(shard, |state| state.session(&client).map(|session| session.queue_head.next_seq)).flatten();
    let (mut after, mut purged) = (0, 0);
    loop {
        let next = |state: &State| state.read_queue(&client, after, PURGE_STEP).found;
        let seqs = cluster.read(shard, next).into_iter().flatten().map(|found| found.seq).filter(|seq| Some(*seq) < end);
        let steps: Vec<_> = seqs.map(|seq| (seq, QueueStep::Dropped(DropReason::ExtensionPreventedOutbound))).collect();
        let Some((last, _)) = steps.last() else { return Ok(Some(purged)) };
        (after, purged) = (*last, purged + steps.len() as u64);
        submit(cluster, name, ConsumerAction::Acknowledge { epoch, steps }).await?;
    }
}
