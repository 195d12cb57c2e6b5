//! Converts the messages that cross a bridge, and ends loops.

use std::sync::Arc;

use bytestring::ByteString;
use troupemq_mqtt::packet::{Publish, PublishProperties};
use troupemq_mqtt::{Message, Origin, UserProperties, topic_name};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::settings::{Bridge, LoopPrevention};
use super::topics::Route;

/// HiveMQ's user property for the number of bridges that a message has crossed.
const HOP_COUNT: &str = "hmq-bridge-hop-count";
/// The user property with which a bridge recognizes a message that it has carried.
const MARK: &str = "troupemq-bridge";

/// Why a message does not cross.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Held {
    /// No entry takes its topic, or it is in a loop. This is not a loss.
    NotWanted,
    InvalidTopic,
}

pub(super) struct Forwarding {
    pub bridge: Arc<Bridge>,
    /// Identifies this bridge of this cluster.
    pub identity: u64,
}

impl Forwarding {
    pub fn new(bridge: Arc<Bridge>, cluster_id: &str) -> Self {
        Self { identity: xxh3_64(format!("{cluster_id}/{}", bridge.name).as_bytes()), bridge }
    }

    /// The packet for the remote broker, without a Packet Identifier.
    pub fn outbound(&self, message: &Message, now_ms: u64) -> Result<Publish, Held> {
        let route = Route::find(&self.bridge.outbound, &message.topic).ok_or(Held::NotWanted)?;
        // An add-on message copies the properties of the message that it reports, but is a new one.
        let is_new = topic_name::is_reserved(&message.topic);
        let user_properties = self.cross(route, message.user_properties.clone(), &message.payload, is_new)?;
        Ok(Publish {
            dup: false,
            qos: message.qos.min(route.max_qos),
            retain: message.retain && route.preserve_retained,
            topic: route.map(&message.topic).ok_or(Held::InvalidTopic)?,
            packet_id: None,
            properties: PublishProperties {
                payload_format_indicator: message.payload_format_indicator,
                message_expiry_interval: message.remaining_expiry_s(now_ms).map(|seconds| seconds.max(1)),
                response_topic: message.response_topic.clone(),
                correlation_data: message.correlation_data.clone(),
                content_type: message.content_type.clone(),
                user_properties,
                ..PublishProperties::default()
            },
            payload: message.payload.clone(),
        })
    }

    /// The local message for a packet of the remote broker.
    pub fn inbound(&self, publish: Publish, origin: Origin, now_ms: u64) -> Result<Message, Held> {
        let route = Route::find(&self.bridge.inbound, &publish.topic).ok_or(Held::NotWanted)?;
        let properties = publish.properties;
        Ok(Message {
            user_properties: self.cross(route, properties.user_properties, &publish.payload, false)?,
            topic: route.map(&publish.topic).filter(|topic| !topic_name::is_reserved(topic)).ok_or(Held::InvalidTopic)?,
            payload: publish.payload,
            qos: publish.qos.min(route.max_qos),
            retain: publish.retain && route.preserve_retained,
            payload_format_indicator: properties.payload_format_indicator,
            content_type: properties.content_type,
            response_topic: properties.response_topic,
            correlation_data: properties.correlation_data,
            message_expiry_interval: properties.message_expiry_interval,
            received_at_ms: now_ms,
            origin,
        })
    }

    /// The user properties on the other side, unless the message is in a loop.
    fn cross(&self, route: &Route, mut properties: UserProperties, payload: &[u8], is_new: bool) -> Result<UserProperties, Held> {
        let added: Option<(&'static str, ByteString)> = match self.bridge.loop_prevention {
            LoopPrevention::Off => None,
            LoopPrevention::Mark => {
                // The payload is included, so that a reply that copies the request's properties passes.
                let mark = format!("{:016x}", xxh3_64_with_seed(payload, self.identity));
                if !is_new && properties.iter().any(|(name, value)| &**name == MARK && **value == *mark) {
                    return Err(Held::NotWanted);
                }
                Some((MARK, mark.into()))
            }
            LoopPrevention::HopLimit(limit) => {
                let counts = properties
                    .extract_if(.., |(name, _)| &**name == HOP_COUNT)
                    .filter_map(|(_, value)| value.parse::<u32>().ok());
                let hops = counts.max().filter(|_| !is_new).unwrap_or(0);
                if hops >= limit {
                    return Err(Held::NotWanted);
                }
                Some((HOP_COUNT, (hops + 1).to_string().into()))
            }
        };
        properties.extend(route.user_properties.iter().cloned());
        properties.extend(added.map(|(name, value)| (ByteString::from_static(name), value)));
        Ok(properties)
    }
}
