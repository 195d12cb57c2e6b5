//! Moves messages to another queue, exactly once: dead letters, and messages that a receiver
//! requeues.
//!
//! The target may be in another shard. So the source shard numbers its transfers and keeps their
//! messages. A node reads them in order and submits `Accept` to each target's shard, which stores
//! the last number that it accepted from each source. `Transferred` then removes them from the
//! source. Any node may repeat any of these steps. Staged QoS 2 messages share the numbers (see
//! `staged`).

use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::apply::Applied;
use super::command::ChannelRefusal;
use super::key::{ChannelKey, Pattern};
use super::log::PAGE_BYTES;
use super::maintenance::STEP_MESSAGES;
use super::message::{Content, Delivery, Header};
use super::queue::Entry;
use super::read::{ChannelMessage, MessageRead};
use super::record::Place;
use super::table::{ChannelTable, ChannelUpdate, Edit};
use crate::replica::ids::ShardId;
use crate::replica::records::{ChannelId, ChannelRecord};

/// A message that is leaving its queue.
#[derive(Debug)]
pub(super) struct Transfer {
    pub channel: ChannelId,
    pub entry: Entry,
    /// `None` stands for the message's dead-letter queue.
    pub target: Option<ByteString>,
}

/// The content of `ChannelCommand::Accept`. The target queue is created if needed, and no limit
/// applies, because the message was acknowledged to its sender.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptCommand {
    pub source: ShardId,
    /// The last transfer that the shard has accepted from `source`.
    pub after: u64,
    pub number: u64,
    pub name: ByteString,
    pub from: ByteString,
    pub content: Arc<Content>,
    pub delivery: Delivery,
    /// The expiry time that a dead letter keeps, or 0.
    pub expires_at_ms: u64,
}

/// A transfer whose message is yet to be read.
#[derive(Debug)]
pub struct PendingTransfer {
    pub number: u64,
    pub read: MessageRead,
    source: ShardId,
    from: ByteString,
    target: Option<ByteString>,
}

impl PendingTransfer {
    /// The command for the result of `read`. The caller sets `after`, and converts `expires_at_ms`
    /// from its wall clock to the time of the target's shard.
    pub fn accept(&self, message: &ChannelMessage) -> AcceptCommand {
        let delivery = &message.header().delivery;
        let (name, delivery, expires_at_ms) = match &self.target {
            Some(target) => (target.clone(), delivery.clone(), 0),
            None => (
                delivery.dead_letter.clone(),
                Delivery::default(),
                message.expires_at_ms(),
            ),
        };
        let from = self.from.clone();
        let content = Arc::clone(message.content());
        AcceptCommand {
            source: self.source,
            after: 0,
            number: self.number,
            name,
            from,
            content,
            delivery,
            expires_at_ms,
        }
    }
}

impl Edit<'_> {
    pub(super) fn transfer(&mut self, mut entry: Entry, target: Option<ByteString>) {
        self.registry.last_transfer += 1;
        self.dirty.mark(ChannelRecord::Registry.into());
        let number = self.registry.last_transfer;
        self.write_progress(
            &mut entry,
            Place::InTransfer {
                number,
                target: target.clone(),
            },
        );
        self.transfers.insert(
            number,
            Transfer {
                channel: self.id,
                entry,
                target,
            },
        );
    }
}

impl ChannelTable {
    pub(crate) fn pending_transfers(
        &self,
        source: ShardId,
        read: impl Fn(ChannelId, &Entry) -> MessageRead,
    ) -> Vec<PendingTransfer> {
        let mut pending = Vec::new();
        let mut bytes = 0;
        let end = self.staged.first().unwrap_or(u64::MAX);
        for (
            number,
            Transfer {
                channel,
                entry,
                target,
            },
        ) in self.transfers.range(..end).take(STEP_MESSAGES)
        {
            let Some(from) = self.by_id.get(channel).filter(|_| bytes < PAGE_BYTES) else {
                break;
            };
            bytes += u64::from(entry.bytes);
            let from = from.head.key.name.clone();
            let read = read(*channel, entry);
            pending.push(PendingTransfer {
                number: *number,
                read,
                source,
                from,
                target: target.clone(),
            });
        }
        pending
    }

    pub(crate) fn first_transfer(&self) -> Option<u64> {
        self.transfers
            .keys()
            .next()
            .copied()
            .into_iter()
            .chain(self.staged.first())
            .min()
    }
}

impl ChannelUpdate<'_> {
    /// Stores the number of a transfer, unless `after` is not the last one that was accepted.
    pub(super) fn count_accepted(
        &mut self,
        source: ShardId,
        after: u64,
        number: u64,
    ) -> Result<(), ChannelRefusal> {
        if after
            != self
                .channels
                .registry
                .accepted
                .get(&source)
                .copied()
                .unwrap_or(0)
            || number <= after
        {
            return Err(ChannelRefusal::Stale);
        }
        self.channels.registry.accepted.insert(source, number);
        self.dirty.mark(ChannelRecord::Registry.into());
        Ok(())
    }

    pub(super) fn accept_transfer(&mut self, accept: &AcceptCommand) -> Applied {
        self.count_accepted(accept.source, accept.after, accept.number)?;
        self.edit_or_create(
            ChannelKey::new(Pattern::Queues, accept.name.clone()),
            u32::MAX,
            |edit| {
                let header = Header::queued(edit.now_ms, accept.delivery.clone());
                let expires_at_ms = header.expires_at_ms.max(accept.expires_at_ms);
                Ok(edit.send(
                    Header {
                        expires_at_ms,
                        rerouted_from: accept.from.clone(),
                        ..header
                    },
                    &accept.content,
                ))
            },
        )
    }

    pub(super) fn finish_transfers(&mut self, through: u64) {
        for _ in 0..STEP_MESSAGES {
            let Some(first) = self
                .channels
                .transfers
                .first_entry()
                .filter(|first| *first.key() <= through)
            else {
                break;
            };
            let Transfer { channel, entry, .. } = first.remove();
            let _ = self.edit_channel(channel, |edit| edit.remove_entry(entry));
        }
    }
}
