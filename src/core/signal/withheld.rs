//! Messages that are dropped because their receiver may not read them.
//!
//! `DropReason` is released as an exhaustive enum. So such a drop has the reason [`REASON`], and
//! its message ends with a user property that tells it from the other drops of that reason.

use std::sync::Arc;

use bytestring::ByteString;

use super::removal::RemovalReason;
use super::shortage::Shortage;
use super::{DropReason, Dropped};
use crate::mqtt::Message;

pub const REASON: DropReason = DropReason::ExtensionPreventedOutbound;
/// The user property of a dropped message that explains its reason.
pub(crate) const DROP_DETAIL: &str = "troupemq-drop-detail";
/// It is stored in outboxes, so it must not change.
const DETAIL: &str = "the receiver may not read this topic";

/// The message to report for such a drop.
pub fn marked(message: Arc<Message>) -> Arc<Message> {
    with_detail(message, DETAIL)
}

pub(super) fn with_detail(mut message: Arc<Message>, detail: &'static str) -> Arc<Message> {
    Arc::make_mut(&mut message).user_properties.push((
        ByteString::from_static(DROP_DETAIL),
        ByteString::from_static(detail),
    ));
    message
}

pub(super) fn detail_of(message: &Message) -> Option<&str> {
    let (name, text) = message.user_properties.last()?;
    (name == DROP_DETAIL).then_some(&**text)
}

impl Dropped {
    /// Whether the receiver was not permitted to read the message.
    #[doc(hidden)]
    pub fn is_withheld(&self) -> bool {
        self.reason == REASON && detail_of(&self.message) == Some(DETAIL)
    }

    /// The reason in reports and on `$dropped`.
    #[doc(hidden)]
    pub fn reason_text(&self) -> &'static str {
        if self.is_withheld() {
            RemovalReason::PermissionWithdrawn.text()
        } else if self.is_refused() {
            super::refused_delivery::TEXT
        } else {
            Shortage::of(self).map_or(self.reason.text(), Shortage::text)
        }
    }
}
