//! Checks a history for violations of the broker's guarantees. Each group of rules has a file, and
//! [`verify`] runs them all.
//!
//! An operation with an unknown outcome, such as a CONNECT without CONNACK or a PUBLISH without
//! acknowledgement, may have taken effect at most once.

mod delivery;
mod identifiers;
mod life;
mod lifecycle;
mod order;
mod sessions;
#[cfg(test)]
mod verifier_test;
mod wills;

use std::fmt;

use super::history::Record;
pub use life::Lives;
pub use lifecycle::ATTEMPT;

/// A violated guarantee.
#[derive(Debug, Clone, PartialEq)]
pub struct Fault {
    pub rule: Rule,
    pub what: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// An acknowledged message has not arrived yet.
    Lost,
    Twice,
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
}

impl Rule {
    /// Whether waiting longer may resolve the violation.
    pub fn is_missing(self) -> bool {
        matches!(self, Self::Lost | Self::LifecycleMissing | Self::WillMissing)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.rule, self.what)
    }
}

/// Parameters of the verification.
#[derive(Debug, Clone)]
pub struct Setting {
    /// The client that reads `$client-events/#` and `wills/#` with QoS 2 and a persistent session.
    pub watcher: Option<&'static str>,
    /// How long a connection may still get responses after it was taken over, also from another
    /// node.
    pub stale_connection_ms: u64,
}

/// Returns all violations in the history.
pub fn verify(records: &[Record], setting: &Setting) -> Vec<Fault> {
    let lives = Lives::of(records);
    let mut faults = Vec::new();
    delivery::check(&lives, &mut faults);
    order::check(&lives, &mut faults);
    identifiers::check(&lives, &mut faults);
    sessions::check(&lives, setting, &mut faults);
    if let Some(watcher) = setting.watcher {
        lifecycle::check(&lives, watcher, &mut faults);
        wills::check(&lives, watcher, &mut faults);
    }
    faults
}
