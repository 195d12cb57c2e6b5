//! `Command::Expire`: handles the deadlines that are due, and sizes the next such command.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use super::scope::Scope;
use crate::replica::due::DueKey;
use crate::replica::queues::Queue;
use crate::replica::records::QueueOwner;
use crate::replica::state::{State, queue_mut};
use crate::signal::removal::RemovalReason;

/// Bounds on the work of one `Expire` or `ExpireUnheard`.
#[derive(Debug, Clone, Copy)]
pub struct ExpiryBatch {
    pub items_max: u32,
    /// The batch ends once the queues of its expired sessions hold this many entries.
    pub entries_max: usize,
    /// No further message expires once those before it need this many bytes read.
    pub bytes_max: u64,
    /// The messages are reported with their payloads.
    pub is_heard: bool,
}

impl State {
    /// The limit for the next expiry command: the number of items that are due, within the bounds.
    /// It visits them in the order of `expire`.
    pub fn due_within(&self, now_ms: u64, batch: ExpiryBatch) -> u32 {
        let due = self.due.through(now_ms).take(batch.items_max as usize);
        let mut due: BinaryHeap<_> = due.map(|(at_ms, key)| Reverse((*at_ms, key))).collect();
        // The remaining entries of the queues that have had their turn.
        let mut queues = BTreeMap::new();
        let mut count = 0;
        let mut entries = 0;
        let mut bytes = 0;
        let mut payloads = BTreeSet::new();
        // An entry of a backlog expires for all its sessions at once.
        let mut further_reports = 0;
        while count as usize + further_reports < batch.items_max as usize
            && entries < batch.entries_max
            && let Some(Reverse((_, key))) = due.pop()
        {
            let (step_entries, step_bytes) = if let DueKey::Channel(id) = key {
                self.channels.step_cost(*id, now_ms)
            } else {
                (0, 0)
            };
            if bytes >= batch.bytes_max && (matches!(key, DueKey::Queue(_)) || step_bytes > 0) {
                break;
            }
            count += 1;
            entries += step_entries;
            bytes += if batch.is_heard { step_bytes } else { 0 };
            if let DueKey::Session(client) = key {
                entries += self
                    .sessions
                    .get(client)
                    .map_or(0, |session| session.queue.own_len());
            }
            let DueKey::Queue(owner) = key else { continue };
            let Some(queue) = self.queue_of(owner) else {
                continue;
            };
            if let QueueOwner::Backlog(id) = owner
                && let Some(backlog) = self.sessions.backlogs.get(*id)
            {
                further_reports += backlog.followers().len().saturating_sub(1);
            }
            let expiring = queues
                .entry(owner)
                .or_insert_with(|| queue.entries.expiring().peekable());
            if let Some(slot) = (expiring.next()).and_then(|(_, seq)| queue.entries.by_seq(seq)) {
                let is_whole = self
                    .payloads
                    .id_of(slot.stored())
                    .is_none_or(|id| id.is_message() || (batch.is_heard && payloads.insert(id)));
                bytes += if is_whole {
                    slot.bytes()
                } else {
                    self.payloads.own_bytes(slot.stored())
                };
            }
            due.extend(
                expiring
                    .peek()
                    .filter(|(at_ms, _)| *at_ms <= now_ms)
                    .map(|(at_ms, _)| Reverse((*at_ms, key))),
            );
        }
        count
    }

    /// Handles up to `limit` due items. Unless `is_heard`, expired messages are only counted.
    pub(super) fn expire(&mut self, scope: &mut Scope, limit: u32, is_heard: bool) {
        let mut channels = Vec::new();
        for _ in 0..limit {
            let Some(key) = self.due.pop_due(scope.now_ms) else {
                break;
            };
            match key {
                DueKey::Will(client) => self.publish_pending_will(scope, &client),
                DueKey::Session(client) => {
                    self.remove_session(scope, &client, RemovalReason::SessionExpired)
                }
                DueKey::Waiting(group, cause) => self.end_wait(scope, &group, cause),
                DueKey::Queue(QueueOwner::Backlog(id)) => self.expire_unread(scope, id, is_heard),
                DueKey::Queue(owner) => self.expire_queued(scope, owner, is_heard),
                DueKey::Retained(topic) => {
                    self.retained.remove(&topic, &mut self.due, &mut self.dirty)
                }
                DueKey::Channel(id) => {
                    self.step_channel(scope, id, is_heard);
                    channels.push(id);
                }
            }
        }
        self.update_channels().reschedule_channels(&channels);
    }

    /// Removes the queue's earliest expiring message. The caller has already popped the queue's
    /// deadline.
    fn expire_queued(&mut self, scope: &mut Scope, owner: QueueOwner, is_heard: bool) {
        let queue = queue_mut(&mut self.sessions, &mut self.groups, &owner);
        let Some(queue) = queue else { return };
        let expired = self
            .queues
            .change(queue, || owner.clone(), Queue::take_first_expiring);
        self.due.change(None, queue.next_expiry_ms(), || {
            DueKey::Queue(owner.clone())
        });
        let Some(expired) = expired else { return };
        let receiver = self.sessions.receiver_of(&owner, expired.seq());
        let qos = expired.qos();
        self.sessions
            .forget_assigned(&owner, expired.seq(), &mut self.dirty);
        self.queues
            .forget_entry(&owner, &expired, &mut self.dirty, &mut self.payloads);
        self.recount_excess(&owner);
        if !is_heard {
            if let Some((header, _)) = self.header_of_taken(&owner, expired) {
                self.count_expired(scope, &header, qos, receiver);
            }
        } else if let Some(message) = self.message_to_report(scope, &owner, expired) {
            self.report_expired(scope, message, qos, receiver);
        }
    }
}
