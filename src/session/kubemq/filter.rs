//! The grammar of a topic filter.

use bytestring::ByteString;

use super::{Grammar, GrammarRefusal, Pattern, canonical, channel, check_reserved};
use crate::auth::Principal;
use crate::mqtt::packet::SubscriptionOptions;
use crate::mqtt::{ProtocolVersion, QoS, SubscriptionFilter, topic_filter, topic_name};

/// The longest filter. It leaves room for the prefix of a marker within MQTT's limit.
const FILTER_BYTES_MAX: usize = 65_000;

/// An accepted subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscribed {
    /// The filter as the client sent it.
    pub written: ByteString,
    /// `None` for the reply namespace.
    pub pattern: Option<Pattern>,
    /// The canonical filter, with the share name of a queue subscription.
    pub canonical: SubscriptionFilter,
    /// The options, with the granted QoS.
    pub options: SubscriptionOptions,
    pub identifier: Option<u32>,
}

impl Grammar {
    /// Checks a filter. Permissions are not checked.
    ///
    /// # Errors
    /// The first rule that the filter breaks.
    pub fn subscribe(
        self,
        written: &ByteString,
        (options, identifier): (SubscriptionOptions, Option<u32>),
        client_id: &str,
        protocol: ProtocolVersion,
    ) -> Result<Subscribed, GrammarRefusal> {
        if written.len() > FILTER_BYTES_MAX {
            return Err(GrammarRefusal::TooLong);
        }
        // Copy it: the decoded slice would keep the whole packet in memory.
        let written = ByteString::from(&**written);
        let parsed =
            SubscriptionFilter::parse(&written).map_err(|_| GrammarRefusal::FilterInvalid)?;
        let is_shared = parsed.share.is_some();
        if topic_name::is_reserved(&parsed.filter) {
            if is_shared {
                return Err(GrammarRefusal::SharedNotQueue);
            }
            check_reserved(&parsed.filter, client_id)?;
            return Ok(Subscribed {
                written,
                pattern: None,
                canonical: parsed,
                options,
                identifier,
            });
        }
        let (pattern, levels) = self.split(&parsed.filter)?;
        let qos = match pattern {
            _ if is_shared && !protocol.is_v5() => Err(GrammarRefusal::SharedNeedsV5),
            _ if is_shared && pattern != Pattern::Queues => Err(GrammarRefusal::SharedNotQueue),
            Pattern::Events => Ok(options.qos),
            _ if parsed.has_wildcard() => Err(GrammarRefusal::Wildcard),
            Pattern::Store => Ok(options.qos),
            Pattern::Commands | Pattern::Queries => Err(GrammarRefusal::Responder),
            Pattern::Queues if !is_shared => Err(GrammarRefusal::QueueNotShared),
            Pattern::Queues if options.qos == QoS::AtMostOnce => Err(GrammarRefusal::QueueQos0),
            Pattern::Queues => Ok(QoS::AtLeastOnce),
        }?;
        let canonical = SubscriptionFilter {
            filter: canonical(&parsed.filter, pattern, levels),
            share: parsed.share.clone(),
        };
        Ok(Subscribed {
            written,
            pattern: Some(pattern),
            canonical,
            options: SubscriptionOptions { qos, ..options },
            identifier,
        })
    }
}

impl Subscribed {
    /// The channel, with KubeMQ's wildcards. It is empty for the reply namespace.
    pub fn channel(&self) -> String {
        if self.pattern.is_some() {
            channel::of(&self.canonical.filter)
        } else {
            String::new()
        }
    }

    /// Whether the client may have this subscription. Its own reply namespace is always allowed.
    pub fn is_allowed(&self, principal: &Principal) -> bool {
        self.pattern.is_none() || principal.may_subscribe(&self.canonical, self.options.qos)
    }

    /// Whether the subscription receives a message with this canonical topic or reply topic.
    pub fn matches(&self, topic: &str) -> bool {
        match self.pattern {
            Some(_) => channel::matches(&self.canonical.filter, topic),
            None => topic_filter::matches(&self.canonical.filter, topic),
        }
    }

    /// The topic under which the client receives a message with this canonical topic.
    pub fn shown_topic(&self, topic: &ByteString) -> ByteString {
        if let Some(share) = &self.canonical.share {
            let filter = self
                .written
                .get("$share/".len() + share.len() + 1..)
                .unwrap_or_default();
            return self.written.slice_ref(filter);
        }
        if !self.canonical.has_wildcard() {
            return self.written.clone();
        }
        let is_prefixed = self.pattern.is_none() || self.written.starts_with("events/");
        match topic.strip_prefix("events/") {
            // The client's library would not find its filter for the prefixed topic.
            Some(levels) if !is_prefixed && !topic_filter::matches(&self.written, topic) => {
                topic.slice_ref(levels)
            }
            _ => topic.clone(),
        }
    }
}
