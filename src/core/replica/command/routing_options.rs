//! The options of a message for stored queues.
//!
//! `Extension::With` would copy each payload, and hide it from the store that refers to payloads in
//! the log. So these options are the last of the message's targets: a session without a client id,
//! whose Subscription Identifiers are the halves of `newest_session` and whose RETAIN is
//! `is_burst`. That encoding is part of the disk and wire format.

use bytestring::ByteString;

use super::Target;
use crate::mqtt::{QoS, SubscriptionIds};

/// What the routing node knew about a message and its targets in one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoutingOptions {
    /// A session with a higher number in its `Identity` is the successor of a target.
    pub newest_session: u64,
    /// The broker publishes many such messages at once, and has no publisher to slow down.
    pub is_burst: bool,
}

impl RoutingOptions {
    /// The options of targets that carry none.
    pub(crate) const NONE: Self = Self {
        newest_session: u64::MAX,
        is_burst: false,
    };

    /// Adds the options to a complete list of targets.
    pub fn append_to(self, targets: &mut Vec<Target>) {
        let half = |bits: u64| u32::try_from(bits & u64::from(u32::MAX)).unwrap_or(u32::MAX);
        let halves = [half(self.newest_session >> 32), half(self.newest_session)];
        targets.push(Target::Session {
            client: ByteString::new(),
            qos: QoS::AtMostOnce,
            retain: self.is_burst,
            subscription_ids: SubscriptionIds::from_buf(halves),
            retained_origin: false,
        });
    }

    /// Separates the options from the receivers.
    pub fn split(targets: &[Target]) -> (Self, &[Target]) {
        targets
            .split_last()
            .and_then(|(last, receivers)| Some((Self::of(last)?, receivers)))
            .unwrap_or((Self::NONE, targets))
    }

    pub(crate) fn of(target: &Target) -> Option<Self> {
        if let Target::Session {
            client,
            retain,
            subscription_ids,
            ..
        } = target
            && client.is_empty()
            && let [high, low] = subscription_ids[..]
        {
            return Some(Self {
                newest_session: (u64::from(high) << 32) | u64::from(low),
                is_burst: *retain,
            });
        }
        None
    }
}
