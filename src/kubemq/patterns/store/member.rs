//! A member of a group, which claims pages from the group's replicated position.

use std::time::Duration;

use bytestring::ByteString;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use troupemq_core::replica::ShardId;
use troupemq_core::replica::channel::{
    ChannelCommand, ChannelMessage, ChannelOutcome, DurableCommand, GROUPS_MAX, GroupTurn,
    HolderId, Start,
};
use troupemq_core::replica::footprint::CHANNEL_GROUP_BYTES;
use troupemq_server::actor::memory::charge::Cost;
use troupemq_server::actor::memory::state::Need;
use troupemq_telemetry::{RateLimited, warn_limited};

use super::confirmation::Confirmation;
use super::subscription::Cursor;
use crate::patterns::channels::{ChannelError, Channels, RETRY, Result, name};

/// How long a member leaves events to the member whose turn it is, which may be stalled.
const YIELD: Duration = Duration::from_millis(20);
/// Slow start: a stream's buffers would take a whole backlog before the next member has joined. So
/// a new member pauses after each full claim, and its claims begin with two events and double at an
/// interval.
const SLOW_START_PAUSE: Duration = Duration::from_millis(100);
const SLOW_START_DOUBLING_MS: u128 = 400;
const SLOW_START_STEPS: u128 = 9;
/// The least that gRPC adds to an event.
const FRAMING_BYTES: usize = 16;

static GROUP_REPLACED: RateLimited = RateLimited::new(Duration::from_secs(10));

/// Dropping it leaves the group.
pub(super) struct Member {
    channels: Channels,
    shard: ShardId,
    name: ByteString,
    group: ByteString,
    id: HolderId,
    /// The number of claims that were delivered, and how many of them the group was told are
    /// processed.
    received: u64,
    confirmed: u64,
    /// `None` if each call of `next` confirms the page before it.
    stream: Option<Stream>,
}

/// The state of a member whose events go to a stream with buffers.
struct Stream {
    joined: Instant,
    paused_until: Instant,
    /// The events and bytes of the page that the stream is taking.
    page: Option<(u32, u64)>,
    confirmation: Confirmation,
}

impl Member {
    /// `client_id` is that of a client behind a stream with buffers.
    pub(super) async fn join(
        cursor: &Cursor,
        group: &str,
        start: Start,
        client_id: Option<&str>,
    ) -> Result<Self> {
        let channels = cursor.channels.clone();
        let now = Instant::now();
        let mut member = Self {
            id: channels.new_holder(),
            channels,
            shard: cursor.shard,
            name: cursor.key.name.clone(),
            group: group.into(),
            received: 0,
            confirmed: 0,
            stream: client_id.map(|_| Stream {
                joined: now,
                paused_until: now,
                page: None,
                confirmation: Confirmation::default(),
            }),
        };
        member
            .submit_join(
                cursor,
                start,
                client_id.map_or(0, |id| name::hash(name::HASH_BASIS, id)),
            )
            .await?;
        Ok(member)
    }

    async fn submit_join(&mut self, cursor: &Cursor, start: Start, owner: u64) -> Result<()> {
        if self.channels.cluster()?.incarnation() != self.id.incarnation {
            self.id = self.channels.new_holder();
        }
        self.received = 0;
        self.confirmed = 0;
        if let Some(stream) = &mut self.stream {
            stream.confirmation = Confirmation::default();
        }
        let (_, channels_max, _new_channel) = self.channels.admit_channel(&cursor.key)?;
        let position = self.channels.read(self.shard, |state| {
            state.group_position(&self.name, &self.group)
        })?;
        let _new_group = position
            .is_none()
            .then(|| {
                self.channels
                    .charge(Cost::item(Need::Growth, CHANNEL_GROUP_BYTES))
            })
            .transpose()?;
        let join = DurableCommand::Join {
            name: self.name.clone(),
            group: self.group.clone(),
            member: self.id,
            owner,
            start,
            channels_max,
        };
        match self.channels.submit(self.shard, join.into(), None).await {
            Err(ChannelError::UnknownTransaction) => Err(ChannelError::Unavailable),
            Ok(ChannelOutcome::Purged { .. }) => {
                warn_limited!(
                    GROUP_REPLACED,
                    store = ?self.name,
                    limit = GROUPS_MAX,
                    "a store has too many groups; removed the position of the one that was unused longest"
                );
                Ok(())
            }
            other => other.map(drop),
        }
    }

    pub(super) async fn next(&mut self, cursor: &mut Cursor) -> Result<Vec<ChannelMessage>> {
        loop {
            if let Some(stream) = &mut self.stream {
                if let Some((events, bytes)) = stream.page.take() {
                    stream.confirmation.sent(events, bytes, Instant::now());
                }
                if stream.paused_until > Instant::now() {
                    sleep_until(stream.paused_until).await;
                }
            }
            match self.try_next(cursor).await {
                Ok(messages) if messages.is_empty() => {}
                // The membership has ended, which the next round sees in the replica.
                Err(ChannelError::NotFound | ChannelError::UnknownTransaction) => {}
                Err(
                    ChannelError::Unavailable
                    | ChannelError::Overloaded
                    | ChannelError::OutcomeUnknown,
                ) => sleep(RETRY).await,
                result => return result,
            }
        }
    }

    async fn try_next(&mut self, cursor: &mut Cursor) -> Result<Vec<ChannelMessage>> {
        self.wait_for_turn(cursor).await?;
        let events_max = self.events_max();
        let outcome = self
            .channels
            .submit(self.shard, self.claim(events_max), None)
            .await?;
        let ChannelOutcome::Claimed { channel, sequences } = outcome else {
            return Ok(Vec::new());
        };
        let page = self.channels.read(self.shard, |state| {
            state.read_events(channel, sequences.clone())
        })?;
        let Some((read, _)) = page.filter(|_| !sequences.is_empty()) else {
            return Ok(Vec::new());
        };
        let messages = self.channels.fetch(read).await?;
        cursor.position = Some((channel, sequences.end.max(cursor.next_in(channel))));
        self.received += 1;
        if let Some(stream) = &mut self.stream {
            let events = u32::try_from(messages.len()).unwrap_or(u32::MAX);
            stream.page = Some((events, messages.iter().map(wire_bytes).sum()));
            if events >= events_max {
                stream.paused_until = Instant::now() + SLOW_START_PAUSE;
            }
        }
        Ok(messages)
    }

    /// Joins again if the channel was deleted and created anew, or this node was declared dead.
    async fn wait_for_turn(&mut self, cursor: &mut Cursor) -> Result<()> {
        let mut yield_until = None;
        loop {
            let (channel, turn) = self.channels.read(self.shard, |state| {
                let turn = state.durable_turn(&cursor.key, &self.group, self.id, self.received);
                (state.channel_id(&cursor.key), turn)
            })?;
            let confirms_at = self.confirm();
            match (turn, channel) {
                (GroupTurn::NotMember, Some(channel)) => {
                    self.submit_join(cursor, Start::Sequence(cursor.next_in(channel)), 0)
                        .await?
                }
                (GroupTurn::Own, _) => return Ok(()),
                (GroupTurn::Other, _) => {
                    let until = *yield_until.get_or_insert_with(|| Instant::now() + YIELD);
                    if Instant::now() >= until
                        || timeout_at(until, cursor.watch.changed()).await.is_err()
                    {
                        return Ok(());
                    }
                }
                (GroupTurn::NotMember | GroupTurn::Idle, _) => {
                    yield_until = None;
                    match confirms_at {
                        Some(at) => _ = timeout_at(at, cursor.watch.changed()).await,
                        None => cursor.watch.changed().await,
                    }
                }
            }
        }
    }

    /// Tells the group about the claims that count as processed. Returns when the next one will.
    fn confirm(&mut self) -> Option<Instant> {
        let (confirmed, next_due) = match &mut self.stream {
            Some(Stream { confirmation, .. }) => (
                confirmation.confirmed(Instant::now()),
                confirmation.next_due(),
            ),
            None => (self.received, None),
        };
        if std::mem::replace(&mut self.confirmed, confirmed) != confirmed {
            // If this fails, the next claim confirms them.
            drop(self.channels.submit(self.shard, self.claim(0), None));
        }
        next_due
    }

    fn events_max(&self) -> u32 {
        let stream = self.stream.as_ref();
        let step =
            stream.map(|stream| stream.joined.elapsed().as_millis() / SLOW_START_DOUBLING_MS);
        step.filter(|step| *step < SLOW_START_STEPS)
            .map_or(u32::MAX, |step| 2 << step)
    }

    fn claim(&self, events_max: u32) -> ChannelCommand {
        DurableCommand::Claim {
            name: self.name.clone(),
            group: self.group.clone(),
            member: self.id,
            received: self.received,
            confirmed: self.confirmed,
            events_max,
        }
        .into()
    }
}

/// A lower bound of an event's size in a gRPC stream.
fn wire_bytes(event: &ChannelMessage) -> u64 {
    let content = event.content();
    let tags: usize = content
        .tags
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum();
    (FRAMING_BYTES + content.id.len() + content.metadata.len() + tags + content.body.len()) as u64
}

impl Drop for Member {
    fn drop(&mut self) {
        let leave = DurableCommand::Leave {
            name: self.name.clone(),
            group: self.group.clone(),
            member: self.id,
        };
        self.channels.submit_surely(self.shard, leave.into());
    }
}
