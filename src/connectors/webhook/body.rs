//! The JSON body of a request, and its id.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use troupemq_server::consumer::Item;
use xxhash_rust::xxh3::Xxh3;

use crate::message_json::{Properties, instant};

/// The value of `webhook-id`. It is the same whenever the same messages are sent again.
pub(super) fn id(batch: &[Item]) -> String {
    let mut hash = Xxh3::new();
    for item in batch {
        hash.update(item.id.queue.as_bytes());
        hash.update(&item.id.position.to_be_bytes());
    }
    format!("msg_{:032x}", hash.digest128())
}

/// Nothing in the body depends on the time of the attempt.
pub(super) fn encode(batch: &[Item]) -> Result<Vec<u8>, serde_json::Error> {
    let timestamp = instant(batch.first().map_or(0, |item| item.message.received_at_ms));
    serde_json::to_vec(&Body { r#type: "mqtt.messages", timestamp, data: batch.iter().map(Envelope::of).collect() })
}

#[derive(Serialize)]
struct Body<'a> {
    r#type: &'static str,
    timestamp: String,
    data: Vec<Envelope<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Envelope<'a> {
    id: String,
    topic: &'a str,
    payload: Cow<'a, str>,
    payload_encoding: &'static str,
    received_at: String,
    qos: u8,
    retain: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    mqtt5: Option<Properties<'a>>,
}

impl<'a> Envelope<'a> {
    fn of(item: &'a Item) -> Self {
        let message = &*item.message;
        let (payload, payload_encoding) = match str::from_utf8(&message.payload) {
            Ok(text) => (Cow::Borrowed(text), "text"),
            Err(_) => (Cow::Owned(STANDARD.encode(&message.payload)), "base64"),
        };
        Self {
            id: item.id.to_string(),
            topic: &message.topic,
            payload,
            payload_encoding,
            received_at: instant(message.received_at_ms),
            qos: message.qos as u8,
            retain: message.retain,
            mqtt5: Properties::of(message),
        }
    }
}
