//! `$client-events/all/<identifier type>/<identifier value>`: a client connected or disconnected.

use bytes::Bytes;
use bytestring::ByteString;
use serde::Serialize;

use super::render::{Count, Rendered, Skipped};
use super::settings::AddonSettings;
use crate::config::settings::LifecycleSettings;
use crate::mqtt::topic_name::encode_level;
use crate::mqtt::{Message, Origin, QoS, UserProperties, topic_name};
use crate::replica::NodeId;
use crate::signal::namespace::TOPIC_BYTES_MAX;
use crate::signal::{ConnectionFacts, Initiator, Lifecycle, LifecycleEvent};
use crate::telemetry::AddonCounter;

pub(crate) fn render(event: &Lifecycle, settings: &AddonSettings, now_ms: u64) -> Rendered {
    if !triggered(&event.event, &settings.lifecycle) {
        return Rendered::default();
    }
    let skipped = Rendered {
        message: None,
        counts: vec![Count::one(AddonCounter::LifecycleSkipped)],
        skipped: Some(Skipped::LifecycleTopic),
    };
    let Some(topic) = valid_topic(event, settings) else {
        return skipped;
    };
    // Serializing strings and numbers cannot fail. If it did, the event would count as skipped.
    let Ok(payload) = serde_json::to_vec(&Payload::of(event)) else {
        return skipped;
    };
    Rendered {
        message: Some(event_message(
            topic,
            payload.into(),
            user_properties(event),
            settings.message_expiry_max_s,
            now_ms,
        )),
        counts: vec![Count::one(AddonCounter::LifecyclePublished)],
        skipped: None,
    }
}

/// The topic of the message that `render` would produce, or `None` if it would produce none.
pub(crate) fn topic_to_publish(event: &Lifecycle, settings: &AddonSettings) -> Option<ByteString> {
    if triggered(&event.event, &settings.lifecycle) {
        valid_topic(event, settings)
    } else {
        None
    }
}

/// A representative topic. All ordinary events affect the counters in the same way.
pub(crate) const ORDINARY_TOPIC: &str = "$client-events/all/client-id/a";
/// An identifier up to this length fits a topic even if every character is percent-encoded and a
/// namespace is prepended.
const ORDINARY_BYTES_MAX: usize = TOPIC_BYTES_MAX / 4;

/// Whether `topic_to_publish` certainly returns a topic, decided without building it.
pub(crate) fn is_ordinary(event: &Lifecycle, settings: &AddonSettings) -> bool {
    let (_, identifier) = identifier(&event.facts, settings.lifecycle.identifier_username);
    identifier.len() <= ORDINARY_BYTES_MAX
        && !identifier.contains('\0')
        && triggered(&event.event, &settings.lifecycle)
}

fn valid_topic(event: &Lifecycle, settings: &AddonSettings) -> Option<ByteString> {
    let topic = topic(&event.facts, settings.lifecycle.identifier_username);
    (topic.len() <= TOPIC_BYTES_MAX && topic_name::is_valid(&topic)).then_some(topic)
}

fn triggered(event: &LifecycleEvent, settings: &LifecycleSettings) -> bool {
    settings.enabled
        && match event {
            LifecycleEvent::Connected { .. } => settings.connected,
            LifecycleEvent::Disconnected {
                initiator: Initiator::Client,
                ..
            } => settings.client,
            LifecycleEvent::Disconnected {
                initiator: Initiator::Server,
                ..
            } => settings.server,
            LifecycleEvent::Disconnected {
                initiator: Initiator::SessionTakenOver,
                ..
            } => settings.session_taken_over,
            LifecycleEvent::Disconnected {
                initiator: Initiator::Unspecified,
                ..
            } => settings.unspecified,
        }
}

fn topic(facts: &ConnectionFacts, by_username: bool) -> ByteString {
    let (kind, identifier) = identifier(facts, by_username);
    let mut topic = format!("$client-events/all/{kind}/");
    encode_level(identifier, &mut topic);
    topic.into()
}

fn identifier(facts: &ConnectionFacts, by_username: bool) -> (&'static str, &str) {
    match facts.username.as_deref() {
        Some(username) if by_username => ("username", username),
        // A client without a username is always identified by its client id.
        _ => ("client-id", &*facts.client_id),
    }
}

/// A connect event carries the user properties of CONNECT unchanged. The version of the client's
/// presence comes last.
fn user_properties(event: &Lifecycle) -> UserProperties {
    let own = match &event.event {
        LifecycleEvent::Connected { user_properties } => user_properties.as_slice(),
        LifecycleEvent::Disconnected { .. } => &[],
    };
    let version = (event.version > 0).then(|| {
        let name = ByteString::from_static("troupemq-version");
        (name, event.version.to_string().into())
    });
    own.iter().cloned().chain(version).collect()
}

/// The user properties that say why and where a connection ended. An event from before cluster
/// version 9 has none.
pub(crate) fn origin_properties(
    event: &Lifecycle,
    name_of: impl FnOnce(NodeId) -> Option<ByteString>,
) -> UserProperties {
    let (LifecycleEvent::Disconnected { initiator, .. }, Some(on)) = (&event.event, event.ended_on)
    else {
        return Vec::new();
    };
    let cause = match (on.fault, initiator) {
        (Some(fault), _) => fault.text(),
        (None, Initiator::Unspecified) => "CONNECTION_LOST",
        (None, _) => initiator.text(),
    };
    let text = ByteString::from_static;
    let mut properties = vec![(text("troupemq-cause"), text(cause))];
    properties.extend(name_of(on.node).map(|name| (text("troupemq-node"), name)));
    properties
}

/// A message of the broker with QoS 1.
pub(crate) fn event_message(
    topic: ByteString,
    payload: Bytes,
    user_properties: UserProperties,
    expiry_s: Option<u32>,
    now_ms: u64,
) -> Message {
    Message {
        topic,
        payload,
        qos: QoS::AtLeastOnce,
        retain: false,
        payload_format_indicator: None,
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties,
        message_expiry_interval: expiry_s,
        received_at_ms: now_ms,
        origin: Origin::Broker,
    }
}

/// The JSON payload, with HiveMQ's exact keys in its documented order. Unknown values are omitted.
#[derive(Serialize)]
struct Payload<'a> {
    #[serde(rename = "Event type")]
    event_type: &'static str,
    #[serde(
        rename = "Disconnect initiator",
        skip_serializing_if = "Option::is_none"
    )]
    initiator: Option<&'static str>,
    #[serde(
        rename = "Disconnect reason code",
        skip_serializing_if = "Option::is_none"
    )]
    reason_code: Option<u8>,
    #[serde(rename = "Timestamp")]
    timestamp_ms: u64,
    #[serde(
        rename = "Time elapsed since connect",
        skip_serializing_if = "Option::is_none"
    )]
    elapsed_ms: Option<u64>,
    #[serde(rename = "Client IP address", skip_serializing_if = "Option::is_none")]
    client_ip: Option<&'a str>,
    #[serde(rename = "Client ID")]
    client_id: &'a str,
    #[serde(rename = "Was client ID broker-assigned?")]
    client_id_assigned: bool,
    #[serde(rename = "Node IP address", skip_serializing_if = "Option::is_none")]
    node_ip: Option<&'a str>,
    #[serde(rename = "Listener port", skip_serializing_if = "Option::is_none")]
    listener_port: Option<u16>,
    #[serde(rename = "Is secure connection?")]
    secure: bool,
    #[serde(rename = "MQTT protocol version")]
    protocol: &'static str,
    #[serde(rename = "MQTT username", skip_serializing_if = "Option::is_none")]
    username: Option<&'a str>,
    #[serde(rename = "TLS: Common Name", skip_serializing_if = "Option::is_none")]
    common_name: Option<&'a str>,
    #[serde(
        rename = "TLS: Subject Alternative Name",
        skip_serializing_if = "Option::is_none"
    )]
    subject_alternative_names: Option<Vec<&'a str>>,
}

impl<'a> Payload<'a> {
    fn of(event: &'a Lifecycle) -> Self {
        let facts = &event.facts;
        let (event_type, initiator, reason_code, elapsed_ms) = match &event.event {
            LifecycleEvent::Connected { .. } => ("CONNECTED", None, None, None),
            LifecycleEvent::Disconnected {
                initiator,
                reason_code,
            } => {
                // The wall clocks of two nodes may disagree, so clamp at 0.
                let elapsed_ms = event.at_ms.saturating_sub(facts.connected_at_ms);
                (
                    "DISCONNECTED",
                    Some(initiator.text()),
                    *reason_code,
                    Some(elapsed_ms),
                )
            }
        };
        Self {
            event_type,
            initiator,
            reason_code,
            timestamp_ms: event.at_ms,
            elapsed_ms,
            client_ip: facts.client_ip.as_deref(),
            client_id: &facts.client_id,
            client_id_assigned: facts.client_id_assigned,
            node_ip: facts.node_ip.as_deref(),
            listener_port: facts.listener_port,
            secure: facts.secure,
            protocol: facts.protocol.name(),
            username: facts.username.as_deref(),
            common_name: facts.common_name(),
            subject_alternative_names: facts
                .subject_alternative_names()
                .map(|names| names.iter().map(AsRef::as_ref).collect()),
        }
    }
}

#[cfg(test)]
#[path = "lifecycle_test.rs"]
mod tests;
