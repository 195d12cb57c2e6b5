//! Read access to channels. Times in the results are on this node's wall clock.
//!
//! Messages are selected under the shard's lock, and read from disk afterwards (`MessageRead`).

use std::sync::Arc;

use super::key::ChannelKey;
use super::message::{Content, Header, StoredMessage, Traffic};
use super::table::{Channel, ChannelTable};
use crate::replica::ids::NodeId;
use crate::replica::message::shift;
use crate::replica::payloads::DiskReader;
use crate::replica::records::{ChannelId, ChannelRecord, ReadError, decode};

/// The statistics of a channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChannelSummary {
    pub id: ChannelId,
    pub key: ChannelKey,
    pub last_activity_ms: u64,
    pub traffic: Traffic,
    /// The messages that it holds now.
    pub messages: u64,
    pub bytes: u64,
    /// Of the oldest stored or waiting message; 0 if there is none.
    pub first_sequence: u64,
    /// The last sequence that was assigned.
    pub last_sequence: u64,
    pub waiting: u64,
    /// By their senders, or before a retry.
    pub delayed: u64,
    pub leased: u64,
    pub expired: u64,
    pub discarded: u64,
    /// Leases, and members of groups.
    pub holders: u64,
}

/// What a receiver needs to know before it submits `Receive`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueHead {
    pub id: ChannelId,
    pub waiting: usize,
    /// Messages have expired since the last `Receive`.
    pub has_expired: bool,
    /// The node whose receivers should be served next, if any has asked in vain.
    pub next_node: Option<NodeId>,
}

/// Messages of one channel, some of which may be only on disk.
#[derive(Debug, Clone)]
pub struct MessageRead {
    channel: ChannelId,
    disk: Option<DiskReader>,
    to_local_ms: i64,
    wanted: Vec<Wanted>,
}

#[derive(Debug, Clone)]
struct Wanted {
    number: u64,
    sequence: u64,
    receives: u32,
    stored: Option<Arc<StoredMessage>>,
}

/// A message that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChannelMessage {
    pub sequence: u64,
    pub receives: u32,
    stored: Arc<StoredMessage>,
    to_local_ms: i64,
}

impl ChannelMessage {
    pub fn content(&self) -> &Arc<Content> {
        &self.stored.content
    }

    /// The header, whose times are in shard time.
    pub fn header(&self) -> &Header {
        &self.stored.header
    }

    pub fn at_ms(&self) -> u64 {
        self.local(self.header().at_ms)
    }

    /// 0 if it does not expire.
    pub fn expires_at_ms(&self) -> u64 {
        self.local(self.header().expires_at_ms)
    }

    /// 0 if it was not delayed.
    pub fn delayed_to_ms(&self) -> u64 {
        self.local(self.header().delayed_to_ms)
    }

    fn local(&self, at_ms: u64) -> u64 {
        if at_ms == 0 {
            0
        } else {
            shift(at_ms, self.to_local_ms)
        }
    }
}

impl MessageRead {
    pub fn is_empty(&self) -> bool {
        self.wanted.is_empty()
    }

    /// Whether `run` blocks on the disk.
    pub fn needs_disk(&self) -> bool {
        self.wanted.iter().any(|wanted| wanted.stored.is_none())
    }

    /// Reads the messages. Those that were deleted in the meantime are left out.
    pub fn run(mut self) -> Result<Vec<ChannelMessage>, ReadError> {
        if let Some(disk) = &self.disk {
            let is_run = |a: &Wanted, b: &Wanted| {
                a.stored.is_none() && b.stored.is_none() && a.number + 1 == b.number
            };
            for run in self.wanted.chunk_by_mut(is_run) {
                fill(disk, self.channel, run)?;
            }
        }
        let to_local_ms = self.to_local_ms;
        let message = |Wanted {
                           sequence,
                           receives,
                           stored,
                           ..
                       }| {
            Some(ChannelMessage {
                sequence,
                receives,
                stored: stored?,
                to_local_ms,
            })
        };
        Ok(self.wanted.into_iter().filter_map(message).collect())
    }
}

/// Reads messages with consecutive numbers.
fn fill(disk: &DiskReader, channel: ChannelId, run: &mut [Wanted]) -> Result<(), ReadError> {
    let Some(first) = run
        .first()
        .filter(|first| first.stored.is_none())
        .map(|first| first.number)
    else {
        return Ok(());
    };
    let key = |number| ChannelRecord::Message(channel, number).key();
    let first_key = key(first);
    let last_key = key(first + run.len() as u64 - 1);
    let mut failed = None;
    let mut take = |key: &[u8], value: &[u8]| {
        let at = key.last_chunk().and_then(|number| {
            usize::try_from(u64::from_be_bytes(*number).checked_sub(first)?).ok()
        });
        match (decode(key, value), at.and_then(|at| run.get_mut(at))) {
            (Ok(message), Some(wanted)) => wanted.stored = Some(Arc::new(message)),
            (Ok(_), None) => {}
            (Err(error), _) => failed = Some(ReadError(error.to_string())),
        }
        failed.is_none()
    };
    if first_key != last_key {
        disk.records().range(&first_key, &last_key, &mut take)?;
    } else if let Some(value) = disk.records().get(&first_key)? {
        take(&first_key, &value);
    }
    failed.map_or(Ok(()), Err)
}

impl Channel {
    pub(crate) fn summary(&self, id: ChannelId, to_local_ms: i64) -> ChannelSummary {
        let Self {
            head, log, queue, ..
        } = self;
        let first_stored = (log.len() > 0).then_some(head.first_sequence);
        ChannelSummary {
            id,
            key: head.key.clone(),
            last_activity_ms: shift(head.last_activity_ms, to_local_ms),
            traffic: head.traffic,
            messages: self.messages(),
            bytes: self.bytes(),
            first_sequence: first_stored
                .or_else(|| queue.waiting.keys().next().copied())
                .unwrap_or(0),
            last_sequence: head.next_sequence - 1,
            waiting: queue.waiting.len() as u64,
            delayed: (queue.delayed.len() + queue.retries.len()) as u64,
            leased: queue
                .leases
                .values()
                .map(|lease| lease.entries.len() as u64)
                .sum(),
            expired: head.expired,
            discarded: head.discarded,
            holders: (queue.leases.len() + self.members()) as u64,
        }
    }
}

impl ChannelTable {
    /// Prepares a read of messages, each given by its number, sequence and receive count.
    pub(crate) fn read(
        &self,
        channel: ChannelId,
        messages: impl Iterator<Item = (u64, u64, u32)>,
        disk: Option<&DiskReader>,
        to_local_ms: i64,
    ) -> MessageRead {
        let unwritten = &self.unwritten.messages;
        let wanted = |(number, sequence, receives)| Wanted {
            number,
            sequence,
            receives,
            stored: unwritten.get(&(channel, number)).cloned(),
        };
        let mut read = MessageRead {
            channel,
            disk: None,
            to_local_ms,
            wanted: messages.map(wanted).collect(),
        };
        if read.needs_disk() {
            read.disk = disk.cloned();
        }
        read
    }
}
