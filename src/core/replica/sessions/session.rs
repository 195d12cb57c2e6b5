//! A session as the shard stores it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use crate::lazy_box::LazyBox;
use crate::mqtt::packet::SubscriptionOptions;
use crate::mqtt::{GroupId, Message, SubscriptionFilter};
use crate::replica::ids::ConnectionRef;
use crate::replica::queues::{IN_FLIGHT_MAX, Queue, QueueHead};
use crate::signal::ConnectionFacts;

/// A client's session.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Session {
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
    /// Not part of this struct's released encoding, like the fields below. See `layout` for their
    /// records.
    #[serde(skip)]
    pub subscriptions: BTreeMap<SubscriptionFilter, SubscriptionRecord>,
    /// QoS 2 Packet Identifiers that await PUBREL. Stored as one record each.
    #[serde(skip)]
    pub received: LazyBox<BTreeSet<u16>>,
    /// Stored as one record per entry.
    #[serde(skip)]
    pub queue: Queue,
    /// Has its own record from the first message on, because it changes with each one.
    #[serde(skip)]
    pub queue_head: QueueHead,
    /// The client's send window, or 0 if that is `IN_FLIGHT_MAX`.
    #[serde(skip)]
    pub window: u16,
}

impl Session {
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
            subscriptions: BTreeMap::new(),
            received: LazyBox::default(),
            queue: Queue::default(),
            queue_head,
            window: 0,
        }
    }

    /// The number of entries at the head of the queue that may be in flight.
    pub fn window(&self) -> usize {
        if self.window == 0 {
            IN_FLIGHT_MAX
        } else {
            usize::from(self.window)
        }
    }

    /// The prefix of the session's topics.
    #[doc(hidden)]
    pub fn mount_point(&self) -> Option<&str> {
        self.facts.mount_point()
    }

    /// The shared subscriptions. They sort after all others, which are not visited.
    pub(crate) fn shared_subscriptions(&self) -> impl Iterator<Item = &SubscriptionRecord> {
        let first = SubscriptionFilter {
            share: Some(ByteString::new()),
            filter: ByteString::new(),
        };
        self.subscriptions.range(first..).map(|(_, record)| record)
    }

    /// The filters that begin with `prefix` and are not shared. No others are visited.
    #[doc(hidden)]
    pub fn filters_starting_with(&self, prefix: &'static str) -> impl Iterator<Item = &ByteString> {
        let first = SubscriptionFilter {
            share: None,
            filter: ByteString::from_static(prefix),
        };
        self.subscriptions
            .range(first..)
            .map(|(key, _)| key)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::QoS;
    use crate::mqtt::packet::RetainHandling;
    use crate::replica::testing::facts;

    #[test]
    fn a_range_of_subscriptions_leaves_out_a_thousand_others() {
        let mut session = Session::offline(facts("c"), 1, QueueHead::new(1, false));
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
            session.subscriptions.insert(
                filter.clone(),
                SubscriptionRecord {
                    filter,
                    options,
                    identifier: None,
                },
            );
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
