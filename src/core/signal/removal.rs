//! Queued messages that are removed undelivered, and counted per queue without being read.

use super::Receiver;
use crate::mqtt::QoS;

/// Why queued messages were removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RemovalReason {
    GroupEnded,
    SessionExpired,
    CleanStart,
    /// The session ended with its connection.
    SessionEnded,
    SessionDeleted,
    Purged,
    Damaged,
    /// The receiver may not read the topic. Each such message is reported as a `Dropped`, and not
    /// in a `Removal`.
    PermissionWithdrawn,
}

impl RemovalReason {
    pub const ALL: &[Self] = &[
        Self::GroupEnded,
        Self::SessionExpired,
        Self::CleanStart,
        Self::SessionEnded,
        Self::SessionDeleted,
        Self::Purged,
        Self::Damaged,
        Self::PermissionWithdrawn,
    ];

    /// The reason in reports and on `$dropped`. It must not change.
    pub fn text(self) -> &'static str {
        match self {
            Self::GroupEnded => "Shared Subscription Ended",
            Self::SessionExpired => "Session Expired",
            Self::CleanStart => "Clean Start",
            Self::SessionEnded => "Session Ended",
            Self::SessionDeleted => "Session Deleted",
            Self::Purged => "Queue Purged",
            Self::Damaged => "Message Damaged",
            Self::PermissionWithdrawn => "Permission Withdrawn",
        }
    }

    /// The `reason` label of the metric. It must not change.
    pub fn label(self) -> &'static str {
        match self {
            Self::GroupEnded => "shared-subscription-ended",
            Self::SessionExpired => "session-expired",
            Self::CleanStart => "clean-start",
            Self::SessionEnded => "session-ended",
            Self::SessionDeleted => "session-deleted",
            Self::Purged => "purged",
            Self::Damaged => "damaged",
            Self::PermissionWithdrawn => "permission-withdrawn",
        }
    }
}

/// The messages that one queue lost at once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removal {
    pub receiver: Receiver,
    pub reason: RemovalReason,
    pub messages: u64,
    /// The highest QoS among the messages.
    pub qos: QoS,
    pub at_ms: u64,
}

impl Removal {
    /// The removal of one message for each item of `messages`. `None` if there are none.
    pub fn of(
        messages: impl IntoIterator<Item = QoS>,
        receiver: impl FnOnce() -> Receiver,
        reason: RemovalReason,
        at_ms: u64,
    ) -> Option<Self> {
        let (messages, qos) = messages
            .into_iter()
            .fold((0, QoS::AtMostOnce), |(count, highest), qos| {
                (count + 1, highest.max(qos))
            });
        (messages > 0).then(|| Self {
            receiver: receiver(),
            reason,
            messages,
            qos,
            at_ms,
        })
    }

    /// The client id, the full shared subscription or the consumer's name.
    pub fn queue(&self) -> &str {
        let (Receiver::Client(name)
        | Receiver::SharedSubscription(name)
        | Receiver::SharedSubscriptionMember { client: name, .. }
        | Receiver::Consumer(name)) = &self.receiver;
        name
    }
}
