//! The messages on `$presence/<client id>` and `$presence-sync`.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use serde::Serialize;

use crate::actor::context::ServerContext;
use crate::mqtt::{Message, Origin, QoS};
use crate::replica::presence_read::{Presence, Status};
use crate::signal::namespace::{TOPIC_BYTES_MAX, encode_level};
use crate::signal::presence_topic::{PREFIX, SYNC, is_presence};

/// The size of a usual message without its names.
const FIXED_BYTES: usize = 192;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Payload<'a> {
    client_id: &'a str,
    connected: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<u64>,
    version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    username: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    initiator: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason_code: Option<u8>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    session_ended: bool,
}

/// Returns `None`, and counts that, if the client id is too long for a topic.
pub fn message(node: &ServerContext, presence: &Presence, retain: bool, now_ms: u64) -> Option<Arc<Message>> {
    let Some((topic, payload)) = encode(presence) else {
        node.metrics.own.addon_topics_too_long_total.inc();
        return None;
    };
    Some(broker_message(topic, payload, retain, now_ms))
}

/// The topic and the payload share one allocation.
fn encode(presence: &Presence) -> Option<(ByteString, Bytes)> {
    let Presence { client, username, .. } = presence;
    let mut text = String::with_capacity(FIXED_BYTES + 2 * client.len() + username.as_ref().map_or(0, |name| name.len()));
    text.push_str(PREFIX);
    encode_level(client, &mut text);
    let (topic_bytes, mut bytes) = (Some(text.len()).filter(|bytes| *bytes <= TOPIC_BYTES_MAX)?, text.into_bytes());
    let payload = Payload {
        client_id: client,
        connected: presence.status == Status::Connected,
        since: Some(presence.since_ms).filter(|since_ms| *since_ms > 0),
        version: presence.version,
        username: username.as_deref(),
        initiator: presence.ending.map(|(initiator, _)| initiator.text()),
        reason_code: presence.ending.and_then(|(_, reason_code)| reason_code),
        session_ended: presence.status == Status::Ended,
    };
    serde_json::to_writer(&mut bytes, &payload).ok()?;
    let mut payload = Bytes::from(bytes);
    Some((payload.split_to(topic_bytes).try_into().ok()?, payload))
}

/// `messages` is the number of messages in the first part.
pub fn sync_message(messages: u64, now_ms: u64) -> Arc<Message> {
    broker_message(ByteString::from_static(SYNC), format!("{{\"messages\":{messages}}}").into(), false, now_ms)
}

pub fn is_presence_message(message: &Message) -> bool {
    message.origin == Origin::Broker && is_presence(&message.topic)
}

/// It never expires, because a subscriber that missed it would keep a wrong state.
fn broker_message(topic: ByteString, payload: Bytes, retain: bool, received_at_ms: u64) -> Arc<Message> {
    Arc::new(Message {
        topic,
        payload,
        qos: QoS::AtLeastOnce,
        retain,
        payload_format_indicator: None,
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: Vec::new(),
        message_expiry_interval: None,
        received_at_ms,
        origin: Origin::Broker,
    })
}
