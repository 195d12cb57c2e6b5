//! The causes of drops for which HiveMQ has no `DropReason`.

use super::refused_delivery::{self, DeliveryRefusal};
use super::removal::RemovalReason;
use super::shortage::Shortage;
use super::{DropReason, Dropped};

/// The user property on `$dropped` that explains the reason.
pub const DROP_DETAIL: &str = "troupemq-drop-detail";
const WITHHELD_DETAIL: &str = "the receiver may not read this topic";

/// See `Dropped::cause`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DropCause {
    /// The receiver may not read the topic.
    Withheld,
    Shortage(Shortage),
    /// The receiver got the message and refused it.
    Refused(Box<DeliveryRefusal>),
    /// The node of the receiver's connection had failed, or could not be reached. Only the
    /// publisher's node reports this, so it is never stored.
    NodeLost,
}

impl DropCause {
    /// The reason of [`Self::NodeLost`] in reports and on `$dropped`. It must not change.
    pub const NODE_LOST: &str = "Node Lost";

    /// The reason under which HiveMQ's metrics count a receiver's drop with this cause.
    pub fn reason(&self) -> DropReason {
        match self {
            Self::Withheld => DropReason::ExtensionPreventedOutbound,
            Self::Shortage(_) => DropReason::ClientMessageQueueFull,
            Self::Refused(_) | Self::NodeLost => DropReason::InternalError,
        }
    }
}

// A log from before cluster version 11 can give a drop a cause that does not fit its reason. Such
// a cause does not count.
impl Dropped {
    pub fn is_withheld(&self) -> bool {
        self.cause == Some(DropCause::Withheld) && self.reason == DropCause::Withheld.reason()
    }

    pub fn shortage(&self) -> Option<Shortage> {
        let is_at_limit = matches!(
            self.reason,
            DropReason::RetainedMessageLimitReached | DropReason::ClientMessageQueueFull
        );
        match self.cause {
            Some(DropCause::Shortage(shortage)) if is_at_limit => Some(shortage),
            _ => None,
        }
    }

    pub fn refusal(&self) -> Option<&DeliveryRefusal> {
        match &self.cause {
            Some(DropCause::Refused(refusal)) => Some(refusal),
            _ => None,
        }
    }

    /// Approximate bytes that the report keeps in memory.
    pub(crate) fn size_bytes(&self) -> usize {
        let text = self.refusal().and_then(|it| it.reason_string.as_ref());
        self.message.memory_bytes() + text.map_or(0, |text| text.len())
    }

    pub fn is_refused(&self) -> bool {
        self.refusal().is_some()
    }

    pub fn is_node_lost(&self) -> bool {
        self.cause == Some(DropCause::NodeLost)
    }

    /// The reason in reports and on `$dropped`.
    pub fn reason_text(&self) -> &'static str {
        if self.is_node_lost() {
            DropCause::NODE_LOST
        } else if self.is_withheld() {
            RemovalReason::PermissionWithdrawn.text()
        } else if self.is_refused() {
            refused_delivery::TEXT
        } else {
            self.shortage().map_or(self.reason.text(), Shortage::text)
        }
    }

    /// The value of the `DROP_DETAIL` that the report adds. A subscriber reads the last one, so the
    /// report repeats the reason after a publisher's detail that claims a cause.
    pub fn detail(&self) -> Option<&'static str> {
        match &self.cause {
            Some(DropCause::Withheld) => Some(WITHHELD_DETAIL),
            Some(DropCause::Shortage(shortage)) => Some(shortage.detail()),
            Some(DropCause::Refused(_)) => None,
            Some(DropCause::NodeLost) | None => {
                let (name, text) = self.message.user_properties.last()?;
                let claims_cause = name == DROP_DETAIL
                    && (text == WITHHELD_DETAIL
                        || Shortage::ALL.iter().any(|it| text == it.detail()));
                claims_cause.then(|| self.reason_text())
            }
        }
    }
}
