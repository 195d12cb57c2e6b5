//! Checks a history for violations of the broker's guarantees. Each group of rules has a file, and
//! [`verify`] runs them all.
//!
//! An operation with an unknown outcome, such as a CONNECT without CONNACK or a PUBLISH without
//! acknowledgement, may have taken effect at most once.

mod accounts;
mod delivery;
mod identifiers;
mod life;
mod lifecycle;
mod order;
mod sessions;
mod sources;
mod traffic;
#[cfg(test)]
mod verifier_test;
mod wills;

use std::fmt;

use super::history::Record;
pub(crate) use accounts::Account;
pub(crate) use life::Lives;
pub(crate) use lifecycle::ATTEMPT;

/// A violated guarantee.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Fault {
    pub rule: Rule,
    pub what: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    /// An acknowledged message has not arrived yet.
    Lost,
    Twice,
    /// A queue has lost messages without counting them.
    Unreported,
    /// A queue, store or connector holds more copies of a message than were sent.
    StoredTwice,
    /// Two messages have the same sequence or id.
    SameId,
    Order,
    PacketIdentifier,
    Dup,
    SessionPresent,
    OneConnection,
    Lifecycle,
    /// A lifecycle event has not arrived yet.
    LifecycleMissing,
    Will,
    /// A will has not arrived yet.
    WillMissing,
    /// A version on `$presence` falls, or comes twice on one connection.
    PresenceVersion,
    /// A table kept from `$presence` is not true yet.
    PresenceStale,
    /// A receiver got too few messages for the other rules to prove anything.
    Traffic,
}

impl Rule {
    /// Whether waiting longer may resolve the violation.
    pub(crate) fn is_missing(self) -> bool {
        matches!(
            self,
            Self::Lost | Self::LifecycleMissing | Self::WillMissing | Self::PresenceStale
        )
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.rule, self.what)
    }
}

/// Parameters of the verification.
#[derive(Debug, Clone)]
pub(crate) struct Setting {
    /// The client that reads `$client-events/#` and `wills/#` with QoS 2 and a persistent session.
    pub watcher: Option<&'static str>,
    /// How long a connection may still get responses after it was taken over, also from another
    /// node.
    pub stale_connection_ms: u64,
    pub receivers: Vec<Receiver>,
    /// The number of different messages that each of `receivers` must get.
    pub traffic_min: usize,
}

impl Setting {
    /// Whether the client is checked against a [`Source`], and not against its subscriptions.
    fn has_source(&self, client: &str) -> bool {
        self.receivers
            .iter()
            .any(|receiver| receiver.source.is_some() && receiver.clients.contains(&client))
    }
}

/// One client, or several that share the messages.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Receiver {
    pub clients: &'static [&'static str],
    /// `None` for MQTT subscribers, whose subscriptions say what they must get.
    pub source: Option<Source>,
}

/// A queue, store or connector, which delivers at least once. It exists before the first message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Source {
    /// It takes the messages whose topic begins with this.
    pub prefix: &'static str,
    /// Each publisher's acknowledged messages first arrive in order.
    pub ordered: bool,
}

impl Receiver {
    pub(crate) const fn subscribed(clients: &'static [&'static str]) -> Self {
        Self {
            clients,
            source: None,
        }
    }

    pub(crate) const fn ordered(clients: &'static [&'static str], prefix: &'static str) -> Self {
        Self {
            clients,
            source: Some(Source {
                prefix,
                ordered: true,
            }),
        }
    }

    pub(crate) const fn unordered(clients: &'static [&'static str], prefix: &'static str) -> Self {
        Self {
            clients,
            source: Some(Source {
                prefix,
                ordered: false,
            }),
        }
    }

    /// What its clients got, client by client.
    fn payloads<'a>(&self, lives: &'a Lives) -> impl Iterator<Item = (&'a [u8], Option<&'a str>)> {
        self.clients
            .iter()
            .filter_map(|client| lives.clients.get(*client))
            .flat_map(life::Life::payloads)
    }
}

impl fmt::Display for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.clients.join(" or "))
    }
}

/// Returns all violations in the history.
pub(crate) fn verify(records: &[Record], setting: &Setting) -> Vec<Fault> {
    let lives = Lives::of(records);
    let mut faults = Vec::new();
    delivery::check(&lives, setting, &mut faults);
    order::check(&lives, setting, &mut faults);
    sources::check(&lives, setting, &mut faults);
    traffic::check(&lives, setting, &mut faults);
    identifiers::check(&lives, &mut faults);
    sessions::check(&lives, setting, &mut faults);
    if let Some(watcher) = setting.watcher {
        lifecycle::check(&lives, watcher, &mut faults);
        wills::check(&lives, watcher, &mut faults);
    }
    faults
}
