//! A queue channel. Each message is in exactly one place: delayed, waiting, leased to one receiver,
//! in the delay before a retry, lost and not yet reported, or in transfer to another queue.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::apply::Applied;
use super::command::{
    Capacity, ChannelOutcome, ChannelRefusal, HolderId, ReceiveCommand, Settlement,
};
use super::maintenance::STEP_MESSAGES;
use super::message::{Content, Header, StoredMessage, Traffic};
use super::record::Place;
use super::retry::Retries;
use super::table::Edit;
use crate::fault_injection::{ChannelFault, is_channel_fault};
use crate::replica::ids::NodeId;

/// The most messages in one lease, and in one `Purge`.
pub const LEASE_MESSAGES_MAX: u32 = 4096;

/// The index of a queue.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// By sequence.
    pub waiting: BTreeMap<u64, Entry>,
    /// The expiry time and sequence of the waiting messages that expire.
    pub expiring: BTreeSet<(u64, u64)>,
    /// By release time and number.
    pub delayed: BTreeMap<(u64, u64), Entry>,
    pub(super) retries: Retries,
    /// Expired and discarded messages by number, until they are reported.
    pub lost: BTreeMap<u64, Entry>,
    pub leases: BTreeMap<HolderId, Lease>,
    deadlines: BTreeSet<(u64, HolderId)>,
    /// In all places.
    pub messages: u64,
    pub bytes: u64,
    /// The nodes whose receivers wait and last got nothing, longest first. Other nodes let them go
    /// first. `apply` does not depend on this, and it is not stored.
    pub passed_over: VecDeque<NodeId>,
}

/// A queue message without its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The number in the keys of its records.
    pub number: u64,
    pub sequence: u64,
    pub expires_at_ms: u64,
    pub bytes: u32,
    pub receives: u32,
    pub receives_max: u32,
    pub has_dead_letter: bool,
    /// It has a `Progress` record, which overrides its header.
    pub has_progress: bool,
}

#[derive(Debug)]
pub(crate) struct Lease {
    pub(super) terms: LeaseTerms,
    /// The holder's node has died.
    is_orphaned: bool,
    /// In the order of their sequences.
    pub entries: VecDeque<Entry>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LeaseTerms {
    pub owner: u64,
    pub ends_at_ms: Option<u64>,
}

impl Entry {
    pub(super) fn new(number: u64, header: &Header, bytes: u32) -> Self {
        Self {
            number,
            sequence: header.sequence,
            expires_at_ms: header.expires_at_ms,
            bytes,
            receives: 0,
            receives_max: header.delivery.receives_max,
            has_dead_letter: !header.delivery.dead_letter.is_empty(),
            has_progress: false,
        }
    }

    pub(crate) fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms != 0 && self.expires_at_ms <= now_ms
    }

    /// Whether it has had its last allowed delivery.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.receives_max != 0 && self.receives >= self.receives_max
    }
}

impl Lease {
    pub(super) fn new(terms: LeaseTerms) -> Self {
        Self {
            terms,
            is_orphaned: false,
            entries: VecDeque::new(),
        }
    }

    fn due_ms(&self) -> Option<u64> {
        if self.is_orphaned {
            Some(0)
        } else {
            self.terms.ends_at_ms
        }
    }

    fn position(&self, sequence: u64) -> Option<usize> {
        self.entries
            .binary_search_by_key(&sequence, |entry| entry.sequence)
            .ok()
    }
}

impl Queue {
    /// An empty queue takes one message of any size.
    pub(crate) fn check_room(&self, capacity: Capacity, bytes: u64) -> Result<(), ChannelRefusal> {
        let is_full = (capacity.messages > 0 && self.messages >= capacity.messages)
            || (capacity.bytes > 0 && self.messages > 0 && self.bytes + bytes > capacity.bytes);
        if is_full {
            Err(ChannelRefusal::QueueFull)
        } else {
            Ok(())
        }
    }

    /// The messages that end with the queue. Its transfers continue.
    pub(crate) fn own_messages(&self) -> u64 {
        let leased: usize = self.leases.values().map(|lease| lease.entries.len()).sum();
        (self.waiting.len() + self.delayed.len() + self.retries.len() + self.lost.len() + leased)
            as u64
    }

    pub(super) fn count_in(&mut self, entry: &Entry) {
        self.messages += 1;
        self.bytes += u64::from(entry.bytes);
    }

    pub(super) fn push_waiting(&mut self, entry: Entry) {
        if entry.expires_at_ms != 0 {
            self.expiring.insert((entry.expires_at_ms, entry.sequence));
        }
        self.waiting.insert(entry.sequence, entry);
    }

    pub(super) fn take_waiting(&mut self, sequence: u64) -> Option<Entry> {
        let entry = self.waiting.remove(&sequence)?;
        if entry.expires_at_ms != 0 {
            self.expiring.remove(&(entry.expires_at_ms, sequence));
        }
        Some(entry)
    }

    fn first_waiting(&self) -> Option<Entry> {
        self.waiting.first_key_value().map(|(_, entry)| *entry)
    }

    pub(super) fn has_leases(&self) -> bool {
        !self.leases.is_empty()
    }

    /// An empty lease ends.
    fn put_lease(&mut self, id: HolderId, lease: Lease) {
        if !lease.entries.is_empty() {
            self.deadlines
                .extend(lease.due_ms().map(|at_ms| (at_ms, id)));
            self.leases.insert(id, lease);
        }
    }

    fn take_lease(&mut self, id: HolderId) -> Option<Lease> {
        let lease = self.leases.remove(&id)?;
        if let Some(at_ms) = lease.due_ms() {
            self.deadlines.remove(&(at_ms, id));
        }
        Some(lease)
    }

    pub(crate) fn lease_of(&self, id: HolderId, owner: u64) -> Result<&Lease, ChannelRefusal> {
        self.leases
            .get(&id)
            .filter(|lease| lease.terms.owner == owner)
            .ok_or(ChannelRefusal::UnknownHolder)
    }

    /// Makes the leases of ended holders due, and rebuilds the deadlines.
    pub(super) fn orphan_leases(&mut self, has_ended: impl Fn(HolderId) -> bool) {
        self.deadlines.clear();
        for (id, lease) in &mut self.leases {
            lease.is_orphaned |= has_ended(*id);
            self.deadlines
                .extend(lease.due_ms().map(|at_ms| (at_ms, *id)));
        }
    }

    pub(super) fn next_due_ms(&self) -> Option<u64> {
        let times = [
            (!self.lost.is_empty()).then_some(0),
            self.expiring.first().map(|(at_ms, _)| *at_ms),
            self.delayed.first_key_value().map(|((at_ms, _), _)| *at_ms),
            self.retries.first_key_value().map(|((at_ms, _), _)| *at_ms),
            self.deadlines.first().map(|(at_ms, _)| *at_ms),
        ];
        times.into_iter().flatten().min()
    }

    /// Whether it has messages that are not in transfer.
    pub(super) fn has_own_messages(&self) -> bool {
        !(self.waiting.is_empty()
            && self.delayed.is_empty()
            && self.retries.is_empty()
            && self.lost.is_empty()
            && self.leases.is_empty())
    }

    fn note_turn(&mut self, node: NodeId, is_served: bool, is_waiting: bool) {
        let position = self.passed_over.iter().position(|passed| *passed == node);
        match (is_served, position) {
            // The nodes ahead of this one did not use their turn.
            (true, Some(position)) => drop(self.passed_over.drain(..=position)),
            (true, None) if self.waiting.is_empty() => self.passed_over.clear(),
            (false, None) if is_waiting => self.passed_over.push_back(node),
            (true | false, _) => {}
        }
    }
}

impl Edit<'_> {
    pub(super) fn send(&mut self, mut header: Header, content: &Arc<Content>) -> ChannelOutcome {
        self.count(Traffic::incoming(content.size_bytes()));
        if header.delayed_to_ms == 0 {
            header.sequence = self.take_sequence();
        }
        let delayed_to_ms = header.delayed_to_ms;
        let at_ms = header.at_ms;
        let entry = self.add_entry(header, content);
        if delayed_to_ms == 0 {
            self.queue.push_waiting(entry);
        } else {
            self.queue
                .delayed
                .insert((delayed_to_ms, entry.number), entry);
        }
        ChannelOutcome::Stored {
            sequence: entry.sequence,
            at_ms,
        }
    }

    /// Stores a message. The caller gives its entry a place.
    pub(super) fn add_entry(&mut self, header: Header, content: &Arc<Content>) -> Entry {
        self.head.last_message += 1;
        let entry = Entry::new(self.head.last_message, &header, content.indexed_bytes());
        self.queue.count_in(&entry);
        self.write_message(
            entry.number,
            StoredMessage {
                header,
                content: Arc::clone(content),
            },
        );
        entry
    }

    /// Deletes a message whose entry was taken from its place.
    pub(super) fn remove_entry(&mut self, entry: Entry) {
        self.queue.messages -= 1;
        self.queue.bytes -= u64::from(entry.bytes);
        self.delete_message(entry.number);
        if entry.has_progress {
            self.delete_progress(entry.number);
        }
    }

    pub(super) fn receive(&mut self, command: &ReceiveCommand) -> Applied {
        if self.queue.leases.contains_key(&command.lease) {
            return Err(ChannelRefusal::Stale);
        }
        let terms = LeaseTerms {
            owner: command.owner,
            ends_at_ms: self.after(command.visibility_ms),
        };
        let mut lease = Lease::new(terms);
        let mut traffic = Traffic::default();
        let messages_max = u64::from(command.messages_max.min(LEASE_MESSAGES_MAX));
        for _ in 0..messages_max + STEP_MESSAGES as u64 {
            let Some(mut entry) = self
                .queue
                .first_waiting()
                .filter(|_| traffic.outgoing_messages < messages_max)
            else {
                break;
            };
            if entry.is_expired(self.now_ms) {
                self.queue.take_waiting(entry.sequence);
                self.head.expired += 1;
                self.lose(entry);
                continue;
            }
            if !lease.entries.is_empty()
                && traffic.outgoing_bytes + u64::from(entry.bytes) > command.bytes_max
            {
                break;
            }
            self.queue.take_waiting(entry.sequence);
            entry.receives = entry.receives.saturating_add(1);
            self.write_progress(&mut entry, Place::Leased(command.lease, terms));
            traffic.add(Traffic::outgoing(entry.bytes as usize));
            lease.entries.push_back(entry);
        }
        let messages = lease.entries.len();
        self.queue.put_lease(command.lease, lease);
        self.queue
            .note_turn(command.lease.node, messages > 0, command.is_waiting);
        self.register(command.lease);
        self.count(traffic);
        let reported = std::mem::replace(&mut self.head.expired_reported, self.head.expired);
        Ok(ChannelOutcome::Received {
            messages,
            expired: self.head.expired.saturating_sub(reported),
        })
    }

    fn after(&self, visibility_ms: u64) -> Option<u64> {
        (visibility_ms > 0).then(|| self.now_ms.saturating_add(visibility_ms))
    }

    /// Settles all the listed messages, or none if one of them is not in the lease.
    pub(super) fn settle(
        &mut self,
        id: HolderId,
        owner: u64,
        sequences: Option<&[u64]>,
        settlement: &Settlement,
    ) -> Applied {
        let lease = self.queue.lease_of(id, owner)?;
        if let Some(unknown) = sequences
            .into_iter()
            .flatten()
            .find(|sequence| lease.position(**sequence).is_none())
        {
            return Err(ChannelRefusal::UnknownSequence(*unknown));
        }
        let mut lease = self
            .queue
            .take_lease(id)
            .ok_or(ChannelRefusal::UnknownHolder)?;
        match sequences {
            Some(sequences) => {
                for sequence in sequences {
                    if let Some(entry) = lease
                        .position(*sequence)
                        .and_then(|at| lease.entries.remove(at))
                    {
                        self.settle_entry(entry, settlement);
                    }
                }
            }
            None => lease
                .entries
                .drain(..)
                .for_each(|entry| self.settle_entry(entry, settlement)),
        }
        let open = lease.entries.len();
        self.queue.put_lease(id, lease);
        self.head.last_activity_ms = self.now_ms;
        Ok(ChannelOutcome::Open(open))
    }

    fn settle_entry(&mut self, mut entry: Entry, settlement: &Settlement) {
        match settlement {
            Settlement::Ack
                if entry.receives == 2
                    && is_channel_fault(ChannelFault::AcknowledgedComesAgain) =>
            {
                self.put_back(entry);
            }
            Settlement::Ack => self.remove_entry(entry),
            Settlement::Reject => {
                if !entry.is_exhausted() {
                    entry.sequence = self.take_sequence();
                }
                self.retry(entry);
            }
            Settlement::Requeue(target) => self.transfer(entry, Some(target.clone())),
            Settlement::Return => self.retry(entry),
            Settlement::Release => {
                entry.receives = entry.receives.saturating_sub(1);
                self.put_back(entry);
            }
        }
    }

    /// Lets a message wait again, unless it has had its last delivery.
    pub(super) fn put_back(&mut self, mut entry: Entry) {
        if !entry.is_exhausted() {
            self.write_progress(&mut entry, Place::Waiting);
            self.queue.push_waiting(entry);
        } else if entry.has_dead_letter {
            self.transfer(entry, None);
        } else {
            self.head.discarded += 1;
            self.lose(entry);
        }
    }

    fn lose(&mut self, mut entry: Entry) {
        self.write_progress(&mut entry, Place::Lost);
        self.queue.lost.insert(entry.number, entry);
    }

    pub(super) fn extend(&mut self, id: HolderId, owner: u64, visibility_ms: u64) -> Applied {
        self.queue.lease_of(id, owner)?;
        let mut lease = self
            .queue
            .take_lease(id)
            .ok_or(ChannelRefusal::UnknownHolder)?;
        lease.terms.ends_at_ms = self.after(visibility_ms);
        for entry in &mut lease.entries {
            self.write_progress(entry, Place::Leased(id, lease.terms));
        }
        let open = lease.entries.len();
        self.queue.put_lease(id, lease);
        Ok(ChannelOutcome::Open(open))
    }

    pub(super) fn purge(&mut self, before: u64) -> ChannelOutcome {
        let before = before.min(self.head.next_sequence);
        self.head.last_activity_ms = self.now_ms;
        let unfinished = |messages| ChannelOutcome::Purged {
            messages,
            rest_before: Some(before),
        };
        let mut messages = self.purge_retries(before, LEASE_MESSAGES_MAX as usize);
        if messages == u64::from(LEASE_MESSAGES_MAX) {
            return unfinished(messages);
        }
        while let Some(entry) = self
            .queue
            .first_waiting()
            .filter(|entry| entry.sequence < before)
        {
            if messages == u64::from(LEASE_MESSAGES_MAX) {
                return unfinished(messages);
            }
            self.queue.take_waiting(entry.sequence);
            self.remove_entry(entry);
            messages += 1;
        }
        ChannelOutcome::Purged {
            messages,
            rest_before: None,
        }
    }

    /// Does one step of returning the leases that have ended, and of releasing delayed messages.
    pub(super) fn release_due(&mut self) {
        let mut returned = 0;
        while returned < STEP_MESSAGES
            && let Some(&(_, id)) = self
                .queue
                .deadlines
                .first()
                .filter(|(at_ms, _)| *at_ms <= self.now_ms)
            && let Some(lease) = self.queue.take_lease(id)
        {
            returned += lease.entries.len();
            let is_lost =
                lease.is_orphaned && is_channel_fault(ChannelFault::DeadNodeLosesMessages);
            let settlement = if is_lost {
                Settlement::Ack
            } else {
                Settlement::Return
            };
            lease
                .entries
                .into_iter()
                .for_each(|entry| self.settle_entry(entry, &settlement));
        }
        for _ in 0..STEP_MESSAGES {
            let Some(first) = self
                .queue
                .delayed
                .first_entry()
                .filter(|first| first.key().0 <= self.now_ms)
            else {
                break;
            };
            let entry = first.remove();
            let sequence = self.take_sequence();
            self.put_back(Entry { sequence, ..entry });
        }
        self.release_retries();
    }

    /// Removes one step of a deleted queue's messages. Its transfers continue.
    pub(super) fn drain_queue(&mut self) {
        let mut entries = Vec::new();
        while entries.len() < STEP_MESSAGES && self.queue.has_own_messages() {
            let queue = &mut *self.queue;
            entries.extend(
                queue
                    .first_waiting()
                    .and_then(|entry| queue.take_waiting(entry.sequence)),
            );
            entries.extend(queue.delayed.pop_first().map(|(_, entry)| entry));
            entries.extend(queue.retries.pop_first().map(|(_, entry)| entry));
            entries.extend(queue.lost.pop_first().map(|(_, entry)| entry));
            let lease = queue
                .leases
                .keys()
                .next()
                .copied()
                .and_then(|id| queue.take_lease(id));
            entries.extend(lease.into_iter().flat_map(|lease| lease.entries));
        }
        entries
            .into_iter()
            .for_each(|entry| self.remove_entry(entry));
    }
}
