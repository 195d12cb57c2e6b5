//! Keeps the order of Sparkplug's NBIRTH and NDEATH.
//!
//! A birth has QoS 0 and a death QoS 1, so the birth would pass a death that waits for the send
//! window or is in the replicated queue. The subscriber would then take the edge node for offline.
//! Later QoS 0 messages wait behind the birth, and so does a later death.
//!
//! The birth's node has waited until this node's replica has the earlier deaths
//! (`client/inbound/will_order.rs`).

use std::collections::VecDeque;

use super::{Queue, QueueItem};
use crate::mqtt::{Delivery, Message, QoS};
use crate::replica::State;
use crate::signal::sparkplug::{Certificate, certificate_of, split_prefix};

#[derive(Default)]
pub(super) struct Births {
    /// The number of the last death in the in-memory queue.
    last_death: Option<u64>,
    waiting: VecDeque<Birth>,
    /// A death in the replicated queue waits for the first of these births.
    is_entry_waiting: bool,
}

#[derive(Clone, Copy)]
struct Birth {
    /// Its number in the in-memory queue.
    number: u64,
    /// The end of the replicated queue when it arrived.
    next_seq: u64,
}

/// What the first waiting birth means for the next message from memory.
#[derive(Clone, Copy, Default)]
pub(super) struct BirthOrder(Option<(u64, bool)>);

impl BirthOrder {
    pub(super) fn allows(self, number: u64, live: &Delivery) -> bool {
        self.0.is_none_or(|(birth, is_held)| match live.qos {
            _ if number < birth => true,
            QoS::AtMostOnce => !is_held,
            QoS::AtLeastOnce | QoS::ExactlyOnce => !is_death(&live.message),
        })
    }
}

fn is_death(message: &Message) -> bool {
    certificate_of(split_prefix(&message.topic).1) == Some(Certificate::NodeDeath)
}

impl Queue {
    /// Call this when the in-memory queue has taken a certificate as its last message.
    pub(super) fn note_certificate(&mut self, certificate: Certificate, qos: QoS) {
        let number = self.waiting.queue().next_number().saturating_sub(1);
        match (certificate, qos == QoS::AtMostOnce) {
            (Certificate::NodeDeath, false) => {
                self.births.get_or_insert_default().last_death = Some(number)
            }
            (Certificate::NodeBirth, true) => {
                let next_seq = self.read_own(|state, client| {
                    state
                        .stored_session(client)
                        .map_or(0, |it| it.queue_head.next_seq)
                });
                self.first_birth();
                self.births
                    .get_or_insert_default()
                    .waiting
                    .push_back(Birth {
                        number,
                        next_seq: next_seq.unwrap_or(0),
                    });
            }
            _ => {}
        }
    }

    /// Forgets the births that have left the queue, and returns the next.
    fn first_birth(&mut self) -> Option<Birth> {
        let births = self.births.as_mut()?;
        let first = self.waiting.queue().first_qos0().unwrap_or(u64::MAX);
        while births
            .waiting
            .pop_front_if(|birth| birth.number < first)
            .is_some()
        {
            if std::mem::take(&mut births.is_entry_waiting) {
                self.own.post(QueueItem::Queued);
            }
        }
        births.waiting.front().copied()
    }

    pub(super) fn birth_order(&mut self) -> BirthOrder {
        let Some(Birth { number, next_seq }) = self.first_birth() else {
            return BirthOrder::default();
        };
        let last_death = self.births.as_ref().and_then(|births| births.last_death);
        let follows_death = self
            .waiting
            .queue()
            .first_counted()
            .is_some_and(|first| first < number && Some(first) <= last_death);
        let has_unsent = |state: &State, client: &str| {
            state.handed_out(client, next_seq - 1) > state.handed_out(client, self.cursor)
        };
        let is_held = follows_death
            || (next_seq > self.cursor + 1 && self.read_own(has_unsent) == Some(true));
        BirthOrder(Some((number, is_held)))
    }

    /// Whether an entry of the replicated queue is a death that follows a waiting birth. It does
    /// not wait while retained messages are sent, because the birth may wait for one of those
    /// behind it.
    pub(super) fn follows_birth(&mut self, seq: u64, message: &Message) -> bool {
        let follows = self.births.is_some()
            && is_death(message)
            && !self.has_retained()
            && self
                .first_birth()
                .is_some_and(|birth| (1..=seq).contains(&birth.next_seq));
        if let Some(births) = self.births.as_mut().filter(|_| follows) {
            births.is_entry_waiting = true;
        }
        follows
    }

    /// Reads the session's shard, if the session may have a replicated queue.
    fn read_own<R>(&self, read: impl FnOnce(&State, &str) -> R) -> Option<R> {
        let grant = self.grant.as_ref().filter(|grant| grant.may_have_entries)?;
        self.local
            .node()
            .cluster()?
            .read(grant.shard, |state| read(state, grant.client()))
    }
}
