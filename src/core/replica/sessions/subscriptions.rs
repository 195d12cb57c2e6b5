//! Changes to the subscriptions of sessions and consumers.

use bytestring::ByteString;

use super::consumer::{Declaration, internal_facts};
use super::session::{StoredSession, SubscriptionRecord};
use super::shard::Sessions;
use super::table::Stored;
use crate::mqtt::packet::{RetainHandling, SubscriptionOptions};
use crate::mqtt::{QoS, SubscriptionFilter};
use crate::replica::due::DueTimes;
use crate::replica::footprint::stored_subscription_bytes;
use crate::replica::ids::ConnectionRef;
use crate::replica::queues::QueueHead;
use crate::replica::records::{ConsumerRecord, DirtyRecords, RecordKey};

/// A change that the routing tables must learn of.
#[derive(Debug)]
pub(crate) enum SubscriptionChange {
    /// A subscription was added, or replaced by a different one.
    Set(SubscriptionRecord),
    Removed(SubscriptionFilter),
}

impl Sessions {
    /// Adds or replaces subscriptions [MQTT-3.8.4-3]. Returns for each whether it existed, or
    /// `None` if `connection` is not the current one.
    pub(crate) fn subscribe(
        &mut self,
        client: &ByteString,
        connection: ConnectionRef,
        subscriptions: &[SubscriptionRecord],
        dirty: &mut DirtyRecords,
        mut on_change: impl FnMut(SubscriptionChange),
    ) -> Option<Vec<bool>> {
        let Stored {
            session, layout, ..
        } = self.table.subscriber_mut(client, connection)?;
        let mut existed = Vec::with_capacity(subscriptions.len());
        for subscription in subscriptions {
            let former = session.subscriptions.get(&subscription.filter);
            existed.push(former.is_some());
            if former == Some(subscription) {
                continue;
            }
            let mark = if session
                .subscriptions
                .insert(subscription.detached())
                .is_some()
            {
                DirtyRecords::mark
            } else {
                self.subscription_count += 1;
                self.footprint.subscriptions += stored_subscription_bytes(&subscription.filter);
                DirtyRecords::created
            };
            layout.mark_subscription(client, &subscription.filter, dirty, mark);
            on_change(SubscriptionChange::Set(subscription.clone()));
        }
        Some(existed)
    }

    /// Removes subscriptions; queued messages stay [MQTT-3.10.4-3]. The result is as for
    /// `subscribe`.
    pub(crate) fn unsubscribe(
        &mut self,
        client: &ByteString,
        connection: ConnectionRef,
        filters: &[SubscriptionFilter],
        dirty: &mut DirtyRecords,
        mut on_change: impl FnMut(SubscriptionChange),
    ) -> Option<Vec<bool>> {
        let Stored {
            session, layout, ..
        } = self.table.subscriber_mut(client, connection)?;
        let mut existed = Vec::with_capacity(filters.len());
        for filter in filters {
            let found = session.subscriptions.remove(filter).is_some();
            existed.push(found);
            if found {
                self.subscription_count -= 1;
                self.footprint.subscriptions -= stored_subscription_bytes(filter);
                layout.mark_subscription(client, filter, dirty, DirtyRecords::gone);
                on_change(SubscriptionChange::Removed(filter.clone()));
            }
        }
        Some(existed)
    }

    /// Adds a subscription to a persistent session, unless it has one with that filter.
    pub(crate) fn restore_subscription(
        &mut self,
        client: &ByteString,
        subscription: &SubscriptionRecord,
        dirty: &mut DirtyRecords,
        mut on_change: impl FnMut(SubscriptionChange),
    ) {
        let Some(Stored {
            session, layout, ..
        }) = self.table.stored_mut(client)
        else {
            return;
        };
        if !session.is_persistent() || session.subscriptions.contains_key(&subscription.filter) {
            return;
        }
        session.subscriptions.insert(subscription.detached());
        self.footprint.subscriptions += stored_subscription_bytes(&subscription.filter);
        self.subscription_count += 1;
        layout.mark_subscription(client, &subscription.filter, dirty, DirtyRecords::created);
        on_change(SubscriptionChange::Set(subscription.clone()));
    }

    /// Creates a consumer, or replaces its filters and limits.
    pub(crate) fn declare_consumer(
        &mut self,
        client: &ByteString,
        declaration: &Declaration,
        now_ms: u64,
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
        mut on_change: impl FnMut(SubscriptionChange),
    ) {
        if self.table.get(client).is_none() {
            let facts = internal_facts(client, now_ms);
            self.create(
                StoredSession::offline(facts, u32::MAX, QueueHead::default()),
                due,
                dirty,
            );
            self.update_reservation(client, due);
        }
        let Some(Stored {
            session, layout, ..
        }) = self.table.stored_mut(client)
        else {
            return;
        };
        session.queue_head.limit = declaration.messages_max;
        session.queue_head.discard_oldest = declaration.discard_oldest;
        self.consumers.insert(client.clone(), declaration.bytes_max);
        dirty.session(client);
        dirty.session_queue(client);
        dirty.mark(RecordKey::Consumer(ConsumerRecord::Limit(client.clone())));

        let options = SubscriptionOptions {
            qos: QoS::AtLeastOnce,
            no_local: declaration.no_local,
            retain_as_published: true,
            retain_handling: RetainHandling::DoNotSend,
        };
        self.footprint.subscriptions -= session.footprint().subscriptions;
        let former = std::mem::take(&mut session.subscriptions);
        for filter in &declaration.filters {
            let filter = SubscriptionFilter {
                share: None,
                filter: filter.clone(),
            };
            session.subscriptions.insert(SubscriptionRecord {
                filter,
                options,
                identifier: None,
            });
        }
        self.footprint.subscriptions += session.footprint().subscriptions;
        self.subscription_count =
            self.subscription_count + session.subscriptions.len() - former.len();
        // New filters come first, so that a topic that both sets match always has a route.
        for (filter, record) in session
            .subscriptions
            .iter()
            .filter(|(filter, record)| former.get(filter) != Some(record))
        {
            layout.mark_subscription(client, filter, dirty, DirtyRecords::mark);
            on_change(SubscriptionChange::Set(record.clone()));
        }
        for filter in former
            .keys()
            .filter(|filter| !session.subscriptions.contains_key(filter))
        {
            layout.mark_subscription(client, filter, dirty, DirtyRecords::gone);
            on_change(SubscriptionChange::Removed(filter.clone()));
        }
    }
}
