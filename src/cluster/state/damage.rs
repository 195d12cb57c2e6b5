//! What this node has found and done about damaged data, and its answers to peers that need a good copy.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::ClusterState;
use crate::env::blocking::blocking_read;
use crate::raft::rpc::{MessageCopy, Response};
use crate::replica::repair::Wanted;
use crate::status::DamageStatus;

/// An answer ends with the copy that exceeds this. Heartbeats queue behind it, as behind a chunk of a snapshot.
const ANSWER_BYTES: usize = 256 * 1024;

/// See `DamageStatus`.
#[derive(Debug, Default)]
pub struct DamageCounts {
    pub repaired: AtomicU64,
    pub lost: AtomicU64,
    pub damaged_states: AtomicU64,
    pub checked_bytes: AtomicU64,
    pub passes: AtomicU64,
}

impl ClusterState {
    pub fn damage_status(&self) -> DamageStatus {
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let DamageCounts { repaired, lost, damaged_states, checked_bytes, passes } = &self.damage;
        DamageStatus {
            waiting: self.shards.iter().map(|shard| shard.damaged_count() as u64).sum(),
            repaired: read(repaired),
            lost: read(lost) + self.shards.iter().map(|shard| shard.lost_at_load).sum::<u64>(),
            damaged_states: read(damaged_states),
            checked_bytes: read(checked_bytes),
            passes: read(passes),
        }
    }

    /// Answers `Request::ReadCopies`.
    pub async fn read_copies(&self, group: u16, wanted: Vec<Wanted>) -> Response {
        let group = self.groups.get(usize::from(group));
        let Some((group, shard)) = group.and_then(|group| Some((group, Arc::clone(self.shard(group.shard()?)?)))) else {
            return Response::Refused("no such shard here".to_owned());
        };
        let applied = || group.applied_state().last_applied().map_or(0, |id| id.index);
        let applied_before = applied();
        let copies = blocking_read(move || {
            let (mut copies, mut bytes) = (Vec::new(), 0);
            for wanted in wanted {
                copies.push(match shard.read(|state| state.read_copy(wanted, applied_before))?.run() {
                    Ok(Some(copy)) => {
                        bytes += copy.len();
                        MessageCopy::Intact(copy.into())
                    }
                    Ok(None) => MessageCopy::Absent,
                    Err(error) if error.is_damaged() => MessageCopy::Damaged,
                    Err(_) => return None,
                });
                if bytes >= ANSWER_BYTES {
                    break;
                }
            }
            Some(copies)
        });
        match copies.await {
            // The position is read last, so that it covers every removal that the reads saw.
            Ok(Some(copies)) => Response::Copies { applied: applied(), copies },
            Ok(None) | Err(_) => Response::Refused("this replica cannot be read".to_owned()),
        }
    }
}
