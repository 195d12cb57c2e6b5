//! Restores KubeMQ channels. Each item is one command, and many are in flight at once.

use futures_util::future::join_all;
use troupemq_cluster::{PublishSequence, SubmitError};
use troupemq_core::replica::backup::{Counts, Item, shift_header};
use troupemq_core::replica::channel::{BackupMessage, ChannelCommand, ChannelKey, ChannelOutcome, Refusal};
use troupemq_core::replica::{Outcome, ShardId};

use super::error::BackupError;
use super::job::Job;

const IN_FLIGHT_MAX: usize = 256;
const IN_FLIGHT_BYTES_MAX: usize = 1024 * 1024;
/// The disk space of a message beside its content.
const RECORD_BYTES: usize = 128;

/// The commands that are yet to be submitted.
#[derive(Default)]
pub(super) struct ChannelImport {
    commands: Vec<(ShardId, ChannelCommand)>,
    bytes: usize,
}

impl ChannelImport {
    /// Takes a channel or a channel's message, and ignores other items.
    pub(super) fn add(&mut self, job: &Job, item: Item, skipped: &mut Counts) -> Result<(), BackupError> {
        let shards = job.cluster.shards();
        let (shard, command) = match item {
            Item::Channel(channel) => (channel.key.shard(shards), ChannelCommand::Restore(channel)),
            Item::ChannelMessage { key, mut message } => {
                let shard = key.shard(shards);
                let skew_ms = job.cluster.local_shards().get(usize::from(shard.0)).map_or(0, |shard| shard.clock.skew_ms());
                shift_header(&mut message.header, skew_ms);
                if is_waiting(job, shard, &key, &message)? {
                    skipped.channel_messages += 1;
                    return Ok(());
                }
                (shard, ChannelCommand::Import { key, message })
            }
            _ => return Ok(()),
        };
        self.bytes += RECORD_BYTES + command.size_bytes();
        self.commands.push((shard, command));
        Ok(())
    }

    pub(super) fn is_full(&self) -> bool {
        self.commands.len() >= IN_FLIGHT_MAX || self.bytes >= IN_FLIGHT_BYTES_MAX
    }

    pub(super) fn flush(&mut self, job: &Job, restored: &mut Counts, skipped: &mut Counts) -> Result<(), BackupError> {
        let Self { commands, bytes } = std::mem::take(self);
        if commands.is_empty() {
            return Ok(());
        }
        let _charge = job.charge_disks(bytes)?;
        let are_channels: Vec<bool> = commands.iter().map(|(_, command)| matches!(command, ChannelCommand::Restore(_))).collect();
        // A message that overtook a failed one would make a second restore skip that one.
        let sequence = std::sync::Arc::new(PublishSequence::default());
        let submit =
            |(shard, command): (ShardId, ChannelCommand)| job.cluster.submit_in_sequence(shard, command.into(), Some(&sequence));
        let outcomes = job.block_on(async { join_all(commands.into_iter().map(submit)).await })?;
        for (outcome, is_channel) in outcomes.into_iter().zip(are_channels) {
            let counts = match outcome? {
                Outcome::Channel(ChannelOutcome::Done) => &mut *restored,
                Outcome::Channel(ChannelOutcome::Refused(Refusal::Stale)) => &mut *skipped,
                _ => return Err(SubmitError::Unknown.into()),
            };
            *if is_channel { &mut counts.channels } else { &mut counts.channel_messages } += 1;
        }
        Ok(())
    }
}

/// Whether a queue still has the message, as in the cluster that the backup was made of.
fn is_waiting(job: &Job, shard: ShardId, key: &ChannelKey, message: &BackupMessage) -> Result<bool, BackupError> {
    let read = job.cluster.read(shard, |state| state.read_waiting(key, message.header.sequence)).ok_or(BackupError::Replicas)?;
    let present = read.map(|read| read.run()).transpose().map_err(std::io::Error::other)?.unwrap_or_default();
    Ok(present.iter().any(|present| present.header().at_ms == message.header.at_ms && *present.content() == message.content))
}
