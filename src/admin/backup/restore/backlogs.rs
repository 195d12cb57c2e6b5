//! Restores what sessions had unread in backlogs.
//!
//! A session's entries are restored one by one for as long as its queue may have them already. The
//! rest waits for the end of the part. Each entry is then submitted once for all its sessions in a
//! shard, which share it again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytestring::ByteString;
use troupemq_cluster::clock::wall_ms;
use troupemq_core::replica::backup::{
    BacklogEntry, CursorItem, EntryItem, Owner, Replay, Replayed, Shared, Step,
};
use troupemq_core::replica::{ShardId, State};

use super::{Label, Restorer, Source};
use crate::backup::error::BackupError;
use crate::backup::model::ItemKind;
use crate::backup::report::Verdict;

/// The entries that wait for the end of the part.
#[derive(Default)]
pub(super) struct Unread {
    replay: Replay,
    /// Their sessions, whose queues have none of them.
    clients: BTreeSet<ByteString>,
    /// The messages that were on their way to those sessions. The outboxes bound them.
    later: Vec<EntryItem>,
    /// The messages that the cursors claim, and those that were found.
    claimed: u64,
    found: u64,
}

impl Unread {
    pub(super) fn has(&self, owner: &Owner) -> bool {
        matches!(owner, Owner::Session(client) if self.clients.contains(client))
    }
}

impl<S: Source> Restorer<'_, S> {
    pub(super) fn backlog_entry(&self, number: u64) -> Result<BacklogEntry, BackupError> {
        match self.source.shared(number)? {
            Shared::Entry(entry) => Ok(*entry),
            Shared::Payload(_) | Shared::Message(_) => Err(BackupError::Checksum),
        }
    }

    pub(super) async fn restore_in_order(&mut self, entry: EntryItem) -> Result<(), BackupError> {
        if self.unread.has(&entry.owner) {
            self.unread.later.push(entry);
            return Ok(());
        }
        self.restore_entry(&entry).await
    }

    pub(super) async fn restore_cursors(
        &mut self,
        client: ByteString,
        cursors: Vec<CursorItem>,
        messages: u64,
    ) -> Result<(), BackupError> {
        self.unread.claimed = self.unread.claimed.saturating_add(messages);
        let mut own = Replay::default();
        for cursor in cursors {
            own.add(client.clone(), cursor);
        }
        let can_wait = self.read(&client, State::has_backlog_commands)?;
        self.queue = Some(self.take_queue(&Owner::Session(client.clone()))?);
        while !(can_wait
            && self
                .queue
                .as_ref()
                .is_some_and(|it| it.before.is_all_taken()))
            && let Some(replayed) = own.next(|number| self.backlog_entry(number))?
        {
            self.restore_for_each(replayed).await?;
        }
        if !own.is_done() {
            own.move_to(&mut self.unread.replay);
            self.unread.clients.insert(client);
        }
        Ok(())
    }

    pub(super) async fn restore_unread(&mut self) -> Result<(), BackupError> {
        let mut replay = std::mem::take(&mut self.unread.replay);
        while let Some(mut replayed) = replay.next(|number| self.backlog_entry(number))? {
            match replayed.filter.take() {
                Some(filter) => self.restore_broadcast(replayed, filter).await?,
                None => self.restore_for_each(replayed).await?,
            }
        }
        for entry in std::mem::take(&mut self.unread.later) {
            self.restore_entry(&entry).await?;
        }
        let Unread { claimed, found, .. } = std::mem::take(&mut self.unread);
        (claimed == found)
            .then_some(())
            .ok_or(BackupError::Checksum)
    }

    async fn restore_for_each(&mut self, replayed: Replayed) -> Result<(), BackupError> {
        for (client, options) in replayed.receivers {
            self.unread.found += 1;
            let entry = replayed.entry.for_session(client, options);
            self.restore_entry(&entry).await?;
        }
        self.report_progress()
    }

    async fn restore_broadcast(
        &mut self,
        Replayed {
            entry, receivers, ..
        }: Replayed,
        filter: ByteString,
    ) -> Result<(), BackupError> {
        let kind = ItemKind::QueuedMessage;
        self.unread.found += receivers.len() as u64;
        if let Some(number) = entry.message.shared {
            self.source.admit(number).await?;
        }
        let message = self.complete(&entry.message)?;
        let is_expired = message.is_expired(wall_ms());
        let mut by_shard: BTreeMap<ShardId, Vec<_>> = BTreeMap::new();
        for (client, options) in receivers {
            let planned = if is_expired {
                Err(Verdict::Skipped)
            } else {
                self.with_session(&client, |_, _| self.job.node.shard_of(&client))?
            };
            match planned {
                Ok(shard) => by_shard.entry(shard).or_default().push((client, options)),
                Err(verdict) => self.job.record(kind, &client, verdict),
            }
        }
        for (shard, receivers) in by_shard {
            let names = receivers.iter().map(|(client, _)| client.clone());
            let labels = names.map(|name| Label { kind, name }).collect();
            let step = Step::Broadcast {
                message: Arc::clone(&message),
                filter: filter.clone(),
                receivers,
            };
            self.add(shard, step, labels).await?;
        }
        self.report_progress()
    }
}
