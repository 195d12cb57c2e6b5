//! Messages that a subscriber refuses, with a Reason Code from 0x80 in its PUBACK or PUBREC.

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

/// The reason in reports and on `$dropped`. It must not change.
pub const TEXT: &str = "Refused By Subscriber";

/// The subscriber's answer. The order of the fields is part of the data format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryRefusal {
    pub reason_code: u8,
    pub reason_string: Option<ByteString>,
}

impl DeliveryRefusal {
    /// Copies the text, so that a report does not keep the buffer of its packet.
    pub fn new(reason_code: u8, reason_string: Option<ByteString>) -> Self {
        Self {
            reason_code,
            reason_string: reason_string.map(|text| ByteString::from(&*text)),
        }
    }
}
