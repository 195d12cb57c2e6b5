//! The queue actor's part in correcting retained values. See `retained::state::sent_values`.

use std::rc::Rc;
use std::sync::Arc;

use super::{Batch, Queue};
use crate::actor::mailbox::messages::{ClientItem, Grant};
use crate::actor::publish;
use crate::actor::retained::next_correction;
use crate::actor::retained::state::sent_values::{QueueEnds, SentValues};
use crate::mqtt::packet::RetainHandling;
use crate::mqtt::{Message, QoS, SubscriptionFilter, topic_filter};
use crate::replica::State;
use crate::replica::command::SubscriptionRecord;
use crate::routing::{ClientMatch, merge_copies};

impl Queue {
    /// Passes a delivery to the client actor.
    pub(super) fn hand_over(&mut self, item: ClientItem) {
        let is_scanned = std::mem::take(&mut self.is_next_scanned);
        if let ClientItem::Deliver(delivery) = &item {
            self.local.note_sent(self.connection, delivery, is_scanned);
        }
        self.client.post(item);
    }

    /// Tells the comparison how far the queues are sent. The inbox must have been handled.
    pub(super) fn advance_corrections(&self) {
        let all = &mut self.local.corrections.borrow_mut().by_connection;
        let Some(values) = all
            .get_mut(&self.connection)
            .filter(|values| values.awaits_queue() && !self.local.is_subscribing(self.connection))
        else {
            return;
        };
        let node = self.local.node();
        let Some(grant) = &self.grant else {
            return;
        };
        let read = |state: &State| {
            let session = state.stored_session(grant.client())?;
            let unsent = session
                .queue
                .entries
                .get(state.handed_out(grant.client(), self.cursor));
            Some((session.end_seq(), unsent.map(|entry| entry.seq())))
        };
        let Some((stored, first_unsent)) = node.read(grant.shard, read).flatten() else {
            return;
        };
        let queue = self.waiting.queue();
        let has_sent = |ends: QueueEnds| {
            first_unsent.is_none_or(|first| first >= ends.stored)
                && [queue.first_qos0(), queue.first_counted()]
                    .into_iter()
                    .flatten()
                    .all(|first| first >= ends.memory)
        };
        let ends = QueueEnds {
            memory: queue.next_number(),
            stored,
        };
        values.advance(ends, has_sent, || {
            node.retained_changes.barriers.lock().request()
        });
    }

    pub(super) fn has_corrections(&self) -> bool {
        let all = &self.local.corrections.borrow().by_connection;
        all.get(&self.connection).is_some_and(SentValues::has_due)
            && !self.local.is_subscribing(self.connection)
    }

    pub(super) fn deliver_corrections(&mut self, window: usize, batch: &mut Batch) {
        let Some(grant) = self
            .grant
            .as_ref()
            .filter(|_| self.has_corrections())
            .cloned()
        else {
            return;
        };
        let local = Rc::clone(&self.local);
        let next = || {
            let all = &mut local.corrections.borrow_mut().by_connection;
            let values = all.get_mut(&grant.connection.connection)?;
            next_correction(local.node(), values, grant.facts.connected_at_ms)
        };
        let mut wildcards = None;
        while !batch.is_full()
            && self.own.fast_path.in_flight() < window
            && let Some((message, entry)) = next()
        {
            let copies = self.copies_for(&grant, &message, &mut wildcards);
            for copy in copies.into_iter().flatten() {
                if entry.is_current_for(&copy.subscription_ids) {
                    continue;
                }
                // It may repeat a message, so it never has QoS 2.
                let qos = copy.qos.min(message.qos).min(QoS::AtLeastOnce);
                if qos != QoS::AtMostOnce {
                    let path = &self.own.fast_path;
                    let position = path.finished.get() + path.in_flight() as u64 + 1;
                    local.note_correction(self.connection, &message, position);
                }
                let delivery = publish::delivery(&message, qos, true, copy.subscription_ids);
                self.send_ahead([delivery], batch);
            }
        }
    }

    /// The copies for the subscriptions that take this retained message. `wildcards` caches the
    /// subscriptions that cannot be looked up by topic.
    fn copies_for(
        &self,
        grant: &Grant,
        message: &Arc<Message>,
        wildcards: &mut Option<Vec<SubscriptionRecord>>,
    ) -> Option<Vec<ClientMatch>> {
        let node = self.local.node();
        let acls = node
            .auth_service()
            .and_then(|service| service.session_acls());
        if acls.is_some_and(|acls| acls.denies(&grant.facts, &message.topic)) {
            return None;
        }
        let read = |state: &State| {
            let session = state
                .stored_session(grant.client())
                .filter(|session| session.connection == Some(grant.connection))?;
            let all = &session.subscriptions;
            wildcards.get_or_insert_with(|| {
                all.values()
                    .filter(|it| it.filter.share.is_none() && it.filter.filter.contains(['+', '#']))
                    .cloned()
                    .collect()
            });
            let exact = SubscriptionFilter {
                share: None,
                filter: message.topic.clone(),
            };
            Some(all.get(&exact).cloned())
        };
        let exact = node.read(grant.shard, read)??;
        let may_be_own = message
            .publisher()
            .is_none_or(|publisher| publisher == grant.client());
        let matching = wildcards.iter().flatten().chain(&exact).filter(|it| {
            it.options.retain_handling != RetainHandling::DoNotSend
                && !(it.options.no_local && may_be_own)
                && topic_filter::matches(&it.filter.filter, &message.topic)
        });
        let route = node.routing.client(grant.client())?;
        let copy = |it: &SubscriptionRecord| ClientMatch {
            route: Arc::clone(&route),
            qos: it.options.qos,
            retain_as_published: true,
            subscription_ids: it.identifier.into_iter().collect(),
        };
        let mut copies = matching.map(copy).collect();
        merge_copies(&mut copies);
        Some(copies)
    }
}
