//! The subscription of an MQTT session to a store. A persistent session stores the first event that
//! its client has not acknowledged, and continues there on its next connection.

use std::collections::BTreeSet;

use bytestring::ByteString;
use troupemq_core::replica::ShardId;
use troupemq_core::replica::channel::{ChannelCommand, ChannelId, DurableCommand, SessionPosition};

use super::{Start, Store, Subscription};
use crate::patterns::channels::{Channels, Result};

/// An event's channel and sequence. A store that is deleted and created again has a higher channel
/// id.
pub(crate) type EventId = (ChannelId, u64);

/// The progress of one subscription of a persistent session.
pub(crate) struct Progress {
    channels: Channels,
    shard: ShardId,
    client: ByteString,
    filter: ByteString,
    /// The position that was last submitted.
    stored: SessionPosition,
    /// Earlier connections may have sent the events before this one.
    resent_before: EventId,
    /// The event after the last one that was sent or skipped.
    next: EventId,
    unacknowledged: BTreeSet<EventId>,
}

impl Store {
    /// Subscribes at the position that the session has for its stored `filter`, or else to new
    /// events. If the session is persistent, it has a position when this returns.
    pub(crate) async fn resume(
        &self,
        store: &str,
        client: &ByteString,
        filter: ByteString,
    ) -> Result<(Subscription, Option<Progress>)> {
        let channels = self.channels.clone();
        let shard = ShardId::of(client, channels.cluster()?.shards());
        let (known, is_persistent) = channels.read(shard, |state| {
            (
                state.session_position(client, &filter).cloned(),
                state
                    .stored_session(client)
                    .is_some_and(|session| session.is_persistent()),
            )
        })?;
        let start = known
            .as_ref()
            .map_or(Start::New, |known| Start::Sequence(known.sequence));
        let mut subscription = self.subscribe(store, start, None).await?;
        if let Some(known) = known.as_ref().filter(|known| known.channel != 0) {
            subscription.set_position((known.channel, known.sequence));
        }
        if known.is_none() && !is_persistent {
            return Ok((subscription, None));
        }
        let next @ (channel, sequence) = subscription.position();
        let stored = known.unwrap_or_else(|| SessionPosition {
            store: store.into(),
            channel,
            sequence,
            unsent: sequence,
        });
        let client = client.clone();
        let resent_before = (stored.channel, stored.unsent);
        let progress = Progress {
            channels,
            shard,
            client,
            filter,
            stored,
            resent_before,
            next,
            unacknowledged: BTreeSet::new(),
        };
        // Also if it is known, because an UNSUBSCRIBE that removes it may be on its way.
        progress
            .channels
            .submit(shard, progress.command(), None)
            .await?;
        Ok((subscription, Some(progress)))
    }
}

impl Progress {
    /// Notes that an event is passed to the client. Returns whether it may have been sent before.
    pub(crate) fn sent(&mut self, event: EventId) -> bool {
        self.skipped(event);
        self.unacknowledged.insert(event);
        event < self.resent_before
    }

    pub(crate) fn skipped(&mut self, (channel, sequence): EventId) {
        self.next = (channel, sequence + 1);
    }

    pub(crate) fn acknowledged(&mut self, event: EventId) {
        self.unacknowledged.remove(&event);
    }

    /// Submits the position if it has changed. If that fails, events are only delivered again.
    pub(crate) fn save(&mut self) {
        let (channel, sequence) = self.unacknowledged.first().copied().unwrap_or(self.next);
        let unsent = if self.next.0 == channel {
            self.next.1
        } else {
            u64::MAX
        };
        if (channel, sequence, unsent)
            != (
                self.stored.channel,
                self.stored.sequence,
                self.stored.unsent,
            )
        {
            self.stored = SessionPosition {
                store: self.stored.store.clone(),
                channel,
                sequence,
                unsent,
            };
            drop(self.channels.submit(self.shard, self.command(), None));
        }
    }

    fn command(&self) -> ChannelCommand {
        DurableCommand::Advance {
            client: self.client.clone(),
            filter: self.filter.clone(),
            position: self.stored.clone(),
        }
        .into()
    }
}
