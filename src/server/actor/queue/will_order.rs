//! Keeps a Will in order with the other messages of its client, whatever their QoS.
//!
//! QoS 0 messages, other messages in memory and the replicated queue are three lists, and each can
//! overtake the others. A message overtakes nothing if a Will of its publisher may be among them.
//!
//! The publisher's node has waited until this node has the Will (`order/earlier_wills.rs`).

use std::collections::BTreeMap;

use super::{Queue, QueueItem};
use crate::actor::mailbox::clock;
use crate::mqtt::{Delivery, Message, QoS};
use crate::replica::State;

#[derive(Default)]
pub(super) struct WillOrder {
    is_idle: bool,
    /// No waiting message was queued before this time. It is 0 until one is known.
    behind_since_ms: u64,
    /// `None` while no message has to keep its place.
    places: Option<Box<Places>>,
}

/// The messages in memory that overtake nothing, by their arrival numbers. The limits of the queue
/// bound them.
#[derive(Default)]
struct Places {
    /// With the end of the replicated queue at their arrival.
    qos0: BTreeMap<u64, u64>,
    counted: BTreeMap<u64, u64>,
    /// The entries before the first position wait for the QoS 0 messages before the second number.
    entries: (u64, u64),
    /// The QoS 0 message that the next entry waits for.
    awaited: Option<u64>,
}

/// The arrival number of the message in memory that must wait.
#[derive(Clone, Copy, Default)]
pub(super) struct Waiting([Option<u64>; 2]);

impl Waiting {
    pub(super) fn allows(self, number: u64) -> bool {
        !self.0.contains(&Some(number))
    }
}

impl Queue {
    /// Call this before the items of a turn are handled.
    pub(super) fn begin_will_order(&mut self) {
        if std::mem::take(&mut self.will_order.is_idle) {
            self.will_order.behind_since_ms = clock::wall_ms();
        }
    }

    /// Call this after the deliveries of a turn.
    pub(super) fn end_will_order(&mut self) {
        let first = self.waiting.queue().first_qos0();
        let order = &mut self.will_order;
        if let Some(places) = &mut order.places
            && places.awaited.take_if(|it| Some(*it) != first).is_some()
        {
            self.own.post(QueueItem::Queued);
        }
        order.is_idle =
            self.grant.is_some() && !self.may_have_entries && self.waiting.queue().is_empty();
        order.places.take_if(|_| order.is_idle);
    }

    /// Whether a delivery that is added to the in-memory queue now must keep its place.
    pub(super) fn keeps_place(&self, delivery: &Delivery) -> bool {
        let queue = self.waiting.queue();
        let may_overtake = if delivery.qos == QoS::AtMostOnce {
            self.grant.is_none() || self.may_have_entries || queue.first_counted().is_some()
        } else {
            queue.first_qos0().is_some()
        };
        may_overtake && self.may_follow_will(&delivery.message)
    }

    /// Call this when the in-memory queue has taken such a delivery as its last.
    pub(super) fn keep_place(&mut self, qos: QoS) {
        let number = self.waiting.queue().next_number().saturating_sub(1);
        let next_seq = self.next_seq();
        self.forget_sent_places();
        let places = self.will_order.places.get_or_insert_default();
        if qos == QoS::AtMostOnce {
            places.qos0.insert(number, next_seq);
        } else {
            places.counted.insert(number, next_seq);
        }
    }

    /// Call this with the grant. Earlier messages follow the replicated queue as it is now.
    pub(super) fn resume_will_order(&mut self) {
        if self.will_order.places.is_some() {
            let next_seq = self.next_seq();
            let places = self.will_order.places.iter_mut();
            for end in places.flat_map(|places| places.qos0.values_mut()) {
                *end = next_seq;
            }
        }
    }

    pub(super) fn note_entry_sent(&mut self, message: &Message) {
        let since_ms = &mut self.will_order.behind_since_ms;
        // The time of a message in memory is not known.
        if self.waiting.queue().first_counted().is_none() {
            *since_ms = message.received_at_ms.max(*since_ms);
        }
    }

    pub(super) fn waiting_for_will(&mut self) -> Waiting {
        self.forget_sent_places();
        let Some(places) = &self.will_order.places else {
            return Waiting::default();
        };
        let queue = self.waiting.queue();
        let (qos0, counted) = (queue.first_qos0(), queue.first_counted());
        let follows = |number: u64, other: Option<u64>| other.is_some_and(|other| other < number);
        let qos0_waits = |number: &u64| {
            let next_seq = places.qos0.get(number);
            next_seq.is_some_and(|end| follows(*number, counted) || self.has_unsent_before(*end))
        };
        let counted_waits = |number: &u64| {
            let first_kept = places.qos0.keys().next().copied();
            follows(*number, first_kept)
                || (places.counted.contains_key(number) && follows(*number, qos0))
        };
        Waiting([qos0.filter(qos0_waits), counted.filter(counted_waits)])
    }

    /// Whether an entry of the replicated queue must wait for a QoS 0 message. It does not wait
    /// while retained messages are sent, because that message may wait for one of those behind it.
    pub(super) fn follows_qos0(&mut self, seq: u64, message: &Message) -> bool {
        let queue = self.waiting.queue();
        let Some(first) = queue.first_qos0().filter(|_| !self.has_retained()) else {
            return false;
        };
        let next_number = queue.next_number();
        self.forget_sent_places();
        let places = self.will_order.places.as_ref();
        let waits = match places.and_then(|places| places.qos0.first_key_value()) {
            Some((_, next_seq)) if *next_seq <= seq => true,
            Some((number, _)) if *number == first => false,
            _ if self.may_follow_will(message) => {
                let next_seq = self.next_seq();
                let entries = &mut self.will_order.places.get_or_insert_default().entries;
                if entries.0 <= seq {
                    *entries = (next_seq, next_number);
                }
                first < entries.1
            }
            _ => false,
        };
        if let Some(places) = self.will_order.places.as_mut().filter(|_| waits) {
            places.awaited = Some(first);
        }
        waits
    }

    /// Whether an entry of the replicated queue could overtake a Will among these unhandled items.
    pub(super) fn could_pass_will_in(&self, items: &[QueueItem]) -> bool {
        let wills = &self.local.node().wills;
        let is_will = |item: &QueueItem| match item {
            QueueItem::Push { delivery, .. } => wills.was_published(&delivery.message),
            _ => false,
        };
        self.may_have_entries && items.iter().any(is_will)
    }

    /// Whether the replicated queue waits for the messages in memory.
    pub(super) fn is_entry_waiting(&self) -> bool {
        let places = self.will_order.places.as_ref();
        places.is_some_and(|places| places.awaited.is_some())
    }

    fn may_follow_will(&self, message: &Message) -> bool {
        let (node, since_ms) = (self.local.node(), self.will_order.behind_since_ms);
        self.grant
            .as_ref()
            .is_none_or(|grant| node.may_follow_will(message, grant.client(), since_ms))
    }

    fn forget_sent_places(&mut self) {
        let Some(places) = &mut self.will_order.places else {
            return;
        };
        let queue = self.waiting.queue();
        for (kept, first) in [
            (&mut places.qos0, queue.first_qos0()),
            (&mut places.counted, queue.first_counted()),
        ] {
            while let Some(oldest) = kept.first_entry()
                && *oldest.key() < first.unwrap_or(u64::MAX)
            {
                oldest.remove();
            }
            // Expired and dropped messages can leave from behind a first one that stays.
            if kept.len() > 2 * queue.len() {
                kept.retain(|number, _| queue.has_live(*number));
            }
        }
    }

    fn next_seq(&self) -> u64 {
        let read = |state: &State, client: &str| {
            let session = state.stored_session(client);
            session.map(|session| session.end_seq())
        };
        self.read_own(read).flatten().unwrap_or(0)
    }

    fn has_unsent_before(&self, next_seq: u64) -> bool {
        let read = |state: &State, client: &str| {
            state.handed_out(client, next_seq - 1) > state.handed_out(client, self.cursor)
        };
        next_seq > self.cursor + 1 && self.read_own(read) == Some(true)
    }

    /// Reads the session's shard, if the session may have a replicated queue.
    fn read_own<R>(&self, read: impl FnOnce(&State, &str) -> R) -> Option<R> {
        let grant = self.grant.as_ref().filter(|grant| grant.may_have_entries)?;
        self.local
            .node()
            .read(grant.shard, |state| read(state, grant.client()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::actor::fixture::{local, message};
    use crate::actor::mailbox::inbox::Mailbox;
    use crate::actor::publish::delivery;
    use crate::mqtt::{Origin, SubscriptionIds};
    use crate::replica::{Position, ShardId};

    fn queue() -> Queue {
        Queue::new(local(), 1, Mailbox::new(Arc::default()))
    }

    fn of_client(message_expiry_interval: Option<u32>) -> Delivery {
        let message = Arc::new(Message {
            message_expiry_interval,
            origin: Origin::Client("c".into()),
            ..Message::clone(&message(1))
        });
        let ids = SubscriptionIds::new();
        delivery(&message, QoS::AtMostOnce, false, ids)
    }

    #[test]
    fn messages_that_expire_behind_a_waiting_one_leave_no_places() {
        let mut queue = queue();
        queue.push(Box::new(of_client(None)), false);
        for _ in 0..100 {
            queue.push(Box::new(of_client(Some(1))), false);
            assert_eq!(queue.waiting.take_expired(&queue.local, u64::MAX).len(), 1);
        }
        let places = &queue.will_order.places.as_ref().unwrap().qos0;
        assert!(places.contains_key(&0) && places.len() < 10, "{places:?}");
    }

    #[test]
    fn entries_could_pass_only_a_will_among_the_unhandled_items() {
        let mut queue = queue();
        queue.may_have_entries = true;
        let items = [QueueItem::Push {
            delivery: Box::new(of_client(None)),
            retained: false,
        }];
        assert!(!queue.could_pass_will_in(&items));
        let wills = &queue.local.node().wills;
        wills.record(ShardId(0), Position::default(), &of_client(None).message);
        assert!(queue.could_pass_will_in(&items));
    }
}
