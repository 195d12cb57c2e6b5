//! The positions of groups and sessions in KubeMQ stores. They are restored after the stores'
//! events.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use bytestring::ByteString;
use troupemq_cluster::SubmitError;
use troupemq_core::replica::backup::{Item, ServiceItem};
use troupemq_core::replica::channel::{
    BackupPosition, ChannelId, ChannelKey, ChannelOutcome, ChannelRefusal, Content, Pattern, Reader,
};
use troupemq_core::replica::{Outcome, State, footprint};

use super::error::BackupError;
use super::job::Job;
use super::model::LeftOutReason;
use super::report::Verdict;

pub(super) fn to_item(position: &BackupPosition) -> std::io::Result<Item> {
    let json = serde_json::to_string(position)?;
    Ok(Item::from(ServiceItem::Position(&json)))
}

pub(super) fn from_item(item: &Item) -> Result<Option<BackupPosition>, BackupError> {
    let Some(ServiceItem::Position(json)) = item.as_service_item() else {
        return Ok(None);
    };
    serde_json::from_str(json)
        .map(Some)
        .map_err(|_| BackupError::NotABackup("a position in a store cannot be decoded"))
}

/// The stores of a backup, to tell whether their events have the same sequences in the cluster.
#[derive(Default)]
pub(super) struct Stores {
    hasher: RandomState,
    by_name: HashMap<ByteString, Store>,
    /// The results of `matching_channel`.
    checked: HashMap<ByteString, Option<ChannelId>>,
}

struct Store {
    first_sequence: u64,
    /// The sequence of the last event, and the hash of its content.
    last: Option<(u64, u64)>,
}

impl Stores {
    pub(super) fn observe(&mut self, item: &Item) {
        match item {
            Item::Channel(channel) if channel.key.pattern == Pattern::Store => {
                self.by_name.insert(
                    channel.key.name.clone(),
                    Store {
                        first_sequence: channel.first_sequence,
                        last: None,
                    },
                );
            }
            Item::ChannelMessage { key, message } if key.pattern == Pattern::Store => {
                let last = Some((message.header.sequence, self.hash(&message.content)));
                self.by_name
                    .entry(key.name.clone())
                    .and_modify(|store| store.last = last);
            }
            _ => {}
        }
    }

    fn hash(&self, content: &Content) -> u64 {
        self.hasher
            .hash_one((&content.id, &content.client_id, &content.body))
    }

    /// The store's channel, if it has only the backup's events up to the last of them.
    fn matching_channel(
        &self,
        job: &Job,
        name: &ByteString,
    ) -> Result<Option<ChannelId>, BackupError> {
        let Some(store) = self.by_name.get(name) else {
            return Ok(None);
        };
        let key = ChannelKey::new(Pattern::Store, name.clone());
        let sequence = store.last.map_or(0, |(sequence, _)| sequence);
        let found = job.read(key.shard(job.cluster.shards()), |state| {
            let summary = state.channel_summary(&key)?;
            let has_no_earlier =
                summary.messages == 0 || summary.first_sequence >= store.first_sequence;
            state
                .read_events(summary.id, sequence..sequence.saturating_add(1))
                .filter(|_| has_no_earlier)
                .map(|(read, _)| (summary.id, read))
        })?;
        let Some((channel, read)) = found else {
            return Ok(None);
        };
        let last = read.run().map_err(std::io::Error::other)?.pop();
        let last = last.map(|event| (event.sequence, self.hash(event.content())));
        Ok((last == store.last).then_some(channel))
    }

    /// Moves a position to the start of its store if the events have other sequences there. The
    /// reader then gets some events again, and misses none. Returns the position's channel, or 0
    /// if it was moved.
    pub(super) fn adjust(
        &mut self,
        job: &Job,
        position: &mut BackupPosition,
    ) -> Result<ChannelId, BackupError> {
        let channel = match self.checked.get(&position.store) {
            Some(channel) => *channel,
            None => self.matching_channel(job, &position.store)?,
        };
        self.checked.insert(position.store.clone(), channel);
        let Some((channel, store)) = channel.zip(self.by_name.get(&position.store)) else {
            position.sequence = 0;
            return Ok(0);
        };
        // The backup may have read the session's shard later than the store's.
        let end = store
            .last
            .map_or(store.first_sequence, |(last, _)| last.saturating_add(1));
        position.sequence = position.sequence.min(end);
        Ok(channel)
    }
}

pub(super) async fn restore(
    job: &Job,
    position: BackupPosition,
    channel: ChannelId,
) -> Result<Verdict, BackupError> {
    let (shard, command) = position.clone().command(job.cluster.shards(), channel);
    if let Some(sequence) = job.read(shard, |state| present(state, &position))? {
        let is_same = sequence == position.sequence
            || (position.sequence == 0
                && job.read(shard, |state| is_first(state, &position, sequence))?);
        return Ok(if is_same {
            Verdict::Skipped
        } else {
            Verdict::LeftOut(LeftOutReason::Superseded)
        });
    }
    let _charge = job.charge(footprint::CHANNEL_GROUP_BYTES, 0).await?;
    let reason = match job.submit(shard, &command.into(), false).await? {
        Outcome::Channel(ChannelOutcome::Refused(ChannelRefusal::NotFound)) => {
            LeftOutReason::ChannelDeleted
        }
        Outcome::Channel(ChannelOutcome::Refused(ChannelRefusal::TooManyMembers)) => {
            LeftOutReason::TooManyGroups
        }
        Outcome::Channel(ChannelOutcome::Refused(_)) => return Err(SubmitError::Unknown.into()),
        // A shard ignores the position of a subscription that it does not have.
        _ if matches!(position.reader, Reader::Session { .. })
            && job
                .read(shard, |state| present(state, &position))?
                .is_none() =>
        {
            LeftOutReason::NoSession
        }
        _ => return Ok(Verdict::Restored),
    };
    Ok(Verdict::LeftOut(reason))
}

/// The position that the reader has in the cluster.
fn present(state: &State, BackupPosition { store, reader, .. }: &BackupPosition) -> Option<u64> {
    match reader {
        Reader::Group(group) => state.group_position(store, group),
        Reader::Session { client, filter } => state
            .session_position(client, filter)
            .map(|position| position.sequence),
    }
}

/// A group that is restored at sequence 0 starts at the store's first event.
fn is_first(state: &State, position: &BackupPosition, sequence: u64) -> bool {
    let summary = state.channel_summary(&ChannelKey::new(Pattern::Store, position.store.clone()));
    summary.is_some_and(|summary| summary.messages == 0 || sequence <= summary.first_sequence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_of_a_position_never_changes() {
        let session = Reader::Session {
            client: "c".into(),
            filter: "f".into(),
        };
        for (reader, json) in [
            (Reader::Group("g".into()), r#"{"Group":"g"}"#),
            (session, r#"{"Session":{"client":"c","filter":"f"}}"#),
        ] {
            let position = BackupPosition {
                store: "s".into(),
                reader,
                sequence: 7,
            };
            let filter = format!(r#"{{"store":"s","reader":{json},"sequence":7}}"#).into();
            let item = Item::AwaitsRetained {
                client: "\0position".into(),
                filter,
            };
            assert_eq!(to_item(&position).unwrap(), item);
            assert_eq!(from_item(&item).unwrap(), Some(position));
        }
    }
}
