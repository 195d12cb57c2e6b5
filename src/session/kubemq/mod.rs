//! KubeMQ's topic grammar: pure functions from an MQTT topic or filter to a messaging pattern and a
//! channel, or to a refusal.
//!
//! Each channel has one *canonical topic*, `<prefix>/<channel with slashes>`. Permissions are
//! checked on it, and events are routed as ordinary messages on it.

pub mod channel;
mod filter;
mod publish;
mod subscriptions;

#[cfg(test)]
mod grammar_test;

pub use filter::Subscribed;
pub use publish::{Destination, Publication};
pub use subscriptions::marker;
pub use subscriptions::{Stored, Subscriptions, is_marker};
pub use troupemq_core::replica::channel::Pattern;

use bytestring::ByteString;

use crate::mqtt::ReasonCode;

/// The start of the topics that carry Wills to their channels. The canonical topic follows.
pub const WILL_PREFIX: &str = "$kubemq/will/";

/// The topic on which the permission for a stored Will is checked.
pub fn will_topic(stored: &str) -> &str {
    stored.strip_prefix(WILL_PREFIX).unwrap_or(stored)
}

/// The connector name in the origin of an event from the gRPC service.
pub const GRPC_ORIGIN: &str = "kubemq";
/// The user property that carries the Metadata of such an event.
pub const METADATA_PROPERTY: &str = "kubemq-metadata";
/// The user property that carries the fields of such an event that are not valid MQTT strings.
pub const ENCODED_PROPERTY: &str = "kubemq-encoded";

const REPLY_PREFIX: &str = "$reply/";

/// The pattern of a topic without a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DefaultPattern {
    #[default]
    Events,
    Store,
    /// Such topics are refused.
    None,
}

impl DefaultPattern {
    fn pattern(self) -> Option<Pattern> {
        match self {
            Self::Events => Some(Pattern::Events),
            Self::Store => Some(Pattern::Store),
            Self::None => None,
        }
    }
}

/// The settings of the grammar.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Grammar {
    pub default_pattern: DefaultPattern,
    /// Whether MQTT 3.1.1 is refused. MQTT 3.1 always is.
    pub requires_v5: bool,
}

impl Grammar {
    /// Splits a topic or filter into its pattern and the levels of its channel.
    fn split(self, topic: &str) -> Result<(Pattern, &str), GrammarRefusal> {
        let (first, rest) = topic.split_once('/').unwrap_or((topic, ""));
        let (pattern, levels) = match Pattern::ALL
            .into_iter()
            .find(|pattern| pattern.prefix() == first)
        {
            Some(pattern) => (pattern, rest),
            None => (
                self.default_pattern
                    .pattern()
                    .ok_or(GrammarRefusal::NoPrefix)?,
                topic,
            ),
        };
        if levels.is_empty() {
            return Err(GrammarRefusal::EmptyChannel);
        }
        if levels.len() > channel::BYTES_MAX {
            return Err(GrammarRefusal::TooLong);
        }
        if levels.split(['/', '.']).any(str::is_empty) {
            return Err(GrammarRefusal::EmptySegment);
        }
        if levels.contains(|c| matches!(c, '*' | '>') || channel::is_blank(c)) {
            return Err(GrammarRefusal::BadCharacter);
        }
        Ok((pattern, levels))
    }

    /// The canonical form of a topic or filter, if it names a channel.
    pub(crate) fn canonical_text(self, text: &str) -> Option<String> {
        let (pattern, levels) = self.split(text).ok()?;
        Some(with_prefix(pattern, levels))
    }
}

/// The canonical topic or filter for the levels that `Grammar::split` returned.
fn canonical(written: &ByteString, pattern: Pattern, levels: &str) -> ByteString {
    if levels.len() < written.len() && !levels.contains('.') {
        return written.clone();
    }
    with_prefix(pattern, levels).into()
}

fn with_prefix(pattern: Pattern, levels: &str) -> String {
    [pattern.prefix(), "/", &levels.replace('.', "/")].concat()
}

/// Whether a topic or filter is in the client's own reply namespace, `$reply/<client id>/<suffix>`.
fn is_own_reply(topic: &str, client_id: &str) -> bool {
    let suffix = topic
        .strip_prefix(REPLY_PREFIX)
        .and_then(|rest| rest.strip_prefix(client_id)?.strip_prefix('/'));
    suffix.is_some_and(|suffix| !suffix.split('/').any(str::is_empty))
}

/// Checks a topic or filter that starts with `$`. Only the client's own reply namespace is allowed.
fn check_reserved(topic: &str, client_id: &str) -> Result<(), GrammarRefusal> {
    if is_own_reply(topic, client_id) {
        Ok(())
    } else if topic != "$reply" && !topic.starts_with(REPLY_PREFIX) {
        Err(GrammarRefusal::Reserved)
    } else if topic.split('/').any(str::is_empty) {
        Err(GrammarRefusal::EmptySegment)
    } else if topic.split('/').count() < 3 {
        Err(GrammarRefusal::ShortReply)
    } else {
        Err(GrammarRefusal::ForeignReply)
    }
}

/// Why a PUBLISH or a filter is refused. The text goes to the audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum GrammarRefusal {
    #[error("the topic has no pattern prefix, and the default pattern is none")]
    NoPrefix,
    #[error("empty channel")]
    EmptyChannel,
    #[error("empty segment")]
    EmptySegment,
    #[error("a channel cannot contain white space, '*' or '>'")]
    BadCharacter,
    #[error("the channel name or filter is too long")]
    TooLong,
    #[error("not a valid topic filter")]
    FilterInvalid,
    #[error("a reply topic has the form $reply/<client id>/<suffix>")]
    ShortReply,
    #[error("the reply namespace belongs to another client")]
    ForeignReply,
    #[error("topics that start with '$' are reserved")]
    Reserved,
    #[error("more than 32 user properties, or more than 4096 bytes of them")]
    UserProperties,
    #[error("commands and queries require MQTT 5")]
    RpcNeedsV5,
    #[error("the response topic must be in the client's own $reply namespace")]
    ResponseTopic,
    #[error("wildcards are supported only for events")]
    Wildcard,
    #[error("shared subscriptions are supported only for queues")]
    SharedNotQueue,
    #[error("shared subscriptions require MQTT 5")]
    SharedNeedsV5,
    #[error("consume a queue through $share/<group>/queues/<channel>")]
    QueueNotShared,
    #[error("a queue subscription requires QoS 1 or 2")]
    QueueQos0,
    #[error("responders subscribe through gRPC")]
    Responder,
    #[error("access denied")]
    NotAuthorized,
    #[error("too many subscriptions")]
    TooManySubscriptions,
}

impl GrammarRefusal {
    /// The code in PUBACK or PUBREC. A success means that the message is dropped silently.
    pub fn publish_code(self) -> ReasonCode {
        match self {
            Self::RpcNeedsV5 => ReasonCode::Success,
            Self::ForeignReply => ReasonCode::NotAuthorized,
            _ => match self.subscribe_code() {
                ReasonCode::TopicFilterInvalid => ReasonCode::TopicNameInvalid,
                code => code,
            },
        }
    }

    /// The code in SUBACK.
    pub fn subscribe_code(self) -> ReasonCode {
        match self {
            Self::NoPrefix
            | Self::EmptyChannel
            | Self::EmptySegment
            | Self::BadCharacter
            | Self::TooLong
            | Self::FilterInvalid
            | Self::ShortReply => ReasonCode::TopicFilterInvalid,
            Self::Reserved | Self::NotAuthorized => ReasonCode::NotAuthorized,
            Self::UserProperties | Self::TooManySubscriptions => ReasonCode::QuotaExceeded,
            Self::Wildcard => ReasonCode::WildcardSubscriptionsNotSupported,
            Self::SharedNeedsV5 => ReasonCode::UnspecifiedError,
            Self::ForeignReply
            | Self::RpcNeedsV5
            | Self::ResponseTopic
            | Self::SharedNotQueue
            | Self::QueueNotShared
            | Self::QueueQos0
            | Self::Responder => ReasonCode::ImplementationSpecificError,
        }
    }
}
