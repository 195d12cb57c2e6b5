//! A member of a group, which claims pages from the group's replicated position.

use std::time::Duration;

use bytestring::ByteString;
use tokio::time::{Instant, sleep, timeout_at};
use troupemq_core::replica::ShardId;
use troupemq_core::replica::channel::{ChannelCommand, ChannelMessage, ChannelOutcome, GroupTurn, HolderId, Start};

use super::subscription::Cursor;
use crate::patterns::channels::{ChannelError, Channels, RETRY, Result};

/// How long a member leaves events to the member whose turn it is, which may be stalled.
const YIELD: Duration = Duration::from_millis(20);

/// Dropping it leaves the group.
pub(super) struct Member {
    channels: Channels,
    shard: ShardId,
    name: ByteString,
    group: ByteString,
    id: HolderId,
    /// The first sequence of the last claim that was delivered.
    done: Option<u64>,
    is_confirmed: bool,
}

impl Member {
    pub(super) async fn join(cursor: &Cursor, group: &str, start: Start) -> Result<Self> {
        let (channels, name) = (cursor.channels.clone(), cursor.key.name.clone());
        let id = channels.new_holder();
        let mut member = Self { channels, shard: cursor.shard, name, group: group.into(), id, done: None, is_confirmed: true };
        member.submit_join(cursor, start).await?;
        Ok(member)
    }

    async fn submit_join(&mut self, cursor: &Cursor, start: Start) -> Result<()> {
        if self.channels.cluster()?.incarnation() != self.id.incarnation {
            self.id = self.channels.new_holder();
        }
        self.done = None;
        let (_, channels_max) = self.channels.admit_channel(&cursor.key)?;
        let join =
            ChannelCommand::Join { name: self.name.clone(), group: self.group.clone(), member: self.id, start, channels_max };
        match self.channels.submit(self.shard, join, None).await {
            Err(ChannelError::UnknownTransaction) => Err(ChannelError::Unavailable),
            other => other.map(drop),
        }
    }

    pub(super) async fn next(&mut self, cursor: &mut Cursor) -> Result<Vec<ChannelMessage>> {
        if !std::mem::replace(&mut self.is_confirmed, true) {
            self.channels.submit_surely(self.shard, self.claim(false));
        }
        loop {
            match self.try_next(cursor).await {
                Ok(messages) if messages.is_empty() => {}
                // The membership has ended, which the next round sees in the replica.
                Err(ChannelError::NotFound | ChannelError::UnknownTransaction) => {}
                Err(ChannelError::Unavailable | ChannelError::Overloaded | ChannelError::OutcomeUnknown) => sleep(RETRY).await,
                result => return result,
            }
        }
    }

    async fn try_next(&mut self, cursor: &mut Cursor) -> Result<Vec<ChannelMessage>> {
        self.wait_for_turn(cursor).await?;
        let outcome = self.channels.submit(self.shard, self.claim(true), None).await?;
        let ChannelOutcome::Claimed { channel, sequences } = outcome else { return Ok(Vec::new()) };
        let page = self.channels.read(self.shard, |state| state.read_events(channel, sequences.clone()))?;
        let Some((read, _)) = page.filter(|_| !sequences.is_empty()) else { return Ok(Vec::new()) };
        let messages = self.channels.fetch(read).await?;
        cursor.position = Some((channel, sequences.end.max(cursor.next_in(channel))));
        (self.done, self.is_confirmed) = (Some(sequences.start), false);
        Ok(messages)
    }

    /// Joins again if the channel was deleted and created anew, or this node was declared dead.
    async fn wait_for_turn(&mut self, cursor: &mut Cursor) -> Result<()> {
        let mut yield_until = None;
        loop {
            let (channel, turn) = self.channels.read(self.shard, |state| {
                (state.channel_id(&cursor.key), state.group_turn(&cursor.key, &self.group, self.id, self.done))
            })?;
            match (turn, channel) {
                (GroupTurn::Own, _) => return Ok(()),
                (GroupTurn::NotMember, Some(channel)) => {
                    self.submit_join(cursor, Start::Sequence(cursor.next_in(channel))).await?
                }
                (GroupTurn::Other, _) => {
                    let until = *yield_until.get_or_insert_with(|| Instant::now() + YIELD);
                    if Instant::now() >= until || timeout_at(until, cursor.watch.changed()).await.is_err() {
                        return Ok(());
                    }
                }
                (GroupTurn::NotMember | GroupTurn::Idle, _) => {
                    yield_until = None;
                    cursor.watch.changed().await;
                }
            }
        }
    }

    fn claim(&self, wants_more: bool) -> ChannelCommand {
        ChannelCommand::Claim { name: self.name.clone(), group: self.group.clone(), member: self.id, done: self.done, wants_more }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let leave = ChannelCommand::Leave { name: self.name.clone(), group: self.group.clone(), member: self.id };
        self.channels.submit_surely(self.shard, leave);
    }
}
