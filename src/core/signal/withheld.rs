//! Messages that are dropped because their receiver may not read them.
//!
//! `DropReason` is released as an exhaustive enum. So such a drop has the reason [`REASON`], and
//! its message ends with a user property that tells it from the other drops of that reason.
//!
//! A publisher can send the same property. Any other drop of such a message is therefore
//! [`escaped`]: it gets one more property, with the true reason.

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
/// The name in the properties that this process adds. A name that a client has sent is at another
/// address.
static OWN_NAME: ByteString = ByteString::from_static(DROP_DETAIL);

/// The message to report for such a drop.
pub fn marked(message: Arc<Message>) -> Arc<Message> {
    with_detail(message, DETAIL)
}

pub(super) fn with_detail(mut message: Arc<Message>, detail: &'static str) -> Arc<Message> {
    Arc::make_mut(&mut message)
        .user_properties
        .push((OWN_NAME.clone(), ByteString::from_static(detail)));
    message
}

pub(super) fn detail_of(message: &Message) -> Option<&str> {
    let (name, text) = message.user_properties.last()?;
    (name == DROP_DETAIL).then_some(&**text)
}

/// Whether the message ends with a property that changes the reason of a drop.
pub(crate) fn ends_with_mark(message: &Message) -> bool {
    detail_of(message).is_some_and(|detail| {
        detail == DETAIL || Shortage::ALL.iter().any(|it| it.detail() == detail)
    })
}

/// The message to report for a drop that has no other cause than `reason`.
pub fn escaped(message: &Arc<Message>, reason: DropReason) -> Arc<Message> {
    if ends_with_mark(message) {
        with_detail(Arc::clone(message), reason.text())
    } else {
        Arc::clone(message)
    }
}

impl Dropped {
    /// Escapes a mark that this process has not added. `apply` must not call it, because the result
    /// differs between nodes.
    pub fn escape_foreign_mark(&mut self) {
        let last = self.message.user_properties.last();
        if last.is_some_and(|(name, _)| name.as_ptr() != OWN_NAME.as_ptr()) {
            self.message = escaped(&self.message, self.reason);
        }
    }

    /// Whether the receiver was not permitted to read the message.
    pub fn is_withheld(&self) -> bool {
        self.reason == REASON && detail_of(&self.message) == Some(DETAIL)
    }

    /// The reason in reports and on `$dropped`.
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
