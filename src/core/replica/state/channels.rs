//! Read access to the channels of a shard.

use std::ops::{Bound, Range};

use bytestring::ByteString;

use super::State;
use crate::replica::channel::{
    Capacity, ChangedChannels, Channel, ChannelId, ChannelKey, ChannelSummary, Entry, GroupTurn,
    HolderId, ImportTarget, MessageRead, Pattern, PendingTransfer, QueueHead, SessionPosition,
    Staged, Start,
};
use crate::replica::ids::ShardId;

/// The most expired messages that a peek skips.
const SKIPPED_MAX: usize = 65_536;

impl State {
    pub fn channel_id(&self, key: &ChannelKey) -> Option<ChannelId> {
        self.channels.by_key.get(key).copied()
    }

    pub fn channel_count(&self, pattern: Pattern) -> u32 {
        self.channels.counts[pattern as usize]
    }

    /// The approximate memory that the channels and the indexes of their messages take.
    pub(crate) fn channel_memory_bytes(&self) -> u64 {
        self.channels.usage.memory_bytes
    }

    pub fn channel_summary(&self, key: &ChannelKey) -> Option<ChannelSummary> {
        self.channels
            .find(key)
            .map(|(id, channel)| channel.summary(id, self.to_local_ms()))
    }

    /// The channels of a pattern in the order of their names, beginning after a name.
    pub fn channels_after(
        &self,
        pattern: Pattern,
        after: Option<&ByteString>,
    ) -> impl Iterator<Item = &ChannelKey> {
        let start = match after {
            Some(name) => Bound::Excluded(ChannelKey::new(pattern, name.clone())),
            None => Bound::Included(ChannelKey::new(pattern, ByteString::new())),
        };
        self.channels
            .by_key
            .range((start, Bound::Unbounded))
            .map(|(key, _)| key)
            .take_while(move |key| key.pattern == pattern)
    }

    /// A store and the sequence at which `start` is now.
    pub fn store_position(&self, key: &ChannelKey, start: Start) -> Option<(ChannelId, u64)> {
        let (id, channel) = self.channels.find(key)?;
        Some((
            id,
            channel
                .log
                .position(&channel.head, start, self.head.last_at_ms),
        ))
    }

    /// The first page of the stored events among `sequences`, and the sequence that follows it.
    pub fn read_events(&self, id: ChannelId, sequences: Range<u64>) -> Option<(MessageRead, u64)> {
        let channel = self.channels.get(id)?;
        let page = channel.log.page(&channel.head, sequences);
        let end = page.end;
        Some((
            self.channels.read(
                id,
                page.map(|sequence| (sequence, sequence, 0)),
                self.disk.as_ref(),
                self.to_local_ms(),
            ),
            end,
        ))
    }

    pub fn queue_head(&self, key: &ChannelKey) -> Option<QueueHead> {
        let (id, Channel { head, queue, .. }) = self.channels.find(key)?;
        let has_expired = head.expired != head.expired_reported;
        let next_node = queue.passed_over.front().copied();
        Some(QueueHead {
            id,
            waiting: queue.waiting.len(),
            has_expired,
            next_node,
        })
    }

    /// The first waiting messages of a queue that have not expired at `now_ms`, in shard time. The
    /// first of them may exceed `bytes_max`.
    #[cfg(test)]
    pub(crate) fn peek_queue(
        &self,
        key: &ChannelKey,
        messages_max: usize,
        bytes_max: u64,
        now_ms: u64,
    ) -> Option<MessageRead> {
        self.peek_queue_from(key, 0, (messages_max, bytes_max), now_ms)
    }

    /// Like `peek_queue`, from the sequence `first` on.
    pub fn peek_queue_from(
        &self,
        key: &ChannelKey,
        first: u64,
        (messages_max, bytes_max): (usize, u64),
        now_ms: u64,
    ) -> Option<MessageRead> {
        let (id, channel) = self.channels.find(key)?;
        let scanned = channel
            .queue
            .waiting
            .range(first..)
            .map(|(_, entry)| entry)
            .take(messages_max.saturating_add(SKIPPED_MAX));
        let mut bytes = 0;
        let fits = |(at, entry): &(usize, &Entry)| {
            bytes += u64::from(entry.bytes);
            *at == 0 || bytes <= bytes_max
        };
        let entries = scanned
            .filter(|entry| !entry.is_expired(now_ms))
            .take(messages_max)
            .enumerate()
            .take_while(fits);
        Some(self.read_entries(id, entries.map(|(_, entry)| entry)))
    }

    /// The sequences that a lease holds. `None` if it has ended or has another owner.
    pub fn leased_sequences(
        &self,
        id: ChannelId,
        lease: HolderId,
        owner: u64,
    ) -> Option<impl Iterator<Item = u64>> {
        Some(
            self.channels
                .get(id)?
                .queue
                .lease_of(lease, owner)
                .ok()?
                .entries
                .iter()
                .map(|entry| entry.sequence),
        )
    }

    /// The messages that a lease holds.
    pub fn read_lease(&self, id: ChannelId, lease: HolderId) -> Option<MessageRead> {
        Some(self.read_entries(
            id,
            &self.channels.get(id)?.queue.leases.get(&lease)?.entries,
        ))
    }

    pub(crate) fn read_entries<'a>(
        &self,
        id: ChannelId,
        entries: impl IntoIterator<Item = &'a Entry>,
    ) -> MessageRead {
        let messages = entries
            .into_iter()
            .map(|entry| (entry.number, entry.sequence, entry.receives));
        self.channels
            .read(id, messages, self.disk.as_ref(), self.to_local_ms())
    }

    /// Whether a member should claim events now. `done` is as in `ChannelCommand::Claim`.
    #[cfg(test)]
    pub(crate) fn group_turn(
        &self,
        key: &ChannelKey,
        group: &str,
        member: HolderId,
        done: Option<u64>,
    ) -> GroupTurn {
        self.channels
            .find(key)
            .map_or(GroupTurn::NotMember, |(_, channel)| {
                channel.group_turn(group, member, done)
            })
    }

    /// Whether a member of a durable group should claim events now. `received` is as in
    /// `DurableCommand::Claim`.
    pub fn durable_turn(
        &self,
        key: &ChannelKey,
        group: &str,
        member: HolderId,
        received: u64,
    ) -> GroupTurn {
        self.channels
            .find(key)
            .map_or(GroupTurn::NotMember, |(_, channel)| {
                channel.durable_turn(group, member, received)
            })
    }

    /// The position of the subscription that a session of this shard stores under `filter`.
    pub fn session_position(&self, client: &str, filter: &str) -> Option<&SessionPosition> {
        self.channels.positions.get(client)?.get(filter)
    }

    /// Whether a queue would accept a message of this size now.
    pub fn queue_has_room(&self, key: &ChannelKey, capacity: Capacity, bytes: u64) -> bool {
        self.channels
            .find(key)
            .is_none_or(|(_, channel)| channel.queue.check_room(capacity, bytes).is_ok())
    }

    /// The first page of the staged messages that precede all of `pending_transfers`, with their
    /// numbers.
    pub fn staged_messages(&self) -> Vec<(u64, Staged)> {
        self.channels.staged_page()
    }

    /// The first page of this shard's transfers, up to the first staged message.
    pub fn pending_transfers(&self) -> Vec<PendingTransfer> {
        self.channels
            .pending_transfers(self.shard, |id, entry| self.read_entries(id, [entry]))
    }

    /// The number of this shard's oldest transfer.
    pub fn first_transfer(&self) -> Option<u64> {
        self.channels.first_transfer()
    }

    /// The number of this shard's newest transfer; 0 before the first.
    pub(crate) fn last_transfer(&self) -> u64 {
        self.channels.registry.last_transfer
    }

    /// The last transfer that this shard has accepted from `source`.
    pub fn accepted_transfers(&self, source: ShardId) -> u64 {
        self.channels
            .registry
            .accepted
            .get(&source)
            .copied()
            .unwrap_or(0)
    }

    /// Takes the channels that have changed, so that their readers can be woken.
    pub fn take_changed_channels(&mut self) -> ChangedChannels {
        self.channels.take_changed()
    }

    /// The channel and transfer number of each staged message whose publisher is offline.
    pub(crate) fn staged_by_offline_clients(&self) -> Vec<(ChannelKey, u64)> {
        let is_offline = |client: &str| {
            self.sessions
                .get(client)
                .is_some_and(|session| session.connection.is_none())
        };
        let staged = self
            .channels
            .staged
            .by_number
            .iter()
            .filter(|(_, staged)| is_offline(&staged.content.client_id));
        staged
            .map(|(number, staged)| (staged.key.clone(), *number))
            .collect()
    }

    /// The first event that a group of a store has yet to confirm.
    pub fn group_position(&self, store: &ByteString, group: &ByteString) -> Option<u64> {
        let (_, channel) = self
            .channels
            .find(&ChannelKey::new(Pattern::Store, store.clone()))?;
        Some(channel.groups.by_name.get(group)?.first_unconfirmed())
    }

    /// Lists a queue's messages in one step, because they move between places.
    pub fn import_target(&self, key: &ChannelKey) -> Option<ImportTarget> {
        self.channels.import_target(key)
    }

    /// The next page of the messages that the channel held at `import_target`. `None` after the
    /// last.
    pub fn read_import_target(&self, target: &mut ImportTarget) -> Option<MessageRead> {
        if !target.unread_events.is_empty() {
            let (read, next) = self.read_events(target.id, target.unread_events.clone())?;
            target.unread_events.start = next;
            return (!read.is_empty()).then_some(read);
        }
        let page = target.next_entries();
        (!page.is_empty()).then(|| self.read_entries(target.id, &page))
    }
}
