//! Converts the messages that cross a bridge, and ends loops.

use std::sync::Arc;

use bytestring::ByteString;
use troupemq_mqtt::packet::{Publish, PublishProperties};
use troupemq_mqtt::{Message, Origin, QoS, UserProperties, topic_name};
use troupemq_server::actor::auth::state::bridged_topics::{is_brokers_own, is_named_by};
use troupemq_server::consumer::LeftOut;
use xxhash_rust::xxh3::xxh3_64;

use super::mark::{self, Crossing, Direction};
use super::settings::{Bridge, LoopPrevention};
use super::topics::Route;

/// HiveMQ's user property for the number of bridges that a message has crossed.
const HOP_COUNT: &str = "hmq-bridge-hop-count";

/// Why a message does not cross.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Held {
    Excluded,
    Loop,
    HopLimit,
    InvalidTopic,
}

impl Held {
    /// The reason for the metric, and a text for the log.
    pub(crate) fn explain(self) -> (LeftOut, &'static str) {
        match self {
            Self::Excluded => (
                LeftOut::Excluded,
                "no <topic> of the bridge takes the message",
            ),
            Self::Loop => (
                LeftOut::Loop,
                "the message has come round to a bridge that has carried it",
            ),
            Self::HopLimit => (
                LeftOut::HopLimit,
                "the message has reached <hop-count-limit>",
            ),
            Self::InvalidTopic => (
                LeftOut::Invalid,
                "the local topic would be invalid or reserved",
            ),
        }
    }
}

pub(super) struct Forwarding {
    pub bridge: Arc<Bridge>,
    /// Identifies this bridge of this cluster.
    pub identity: u64,
}

impl Forwarding {
    pub(crate) fn new(bridge: Arc<Bridge>, cluster_id: &str) -> Self {
        Self {
            identity: xxh3_64(format!("{cluster_id}/{}", bridge.name).as_bytes()),
            bridge,
        }
    }

    /// The packet for the remote broker, without a Packet Identifier.
    pub(crate) fn outbound(&self, message: &Message, now_ms: u64) -> Result<Publish, Held> {
        let route = Route::find(&self.bridge.outbound, &message.topic).ok_or(Held::Excluded)?;
        let topic = route.map(&message.topic).ok_or(Held::InvalidTopic)?;
        // An add-on message copies the properties of the message that it reports, but is a new one.
        let is_new = is_brokers_own(&message.topic);
        let crossing = self.crossing(route, Direction::Out, &message.topic, &message.payload);
        let user_properties = self.cross(
            route,
            &crossing,
            &topic,
            message.user_properties.clone(),
            is_new,
        )?;
        Ok(Publish {
            dup: false,
            qos: message
                .qos
                .min(self.max_qos(&self.bridge.outbound, route, &message.topic)),
            retain: message.retain && route.preserve_retained,
            topic,
            packet_id: None,
            properties: PublishProperties {
                payload_format_indicator: message.payload_format_indicator,
                message_expiry_interval: message
                    .remaining_expiry_s(now_ms)
                    .map(|seconds| seconds.max(1)),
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
    pub(crate) fn inbound(
        &self,
        publish: Publish,
        origin: Origin,
        now_ms: u64,
    ) -> Result<Message, Held> {
        let route = Route::find(&self.bridge.inbound, &publish.topic).ok_or(Held::Excluded)?;
        let is_allowed = |topic: &ByteString| {
            !topic_name::is_reserved(topic) || is_named_by(&self.bridge.dollar_filters, topic)
        };
        let topic = route
            .map(&publish.topic)
            .filter(is_allowed)
            .ok_or(Held::InvalidTopic)?;
        let may_be_echo = publish.retain
            || self
                .bridge
                .inbound
                .iter()
                .any(|route| route.share.is_some());
        let crossing = self.crossing(
            route,
            Direction::In { may_be_echo },
            &publish.topic,
            &publish.payload,
        );
        let properties = publish.properties;
        Ok(Message {
            user_properties: self.cross(
                route,
                &crossing,
                &topic,
                properties.user_properties,
                false,
            )?,
            topic,
            payload: publish.payload,
            qos: publish
                .qos
                .min(self.max_qos(&self.bridge.inbound, route, &publish.topic)),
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

    /// The QoS limit for a source topic. `first` is the first of the `routes` that takes it.
    fn max_qos(&self, routes: &[Route], first: &Route, topic: &str) -> QoS {
        if !self.bridge.highest_qos {
            return first.max_qos;
        }
        let higher = routes
            .iter()
            .filter(|route| route.max_qos > first.max_qos && route.takes(topic));
        higher
            .filter(|route| route.map(topic) == first.map(topic))
            .map(|route| route.max_qos)
            .max()
            .unwrap_or(first.max_qos)
    }

    fn crossing<'a>(
        &self,
        route: &'a Route,
        direction: Direction,
        topic: &'a str,
        payload: &'a [u8],
    ) -> Crossing<'a> {
        Crossing {
            identity: self.identity,
            direction,
            payload,
            topic,
            prefix: &route.source_prefix,
        }
    }

    /// The user properties on the other side, unless the message is in a loop.
    fn cross(
        &self,
        route: &Route,
        crossing: &Crossing<'_>,
        destination: &str,
        mut properties: UserProperties,
        is_new: bool,
    ) -> Result<UserProperties, Held> {
        let added: Option<(&'static str, ByteString)> = match self.bridge.loop_prevention {
            LoopPrevention::Off => None,
            LoopPrevention::Mark if !is_new && crossing.has_come_round(&properties) => {
                return Err(Held::Loop);
            }
            LoopPrevention::Mark => Some((mark::NAME, crossing.mark(destination))),
            LoopPrevention::HopLimit(limit) => {
                let counts = properties
                    .extract_if(.., |(name, _)| &**name == HOP_COUNT)
                    .filter_map(|(_, value)| value.parse::<u32>().ok());
                let hops = counts.max().filter(|_| !is_new).unwrap_or(0);
                if hops >= limit {
                    return Err(Held::HopLimit);
                }
                Some((HOP_COUNT, (hops + 1).to_string().into()))
            }
        };
        properties.extend(route.user_properties.iter().cloned());
        properties.extend(added.map(|(name, value)| (ByteString::from_static(name), value)));
        Ok(properties)
    }
}
