//! Stores a QoS 2 message of a persistent session exactly once.
//!
//! The session and the channel may be in different shards. So one command stores the Packet
//! Identifier and *stages* the message in the session's shard. From there it is a transfer (see
//! `transfer`).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::apply::Applied;
use super::command::{ChannelOutcome, ChannelRefusal, Retention};
use super::key::{ChannelKey, Pattern};
use super::log::PAGE_BYTES;
use super::maintenance::STEP_MESSAGES;
use super::message::{Content, Delivery, Header, Traffic};
use super::table::{ChannelTable, ChannelUpdate};
use crate::mqtt::packet::PacketId;
use crate::replica::ids::ConnectionRef;
use crate::replica::records::{ChannelRecord, RecordKey};

/// A shard refuses to stage more than this. Changing it needs a new cluster version.
const STAGED_BYTES_MAX: usize = 256 * 1024 * 1024;
/// The memory of a staged message, without its content.
const OVERHEAD_BYTES: usize = 256;

/// A message on its way to a store or queue. No limit of the channel refuses it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staged {
    pub key: ChannelKey,
    pub content: Arc<Content>,
    /// For a store.
    pub retention: Retention,
    /// For a queue.
    pub delivery: Delivery,
}

impl Staged {
    pub(super) fn size_bytes(&self) -> usize {
        OVERHEAD_BYTES
            + self.key.name.len()
            + self.content.size_bytes()
            + self.delivery.dead_letter.len()
    }
}

/// The staged messages of a shard, by the numbers of their transfers.
#[derive(Debug, Default)]
pub(crate) struct StagedMessages {
    pub by_number: BTreeMap<u64, Staged>,
    pub bytes: usize,
}

impl StagedMessages {
    pub(super) fn first(&self) -> Option<u64> {
        self.by_number.keys().next().copied()
    }

    pub(super) fn insert(&mut self, number: u64, message: Staged) {
        self.bytes += message.size_bytes();
        self.by_number.insert(number, message);
    }
}

impl ChannelTable {
    pub(crate) fn staged_page(&self) -> Vec<(u64, Staged)> {
        let end = self.transfers.keys().next().copied().unwrap_or(u64::MAX);
        let mut bytes = 0;
        let fits = |(_, message): &(&u64, &Staged)| {
            let has_room = bytes < PAGE_BYTES;
            bytes += message.size_bytes() as u64;
            has_room
        };
        let page = self
            .staged
            .by_number
            .range(..end)
            .take(STEP_MESSAGES)
            .take_while(fits);
        page.map(|(number, message)| (*number, message.clone()))
            .collect()
    }
}

impl ChannelUpdate<'_> {
    pub(super) fn stage(
        &mut self,
        client: &ByteString,
        on: ConnectionRef,
        id: PacketId,
        message: Option<&Staged>,
    ) -> Applied {
        let session = self
            .sessions
            .table
            .current_mut(client, on)
            .ok_or(ChannelRefusal::UnknownHolder)?;
        // [MQTT-4.3.3-10]
        if session.received.contains(&id.get()) {
            return Err(ChannelRefusal::Stale);
        }
        if message.is_some() && self.channels.staged.bytes >= STAGED_BYTES_MAX * self.limit_factor {
            return Err(ChannelRefusal::QueueFull);
        }
        session.add_received(id.get(), &mut self.sessions.footprint);
        self.dirty
            .created(RecordKey::Received(client.clone(), id.get()));
        let Some(message) = message else {
            return Ok(ChannelOutcome::Done);
        };
        self.channels.registry.last_transfer += 1;
        let number = self.channels.registry.last_transfer;
        self.channels.staged.insert(number, message.clone());
        self.dirty.mark(ChannelRecord::Registry.into());
        self.dirty.created(ChannelRecord::Staged(number).into());
        Ok(ChannelOutcome::Stored {
            sequence: number,
            at_ms: self.now_ms,
        })
    }

    pub(super) fn store_staged(
        &mut self,
        Staged {
            key,
            content,
            retention,
            delivery,
        }: &Staged,
    ) -> Applied {
        self.edit_or_create(key.clone(), u32::MAX, |edit| match key.pattern {
            Pattern::Store => {
                edit.head.retention = *retention;
                edit.count(Traffic::incoming(content.size_bytes()));
                Ok(edit.append(content, edit.now_ms))
            }
            Pattern::Queues => {
                Ok(edit.send(Header::queued(edit.now_ms, delivery.clone()), content))
            }
            Pattern::Events | Pattern::Commands | Pattern::Queries => Err(ChannelRefusal::NotFound),
        })
    }

    pub(super) fn finish_staged(&mut self, through: u64) {
        let StagedMessages { by_number, bytes } = &mut self.channels.staged;
        for _ in 0..STEP_MESSAGES {
            let Some(first) = by_number
                .first_entry()
                .filter(|first| *first.key() <= through)
            else {
                break;
            };
            let (number, message) = first.remove_entry();
            *bytes -= message.size_bytes();
            self.dirty.gone(ChannelRecord::Staged(number).into());
        }
    }
}
