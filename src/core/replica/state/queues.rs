//! Read access to the queues of sessions and shared subscriptions.

use std::borrow::Cow;

use bytestring::ByteString;

use super::State;
use crate::mqtt::{GroupId, Message, QoS};
use crate::replica::command::restore::Restore;
use crate::replica::message::shift;
use crate::replica::payloads::StoredPayload;
use crate::replica::queues::returned::ReturnedEntry;
use crate::replica::queues::{
    AHEAD_ENTRY_BYTES_MAX, Fetch, Held, Queue, QueueEntry, QueueHead, QueueRead, QueueReader,
    READ_ENTRIES_MAX, RETAINED_ORIGIN_MAX, Slot, StoredLimits,
};
use crate::replica::records::QueueOwner;
use crate::replica::retained::UnconfirmedValue;
use crate::replica::sessions::StoredSession;
use crate::tenant::Usage;

impl State {
    pub(crate) fn queue_of(&self, owner: &QueueOwner) -> Option<&Queue> {
        match owner {
            QueueOwner::Session(client) => Some(&self.sessions.get(client)?.queue),
            QueueOwner::Group(group) => Some(&self.groups.get(group)?.queue),
            QueueOwner::Backlog(id) => Some(&self.sessions.backlogs.get(*id)?.queue),
        }
    }

    pub(super) fn reader(&self) -> QueueReader<'_> {
        QueueReader {
            backlogs: &self.sessions.backlogs,
            disk: self.disk.as_ref(),
            by_ms: self.to_local_ms(),
        }
    }

    /// How many more messages a session's queue accepts. `None` if there is no such queue, or if it
    /// is unlimited, discards its oldest entry when full, or is in its grace period.
    pub fn free_capacity(&self, client: &str) -> Option<usize> {
        self.free_entries(&QueueOwner::Session(client.into()), 0)
    }

    /// Like `free_capacity`, for a shared subscription.
    pub fn group_free_capacity(&self, group: &GroupId) -> Option<usize> {
        self.free_entries(
            &QueueOwner::Group(group.clone()),
            self.groups.held(group).entries,
        )
    }

    fn free_entries(&self, owner: &QueueOwner, held: u32) -> Option<usize> {
        let (queue, head) = self
            .queue_and_head(owner)
            .filter(|_| !self.is_unlimited(owner) && self.grace(owner).is_none())?;
        let limit = head
            .limit
            .saturating_add(held)
            .saturating_add(self.exempt_entries(owner));
        queue.free_capacity(&QueueHead { limit, ..*head })
    }

    /// For how long a session has been offline at `now_ms` in shard time, or at the last entry if that
    /// is later. It is 0 for any other client.
    pub fn offline_ms(&self, client: &str, now_ms: u64) -> u64 {
        let offline =
            (self.sessions.table.stored(client)).filter(|it| it.session.connection.is_none());
        let now_ms = now_ms.max(self.head.last_at_ms);
        offline.map_or(0, |it| now_ms.saturating_sub(it.lifetime.changed_ms))
    }

    /// The part of a shared queue that does not count towards its limits.
    pub fn held(&self, group: &GroupId) -> Held {
        self.groups.held(group)
    }

    /// Whether exempting `held` would give a shared queue more room.
    pub fn is_more_held(&self, group: &GroupId, held: Held) -> bool {
        let known = self.groups.held(group);
        self.groups
            .get(group)
            .is_some_and(|kept| known.max(held.within(&kept.queue)) != known)
    }

    /// Number of entries up to `seq` that are still in a session's queue. If all were sent, these
    /// are the unacknowledged ones.
    pub fn handed_out(&self, client: &str, seq: u64) -> usize {
        (self.sessions.get(client)).map_or(0, |session| session.queue.entries.count_through(seq))
    }

    /// The number and the bytes of a queue's messages.
    pub fn queue_size(&self, owner: &QueueOwner) -> Option<(usize, u64)> {
        self.queue_of(owner).map(|it| (it.len(), it.bytes()))
    }

    /// Up to `max` of the largest queues with their bytes, from the largest on. It visits no others,
    /// and leaves out those below 64 KiB. The sessions that share backlogs have a `max` of their own,
    /// because one backlog makes thousands of them large.
    pub fn largest_queues(&self, max: usize) -> Vec<(QueueOwner, u64)> {
        let with_bytes = |owner: &QueueOwner| Some((owner.clone(), self.queue_of(owner)?.bytes()));
        let mut largest: Vec<_> = self.queues.largest(max).filter_map(with_bytes).collect();
        largest.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
        largest
    }

    /// What the tenant with this prefix holds in this replica.
    pub fn tenant_usage(&self, tenant: &str) -> Usage {
        Usage::stored(self.queues.tenants.bytes(tenant)) + self.retained.tenants.get(tenant)
    }

    /// Queued messages of all sessions and groups.
    pub fn queued_count(&self) -> usize {
        self.queues.entry_count()
    }

    /// The owner of the queue that most recently became nearly full since the last call: a client
    /// id or `$share/<name>/<filter>`.
    pub fn take_nearly_full(&mut self) -> Option<ByteString> {
        match self.queues.nearly_full.take()? {
            QueueOwner::Session(client) => Some(client),
            QueueOwner::Group(group) => Some(group.full()),
            QueueOwner::Backlog(_) => None,
        }
    }

    /// `None` until a node has set them, which needs cluster version 5.
    pub fn limits(&self) -> Option<StoredLimits> {
        self.queues.limits
    }

    /// Whether a session's queue would reject the message.
    pub fn would_reject(&self, client: &str, message: &Message) -> bool {
        let session = self.sessions.get(client).filter(|_| self.queues.rejects());
        let bounds = self
            .sessions
            .bounds_for(client, self.with_excess(self.queues.bounds(), false));
        let discards =
            |session: &StoredSession| bounds.may_discard && session.queue_head.discard_oldest;
        session.is_some_and(|session| {
            let owner = QueueOwner::Session(session.client.clone());
            !discards(session) && self.is_full_for(&owner, message.size_bytes(), bounds)
        })
    }

    /// Like `would_reject`, for a shared subscription.
    pub fn group_would_reject(&self, group: &GroupId, message: &Message) -> bool {
        let bounds = self
            .groups
            .bounds_for(group, self.with_excess(self.queues.bounds(), false));
        self.queues.rejects()
            && self.is_full_for(
                &QueueOwner::Group(group.clone()),
                message.size_bytes(),
                bounds,
            )
    }

    /// Whether a session's queue still has this entry.
    pub fn is_queued(&self, client: &str, seq: u64) -> bool {
        self.sessions
            .get(client)
            .is_some_and(|session| session.queue.entries.contains(seq))
    }

    /// The groups of a member's assigned entries that were never sent. `sent_seq` is the highest
    /// entry sent on the current connection.
    pub fn assigned_after(
        &self,
        client: &ByteString,
        sent_seq: u64,
    ) -> impl Iterator<Item = &GroupId> {
        self.unsent_assigned(client, sent_seq)
            .map(|(_, group)| group)
    }

    /// Like `assigned_after`, with each entry's `seq`.
    pub fn unsent_assigned(
        &self,
        client: &ByteString,
        sent_seq: u64,
    ) -> impl Iterator<Item = (u64, &GroupId)> {
        let sent_seq = self
            .sessions
            .get(client)
            .map_or(0, |session| session.queue_head.sent_seq)
            .max(sent_seq);
        let assigned = self.sessions.assigned.get(client).into_iter().flatten();
        assigned
            .filter(move |(seq, _)| **seq > sent_seq)
            .map(|(seq, group)| (*seq, group))
    }

    /// The retained values that a session's next connection must check.
    pub fn unconfirmed_values(&self, client: &str) -> &[UnconfirmedValue] {
        self.retained
            .unconfirmed
            .get(client)
            .map_or(&[], Vec::as_slice)
    }

    /// Whether a connected client has entries from a shared subscription that have not had their
    /// PUBREC.
    pub fn is_receiving_assigned(&self, client: &ByteString, group: &GroupId) -> bool {
        self.sessions
            .get(client)
            .is_some_and(|session| session.connection.is_some())
            && self
                .sessions
                .assigned
                .get(client)
                .is_some_and(|assigned| assigned.values().any(|of| of == group))
    }

    /// The entries with `seq > after` that members have returned to a shared queue since this
    /// replica was loaded. Some may have left it again.
    pub fn returned_to_group(&self, group: &GroupId, after: u64) -> Vec<ReturnedEntry> {
        self.groups.returned.after(group, after)
    }

    /// Whether a shared subscription has restored messages that stay although it has no member.
    pub fn waits_for_member(&self, group: &GroupId) -> bool {
        self.groups.get(group).is_some_and(|kept| {
            kept.queue_head.limit == Restore::WAITING_LIMIT && !kept.queue.entries.is_empty()
        })
    }

    /// The shared subscriptions for which `waits_for_member` holds.
    pub fn groups_waiting_for_member(&self) -> impl Iterator<Item = &GroupId> {
        self.groups
            .restored
            .iter()
            .filter(|id| self.waits_for_member(id))
    }

    /// How many more entries of retained origin a session's queue takes.
    pub fn retained_room(&self, client: &str) -> usize {
        RETAINED_ORIGIN_MAX.saturating_sub(
            self.sessions
                .get(client)
                .map_or(0, |session| session.queue.retained_count as usize),
        )
    }

    /// Whether the entry at this position of a session's queue has had its PUBREC.
    pub fn awaits_pubcomp(&self, client: &str, seq: u64) -> bool {
        let slot = self
            .sessions
            .get(client)
            .and_then(|session| session.queue.entries.by_seq(seq));
        slot.is_some_and(|slot| !slot.has_message())
    }

    /// Up to `max` entries of a session's queue with `seq > after`, in order.
    pub fn read_queue(&self, client: &str, after: u64, max: usize) -> QueueRead {
        let Some(session) = self.sessions.get(client) else {
            return QueueRead::default();
        };
        let owner = || QueueOwner::Session(session.client.clone());
        let read = self.reader().read(session.queue.after(after, max), owner);
        QueueRead {
            queue: session.queue.number(),
            ..read
        }
    }

    /// A connection's read of up to `max` entries on disk that directly follow `after`. It exceeds
    /// `bytes_max` only with a single entry, and never waits for the budget of fetched payloads.
    pub fn fetch_after(
        &self,
        owner: QueueOwner,
        (after, max): (u64, usize),
        bytes_max: usize,
    ) -> Option<Fetch> {
        let slots = self.queue_of(&owner)?.after(after, max);
        self.reader().for_connection(slots, bytes_max, owner)
    }

    /// Like `fetch_after`, for the small entries of a session's queue, if the queue still has this
    /// number.
    pub fn fetch_ahead(
        &self,
        client: &str,
        (queue, after): (u64, u64),
        bytes_max: usize,
    ) -> Option<Fetch> {
        let session = self
            .sessions
            .get(client)
            .filter(|session| session.queue.number() == queue)?;
        let slots = session.queue.after(after, READ_ENTRIES_MAX);
        self.reader().for_connection(
            slots.take_while(|slot| slot.bytes() <= AHEAD_ENTRY_BYTES_MAX),
            bytes_max,
            QueueOwner::Session(session.client.clone()),
        )
    }

    /// The payload of an entry, if it can be read from disk in ranges.
    pub fn stored_payload(&self, owner: &QueueOwner, seq: u64) -> Option<StoredPayload> {
        let mut slot = self.slot(owner, seq)?;
        if let Some(link) = slot.link() {
            slot = self.sessions.backlogs.source(link)?;
        }
        self.payloads.on_disk(slot.stored(), self.disk.as_ref()?)
    }

    /// Like `read_queue`, for a shared subscription.
    pub fn read_group_queue(&self, group: &GroupId, after: u64, max: usize) -> QueueRead {
        let Some(kept) = self.groups.get(group) else {
            return QueueRead::default();
        };
        let owner = || QueueOwner::Group(group.clone());
        QueueRead {
            queue: kept.queue.id.number(),
            ..self.reader().read(kept.queue.after(after, max), owner)
        }
    }

    /// (`seq`, expiry in wall clock ms) of the reserved entries that can expire, among the first
    /// `max` of a shared queue.
    pub fn reserved_expiring(&self, group: &GroupId, max: usize) -> Vec<(u64, u64)> {
        let Some(kept) = self.groups.get(group) else {
            return Vec::new();
        };
        let reserved = kept
            .queue
            .after(0, max)
            .take_while(|slot| slot.seq() <= kept.queue_head.sent_seq);
        reserved
            .filter_map(|slot| Some((slot.seq(), shift(slot.expires_at_ms()?, self.to_local_ms()))))
            .collect()
    }

    /// The entries of a session's send window with `seq > after` that have expired at `wall_ms`.
    pub fn expired_in_window(&self, client: &str, after: u64, wall_ms: u64) -> Vec<u64> {
        let Some(session) = self.sessions.get(client) else {
            return Vec::new();
        };
        let is_expired = |slot: &Cow<'_, Slot>| {
            slot.expires_at_ms()
                .is_some_and(|at_ms| shift(at_ms, self.to_local_ms()) <= wall_ms)
        };
        // A QoS 2 delivery that has begun is completed [MQTT-4.3.3-7].
        let may_expire = |slot: &Cow<'_, Slot>| {
            slot.qos() != QoS::ExactlyOnce || slot.seq() > session.queue_head.sent_seq
        };
        let unsent = session
            .window()
            .saturating_sub(self.handed_out(client, after));
        session
            .queue
            .after(after, unsent)
            .filter(is_expired)
            .filter(may_expire)
            .map(|slot| slot.seq())
            .collect()
    }

    /// The expired entries from `seq` on that can be released now (see `sessions::assumed_sent`).
    /// `None` if `seq` is not such an entry.
    ///
    /// A client may pass a message on at its PUBREL, so no release overtakes a QoS 2 message that
    /// waits for its PUBREC. `suspended` of the earlier entries are not in flight.
    pub fn releasable(
        &self,
        client: &str,
        seq: u64,
        suspended: usize,
        wall_ms: u64,
    ) -> Option<Vec<u64>> {
        let is_releasable = |seq: &u64| {
            let slot = self.sessions.assumed_sent_entry(client, *seq);
            slot.and_then(|slot| slot.expires_at_ms())
                .is_some_and(|at_ms| shift(at_ms, self.to_local_ms()) <= wall_ms)
        };
        let session = self.sessions.get(client).filter(|_| is_releasable(&seq))?;
        let (earlier, later): (Vec<u64>, Vec<u64>) = (session.queue.entries.iter())
            .take_while(|slot| slot.seq() <= session.queue_head.sent_seq)
            .filter(|slot| slot.qos() == QoS::ExactlyOnce && slot.has_message())
            .map(|slot| slot.seq())
            .partition(|other| *other < seq);
        if earlier.len() > suspended {
            return Some(Vec::new());
        }
        Some(later.into_iter().take_while(is_releasable).collect())
    }

    /// The entries of `seqs` that are no longer in a shared subscription's queue.
    pub fn missing_in_group(&self, group: &GroupId, seqs: impl Iterator<Item = u64>) -> Vec<u64> {
        let queue = self.groups.get(group).map(|kept| &kept.queue);
        seqs.filter(|seq| queue.is_none_or(|queue| !queue.entries.contains(*seq)))
            .collect()
    }

    /// The entries of `peek_session`, in shard time. It blocks on the disk, so use it only for checks.
    pub fn queue_after(&self, client: &str, after: u64, max: usize) -> Vec<QueueEntry> {
        self.read_after(&QueueOwner::Session(ByteString::from(client)), after, max)
    }

    /// Like `queue_after`, for a shared subscription.
    pub fn group_queue_after(&self, group: &GroupId, after: u64, max: usize) -> Vec<QueueEntry> {
        self.read_after(&QueueOwner::Group(group.clone()), after, max)
    }

    fn read_after(&self, owner: &QueueOwner, after: u64, max: usize) -> Vec<QueueEntry> {
        let reader = QueueReader {
            by_ms: 0,
            ..self.reader()
        };
        let read = |slot| match reader
            .fetch(std::iter::once(slot), 0, || owner.clone())?
            .run()
        {
            Err(error) if error.is_damaged() => None,
            read => read.map_err(|error| self.fail(error)).ok()?.pop(),
        };
        (self.all_slots_after(owner, after).take(max))
            .filter_map(|slot| reader.backlogs.entry(&slot).or_else(|| read(slot)))
            .collect()
    }
}
