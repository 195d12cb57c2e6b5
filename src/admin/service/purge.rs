//! Counts and purges the queues of sessions and shared subscriptions.
//!
//! A purge spares the messages that were sent, and those that arrived after its count. A shard does
//! not know exactly what was sent. So the dispatcher purges a shared subscription, and the node of a
//! connection purges what the shard leaves of its queue.

use std::time::Duration;

use troupemq_core::replica::{self, Command, ConnectionRef, Identity, ShardId, State};
use troupemq_mqtt::GroupId;
use troupemq_server::actor::shared;
use troupemq_server::actor::worker::inspection::{self, PurgeBound};

use super::clients::LocalConnection;
use super::peers::{Request, TIMEOUT};
use super::{Admin, QueueOwner};
use crate::rest::ApiError;
use crate::rest::model::{Selection, Timestamp, UpTo};

/// The entries that one command of a purge removes.
const PURGE_BATCH: usize = 1024;
/// A dispatcher's purge lasts as long as the queue needs, and continues after this time.
const DISPATCHER_TIMEOUT: Duration = Duration::from_secs(3600);

impl Admin {
    /// The messages of a queue, including those that were sent and are not acknowledged.
    pub(crate) async fn count_queue(&self, owner: &QueueOwner) -> Result<Selection, ApiError> {
        let (shard, connection) = self.locate(owner).await?;
        let mut selection = self.count_stored(shard, owner)?;
        if let Some(connection) = connection {
            let request = Request::Connection(connection);
            let local: Option<LocalConnection> =
                self.ask(connection.node, &request, TIMEOUT).await?;
            selection.count += local.map_or(0, |local| local.queued);
        }
        Ok(selection)
    }

    pub(super) fn count_stored(
        &self,
        shard: ShardId,
        owner: &QueueOwner,
    ) -> Result<Selection, ApiError> {
        let at_ms = Timestamp::now().0;
        self.read(shard, |state| {
            let stored = owner.queue(state);
            Selection {
                count: stored.map_or(0, |(queue, _)| queue.len()),
                up_to: UpTo {
                    at_ms,
                    queue: state.number_of(&owner.subject()).unwrap_or(0),
                    next_seq: stored.map_or(0, |(_, head)| head.next_seq),
                    position: state.next_backlog_position(),
                },
            }
        })
    }

    /// The stored queue, and the sequence number before which it is purged. `None` if there is no
    /// such queue, or if it is not the one that was counted.
    pub(super) fn purged_range(
        &self,
        shard: ShardId,
        owner: &QueueOwner,
        up_to: Option<UpTo>,
    ) -> Result<Option<(Identity, u64)>, ApiError> {
        self.read(shard, |state| {
            let number = state.number_of(&owner.subject())?;
            let next_seq = owner.queue(state)?.1.next_seq;
            let before = match up_to {
                Some(counted) if counted.queue != number => return None,
                Some(counted) => {
                    let linked = match owner {
                        QueueOwner::Client(client) => {
                            state.linked_end_seq(client, counted.position)
                        }
                        QueueOwner::Group(_) => 0,
                    };
                    counted.next_seq.max(linked).min(next_seq)
                }
                None => next_seq,
            };
            Some((state.identity(owner.subject())?, before))
        })
    }

    /// Removes the messages that were counted, or else those that are queued now. Returns their
    /// number.
    pub(crate) async fn purge(
        &self,
        owner: &QueueOwner,
        up_to: Option<UpTo>,
    ) -> Result<usize, ApiError> {
        let (shard, connection) = self.locate(owner).await?;
        let unread = self.purge_unread(shard, owner, up_to).await?;
        let Some((identity, before_seq)) = self.purged_range(shard, owner, up_to)? else {
            return Ok(unread);
        };
        if let QueueOwner::Group(group) = owner {
            let leader = (self.cluster.leader(shard))
                .ok_or_else(|| ApiError::unavailable("The queue's shard is electing a leader"))?;
            if self.knows_version_12(leader) {
                let group = group.clone();
                let request = Request::PurgeGroup { group, before_seq };
                return self.ask(leader, &request, DISPATCHER_TIMEOUT).await;
            }
        }
        let mut removed = self
            .purge_stored(shard, owner, &identity, before_seq)
            .await?;
        removed += unread;
        if let Some(connection) = connection {
            let request = if self.knows_version_12(connection.node) {
                let through_ms = up_to.map_or(u64::MAX, |counted| counted.at_ms);
                Request::PurgeUnsent {
                    connection,
                    before_seq,
                    through_ms,
                }
            } else {
                Request::PurgeQueue(connection)
            };
            removed += self
                .ask::<usize>(connection.node, &request, TIMEOUT)
                .await?;
        }
        if removed > 0 && matches!(owner, QueueOwner::Client(_)) {
            self.node.announce_room(shard).await?;
        }
        Ok(removed)
    }

    /// Removes the messages that a session has unread in backlogs.
    async fn purge_unread(
        &self,
        shard: ShardId,
        owner: &QueueOwner,
        up_to: Option<UpTo>,
    ) -> Result<usize, ApiError> {
        let QueueOwner::Client(client) = owner else {
            return Ok(0);
        };
        let read = |state: &State| {
            let before = match up_to {
                Some(counted) if Some(counted.queue) != state.number_of(&owner.subject()) => {
                    return None;
                }
                Some(counted) => counted.position,
                None => state.next_backlog_position(),
            };
            let identity = state.identity(owner.subject())?;
            Some((identity, before, state.unread_before(client, before)))
        };
        let Some((identity, before, 1..)) = self.read(shard, read)? else {
            return Ok(0);
        };
        let client = client.clone();
        let command = identity.guard(Command::PurgeUnread { client, before });
        self.submit_purge(shard, command).await
    }

    /// Returns the number of removed entries. Another purge or the receiver may have come first.
    async fn submit_purge(&self, shard: ShardId, command: Command) -> Result<usize, ApiError> {
        Ok(match self.cluster.submit(shard, command).await? {
            replica::Outcome::Purged(count) => count,
            _ => 0,
        })
    }

    /// Removes the entries that the shard may discard.
    async fn purge_stored(
        &self,
        shard: ShardId,
        owner: &QueueOwner,
        identity: &Identity,
        before_seq: u64,
    ) -> Result<usize, ApiError> {
        let mut after = 0;
        let mut removed = 0;
        loop {
            let read = |state: &State| {
                let (queue, _) = owner
                    .queue(state)
                    .filter(|_| !state.is_replaced(identity))?;
                Some(queue.discardable(after, PURGE_BATCH))
            };
            let mut seqs = self.read(shard, read)?.unwrap_or_default();
            seqs.retain(|seq| *seq < before_seq);
            let Some(last) = seqs.last() else {
                return Ok(removed);
            };
            after = *last;
            let command = match owner {
                QueueOwner::Client(client) => Command::Discard {
                    client: client.clone(),
                    seqs,
                },
                QueueOwner::Group(group) => Command::Purge {
                    owner: replica::QueueOwner::Group(group.clone()),
                    seqs,
                },
            };
            removed += self.submit_purge(shard, identity.guard(command)).await?;
        }
    }

    /// Runs on the leader of the group's shard.
    pub(super) async fn purge_local_group(
        &self,
        group: &GroupId,
        before_seq: u64,
    ) -> Result<usize, ApiError> {
        let removed = shared::purge(&self.node, group, before_seq).await;
        removed.ok_or_else(|| {
            ApiError::unavailable(
                "The purge was interrupted by a change in the cluster, and may have removed some messages",
            )
        })
    }

    pub(super) async fn purge_local_queue(
        &self,
        connection: ConnectionRef,
        bound: PurgeBound,
    ) -> Result<usize, ApiError> {
        if !self.is_local(connection) {
            return Ok(0);
        }
        let purged = inspection::purge(&self.node, connection.connection, bound).await;
        purged.ok_or_else(|| {
            ApiError::unavailable("The cluster is overloaded, so some messages were not removed")
        })
    }
}
