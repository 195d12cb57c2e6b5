//! The messages on `$presence/<client id>` and `$presence-sync`.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use serde::Serialize;

use crate::actor::context::ServerContext;
use crate::mqtt::topic_name::encode_level;
use crate::mqtt::{Message, Origin, QoS};
use crate::replica::presence_read::{Presence, Status};
use crate::signal::namespace::TOPIC_BYTES_MAX;
use crate::signal::presence_topic::{PREFIX, SYNC, is_presence};

/// The size of a usual message without its names.
const FIXED_BYTES: usize = 192;

/// Returns false, and counts that, if the client id is too long for a topic.
pub(super) fn has_topic(node: &ServerContext, client: &str) -> bool {
    let fits = PREFIX.len() + 3 * client.len() <= TOPIC_BYTES_MAX
        || topic(client, 0).len() <= TOPIC_BYTES_MAX;
    if !fits {
        node.metrics.own.addon_topics_too_long_total.inc();
    }
    fits
}

/// With room for `more_bytes`.
fn topic(client: &str, more_bytes: usize) -> String {
    let mut topic = String::with_capacity(PREFIX.len() + client.len() + more_bytes);
    topic.push_str(PREFIX);
    encode_level(client, &mut topic);
    topic
}

/// Returns `None` if the client id is too long for a topic.
pub fn message(
    node: &ServerContext,
    presence: &Presence,
    retain: bool,
    now_ms: u64,
) -> Option<Arc<Message>> {
    let (topic, payload) = has_topic(node, &presence.client).then(|| encode(presence))??;
    Some(broker_message(topic, payload, retain, now_ms))
}

/// The topic and the payload share one allocation.
fn encode(presence: &Presence) -> Option<(ByteString, Bytes)> {
    let Presence {
        client, username, ..
    } = presence;
    let mut bytes = topic(
        client,
        FIXED_BYTES + client.len() + username.as_ref().map_or(0, |name| name.len()),
    )
    .into_bytes();
    let topic_bytes = bytes.len();
    let out = &mut bytes;
    field(out, r#"{"clientId":"#, Some(&**client))?;
    field(
        out,
        r#","connected":"#,
        Some(presence.status == Status::Connected),
    )?;
    field(
        out,
        r#","since":"#,
        Some(presence.since_ms).filter(|since_ms| *since_ms > 0),
    )?;
    field(out, r#","version":"#, Some(presence.version))?;
    field(out, r#","username":"#, username.as_deref())?;
    field(
        out,
        r#","initiator":"#,
        presence.ending.map(|(initiator, _)| initiator.text()),
    )?;
    field(
        out,
        r#","reasonCode":"#,
        presence.ending.and_then(|(_, reason_code)| reason_code),
    )?;
    field(
        out,
        r#","sessionEnded":"#,
        (presence.status == Status::Ended).then_some(true),
    )?;
    out.push(b'}');
    let mut payload = Bytes::from(bytes);
    Some((payload.split_to(topic_bytes).try_into().ok()?, payload))
}

/// Writes a field that has a value. A derived `Serialize` would check each name for characters to
/// escape, which slows a snapshot.
fn field(out: &mut Vec<u8>, start: &str, value: Option<impl Serialize>) -> Option<()> {
    let Some(value) = value else { return Some(()) };
    out.extend_from_slice(start.as_bytes());
    serde_json::to_writer(out, &value).ok()
}

/// `messages` is the number of messages in the first part.
pub fn sync_message(messages: u64, now_ms: u64) -> Arc<Message> {
    broker_message(
        ByteString::from_static(SYNC),
        format!("{{\"messages\":{messages}}}").into(),
        false,
        now_ms,
    )
}

pub(crate) fn is_presence_message(message: &Message) -> bool {
    message.origin == Origin::Broker && is_presence(&message.topic)
}

/// It never expires, because a subscriber that missed it would keep a wrong state.
fn broker_message(
    topic: ByteString,
    payload: Bytes,
    retain: bool,
    received_at_ms: u64,
) -> Arc<Message> {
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
