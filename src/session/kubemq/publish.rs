//! The grammar of a PUBLISH or a Will.

use bytestring::ByteString;

use super::{Grammar, GrammarRefusal, Pattern, canonical, check_reserved, is_own_reply};
use crate::mqtt::{Message, ProtocolVersion, UserProperties, topic_name};

/// The most user properties of one message.
pub(crate) const USER_PROPERTIES_MAX: usize = 32;
/// The most bytes in the names and values of a message's user properties.
pub(crate) const USER_PROPERTY_BYTES_MAX: usize = 4096;

/// The parts of a PUBLISH or a Will that the grammar examines.
#[derive(Debug, Clone, Copy)]
pub struct Publication<'a> {
    pub topic: &'a ByteString,
    pub response_topic: Option<&'a str>,
    pub user_properties: &'a UserProperties,
}

impl<'a> From<&'a Message> for Publication<'a> {
    fn from(message: &'a Message) -> Self {
        Self {
            topic: &message.topic,
            response_topic: message.response_topic.as_deref(),
            user_properties: &message.user_properties,
        }
    }
}

/// Where a message goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    /// To the channel with this canonical topic.
    Channel(Pattern, ByteString),
    /// To the publisher's own reply subscriptions.
    Reply,
}

impl Grammar {
    /// Finds the destination of a message. Permissions are not checked.
    ///
    /// # Errors
    /// The first rule that the message breaks.
    pub fn publish(
        self,
        message: Publication<'_>,
        client_id: &str,
        protocol: ProtocolVersion,
    ) -> Result<Destination, GrammarRefusal> {
        let properties = message.user_properties;
        let bytes: usize = properties
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum();
        if properties.len() > USER_PROPERTIES_MAX || bytes > USER_PROPERTY_BYTES_MAX {
            return Err(GrammarRefusal::UserProperties);
        }
        if topic_name::is_reserved(message.topic) {
            return check_reserved(message.topic, client_id).map(|()| Destination::Reply);
        }
        let (pattern, levels) = self.split(message.topic)?;
        if pattern.is_rpc() {
            if !protocol.is_v5() {
                return Err(GrammarRefusal::RpcNeedsV5);
            }
            if !message
                .response_topic
                .is_some_and(|topic| topic_name::is_valid(topic) && is_own_reply(topic, client_id))
            {
                return Err(GrammarRefusal::ResponseTopic);
            }
        }
        Ok(Destination::Channel(
            pattern,
            canonical(message.topic, pattern, levels),
        ))
    }

    /// The pattern that a topic selects, even if the rest of it is invalid. It labels a refusal.
    pub fn pattern_of(self, topic: &str) -> Option<Pattern> {
        let first = topic
            .split('/')
            .next()
            .filter(|first| !first.starts_with('$'))?;
        let prefixed = Pattern::ALL
            .into_iter()
            .find(|pattern| pattern.prefix() == first);
        prefixed.or_else(|| self.default_pattern.pattern())
    }
}
