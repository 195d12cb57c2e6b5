//! Conversions between the wire's types and those of the patterns.

use std::collections::BTreeMap;

use bytes::Bytes;
use bytestring::ByteString;
use md5::{Digest, Md5};

use super::proto;
use crate::patterns::channels::Content;
use crate::patterns::new_id;
use crate::patterns::queue::QueueMessage;

pub(super) fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

pub(super) fn small(value: impl TryInto<i32>) -> i32 {
    value.try_into().unwrap_or(i32::MAX)
}

pub(super) fn nanoseconds(ms: u64) -> i64 {
    signed(ms.saturating_mul(1_000_000))
}

pub(super) fn tags_in(tags: BTreeMap<String, String>) -> Vec<(ByteString, ByteString)> {
    tags.into_iter().map(|(name, value)| (name.into(), value.into())).collect()
}

/// Of tags with the same name, the last one wins.
pub(super) fn tags_out(tags: &[(ByteString, ByteString)]) -> BTreeMap<String, String> {
    tags.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

pub(super) fn id_or_new(id: String) -> ByteString {
    if id.is_empty() { new_id() } else { id.into() }
}

pub(super) fn content(
    id: ByteString,
    client_id: String,
    metadata: String,
    tags: BTreeMap<String, String>,
    body: &Bytes,
) -> Content {
    // The decoded body is a slice that would keep the whole read buffer in memory.
    Content {
        id,
        client_id: client_id.into(),
        metadata: metadata.into(),
        tags: tags_in(tags),
        body: Bytes::copy_from_slice(body),
    }
}

pub(super) fn event(channel: String, content: &Content, at_ms: u64, sequence: u64) -> proto::EventReceive {
    proto::EventReceive {
        event_id: content.id.to_string(),
        channel,
        metadata: content.metadata.to_string(),
        body: content.body.clone(),
        timestamp: nanoseconds(at_ms),
        sequence,
        tags: tags_out(&content.tags),
    }
}

pub(super) fn queue_message(channel: &str, message: &QueueMessage) -> proto::QueueMessage {
    let (content, policy) = (&message.content, &message.policy);
    proto::QueueMessage {
        message_id: content.id.to_string(),
        client_id: content.client_id.to_string(),
        channel: channel.to_owned(),
        metadata: content.metadata.to_string(),
        body: content.body.clone(),
        tags: tags_out(&content.tags),
        attributes: Some(proto::QueueMessageAttributes {
            timestamp: nanoseconds(message.sent_at_ms),
            sequence: message.sequence,
            md5_of_body: format!("{:032x}", u128::from_be_bytes(Md5::digest(&content.body).into())),
            receive_count: small(message.receive_count),
            re_routed: message.rerouted_from.is_some(),
            re_routed_from_queue: message.rerouted_from.as_deref().unwrap_or_default().to_owned(),
            expiration_at: nanoseconds(message.expires_at_ms),
            delayed_to: nanoseconds(message.delayed_to_ms),
        }),
        policy: Some(proto::QueueMessagePolicy {
            expiration_seconds: policy.expiration_s,
            delay_seconds: policy.delay_s,
            max_receive_count: policy.receive_count_max,
            max_receive_queue: policy.dead_letter_queue.to_string(),
        }),
        ..proto::QueueMessage::default()
    }
}
