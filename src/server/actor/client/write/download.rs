//! A large payload of a stored queue on its way to the socket.
//!
//! A slow client can take minutes for it. If it exceeds the socket's allowance, the connection
//! frees it, and reads it from disk again in ranges as the socket takes them. The stored checksums
//! cover far more than a range, so the connection takes its own from the verified copy first.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::actor::client::Client;
use crate::actor::context::ServerContext;
use crate::actor::memory::buffers::payloads::{PayloadHolders, PayloadKey};
use crate::actor::memory::buffers::scale::BATCH_BYTES;
use crate::actor::worker::fetch::{RELOADED_BYTES_MIN, task_failed};
use crate::cluster::blocking::blocking_read;
use crate::mqtt::{Packet, Source};
use crate::replica::{QueueOwner, ReadError, ShardId, State, StoredPayload};

/// Each block has a checksum, and a read covers whole blocks.
const BLOCK_BYTES: usize = 4096;

thread_local! {
    /// The payloads in the write buffers of this arbiter.
    static HOLDERS: RefCell<PayloadHolders> = RefCell::default();
}

#[derive(Debug)]
pub(super) enum Download {
    InMemory(InMemory),
    OnDisk(OnDisk),
}

#[derive(Debug)]
pub(super) struct InMemory {
    source: Source,
    payload: Bytes,
    key: PayloadKey,
}

impl InMemory {
    pub(super) fn new(source: Source, payload: Bytes) -> Option<Self> {
        let key = PayloadKey::of_payload(&payload)?;
        HOLDERS.with_borrow_mut(|holders| holders.add(key));
        Some(Self {
            source,
            payload,
            key,
        })
    }

    /// This connection's part of the payload's memory. The receivers of a broadcast share it.
    fn own_bytes(&self) -> usize {
        self.payload.len() / HOLDERS.with_borrow(|holders| holders.count(self.key).max(1))
    }
}

impl Drop for InMemory {
    fn drop(&mut self) {
        // The table may be gone when the thread ends.
        _ = HOLDERS.try_with(|holders| holders.borrow_mut().remove(self.key));
    }
}

type Reading = Pin<Box<dyn Future<Output = Result<Vec<u8>, ReadError>>>>;

pub(super) struct OnDisk {
    payload: StoredPayload,
    /// The offset of the first byte that has not been read.
    next: usize,
    /// From the block of `next` on.
    checksums: VecDeque<u32>,
    reading: Option<Reading>,
}

impl fmt::Debug for OnDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OnDisk")
            .field("next", &self.next)
            .finish_non_exhaustive()
    }
}

fn checksums(bytes: &[u8]) -> impl Iterator<Item = u32> {
    let upper_half = |hash: u64| u32::try_from(hash >> 32).unwrap_or_default();
    bytes.chunks(BLOCK_BYTES).map(xxh3_64).map(upper_half)
}

impl OnDisk {
    /// The last `unwritten` bytes of a payload, whose verified copy is `whole`.
    pub(super) fn new(payload: StoredPayload, whole: &[u8], unwritten: usize) -> Option<Self> {
        let next = whole.len().checked_sub(unwritten)?;
        let rest = whole.get(next - next % BLOCK_BYTES..)?;
        (payload.size_bytes() == whole.len()).then(|| Self {
            payload,
            next,
            checksums: checksums(rest).collect(),
            reading: None,
        })
    }

    pub(super) fn unread_bytes(&self) -> usize {
        self.payload.size_bytes() - self.next
    }

    /// Reads the next bytes. It fails if the message has been deleted or damaged meanwhile.
    pub(super) fn poll_next(
        &mut self,
        node: &Arc<ServerContext>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<Result<Bytes, ReadError>> {
        let skipped = self.next % BLOCK_BYTES;
        let start = self.next - skipped;
        let read = || -> Reading { Box::pin(read(Arc::clone(node), self.payload.clone(), start)) };
        let read = ready!(self.reading.get_or_insert_with(read).as_mut().poll(cx));
        self.reading = None;
        let bytes = read?;
        if !checksums(&bytes).all(|found| self.checksums.pop_front() == Some(found)) {
            return Poll::Ready(Err(ReadError::damaged("its checksum does not match")));
        }
        self.next = start + bytes.len();
        Poll::Ready(Ok(Bytes::from(bytes).slice(skipped..)))
    }
}

/// Reads as many blocks as the socket's allowance holds.
async fn read(
    node: Arc<ServerContext>,
    payload: StoredPayload,
    start: usize,
) -> Result<Vec<u8>, ReadError> {
    let turn = Arc::clone(&node.limits.range_fetches).acquire_owned().await;
    let allowance = node.memory().buffers.send_bytes().min(BATCH_BYTES);
    let end = start + allowance.next_multiple_of(BLOCK_BYTES);
    let reading = blocking_read(move || {
        let read = payload.read_unverified(start..end.min(payload.size_bytes()));
        drop(turn);
        read
    });
    reading.await.map_err(task_failed)?
}

impl Client {
    /// The payload of a packet, if a stored queue keeps it until the client has acknowledged it.
    pub(super) fn download_of(&self, packet: &Packet) -> Option<InMemory> {
        let Packet::Publish(publish) = packet else {
            return None;
        };
        let is_large = publish.payload.len() >= RELOADED_BYTES_MIN;
        let source = self
            .machine
            .source_of(publish.packet_id.filter(|_| is_large)?)?;
        self.stored_entry(source)?;
        InMemory::new(source.clone(), publish.payload.clone())
    }

    /// The shard, queue and position of a delivery from a stored queue.
    pub(in crate::actor::client) fn stored_entry(
        &self,
        source: &Source,
    ) -> Option<(ShardId, QueueOwner, u64)> {
        match source {
            Source::Queue { seq } => {
                let identity = self.identity.as_ref()?;
                let owner = QueueOwner::Session(identity.client().clone());
                Some((identity.shard, owner, *seq))
            }
            Source::Share { group, seq } => {
                let shard = self.local.node().shard_of_group(group);
                Some((shard, QueueOwner::Group(group.clone()), *seq))
            }
            Source::Local | Source::Member { .. } | Source::Pattern(_) => None,
        }
    }

    /// Whether `bytes` of payloads may wait in memory for the socket. Those of a shared
    /// subscription also count towards a budget that others need.
    pub(in crate::actor::client) fn may_hold(&self, source: &Source, bytes: usize) -> bool {
        let node = self.local.node();
        let is_budget_short = || match source {
            Source::Share { group, .. } => {
                node.read(node.shard_of_group(group), State::is_fetch_budget_short)
            }
            Source::Queue { .. } | Source::Local | Source::Member { .. } | Source::Pattern(_) => {
                None
            }
        };
        bytes <= node.memory().buffers.send_bytes() && is_budget_short() != Some(true)
    }

    /// Frees the payloads that may not wait for the socket. A new one stays until it is on disk.
    pub(super) fn free_payloads(&mut self) {
        if !self.writer.out.has_download_in_memory() {
            return;
        }
        let mut out = std::mem::take(&mut self.writer.out);
        out.free_downloads(|held, unwritten| {
            if self.may_hold(&held.source, held.own_bytes()) {
                return None;
            }
            let (shard, owner, seq) = self.stored_entry(&held.source)?;
            let find = |state: &State| state.stored_payload(&owner, seq);
            let stored = self.local.node().read(shard, find)??;
            OnDisk::new(stored, &held.payload, unwritten)
        });
        self.writer.out = out;
    }
}
