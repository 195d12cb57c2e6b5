//! Submits channel commands, and reads the local replicas.

use std::sync::Arc;
use std::time::Duration;

use troupemq_cluster::blocking::blocking;
use troupemq_cluster::{ChannelWatch, Cluster, PublishSequence};
use troupemq_core::replica::channel::{
    ChannelCommand, ChannelKey, ChannelMessage, ChannelOutcome, HolderId, MessageRead,
};
use troupemq_core::replica::{Command, Identity, Outcome, ReadError, ShardId, State, Subject};

use super::{ChannelError, Channels, Result};

/// A read of a damaged message is repeated this often before the request fails as unavailable.
const REPAIR_POLLS_MAX: u32 = 50;
const REPAIR_POLL: Duration = Duration::from_millis(100);

impl Channels {
    pub(in crate::patterns) fn cluster(&self) -> Result<&Cluster> {
        self.0.node.cluster().ok_or(ChannelError::Unavailable)
    }

    pub(in crate::patterns) fn shard_of(&self, key: &ChannelKey) -> Result<ShardId> {
        Ok(key.shard(self.cluster()?.shards()))
    }

    /// An id for a lease or a member, which is unique in the cluster.
    pub(in crate::patterns) fn new_holder(&self) -> HolderId {
        self.0.node.new_connection(0)
    }

    /// Submits at the call. The future may be dropped without withdrawing the command.
    pub(in crate::patterns) fn submit(
        &self,
        shard: ShardId,
        command: ChannelCommand,
        sequence: Option<&Arc<PublishSequence>>,
    ) -> impl Future<Output = Result<ChannelOutcome>> + Send + use<> {
        self.submit_command(shard, command.into(), sequence)
    }

    /// The channel that has this name now.
    pub(in crate::patterns) async fn identity(&self, key: &ChannelKey) -> Result<Option<Identity>> {
        let shard = self.shard_of(key)?;
        self.sync(shard).await?;
        self.read(shard, |state| state.identity(Subject::Channel(key.clone())))
    }

    /// Like `submit`, for a command that must not change a later channel of the same name.
    pub(in crate::patterns) async fn submit_for(
        &self,
        shard: ShardId,
        channel: &Identity,
        command: ChannelCommand,
    ) -> Result<ChannelOutcome> {
        let command = channel.guard(command);
        self.submit_command(shard, command, None).await
    }

    fn submit_command(
        &self,
        shard: ShardId,
        command: Command,
        sequence: Option<&Arc<PublishSequence>>,
    ) -> impl Future<Output = Result<ChannelOutcome>> + Send + use<> {
        let submitted = self
            .cluster()
            .map(|cluster| cluster.submit_in_sequence(shard, command, sequence));
        let channels_max = self.limits().channels_max;
        async move {
            match submitted?.await? {
                Outcome::Channel(ChannelOutcome::Refused(refusal)) => {
                    Err(ChannelError::of_refusal(refusal, channels_max))
                }
                Outcome::Channel(outcome) => Ok(outcome),
                Outcome::Stale => Err(ChannelError::NotFound),
                // The upload of a large body was discarded.
                _ => Err(ChannelError::Unavailable),
            }
        }
    }

    /// Submits a command that must take effect however long that takes, because it frees messages
    /// for other receivers.
    pub(in crate::patterns) fn submit_surely(&self, shard: ShardId, command: ChannelCommand) {
        let Ok(cluster) = self.cluster() else { return };
        if cluster
            .submit_nowait(shard, command.clone().into())
            .is_err()
        {
            self.0.postponed.lock().push((shard, command));
        }
    }

    pub(super) fn submit_postponed(&self) {
        let postponed = std::mem::take(&mut *self.0.postponed.lock());
        postponed
            .into_iter()
            .for_each(|(shard, command)| self.submit_surely(shard, command));
    }

    /// Resolves when the local replica has everything that any node acknowledged before the call.
    pub(in crate::patterns) async fn sync(&self, shard: ShardId) -> Result<()> {
        match self.submit(shard, ChannelCommand::Sync, None).await {
            Err(ChannelError::OutcomeUnknown) => Err(ChannelError::Unavailable),
            other => other.map(drop),
        }
    }

    pub(in crate::patterns) fn read<R>(
        &self,
        shard: ShardId,
        read: impl FnOnce(&State) -> R,
    ) -> Result<R> {
        self.cluster()?
            .read(shard, read)
            .ok_or(ChannelError::Unavailable)
    }

    pub(in crate::patterns) fn watch(&self, key: &ChannelKey) -> Result<ChannelWatch> {
        let cluster = self.cluster()?;
        let shard = cluster
            .local_shards()
            .get(usize::from(key.shard(cluster.shards()).0));
        Ok(shard
            .ok_or(ChannelError::Unavailable)?
            .channel_watchers
            .watch(key))
    }

    /// A shard's time minus this node's wall clock.
    pub(in crate::patterns) fn skew_ms(&self, shard: ShardId) -> i64 {
        let shard = self
            .0
            .node
            .cluster()
            .and_then(|cluster| cluster.local_shards().get(usize::from(shard.0)));
        shard.map_or(0, |shard| shard.clock.skew_ms())
    }

    /// Completes a read, on another thread if it needs the disk. It waits for the repair of a
    /// damaged message.
    pub(in crate::patterns) async fn fetch(
        &self,
        read: MessageRead,
    ) -> Result<Vec<ChannelMessage>> {
        let unreadable = |error: ReadError| ChannelError::Unreadable(error.to_string());
        if !read.needs_disk() {
            return read.run().map_err(unreadable);
        }
        let mut polls_left = REPAIR_POLLS_MAX;
        loop {
            let permit = self.0.reads.acquire().await;
            let attempt = read.clone();
            match blocking(move || attempt.run())
                .await
                .map_err(|_| ChannelError::Unavailable)?
            {
                Err(error) if error.is_damaged() && polls_left > 0 => polls_left -= 1,
                messages => return messages.map_err(unreadable),
            }
            drop(permit);
            tokio::time::sleep(REPAIR_POLL).await;
        }
    }
}
