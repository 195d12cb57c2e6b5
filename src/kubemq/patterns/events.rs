//! Events: ordinary messages on the topic `events/<channel with slashes>`.
//!
//! Tags are user properties. An event from the gRPC service has its id in the Correlation Data and
//! its Metadata in a user property. If any of these is not a valid MQTT string, the unfit ones
//! travel as Base64-encoded JSON in further user properties, so that MQTT subscribers get a valid
//! packet.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use troupemq_mqtt::codec::has_discouraged;
use troupemq_mqtt::{Message, QoS};
use troupemq_server::consumer::{
    LiveSubscription, PublishError, Publisher, Receipt, SubscribeError, new_message, origin,
    source_of,
};
use troupemq_session::kubemq::{
    ENCODED_PROPERTY, GRPC_ORIGIN, METADATA_PROPERTY, Pattern, channel,
};

use super::channels::{Content, Traffic};
use super::{Operations, new_id};

const STRING_BYTES_MAX: usize = u16::MAX as usize;

/// The fields that are not valid MQTT strings.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Encoded {
    id: Option<ByteString>,
    metadata: Option<ByteString>,
    tags: Vec<(ByteString, ByteString)>,
}

/// Whether MQTT clients accept the text as a string.
pub(crate) fn is_mqtt_string(text: &str) -> bool {
    text.len() <= STRING_BYTES_MAX && !text.contains('\0') && !has_discouraged(text)
}

fn to_message(channel: &str, content: Content) -> Message {
    // An event from gRPC has no QoS, so each subscriber gets it at the QoS that it was granted.
    let mut message = new_message(
        channel::topic(Pattern::Events, channel),
        content.body,
        QoS::ExactlyOnce,
        origin(GRPC_ORIGIN),
    );
    let fits = |(name, value): &(ByteString, ByteString)| {
        is_mqtt_string(name)
            && is_mqtt_string(value)
            && name != METADATA_PROPERTY
            && name != ENCODED_PROPERTY
    };
    let mut encoded = Encoded::default();
    (message.user_properties, encoded.tags) = content.tags.into_iter().partition(fits);
    if content.id.len() <= STRING_BYTES_MAX {
        message.correlation_data = Some(content.id.into_bytes());
    } else {
        encoded.id = Some(content.id);
    }
    if !is_mqtt_string(&content.metadata) {
        encoded.metadata = Some(content.metadata);
    } else if !content.metadata.is_empty() {
        message
            .user_properties
            .push((METADATA_PROPERTY.into(), content.metadata));
    }
    if encoded != Encoded::default() {
        let text = STANDARD.encode(serde_json::to_vec(&encoded).unwrap_or_default());
        let part = |part: &[u8]| {
            (
                ENCODED_PROPERTY.into(),
                String::from_utf8_lossy(part).into_owned().into(),
            )
        };
        message
            .user_properties
            .extend(text.as_bytes().chunks(STRING_BYTES_MAX).map(part));
    }
    message
}

/// The content of a message on an events topic, whoever published it.
pub(crate) fn content_of(message: &Message) -> Content {
    let mut content = Content {
        body: message.payload.clone(),
        ..Content::default()
    };
    if source_of(message) != Some(GRPC_ORIGIN) {
        return Content {
            id: new_id(),
            tags: message.user_properties.clone(),
            ..content
        };
    }
    content.id = message
        .correlation_data
        .clone()
        .and_then(|id| ByteString::try_from(id).ok())
        .unwrap_or_default();
    let mut text = String::new();
    for (name, value) in &message.user_properties {
        match &**name {
            METADATA_PROPERTY => content.metadata = value.clone(),
            ENCODED_PROPERTY => text.push_str(value),
            _ => content.tags.push((name.clone(), value.clone())),
        }
    }
    if !text.is_empty()
        && let Some(encoded) = STANDARD
            .decode(text)
            .ok()
            .and_then(|json| serde_json::from_slice::<Encoded>(&json).ok())
    {
        content.id = encoded.id.unwrap_or(content.id);
        content.metadata = encoded.metadata.unwrap_or(content.metadata);
        content.tags.extend(encoded.tags);
    }
    content
}

impl Operations {
    /// Publishes an event, after waiting until its receivers have room.
    pub(crate) async fn send_event(
        &self,
        publisher: &mut Publisher,
        channel: &str,
        content: Content,
    ) -> Result<Receipt, PublishError> {
        let bytes = content.body.len();
        let sent = publisher.send(to_message(channel, content)).await;
        match &sent {
            Ok(_) => self.count(Pattern::Events, channel, Traffic::incoming(bytes)),
            // Each event has its own result, so a failure need not stop the later ones.
            Err(PublishError::Unavailable) => *publisher = self.client.publisher(),
            Err(_) => {}
        }
        sent
    }

    /// Subscribes to the events of a channel, which may have wildcards. `group` may be empty.
    pub(crate) async fn subscribe_events(
        &self,
        channel: &str,
        group: &str,
        bytes_max: usize,
    ) -> Result<LiveSubscription, SubscribeError> {
        let subscription = super::subscribe(
            &self.client,
            &channel::topic(Pattern::Events, channel),
            group,
            bytes_max,
        )
        .await?;
        if !channel.contains(['*', '>']) {
            self.count(Pattern::Events, channel, Traffic::default());
        }
        Ok(subscription)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_event_is_a_valid_mqtt_message_and_comes_back_whole() {
        let long = ByteString::from("é".repeat(70_000));
        let texts: [ByteString; 5] = [
            "".into(),
            "plain".into(),
            "a\0b\n".into(),
            METADATA_PROPERTY.into(),
            long,
        ];
        for text in texts {
            let tags = vec![("k".into(), "v".into()), (text.clone(), text.clone())];
            let content = Content {
                id: text.clone(),
                metadata: text,
                tags,
                body: "body".into(),
                ..Content::default()
            };
            let message = to_message("a.b", content.clone());
            assert_eq!(message.topic, "events/a/b");
            assert!(
                message
                    .user_properties
                    .iter()
                    .all(|(name, value)| is_mqtt_string(name) && is_mqtt_string(value))
            );
            assert_eq!(content_of(&message), content);
        }
    }
}
