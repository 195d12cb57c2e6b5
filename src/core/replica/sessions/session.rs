//! A session as the shard stores it.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::subscription_set::SubscriptionSet;
use crate::lazy_box::LazyBox;
use crate::mqtt::packet::SubscriptionOptions;
use crate::mqtt::{GroupId, Message, SubscriptionFilter};
use crate::replica::footprint::{
    Footprint, PACKET_ID_BYTES, message_bytes, session_bytes, stored_subscription_bytes,
};
use crate::replica::ids::ConnectionRef;
use crate::replica::queues::{IN_FLIGHT_MAX, LazyQueue, QueueHead};
use crate::signal::ConnectionFacts;

/// A client's session. The order of the fields is part of the data format.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredSession {
    pub client: ByteString,
    /// The connection, while there is one.
    pub connection: Option<ConnectionRef>,
    /// Facts of the current or last connection.
    pub facts: Arc<ConnectionFacts>,
    /// Whether this connection's lifecycle events are wanted.
    pub lifecycle: bool,
    pub session_expiry_interval_s: u32,
    pub will: Option<WillRecord>,
    /// Shard time in ms; set while a delayed Will is pending.
    pub will_due_ms: Option<u64>,
    /// Shard time in ms; set while disconnected with a finite expiry.
    pub expires_at_ms: Option<u64>,
    /// Not part of this struct's encoding, like the fields below. See `layout` for their
    /// records.
    #[serde(skip)]
    pub subscriptions: SubscriptionSet,
    /// QoS 2 Packet Identifiers that await PUBREL. Stored as one record each.
    #[serde(skip)]
    pub received: LazyBox<BTreeSet<u16>>,
    /// Stored as one record per entry.
    #[serde(skip)]
    pub queue: LazyQueue,
    /// Has its own record from the first message on, because it changes with each one.
    #[serde(skip)]
    pub queue_head: QueueHead,
    /// The client's send window, or 0 if that is `IN_FLIGHT_MAX`.
    #[serde(skip)]
    pub window: u16,
}

impl StoredSession {
    /// A session without a connection, subscriptions or messages.
    pub(crate) fn offline(
        facts: Arc<ConnectionFacts>,
        session_expiry_interval_s: u32,
        queue_head: QueueHead,
    ) -> Self {
        Self {
            client: facts.client_id.clone(),
            connection: None,
            facts,
            lifecycle: false,
            session_expiry_interval_s,
            will: None,
            will_due_ms: None,
            expires_at_ms: None,
            subscriptions: SubscriptionSet::default(),
            received: LazyBox::default(),
            queue: LazyQueue::default(),
            queue_head,
            window: 0,
        }
    }

    /// The number of entries at the head of the queue that may be in flight.
    pub fn window(&self) -> usize {
        window_len(self.window)
    }

    /// The `seq` that a message would be sent with if it were queued now.
    pub fn end_seq(&self) -> u64 {
        self.queue_head.next_seq + self.queue.unread_len() as u64
    }

    /// The memory of the session without its queue. It visits all subscriptions.
    pub(super) fn footprint(&self) -> Footprint {
        Footprint {
            sessions: session_bytes(&self.facts)
                + self.received.get().map_or(0, BTreeSet::len) as u64 * PACKET_ID_BYTES,
            subscriptions: self
                .subscriptions
                .keys()
                .map(stored_subscription_bytes)
                .sum(),
            wills: self.will_bytes(),
            ..Footprint::default()
        }
    }

    pub(crate) fn will_bytes(&self) -> u64 {
        self.will
            .as_ref()
            .map_or(0, |will| message_bytes(&will.message))
    }

    /// Like the methods below, it updates `total`, which is `Sessions::footprint`.
    pub(crate) fn set_will(&mut self, will: Option<WillRecord>, total: &mut Footprint) {
        total.wills -= self.will_bytes();
        self.will = will;
        total.wills += self.will_bytes();
    }

    pub(crate) fn set_facts(&mut self, facts: Arc<ConnectionFacts>, total: &mut Footprint) {
        total.sessions = total.sessions + session_bytes(&facts) - session_bytes(&self.facts);
        self.facts = facts;
    }

    /// Stores a QoS 2 Packet Identifier. Returns whether it is new.
    pub(crate) fn add_received(&mut self, packet_id: u16, total: &mut Footprint) -> bool {
        let is_new = self.received.insert(packet_id);
        total.sessions += u64::from(is_new) * PACKET_ID_BYTES;
        is_new
    }

    /// The prefix of the session's topics.
    pub fn mount_point(&self) -> Option<&str> {
        self.facts.mount_point()
    }

    /// The shared subscriptions. They sort after all others, which are not visited.
    pub(crate) fn shared_subscriptions(&self) -> impl Iterator<Item = &SubscriptionRecord> {
        let first = SubscriptionFilter {
            share: Some(ByteString::new()),
            filter: ByteString::new(),
        };
        self.subscriptions.starting_at(&first)
    }

    /// The filters that begin with `prefix` and are not shared. No others are visited.
    pub fn filters_starting_with(&self, prefix: &'static str) -> impl Iterator<Item = &ByteString> {
        let first = SubscriptionFilter {
            share: None,
            filter: ByteString::from_static(prefix),
        };
        self.subscriptions
            .starting_at(&first)
            .map(|record| &record.filter)
            .take_while(move |key| key.share.is_none() && key.filter.starts_with(prefix))
            .map(|key| &key.filter)
    }

    /// Whether the session outlives its connection.
    pub fn is_persistent(&self) -> bool {
        self.session_expiry_interval_s > 0
    }

    /// Whether the Session Expiry Interval has passed.
    pub(crate) fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms)
    }

    /// Whether the session is connected, is still a member, and has queue capacity.
    pub(crate) fn takes_assigned(&self, group: &GroupId) -> bool {
        let filter = SubscriptionFilter {
            share: Some(group.share.clone()),
            filter: group.filter.clone(),
        };
        self.connection.is_some()
            && self.queue.counted() < self.queue_head.limit as usize
            && self.subscriptions.contains_key(&filter)
    }
}

pub(super) fn window_len(window: u16) -> usize {
    if window == 0 {
        IN_FLIGHT_MAX
    } else {
        usize::from(window)
    }
}

/// A Will as stored.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WillRecord {
    pub message: Arc<Message>,
    pub delay_interval_s: u32,
}

/// A subscription as stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionRecord {
    pub filter: SubscriptionFilter,
    pub options: SubscriptionOptions,
    pub identifier: Option<u32>,
}

impl SubscriptionRecord {
    /// A copy that does not keep the SUBSCRIBE packet in memory.
    pub(super) fn detached(&self) -> Self {
        let filter = SubscriptionFilter {
            share: self.filter.share.as_deref().map(ByteString::from),
            filter: ByteString::from(&*self.filter.filter),
        };
        Self { filter, ..*self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::QoS;
    use crate::mqtt::packet::RetainHandling;
    use crate::replica::testing::facts;

    #[test]
    fn a_range_of_subscriptions_leaves_out_a_thousand_others() {
        let mut session = StoredSession::offline(facts("c"), 1, QueueHead::new(1, false));
        let options = SubscriptionOptions {
            qos: QoS::AtLeastOnce,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::Send,
        };
        let special = [
            "#",
            "$presence/a",
            "$presence-sync",
            "$share/!/$presence/b",
            "$share/g/t",
        ];
        for text in (0..1000)
            .map(|number| format!("t/{number}"))
            .chain(special.map(str::to_owned))
        {
            let filter = SubscriptionFilter::parse(&text.into()).unwrap();
            session.subscriptions.insert(SubscriptionRecord {
                filter,
                options,
                identifier: None,
            });
        }
        assert!(
            session
                .shared_subscriptions()
                .map(|it| &*it.filter.filter)
                .eq(["$presence/b", "t"])
        );
        assert!(
            session
                .filters_starting_with("$presence")
                .map(|it| &**it)
                .eq(["$presence-sync", "$presence/a"])
        );
    }
}
