//! Mount points: a prefix that is added to the topics from a client, and removed from the topics to
//! it.
//!
//! The rest of the broker sees only full topics and session keys.

pub(crate) mod key;

use std::borrow::Cow;
use std::sync::Arc;

use bytestring::ByteString;
use troupemq_core::fault_injection::{RoutingFault, is_routing_fault};

pub(crate) use key::session_key;
pub use key::{own_client_id, split_key};

use crate::mqtt::{Message, ReasonCode, SubscriptionFilter, UserProperties};
use crate::signal::Receiver;
use crate::signal::namespace::{TOPIC_BYTES_MAX, chain};
use crate::signal::sparkplug::CERTIFICATES;

/// The prefix of one client's topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountPoint {
    prefix: Arc<str>,
    shares_client_ids: bool,
}

impl MountPoint {
    /// Takes a prefix that the listener's template has produced and checked. `None` if it is empty.
    pub fn new(prefix: &str) -> Option<Self> {
        (!prefix.is_empty()).then(|| Self {
            prefix: prefix.into(),
            shares_client_ids: false,
        })
    }

    /// The mount point that a session's key names.
    pub fn of_key(key: &str) -> Option<Self> {
        Self::new(split_key(key).0?)
    }

    /// Leaves the prefix out of the session's key.
    #[must_use]
    pub fn sharing_client_ids(self, shares_client_ids: bool) -> Self {
        Self {
            shares_client_ids,
            ..self
        }
    }

    pub(crate) fn shares_client_ids(&self) -> bool {
        self.shares_client_ids
    }

    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The full topic of a message from the client. `None` if it is too long.
    pub(crate) fn mount_topic(&self, topic: &str) -> Option<ByteString> {
        if is_routing_fault(RoutingFault::PrefixInLowerCase) {
            return Some((self.prefix.to_lowercase() + topic).into());
        }
        let len = self.prefix.len() + topic.len();
        (len <= TOPIC_BYTES_MAX)
            .then(|| (String::with_capacity(len) + self.prefix() + topic).into())
    }

    /// The full filter of a subscription of the client.
    ///
    /// # Errors
    /// The code for SUBACK. Of the `$` topics, only the reports about messages and Sparkplug's
    /// certificates can be limited to a prefix.
    pub fn mount_filter(&self, own: &SubscriptionFilter) -> Result<SubscriptionFilter, ReasonCode> {
        let (namespace, filter) = split_namespace(&own.filter);
        if filter.starts_with('$') {
            return Err(ReasonCode::NotAuthorized);
        }
        // A wildcard must be a whole level [MQTT-4.7.1-1] [MQTT-4.7.1-2].
        let joins_wildcard = filter.starts_with(['+', '#']) && !self.prefix.ends_with('/');
        if joins_wildcard || own.full().len() + self.prefix.len() > TOPIC_BYTES_MAX {
            return Err(ReasonCode::TopicFilterInvalid);
        }
        Ok(SubscriptionFilter {
            share: own.share.clone(),
            filter: [namespace, self.prefix(), filter].concat().into(),
        })
    }

    /// A full topic as the client sees it. `None` if the client must not see it.
    pub fn strip_topic<'a>(&self, topic: &'a str) -> Option<Cow<'a, str>> {
        let (namespace, topic) = split_namespace(topic);
        let own = self.strip_ordinary(topic)?;
        Some(if namespace.is_empty() {
            Cow::Borrowed(own)
        } else {
            Cow::Owned([namespace, own].concat())
        })
    }

    /// A full filter as the client wrote it. `None` if the client cannot have written it.
    pub fn strip_filter(&self, full: &SubscriptionFilter) -> Option<SubscriptionFilter> {
        Some(SubscriptionFilter {
            share: full.share.clone(),
            filter: self.strip_topic(&full.filter)?.into_owned().into(),
        })
    }

    /// A message as the client sees it. `None` if the client must not see it.
    pub fn strip_message(&self, message: &Message) -> Option<Message> {
        let mut own = message.clone();
        own.topic = self.strip(&message.topic, &mut own.user_properties)?;
        Some(own)
    }

    /// Like [`Self::strip_topic`], but `None` for a report.
    #[inline]
    pub(crate) fn strip_ordinary<'a>(&self, topic: &'a str) -> Option<&'a str> {
        // [MQTT-4.7.3-1] [MQTT-4.7.2-1]
        topic
            .strip_prefix(self.prefix())
            .filter(|own| !own.is_empty() && !own.starts_with('$'))
    }

    /// Like [`Self::strip_topic`], and also strips the names in the properties of a report.
    pub(crate) fn strip(
        &self,
        topic: &ByteString,
        properties: &mut UserProperties,
    ) -> Option<ByteString> {
        if let Some(own) = self.strip_ordinary(topic) {
            return Some(topic.slice_ref(own));
        }
        let own = self.strip_topic(topic)?.into_owned();
        // The broker names the client that refused a message before it gives the Reason String.
        let mut is_of_own_client = false;
        let stripped = |(name, value): (ByteString, ByteString)| {
            let value = self.strip_property(&name, value);
            match &*name {
                "hmq-drop-client" => is_of_own_client = value.is_some(),
                "troupemq-reason-string" if !is_of_own_client => return None,
                _ => {}
            }
            Some((name, value?))
        };
        *properties = std::mem::take(properties)
            .into_iter()
            .filter_map(stripped)
            .collect();
        Some(own.into())
    }

    /// `None` if the property names a client, a connector or a filter that is not the tenant's, or
    /// has the answer that a connector got.
    fn strip_property(&self, name: &str, value: ByteString) -> Option<ByteString> {
        match name {
            "hmq-drop-client" | "hmq-exp-client" | "hmq-dead-client" => {
                let (prefix, client_id) = split_key(&value);
                // With shared client ids, no key has a prefix.
                prefix
                    .map_or(self.shares_client_ids, |prefix| prefix == self.prefix())
                    .then(|| client_id.into())
            }
            "hmq-drop-shared-subscription" | "hmq-exp-shared-subscription" => Some(
                self.strip_filter(&SubscriptionFilter::parse(&value).ok()?)?
                    .full(),
            ),
            "hmq-drop-consumer" if value == Receiver::RETAINED => Some(value),
            "hmq-drop-consumer" | "hmq-exp-consumer" => None,
            "troupemq-delivery-id" | "troupemq-drop-detail" => None,
            _ => Some(value),
        }
    }
}

/// Splits a topic or filter after a leading `$dropped/`, `$expired/`, `$dead/` or
/// `$sparkplug/certificates/`.
fn split_namespace(topic: &str) -> (&str, &str) {
    if let Some(birth) = topic.strip_prefix(CERTIFICATES) {
        return (CERTIFICATES, birth);
    }
    let namespace = if topic.starts_with('$') {
        chain(topic).next()
    } else {
        None
    };
    topic.split_at(namespace.map_or(0, |namespace| namespace.level().len() + 1))
}
