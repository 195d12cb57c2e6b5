//! The `$expired`, `$dropped` and `$dead` namespaces in which messages are republished. They can
//! nest.

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use crate::mqtt::{Message, Origin, QoS, UserProperties};

/// A namespace that wraps another message's topic. `$client-events` is not one, because it wraps no
/// topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Namespace {
    Expired,
    Dropped,
    Dead,
}

/// Bytes of the longest Topic Name [MQTT-4.7.3-3].
pub const TOPIC_BYTES_MAX: usize = 65_535;

impl Namespace {
    /// The first topic level.
    pub fn level(self) -> &'static str {
        match self {
            Self::Expired => "$expired",
            Self::Dropped => "$dropped",
            Self::Dead => "$dead",
        }
    }

    /// Prefixes a topic with this namespace. `None` if the result would be too long for a Topic
    /// Name.
    pub fn wrap(self, topic: &str) -> Option<ByteString> {
        let bytes = self.level().len() + 1 + topic.len();
        (bytes <= TOPIC_BYTES_MAX).then(|| format!("{}/{topic}", self.level()).into())
    }

    fn of_level(level: &str) -> Option<Self> {
        [Self::Expired, Self::Dropped, Self::Dead]
            .into_iter()
            .find(|namespace| namespace.level() == level)
    }
}

/// What a message gains when it is republished. The order of the fields is part of the data format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Annotation {
    properties: UserProperties,
    message_expiry_interval: Option<u32>,
}

impl Annotation {
    pub fn new(properties: UserProperties, message_expiry_interval: Option<u32>) -> Self {
        Self {
            properties,
            message_expiry_interval,
        }
    }

    /// A copy of `original` with the properties appended. Its topic, QoS, expiry, arrival time and
    /// origin are replaced.
    pub fn republish(
        self,
        original: &Message,
        topic: ByteString,
        qos: QoS,
        now_ms: u64,
    ) -> Message {
        let mut user_properties = self.properties;
        user_properties.splice(..0, original.user_properties.iter().cloned());
        Message {
            topic,
            payload: original.payload.clone(),
            qos,
            retain: original.retain,
            payload_format_indicator: original.payload_format_indicator,
            content_type: original.content_type.clone(),
            response_topic: original.response_topic.clone(),
            correlation_data: original.correlation_data.clone(),
            user_properties,
            message_expiry_interval: self.message_expiry_interval,
            received_at_ms: now_ms,
            origin: Origin::Extension,
        }
    }
}

/// Whether the topic is already wrapped in the namespace. Such a message is not republished there
/// again.
pub fn is_in_namespace(topic: &str, namespace: Namespace) -> bool {
    topic.starts_with('$') && chain(topic).any(|outer| outer == namespace)
}

/// The namespaces that wrap a topic, outermost first. Only leading levels count: `a/$dead/b` is an
/// ordinary topic.
pub fn chain(topic: &str) -> impl Iterator<Item = Namespace> + '_ {
    let mut rest = Some(topic);
    std::iter::from_fn(move || {
        // The last level is never a namespace, because it belongs to the wrapped topic.
        let (level, inner) = rest?.split_once('/')?;
        rest = Some(inner);
        Namespace::of_level(level)
    })
}

#[cfg(test)]
mod tests {
    use super::Namespace::{Dead, Dropped, Expired};
    use super::*;

    #[test]
    fn only_leading_levels_are_namespaces() {
        let table: [(&str, &[Namespace]); 13] = [
            ("a/b", &[]),
            ("", &[]),
            ("$expired/a", &[Expired]),
            ("$dropped/a/b", &[Dropped]),
            ("$dead//", &[Dead]),
            ("$dead/$expired/a", &[Dead, Expired]),
            ("$dropped/$dead/$expired/a", &[Dropped, Dead, Expired]),
            ("$dead/$client-events/all/client-id/c", &[Dead]),
            ("$client-events/all/client-id/$dead", &[]),
            ("a/$dead/b", &[]),
            ("$dead/a/$expired/b", &[Dead]),
            ("$expiredx/a", &[]),
            ("$dead", &[]),
        ];
        for (topic, expected) in table {
            assert_eq!(chain(topic).collect::<Vec<_>>(), expected, "{topic}");
        }
    }

    #[test]
    fn a_topic_in_a_namespace_is_not_reported_in_it_again() {
        for (topic, told) in [
            ("a", false),
            ("$dropped/a", true),
            ("$dead/$dropped/a", true),
            ("$expired/a", false),
            ("a/$dropped/b", false),
        ] {
            assert_eq!(is_in_namespace(topic, Dropped), told, "{topic}");
        }
    }

    #[test]
    fn a_topic_is_wrapped_up_to_the_longest_one_that_mqtt_allows() {
        let prefix = "$dead/".len();
        assert_eq!(Dead.wrap("a/b").as_deref(), Some("$dead/a/b"));
        assert_eq!(
            Dead.wrap(&"t".repeat(65_535 - prefix)).map(|t| t.len()),
            Some(65_535)
        );
        assert_eq!(Dead.wrap(&"t".repeat(65_536 - prefix)), None);
    }
}
