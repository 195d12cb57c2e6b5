//! Restores KubeMQ channels. Each item is one command, and many are in flight at once.
//!
//! A shard refuses an import by its sequence or number, which says nothing about the message. So
//! this module compares each message with those of the channel, and numbers the imports so that
//! they apply.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::join_all;
use troupemq_cluster::clock::wall_ms;
use troupemq_cluster::{PublishSequence, SubmitError};
use troupemq_core::replica::backup::shift_header;
use troupemq_core::replica::channel::{
    BackupChannel, BackupMessage, ChannelCommand, ChannelKey, ChannelOutcome, ChannelRefusal,
    Pattern, Retention,
};
use troupemq_core::replica::footprint::CHANNEL_BYTES;
use troupemq_core::replica::{Outcome, ShardId};

use super::channel_index::ChannelIndex;
use super::error::BackupError;
use super::job::Job;
use super::model::{ItemKind, LeftOutReason};
use super::report::Verdict;
use super::skews::Skews;

const IN_FLIGHT_MAX: usize = 256;
const IN_FLIGHT_BYTES_MAX: usize = 1024 * 1024;
/// The disk space of a message beside its content.
const RECORD_BYTES: usize = 128;
/// An imported message with this sequence gets the channel's next one.
const NEXT_SEQUENCE: u64 = u64::MAX;

/// The commands that are yet to be submitted.
#[derive(Default)]
pub(super) struct ChannelImport {
    commands: Vec<(ShardId, ChannelCommand)>,
    /// The item of each command, and its verdict if the command succeeds.
    items: Vec<(ItemKind, ChannelKey, Verdict)>,
    bytes: usize,
    /// The channel whose messages are being restored. `None` inside if it has been deleted.
    current: Option<(ChannelKey, Option<Target>)>,
}

/// A channel, with the imports so far.
struct Target {
    before: ChannelIndex,
    retention: Retention,
    messages: u64,
    bytes: u64,
    last_imported: u64,
    /// The sequences that queue messages may keep, except those in `taken`.
    reserved: Range<u64>,
    taken: HashSet<u64>,
}

impl ChannelImport {
    pub(super) fn add_channel(
        &mut self,
        job: &Job,
        channel: BackupChannel,
    ) -> Result<(), BackupError> {
        let shard = channel.key.shard(job.cluster.shards());
        let exists = job.read(shard, |state| state.channel_id(&channel.key).is_some())?;
        let item = (
            ItemKind::Channel,
            channel.key.clone(),
            if exists {
                Verdict::Skipped
            } else {
                Verdict::Restored
            },
        );
        self.push(shard, ChannelCommand::Restore(channel), item);
        Ok(())
    }

    /// The messages of one channel must be adjacent.
    pub(super) fn add_message(
        &mut self,
        job: &Job,
        skews: &Skews,
        key: ChannelKey,
        mut message: Box<BackupMessage>,
    ) -> Result<(), BackupError> {
        let shard = key.shard(job.cluster.shards());
        if self
            .current
            .as_ref()
            .is_none_or(|(current, _)| *current != key)
        {
            self.current = Some((key.clone(), Target::read(job, shard, &key)?));
        }
        let mut target = self.current.as_mut().and_then(|(_, it)| it.as_mut());
        let times = skews.stored_times(message.header.at_ms);
        let is_present =
            (target.as_mut()).is_some_and(|it| it.before.take(&message.content, times));
        shift_header(&mut message.header, skews.own_ms);
        let now_ms = wall_ms().saturating_add_signed(skews.own_ms);
        let (verdict, is_imported) = match target {
            None => (Verdict::LeftOut(LeftOutReason::ChannelDeleted), false),
            Some(target) if key.pattern == Pattern::Store => {
                target.admit_event(&mut message, is_present, now_ms)
            }
            Some(target) => target.admit_queued(&mut message, is_present, now_ms),
        };
        if is_imported {
            self.push(
                shard,
                ChannelCommand::Import {
                    key: key.clone(),
                    message,
                },
                (ItemKind::ChannelMessage, key, verdict),
            );
        } else {
            job.record(ItemKind::ChannelMessage, &name_of(&key), verdict);
        }
        Ok(())
    }

    fn push(
        &mut self,
        shard: ShardId,
        command: ChannelCommand,
        item: (ItemKind, ChannelKey, Verdict),
    ) {
        self.bytes += RECORD_BYTES + command.size_bytes();
        self.commands.push((shard, command));
        self.items.push(item);
    }

    pub(super) fn is_full(&self) -> bool {
        self.commands.len() >= IN_FLIGHT_MAX || self.bytes >= IN_FLIGHT_BYTES_MAX
    }

    pub(super) async fn flush(&mut self, job: &Job) -> Result<(), BackupError> {
        let commands = std::mem::take(&mut self.commands);
        let items = std::mem::take(&mut self.items);
        if commands.is_empty() {
            return Ok(());
        }
        let bytes = std::mem::take(&mut self.bytes);
        let channels = items
            .iter()
            .filter(|(kind, ..)| *kind == ItemKind::Channel)
            .count();
        let memory_bytes = bytes as u64 + channels as u64 * CHANNEL_BYTES;
        let _charge = job.charge(memory_bytes, bytes).await?;
        // A message that overtook a failed one would stay ahead of it after a second restore.
        let sequence = Arc::new(PublishSequence::default());
        let submit = |(shard, command): (ShardId, ChannelCommand)| {
            job.cluster
                .submit_in_sequence(shard, command.into(), Some(&sequence))
        };
        let outcomes = join_all(commands.into_iter().map(submit)).await;
        for (outcome, (kind, key, verdict)) in outcomes.into_iter().zip(items) {
            let verdict = match outcome? {
                Outcome::Channel(ChannelOutcome::Done) => verdict,
                Outcome::Channel(ChannelOutcome::Refused(ChannelRefusal::Stale))
                    if verdict == Verdict::Skipped =>
                {
                    verdict
                }
                Outcome::Channel(ChannelOutcome::Refused(ChannelRefusal::NotFound)) => {
                    Verdict::LeftOut(LeftOutReason::ChannelDeleted)
                }
                _ => return Err(SubmitError::Unknown.into()),
            };
            job.record(kind, &name_of(&key), verdict);
        }
        Ok(())
    }
}

fn name_of(key: &ChannelKey) -> String {
    format!("{}/{}", key.pattern.prefix(), key.name)
}

impl Target {
    fn read(job: &Job, shard: ShardId, key: &ChannelKey) -> Result<Option<Self>, BackupError> {
        let Some(mut found) = job.read(shard, |state| state.import_target(key))? else {
            return Ok(None);
        };
        let mut before = ChannelIndex::new(key.pattern);
        let mut taken = HashSet::new();
        while let Some(page) = job.read(shard, |state| state.read_import_target(&mut found))? {
            for message in page.run().map_err(std::io::Error::other)? {
                before.insert(message.content(), message.header().at_ms);
                taken.extend(
                    Some(message.sequence)
                        .filter(|sequence| found.restored_sequences.contains(sequence)),
                );
            }
        }
        Ok(Some(Self {
            before,
            retention: found.retention,
            messages: found.messages,
            bytes: found.bytes,
            last_imported: found.last_imported,
            reserved: found.restored_sequences,
            taken,
        }))
    }

    /// Returns the event's verdict, and whether to import it.
    fn admit_event(
        &mut self,
        event: &mut BackupMessage,
        is_present: bool,
        now_ms: u64,
    ) -> (Verdict, bool) {
        let Retention {
            age_s,
            messages,
            bytes,
        } = self.retention;
        if is_present {
            return (Verdict::Skipped, false);
        }
        if age_s > 0
            && event
                .header
                .at_ms
                .saturating_add(age_s.saturating_mul(1000))
                <= now_ms
        {
            // An empty store removes it at once, and the later events then keep their sequences.
            return (Verdict::Skipped, self.messages == 0);
        }
        // A store removes its first events, which here would be newer than this one.
        let size = event.content.size_bytes() as u64;
        if (messages > 0 && self.messages >= messages)
            || (bytes > 0 && self.messages > 0 && self.bytes + size > bytes)
        {
            return (Verdict::LeftOut(LeftOutReason::StoreFull), false);
        }
        self.messages += 1;
        self.bytes += size;
        event.header.sequence = NEXT_SEQUENCE;
        (Verdict::Restored, true)
    }

    /// Like `admit_event`, for a queue.
    fn admit_queued(
        &mut self,
        message: &mut BackupMessage,
        is_present: bool,
        now_ms: u64,
    ) -> (Verdict, bool) {
        let header = &mut message.header;
        let is_delayed = header.sequence == 0;
        if !is_delayed
            && (!self.reserved.contains(&header.sequence)
                || (!is_present && self.taken.contains(&header.sequence)))
        {
            // The later messages must not overtake this one, so they get new sequences too.
            self.reserved = 0..0;
            header.sequence = NEXT_SEQUENCE;
        }
        // A message that is moving to another queue starts its expiration again there.
        if is_present
            || (message.requeued_to.is_none() && (1..=now_ms).contains(&header.expires_at_ms))
        {
            return (Verdict::Skipped, false);
        }
        self.last_imported = self.last_imported.saturating_add(1);
        message.number = self.last_imported;
        (Verdict::Restored, true)
    }
}
