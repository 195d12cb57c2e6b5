//! The events store: a durable log per channel.
//!
//! A subscription is a cursor into the local replica. It reads the next page only when it is asked
//! to, so a replay takes constant memory, and a stalled subscriber holds none and misses nothing
//! that is still retained.

mod confirmation;
mod member;
mod session;
mod subscription;

use std::sync::Arc;
use std::time::Duration;

use troupemq_cluster::PublishSequence;
use troupemq_core::replica::channel::{self, ChannelCommand, ChannelMessage, Content, Pattern};

pub(crate) use session::{EventId, Progress};
pub use subscription::Subscription;

use super::channels::{ChannelError, Channels, NAME_BYTES_MAX, Result, name};
use member::Member;
use subscription::Cursor;

/// Where the reading begins. A position outside the store moves to its nearer end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// After the last stored event.
    New,
    First,
    Last,
    Sequence(u64),
    /// The first event at or after this Unix time.
    TimeMs(u64),
    /// The first event that is at most this old.
    Ago(Duration),
}

impl Start {
    fn in_shard_time(self, skew_ms: i64) -> channel::Start {
        match self {
            Self::New => channel::Start::New,
            Self::First => channel::Start::First,
            Self::Last => channel::Start::Last,
            Self::Sequence(sequence) => channel::Start::Sequence(sequence),
            Self::TimeMs(at_ms) => channel::Start::TimeMs(at_ms.saturating_add_signed(skew_ms)),
            Self::Ago(age) => {
                channel::Start::AgoMs(u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
            }
        }
    }
}

/// The result of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    pub sequence: u64,
    pub stored_at_ms: u64,
}

/// An event of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredEvent {
    pub content: Arc<Content>,
    pub sequence: u64,
    pub stored_at_ms: u64,
}

impl StoredEvent {
    fn of(message: &ChannelMessage) -> Self {
        Self {
            content: Arc::clone(message.content()),
            sequence: message.sequence,
            stored_at_ms: message.at_ms(),
        }
    }
}

/// The operations on stores.
#[derive(Clone)]
pub struct Store {
    channels: Channels,
}

impl Store {
    pub(super) fn new(channels: Channels) -> Self {
        Self { channels }
    }

    /// Submits an event at the call, so events are stored in the order of the calls. Resolves when
    /// the event is durable. Once an event of `sequence` has failed, later ones are refused.
    pub fn append(
        &self,
        channel: &str,
        content: Content,
        sequence: Option<&Arc<PublishSequence>>,
    ) -> impl Future<Output = Result<Appended>> + Send + use<> {
        let retention = self.channels.limits().retention();
        let stored = name::key(Pattern::Store, channel).and_then(|key| {
            self.channels
                .store_message(&key, None, content, sequence, &|content, channels_max| {
                    ChannelCommand::Append {
                        name: key.name.clone(),
                        content,
                        retention,
                        channels_max,
                    }
                })
        });
        async move {
            stored?.await.map(|(sequence, stored_at_ms)| Appended {
                sequence,
                stored_at_ms,
            })
        }
    }

    /// Subscribes to a channel, which need not exist yet. The position is fixed when this returns.
    ///
    /// The members of a group, on any nodes, share the events. A new group begins at `start`, and
    /// keeps its position without members. An empty name means no group.
    pub async fn subscribe(
        &self,
        channel: &str,
        start: Start,
        group: Option<&str>,
    ) -> Result<Subscription> {
        self.subscribe_for(None, channel, start, group).await
    }

    /// Like `subscribe`. With a client id, the events go to a stream whose buffers may be lost, so
    /// `Subscription::next` confirms nothing to a group.
    pub async fn subscribe_for(
        &self,
        client_id: Option<&str>,
        channel: &str,
        start: Start,
        group: Option<&str>,
    ) -> Result<Subscription> {
        let channels = &self.channels;
        let key = name::key(Pattern::Store, channel)?;
        let shard = channels.shard_of(&key)?;
        let waiting = channels.admit_waiting()?;
        let start = start.in_shard_time(channels.skew_ms(shard));
        let mut cursor = Cursor {
            channels: channels.clone(),
            watch: channels.watch(&key)?,
            key,
            shard,
            position: None,
        };
        let member = match group.filter(|group| !group.is_empty()) {
            Some(group) if group.len() > NAME_BYTES_MAX => return Err(ChannelError::NameTooLong),
            Some(group) => Some(Member::join(&cursor, group, start, client_id).await?),
            None => {
                channels.sync(shard).await?;
                None
            }
        };
        cursor.position = channels.read(shard, |state| state.store_position(&cursor.key, start))?;
        Ok(Subscription::new(cursor, member, waiting))
    }

    /// Reads one page of up to `max` events, without waiting for new ones.
    pub async fn read(&self, channel: &str, start: Start, max: usize) -> Result<Vec<StoredEvent>> {
        let channels = &self.channels;
        let key = name::key(Pattern::Store, channel)?;
        let shard = channels.shard_of(&key)?;
        let start = start.in_shard_time(channels.skew_ms(shard));
        channels.sync(shard).await?;
        let page = channels.read(shard, |state| {
            let (id, first) = state.store_position(&key, start)?;
            state.read_events(id, first..first.saturating_add(max as u64))
        })?;
        let Some((read, _)) = page else {
            return Ok(Vec::new());
        };
        Ok(channels
            .fetch(read)
            .await?
            .iter()
            .map(StoredEvent::of)
            .collect())
    }
}
