//! The findings that are read from a client's present state instead of being recorded.

use serde::{Deserialize, Serialize};
use troupemq_core::replica::session::StoredSession;
use troupemq_core::replica::{QueueOwner, State};
use troupemq_mqtt::QoS;
use troupemq_server::actor::context::ServerContext;
use troupemq_session::kubemq;

use super::grace::QueueInGracePeriod;
use crate::rest::model::{ClientCounters, FindingKind, QueueKind};
use crate::service::queues::stored;
use crate::service::{Admin, QueueLimit};

pub(super) const FILTER_CHARS_MAX: usize = 100;
/// The most subscriptions of a session that are read under its shard's lock.
pub(super) const SUBSCRIPTIONS_MAX: usize = 1000;

#[derive(Debug, Serialize, Deserialize)]
pub(in crate::service) enum Condition {
    NotAcknowledging(ClientCounters),
    QueueFull {
        messages: usize,
        limit: u64,
        is_connected: bool,
    },
    QueueInGracePeriod(QueueInGracePeriod),
    /// An unlimited queue has outgrown its space.
    QueueWithoutSpace {
        messages: usize,
    },
    HoldingPublishers {
        messages: usize,
    },
    /// A persistent session has subscriptions that queue nothing while it is offline.
    Qos0Subscriptions {
        count: usize,
        first: String,
    },
    /// A session subscribes to topics of the broker that are turned off.
    TopicsOff {
        count: usize,
        first: String,
    },
    /// A session subscribes to topics that only EMQX serves.
    UnreachableSubscriptions {
        prefix: EmqxPrefix,
        count: usize,
        first: String,
    },
}

/// A first topic level that has a meaning in EMQX. If `$queue/` is turned on, no stored filter gets
/// it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::service) enum EmqxPrefix {
    Queue,
    Stream,
}

impl EmqxPrefix {
    pub(super) fn of(filter: &str) -> Option<Self> {
        if filter.starts_with("$queue/") {
            Some(Self::Queue)
        } else {
            filter.starts_with("$stream/").then_some(Self::Stream)
        }
    }
}

impl Condition {
    pub(super) fn of_stored_queue(state: &State, session: &StoredSession) -> Option<Self> {
        let queue = stored(
            state,
            "",
            QueueKind::Session,
            &session.queue,
            &session.queue_head,
        )
        .filter(|it| it.percent >= 100)?;
        let messages = queue.messages;
        let limit = queue.max_messages;
        let is_connected = session.connection.is_some();
        match QueueLimit::of(state, &QueueOwner::Session(session.client.clone())) {
            QueueLimit::NotReached => None,
            QueueLimit::GraceUntil(ends_at) => Some(Self::QueueInGracePeriod(QueueInGracePeriod {
                messages,
                limit,
                is_connected,
                ends_at,
            })),
            QueueLimit::Full => Some(Self::QueueFull {
                messages,
                limit,
                is_connected,
            }),
        }
    }

    /// It locks the session's shard.
    pub(super) fn of_unlimited_queue(
        node: &ServerContext,
        client: &str,
        messages: usize,
    ) -> Option<Self> {
        let owner = (messages > 0).then(|| QueueOwner::Session(client.into()))?;
        let space = node.queue_space(&owner)?;
        (space.bytes > space.full_bytes).then_some(Self::QueueWithoutSpace { messages })
    }

    pub(super) fn of_memory_queue(node: &ServerContext, messages: usize) -> Option<Self> {
        let limit = u64::from(node.settings.queue.max_queue_size);
        let is_limited = !node.resources().has_unlimited_queues;
        (is_limited && messages as u64 >= limit.max(1)).then_some(Self::QueueFull {
            messages,
            limit,
            is_connected: true,
        })
    }

    pub(super) fn of_subscriptions(session: &StoredSession) -> Option<Self> {
        let all = session
            .is_persistent()
            .then(|| session.subscriptions.values().take(SUBSCRIPTIONS_MAX))?;
        let mut qos0 = all.filter(|it| {
            it.options.qos == QoS::AtMostOnce
                && it.filter.share.is_none()
                && !kubemq::is_marker(&it.filter)
        });
        let first = qos0
            .next()?
            .filter
            .filter
            .chars()
            .take(FILTER_CHARS_MAX)
            .collect();
        Some(Self::Qos0Subscriptions {
            count: 1 + qos0.count(),
            first,
        })
    }

    /// The subscriptions on which nothing can arrive.
    pub(super) fn of_unreachable(admin: &Admin, session: &StoredSession) -> [Option<Self>; 3] {
        let find = |is_wanted: &dyn Fn(&str) -> bool| -> Option<(usize, String)> {
            let all = session.subscriptions.values().take(SUBSCRIPTIONS_MAX);
            let mut found = all.map(|it| &it.filter.filter).filter(|it| is_wanted(it));
            let first = found.next()?.chars().take(FILTER_CHARS_MAX).collect();
            Some((1 + found.count(), first))
        };
        let [queue, stream] = [EmqxPrefix::Queue, EmqxPrefix::Stream].map(|prefix| {
            let (count, first) = find(&|it| {
                EmqxPrefix::of(it) == Some(prefix) && !admin.node.bridged_topics.contains(it)
            })?;
            Some(Self::UnreachableSubscriptions {
                prefix,
                count,
                first,
            })
        });
        let off = find(&|it| admin.is_topic_off(it));
        [
            queue,
            stream,
            off.map(|(count, first)| Self::TopicsOff { count, first }),
        ]
    }

    pub(super) fn kind(&self) -> FindingKind {
        match self {
            Self::NotAcknowledging(_) => FindingKind::NotAcknowledging,
            Self::QueueFull { .. }
            | Self::QueueInGracePeriod(_)
            | Self::QueueWithoutSpace { .. } => FindingKind::QueueFull,
            Self::HoldingPublishers { .. } => FindingKind::HoldingPublishers,
            Self::Qos0Subscriptions { .. } => FindingKind::Qos0Subscription,
            Self::UnreachableSubscriptions { .. } | Self::TopicsOff { .. } => {
                FindingKind::UnreachableSubscription
            }
        }
    }
}
