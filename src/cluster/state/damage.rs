//! What this node has found and done about damaged data, and its answers to peers that need a good
//! copy.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::EntryPayload;

use super::ClusterState;
use crate::env::blocking::{blocking, blocking_read};
use crate::group::Group;
use crate::raft::Payload;
use crate::raft::rpc::{CopyRequest, CopySource, MessageCopy, Response};
use crate::raft::snapshot::CHUNK_BYTES;
use crate::replica::repair::{CopyRead, LogSearch, Wanted};
use crate::replica::{ReadError, ShardId, State, StoredRecords};
use crate::shard::Shard;
use crate::status::DamageStatus;
use crate::storage::{StateStore, Storage, StorageError};

/// How long a repair waits for a busy replica to pause.
pub(crate) const PAUSE_WAIT: Duration = Duration::from_secs(1);
/// The position with which a replica in quarantine answers. It will never have more than it has now.
pub(crate) const APPLIED_IN_QUARANTINE: u64 = u64::MAX;

/// See `DamageStatus`.
#[derive(Debug, Default)]
pub(crate) struct DamageCounts {
    pub repaired: AtomicU64,
    pub lost: AtomicU64,
    pub damaged_states: AtomicU64,
    pub checked_bytes: AtomicU64,
    pub passes: AtomicU64,
}

impl ClusterState {
    pub(crate) fn damage_status(&self) -> DamageStatus {
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let DamageCounts {
            repaired,
            lost,
            damaged_states,
            checked_bytes,
            passes,
        } = &self.damage;
        DamageStatus {
            waiting: self
                .shards
                .iter()
                .map(|shard| shard.damaged_count() as u64)
                .sum(),
            repaired: read(repaired),
            lost: read(lost)
                + self
                    .shards
                    .iter()
                    .map(|shard| shard.lost_at_load.len() as u64)
                    .sum::<u64>(),
            damaged_states: read(damaged_states),
            checked_bytes: read(checked_bytes),
            passes: read(passes),
        }
    }

    /// Answers `Request::ReadCopies`.
    pub(crate) async fn read_copies(
        &self,
        group: u16,
        CopyRequest { wanted, from }: CopyRequest,
    ) -> Response {
        let group = self.groups.get(usize::from(group));
        let Some((group, shard)) =
            group.and_then(|group| Some((group, Arc::clone(self.shard(group.shard()?)?))))
        else {
            return Response::Refused("no such shard here".to_owned());
        };
        let applied = || {
            if group.is_quarantined {
                return APPLIED_IN_QUARANTINE;
            }
            group
                .applied_state()
                .last_applied()
                .map_or(0, |id| id.index)
        };
        let copies = match from {
            _ if group.is_quarantined => {
                let storage = Arc::clone(&self.storage);
                let group = group.index;
                blocking(move || salvage(&storage, group, shard.id, wanted)).await
            }
            CopySource::State => {
                let applied = applied();
                blocking_read(move || {
                    let read = |wanted| shard.read(|state| Some(state.read_copy(wanted, applied)));
                    let reads: Option<Vec<_>> = wanted.into_iter().map(read).collect();
                    run_reads(reads.ok_or_else(|| io::Error::other("it has stopped"))?)
                })
                .await
            }
            CopySource::Log { skip } => {
                let group = Arc::clone(group);
                blocking(move || run_reads(search_log(&group, &shard, wanted, skip)?)).await
            }
        };
        match copies.unwrap_or_else(|error| Err(error.into())) {
            // The position is read last, so that it covers every removal that the reads saw.
            Ok(copies) => Response::Copies {
                applied: applied(),
                copies,
            },
            Err(error) => Response::Refused(format!("this replica cannot be read: {error}")),
        }
    }
}

/// Looks for messages in the damaged data of a replica in quarantine.
fn salvage(
    storage: &Storage,
    group: u16,
    shard: ShardId,
    wanted: Vec<Wanted>,
) -> io::Result<Vec<MessageCopy>> {
    let store = storage.salvaged_state(group).map_err(io::Error::other)?;
    let state = store.map(|store| State::with_disk(shard, Arc::new(Salvaged(store)), 0));
    let read = |wanted| Some(state.as_ref()?.read_stored_copy(wanted));
    run_reads(wanted.into_iter().map(read).collect())
}

/// Records in quarantine. Any damage in them costs only the message that is being read.
struct Salvaged(Arc<dyn StateStore>);

impl Salvaged {
    fn error(error: StorageError) -> ReadError {
        match error {
            StorageError::Damaged { .. } => ReadError::damaged(&error),
            other => ReadError(other.to_string()),
        }
    }
}

impl StoredRecords for Salvaged {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        self.0.get(key).map_err(Self::error)
    }

    fn range(
        &self,
        first: &[u8],
        last: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), ReadError> {
        self.0.range(first, last, visit).map_err(Self::error)
    }
}

/// Looks for messages in the unapplied entries. It loads the whole state, so it is only for a
/// replica that serves no clients.
fn search_log(
    group: &Group,
    shard: &Shard,
    wanted: Vec<Wanted>,
    skip: u32,
) -> io::Result<Vec<Option<CopyRead>>> {
    let mut paused = group
        .applied_state()
        .pause(PAUSE_WAIT)
        .ok_or_else(|| io::Error::other("it is busy"))?;
    let mut index = group
        .applied_state()
        .last_applied()
        .map_or(0, |id| id.index + 1);
    if group.needs_snapshot() || group.log().entry(index)?.is_none() {
        return Ok(wanted.iter().map(|_| None).collect());
    }
    paused.write()?;
    let mut search = LogSearch::new(shard.load_stored().map_err(io::Error::other)?, wanted, skip);
    while let Some(entry) = group.log().entry(index)? {
        if let EntryPayload::Normal(Payload::Shard(proposal)) = &entry.payload {
            search.apply(index, proposal);
        }
        index += 1;
    }
    Ok(search.finish())
}

/// Runs as many of the reads as fit in one answer. Blocks on the disk.
fn run_reads(reads: Vec<Option<CopyRead>>) -> io::Result<Vec<MessageCopy>> {
    let mut copies = Vec::new();
    let mut bytes = 0;
    for read in reads {
        copies.push(match read.map_or(Ok(None), CopyRead::run) {
            Ok(Some(copy)) => {
                bytes += copy.len();
                MessageCopy::Intact(copy.into())
            }
            Ok(None) => MessageCopy::Absent,
            Err(error) if error.is_damaged() => MessageCopy::Damaged,
            Err(error) => return Err(io::Error::other(error)),
        });
        // Heartbeats queue behind an answer, as behind a chunk of a snapshot.
        if bytes >= CHUNK_BYTES {
            break;
        }
    }
    Ok(copies)
}
