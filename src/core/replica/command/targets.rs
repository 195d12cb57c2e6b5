//! The receivers of a message in one shard.

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use crate::mqtt::{GroupId, QoS, SubscriptionIds};
use crate::replica::ids::PartKey;
use crate::signal::shortage::Shortage;

/// A receiver of a queued message.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum Target {
    /// A session's queue. Ignored if the session no longer exists.
    Session {
        client: ByteString,
        qos: QoS,
        /// RETAIN as it will be sent.
        retain: bool,
        subscription_ids: SubscriptionIds,
        /// A retained message sent at subscribe time. These have a separate limit.
        retained_origin: bool,
        /// See `QueueEntry::routing_ns`.
        #[serde(skip)]
        routing_ns: Option<u32>,
    },
    /// A shared subscription's queue, created if needed. The receiving member's subscription
    /// options are applied later.
    Group {
        group: GroupId,
        queue_limit: u32,
        discard_oldest: bool,
    },
    /// The session queue of the member that a shared message was assigned to. The message returns
    /// to the group if the member cannot take it.
    Member {
        client: ByteString,
        group: GroupId,
        retain: bool,
        subscription_ids: SubscriptionIds,
    },
    /// A shared subscription's queue, for a message that was assigned but never sent. The queue
    /// limit does not apply.
    Returned { group: GroupId },
}

impl Target {
    pub(crate) fn part_key(&self) -> PartKey {
        match self {
            Self::Session { client, .. } | Self::Member { client, .. } => PartKey::of(client),
            Self::Group { group, .. } | Self::Returned { group } => PartKey::of_group(group),
        }
    }
}

/// The queues of one shard that a message was routed to.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Targets {
    /// These get the message.
    pub queued: Vec<Target>,
    pub dropped: Option<Box<DroppedTargets>>,
    pub options: Option<RoutingOptions>,
}

/// Receivers that do not get a message. The shard reports that.
#[derive(Debug, Clone, PartialEq)]
pub struct DroppedTargets {
    pub shortage: Shortage,
    pub targets: Vec<Target>,
}

/// What the routing node knew about a message and its targets in one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoutingOptions {
    /// A session with a higher number in its `Identity` is the successor of a target.
    pub newest_session: u64,
    /// The broker publishes many such messages at once, and has no publisher to slow down.
    pub is_burst: bool,
}

impl RoutingOptions {
    /// The options of targets that have none.
    pub(crate) const NONE: Self = Self {
        newest_session: u64::MAX,
        is_burst: false,
    };
}

impl Targets {
    pub fn set_dropped(&mut self, shortage: Shortage, targets: Vec<Target>) {
        self.dropped = Some(Box::new(DroppedTargets { shortage, targets }));
    }

    /// All receivers, also those that do not get the message.
    pub fn iter(&self) -> impl Iterator<Item = &Target> {
        let dropped = self.dropped.as_ref().map_or(&[][..], |it| &it.targets);
        self.queued.iter().chain(dropped)
    }

    pub fn len(&self) -> usize {
        self.queued.len() + self.dropped.as_ref().map_or(0, |it| it.targets.len())
    }

    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&Target) -> bool) {
        self.queued.retain(&keep);
        if let Some(dropped) = &mut self.dropped {
            dropped.targets.retain(keep);
        }
    }
}

impl From<Vec<Target>> for Targets {
    fn from(queued: Vec<Target>) -> Self {
        Self {
            queued,
            ..Self::default()
        }
    }
}
