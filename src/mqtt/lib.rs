//! MQTT packets, properties, Reason Codes, topic names and filters, and the codecs for MQTT 3.1,
//! 3.1.1 and 5.0.
//!
//! This crate is pure: it has no sockets, sessions or clock.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::type_complexity,
        clippy::suspicious_map
    )
)]
// This crate parses untrusted input, so indexing must not panic.
#![warn(clippy::indexing_slicing)]
#![cfg_attr(test, allow(clippy::indexing_slicing))]

pub mod codec;
pub mod delivery;
pub mod message;
pub mod packet;
pub mod property;
pub mod reason_code;
pub mod refusal;
pub mod topic_filter;
pub mod topic_name;

pub use delivery::{Delivery, GroupId, PatternSource, Source, SubscriptionIds};
pub use message::{Message, Origin};
pub use packet::{Packet, ProtocolVersion, QoS};
pub use property::UserProperties;
pub use reason_code::ReasonCode;
pub use refusal::PublishRefusal;
pub use topic_filter::{ShareName, SubscriptionFilter};
