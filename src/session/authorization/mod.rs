//! The questions for an authorization service, and its answers. The caller sends the requests.

pub(crate) mod cache;

use bytestring::ByteString;

use crate::mqtt::{QoS, SubscriptionFilter};
use crate::signal::namespace::chain;

/// The reason for a refusal without a usable answer.
pub const UNAVAILABLE: &str = "the authorization service is unavailable, try again later";
/// The reason for a CONNECT that is refused for its Will.
pub const WILL_DENIED: &str = "the authorization service does not allow the will";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    Publish,
    Subscribe,
}

impl Action {
    pub fn name(self) -> &'static str {
        match self {
            Self::Publish => "publish",
            Self::Subscribe => "subscribe",
        }
    }
}

/// An operation that a client asks for.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Question {
    pub action: Action,
    /// The topic or filter, without the mount point and without `$share/<name>/`.
    pub topic: ByteString,
    pub qos: QoS,
    pub retain: bool,
    /// Only the client's own permissions depend on it.
    pub(crate) share: Option<ByteString>,
}

impl Question {
    pub fn publish(topic: &str, qos: QoS, retain: bool) -> Self {
        Key::publish(topic, qos, retain).question()
    }

    pub fn subscribe(filter: &SubscriptionFilter, qos: QoS) -> Self {
        Self {
            share: filter.share.clone(),
            ..Key::subscribe(&filter.filter, qos).question()
        }
    }

    /// For a subscription to reports such as `$dead/a/#`, the question about `a/#`.
    pub fn about_reported_topics(&self) -> Option<Self> {
        let start: usize = chain(&self.topic).map(|it| it.level().len() + 1).sum();
        let inner = self.topic.get(start..)?;
        (self.action == Action::Subscribe && start > 0 && !inner.is_empty()).then(|| Self {
            topic: inner.into(),
            ..self.clone()
        })
    }

    pub(crate) fn key(&self) -> Key<'_> {
        Key {
            action: self.action,
            qos: self.qos,
            retain: self.retain,
            topic: &self.topic,
        }
    }
}

/// The part of a question that the answer depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Key<'a> {
    action: Action,
    qos: QoS,
    retain: bool,
    topic: &'a str,
}

impl<'a> Key<'a> {
    pub(crate) fn publish(topic: &'a str, qos: QoS, retain: bool) -> Self {
        Self {
            action: Action::Publish,
            qos,
            retain,
            topic,
        }
    }

    pub(crate) fn subscribe(filter: &'a str, qos: QoS) -> Self {
        Self {
            action: Action::Subscribe,
            qos,
            retain: false,
            topic: filter,
        }
    }

    /// Copies the topic, because a slice would keep its whole packet in memory.
    pub(crate) fn question(self) -> Question {
        Question {
            action: self.action,
            topic: self.topic.into(),
            qos: self.qos,
            retain: self.retain,
            share: None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceAnswer {
    Allow,
    Deny,
    /// A 4xx status without an explicit denial. It denies, but removes nothing that is stored,
    /// because a proxy without a route answers in the same way.
    Rejected,
    /// The client's own permissions decide.
    Ignore,
    /// The service gave no usable answer.
    Unavailable,
}

impl ServiceAnswer {
    /// The answer for an operation that needs both permissions.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        std::cmp::max_by_key(self, other, |answer| match answer {
            Self::Allow => 0,
            Self::Ignore => 1,
            Self::Unavailable => 2,
            Self::Rejected => 3,
            Self::Deny => 4,
        })
    }

    pub(crate) fn decide(self, own_permissions_allow: impl FnOnce() -> bool) -> Decision {
        match self {
            Self::Allow => Decision::Allowed,
            Self::Deny | Self::Rejected => Decision::Denied,
            Self::Ignore => Decision::of(own_permissions_allow()),
            Self::Unavailable => Decision::Unavailable,
        }
    }
}

/// The result of an answer together with the client's own permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    Allowed,
    Denied,
    /// The operation is refused, but must not be reported as a denial.
    Unavailable,
}

impl Decision {
    pub(crate) fn of(is_allowed: bool) -> Self {
        if is_allowed {
            Self::Allowed
        } else {
            Self::Denied
        }
    }
}
