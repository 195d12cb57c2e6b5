//! Incoming snapshots. Each chunk is written to disk before it is acknowledged, so only one is in
//! memory.
//!
//! A transfer has no overall time limit. One that is idle for a minute is abandoned, and its data
//! is deleted. A completed snapshot also ends the transfers of other senders. A sender whose
//! transfer failed starts again.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::env::blocking::{blocking, spawn_detached};
use crate::protocol::ids::{META_GROUP, group_name};
use crate::replica::state::Record;
use crate::replica::{MessageLayout, NodeId};
use crate::storage::state::{Incoming, ReceivedMessage};
use crate::storage::{StateStore, StorageError};

use super::snapshot::Received;

/// A transfer that is idle for this long is abandoned.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Concurrent transfers per group: one from the leader, and one from a deposed leader that does not
/// know it yet.
const TRANSFERS_MAX: usize = 2;
/// Interval of progress log lines for one transfer.
pub(crate) const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The incoming transfers of one group.
pub(crate) struct Transfers {
    group: u16,
    store: Arc<dyn StateStore>,
    /// By sender. `None` while a chunk is being written.
    open: Mutex<HashMap<NodeId, (u64, Option<Transfer>)>>,
    /// The size of the last accepted offer. 0 for a sender that makes none.
    offered_bytes: AtomicU64,
    shortage: Mutex<Option<Shortage>>,
}

/// The disk space that a replica needs in order to catch up, and the space that it found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shortage {
    pub(crate) needed_bytes: u64,
    pub(crate) free_bytes: u64,
}

struct Transfer {
    incoming: Box<dyn Incoming>,
    chunks: u32,
    touched: Instant,
    progress: Progress,
}

impl Transfers {
    pub(crate) fn new(group: u16, store: Arc<dyn StateStore>) -> Self {
        Self {
            group,
            store,
            open: Mutex::default(),
            offered_bytes: 0.into(),
            shortage: Mutex::default(),
        }
    }

    /// Notes that a snapshot of this size was accepted.
    pub(crate) fn expect(&self, bytes: u64) {
        self.offered_bytes.store(bytes, Ordering::Relaxed);
        self.set_shortage(None);
    }

    /// Why the last attempt to catch up failed, if the reason was a lack of space.
    pub(crate) fn shortage(&self) -> Option<Shortage> {
        *self.shortage.lock()
    }

    pub(crate) fn set_shortage(&self, shortage: Option<Shortage>) {
        *self.shortage.lock() = shortage;
    }

    /// Abandons the transfer of a sender that starts again, so that its space is free.
    pub(crate) async fn abandon(&self, from: NodeId) {
        let earlier = self.open.lock().remove(&from);
        if let Some((_, Some(transfer))) = earlier {
            // An error means that the node is stopping.
            let _ = blocking(move || drop(transfer)).await;
        }
    }

    /// Writes the next chunk. Returns false if a chunk is missing or there are too many transfers.
    /// The sender then starts again.
    pub(crate) async fn take_chunk(
        &self,
        from: NodeId,
        number: u64,
        ordinal: u32,
        records: Vec<Record>,
    ) -> io::Result<bool> {
        let transfer = if ordinal == 0 {
            self.begin(from, number).await?
        } else {
            self.take(from, number, ordinal)
        };
        let Some(mut transfer) = transfer else {
            return Ok(false);
        };
        let group = self.group;
        let bytes: usize = records
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum();
        let received_bytes = transfer.progress.bytes as u64;
        let written = blocking(move || {
            let count = records.len();
            let (records, messages) = if group == META_GROUP {
                (records, Vec::new())
            } else {
                separate_messages(records)
            };
            transfer.incoming.write_with_messages(records, messages)?;
            transfer.chunks += 1;
            transfer.touched = Instant::now();
            if transfer.progress.add(count, bytes) {
                tracing::info!(
                    group = group_name(group),
                    from,
                    progress = %transfer.progress,
                    "receiving snapshot"
                );
            }
            Ok::<_, StorageError>(transfer)
        });
        let transfer = match written.await? {
            Ok(transfer) => transfer,
            Err(error) => {
                self.open.lock().remove(&from);
                if matches!(&error, StorageError::Io { source, .. } if source.kind() == io::ErrorKind::StorageFull)
                {
                    let needed_bytes = self
                        .offered_bytes
                        .load(Ordering::Relaxed)
                        .max(received_bytes + bytes as u64);
                    self.set_shortage(Some(Shortage {
                        needed_bytes,
                        free_bytes: received_bytes,
                    }));
                }
                return Err(io::Error::other(error));
            }
        };
        let given_up = {
            let mut open = self.open.lock();
            match open.get_mut(&from) {
                Some((known, slot)) if *known == number => {
                    *slot = Some(transfer);
                    return Ok(true);
                }
                _ => transfer,
            }
        };
        discard(vec![given_up]);
        Ok(false)
    }

    /// Returns the snapshot if all chunks have arrived. Abandons other senders' transfers, which
    /// usually come from a dead leader and use disk space.
    pub(crate) fn finish(&self, from: NodeId, number: u64, chunks: u32) -> Option<Received> {
        let transfer = self.take(from, number, chunks)?;
        self.set_shortage(None);
        let others = std::mem::take(&mut *self.open.lock());
        discard(others.into_values().filter_map(|(_, slot)| slot).collect());
        tracing::info!(
            group = group_name(self.group),
            from,
            progress = %transfer.progress,
            "snapshot received; installing it"
        );
        Some(Received::new(transfer.incoming))
    }

    /// Abandons idle transfers.
    pub(crate) fn forget_idle(&self) {
        let is_idle = |transfer: &Transfer| transfer.touched.elapsed() >= IDLE_MAX;
        let mut open = self.open.lock();
        let idle: Vec<NodeId> = open
            .iter()
            .filter(|(_, (_, slot))| slot.as_ref().is_some_and(is_idle))
            .map(|(&from, _)| from)
            .collect();
        let idle: Vec<_> = idle
            .into_iter()
            .filter_map(|from| open.remove(&from)?.1)
            .collect();
        drop(open);
        discard(idle);
    }

    /// Starts a transfer, replacing any earlier one from the same sender.
    async fn begin(&self, from: NodeId, number: u64) -> io::Result<Option<Transfer>> {
        self.forget_idle();
        let earlier = {
            let mut open = self.open.lock();
            let earlier = open.remove(&from);
            if open.len() >= TRANSFERS_MAX {
                return Ok(None);
            }
            open.insert(from, (number, None));
            earlier
        };
        discard(earlier.and_then(|(_, slot)| slot).into_iter().collect());
        let store = Arc::clone(&self.store);
        let begun = blocking(move || store.receive()).await?;
        match begun {
            Ok(incoming) => Ok(Some(Transfer {
                incoming,
                chunks: 0,
                touched: Instant::now(),
                progress: Progress::default(),
            })),
            Err(error) => {
                self.open.lock().remove(&from);
                Err(io::Error::other(error))
            }
        }
    }

    /// Takes out a transfer that has exactly `chunks` chunks. Its slot stays occupied.
    fn take(&self, from: NodeId, number: u64, chunks: u32) -> Option<Transfer> {
        let mut open = self.open.lock();
        let Entry::Occupied(mut entry) = open.entry(from) else {
            return None;
        };
        let (known, slot) = entry.get_mut();
        if *known != number {
            return None;
        }
        slot.take_if(|transfer| transfer.chunks == chunks)
    }
}

/// Takes the messages out of a shard's records.
fn separate_messages(all: Vec<Record>) -> (Vec<Record>, Vec<ReceivedMessage>) {
    let mut records = Vec::new();
    let mut messages = Vec::new();
    for (key, value) in all {
        match MessageLayout::of(&key, &value) {
            Some(MessageLayout {
                head_bytes,
                summary,
                ..
            }) => messages.push(ReceivedMessage {
                key,
                value,
                head_bytes,
                summary,
            }),
            None => records.push((key, value)),
        }
    }
    (records, messages)
}

/// Drops transfers on a blocking thread.
fn discard(transfers: Vec<Transfer>) {
    if !transfers.is_empty() {
        spawn_detached(move || drop(transfers));
    }
}

/// The progress of a transfer, and when it was last logged.
#[derive(Debug)]
pub(crate) struct Progress {
    records: usize,
    bytes: usize,
    began: Instant,
    logged: Instant,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            records: 0,
            bytes: 0,
            began: Instant::now(),
            logged: Instant::now(),
        }
    }
}

impl Progress {
    /// Adds to the counts. Returns true if a log line is due.
    pub(crate) fn add(&mut self, records: usize, bytes: usize) -> bool {
        self.records += records;
        self.bytes += bytes;
        let due = self.logged.elapsed() >= LOG_INTERVAL;
        if due {
            self.logged = Instant::now();
        }
        due
    }
}

impl std::fmt::Display for Progress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            records,
            bytes,
            began,
            ..
        } = self;
        write!(
            f,
            "{records} records, {bytes} bytes in {:.1} s",
            began.elapsed().as_secs_f64()
        )
    }
}

#[cfg(test)]
#[path = "transfers_test.rs"]
mod tests;
