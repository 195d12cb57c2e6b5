//! Removes queued messages on an operator's request.

use bytestring::ByteString;

use super::apply::Scope;
use super::command::QueueStep;
use super::enqueue::apply_steps;
use super::record_key::QueueOwner;
use super::session::Queue;
use super::state::State;
use crate::mqtt::QoS;

impl Queue {
    /// The sequence numbers of up to `max` entries after `after` that an operator may discard.
    pub fn discardable(&self, after: u64, max: usize) -> Vec<u64> {
        let start = self.entries.partition_point(|slot| slot.seq() <= after);
        let slots = self.entries.range(start..).zip(start..);
        slots.filter(|(_, index)| self.may_discard(*index)).map(|(slot, _)| slot.seq()).take(max).collect()
    }

    /// An entry stays if it may be in flight, or if its QoS 2 exchange has begun, because the
    /// client then holds its Packet Identifier.
    fn may_discard(&self, index: usize) -> bool {
        self.entries.get(index).is_some_and(|slot| {
            let has_begun = slot.qos() == QoS::ExactlyOnce && (slot.seq() <= self.begun_seq || !slot.has_message());
            index >= self.shielded as usize && slot.seq() > self.reserved_seq && !has_begun
        })
    }
}

impl State {
    pub(super) fn discard(&mut self, scope: &mut Scope, client: &ByteString, seqs: &[u64]) {
        let Some(session) = self.sessions.get_mut(client) else { return };
        let queue = &mut session.queue;
        let allowed = seqs.iter().filter(|seq| queue.find(**seq).is_some_and(|index| queue.may_discard(index)));
        let steps: Vec<(u64, QueueStep)> = allowed.map(|seq| (*seq, QueueStep::Completed)).collect();
        let owner = QueueOwner::Session(client.clone());
        let results = apply_steps(queue, &owner, &steps, &mut self.due, &mut self.dirty, &mut self.payloads);
        self.record_steps(scope, &owner, results);
        for (seq, _) in steps {
            self.forget_assigned(&owner, seq);
        }
    }
}
