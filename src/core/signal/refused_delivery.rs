//! Messages that a subscriber refuses, with a Reason Code from 0x80 in its PUBACK or PUBREC.
//!
//! `DropReason` is released as an exhaustive enum. So such a drop has the reason [`REASON`], and
//! its message ends with a user property that holds the refusal. Reports do not show that property.

use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::{DropReason, Dropped};
use crate::mqtt::Message;

pub const REASON: DropReason = DropReason::InternalError;
/// The reason in reports and on `$dropped`. It must not change.
pub const TEXT: &str = "Refused By Subscriber";
/// No client can send U+0000. The value is the code in decimal, and then a space and the Reason
/// String if there is one. It is stored in outboxes from cluster version 11.
const MARK: &str = "\0refusal";

/// The subscriber's answer. The order of the fields is part of the data format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryRefusal {
    pub reason_code: u8,
    pub reason_string: Option<ByteString>,
}

impl DeliveryRefusal {
    pub fn new(reason_code: u8, reason_string: Option<ByteString>) -> Self {
        Self {
            reason_code,
            reason_string,
        }
    }

    /// The message to report for this refusal.
    pub fn mark(&self, mut message: Arc<Message>) -> Arc<Message> {
        let code = self.reason_code;
        let value = match &self.reason_string {
            Some(text) => format!("{code} {text}"),
            None => code.to_string(),
        };
        let properties = &mut Arc::make_mut(&mut message).user_properties;
        properties.push((ByteString::from_static(MARK), value.into()));
        message
    }

    /// The refusal that caused a drop, and the message without its mark.
    pub fn split(dropped: &Dropped) -> Option<(Self, Message)> {
        let value = dropped.refusal_mark()?;
        let (code, text) = value.split_once(' ').unzip();
        let refusal = Self::new(
            code.unwrap_or(value).parse().ok()?,
            text.map(|text| value.slice_ref(text)),
        );
        let mut message = Message::clone(&dropped.message);
        message.user_properties.pop();
        Some((refusal, message))
    }
}

impl Dropped {
    /// Whether the receiver got the message and refused it.
    pub fn is_refused(&self) -> bool {
        self.refusal_mark().is_some()
    }

    fn refusal_mark(&self) -> Option<&ByteString> {
        let (name, value) = self.message.user_properties.last()?;
        (self.reason == REASON && name == MARK).then_some(value)
    }
}
