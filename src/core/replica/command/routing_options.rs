//! The options of a message for stored queues.
//!
//! `Extension::With` would copy each payload, and hide it from the store that refers to payloads in
//! the log. So these options are the last of the message's targets: a session without a client id,
//! whose Subscription Identifiers are the halves of `newest_session` and whose RETAIN is
//! `is_burst`.
//!
//! Before the options, the targets can have a *drop mark*: a session without a client id, whose only
//! Subscription Identifier is the number of a `Shortage`. The receivers after it do not get the
//! message, and the shard reports that. Both encodings are part of the disk and wire format.

use bytestring::ByteString;

use super::Target;
use crate::mqtt::{QoS, SubscriptionIds};
use crate::signal::shortage::Shortage;

/// The cause in a drop mark, and the receivers after it.
type Dropping<'a> = (Shortage, &'a [Target]);

/// What the routing node knew about a message and its targets in one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoutingOptions {
    /// A session with a higher number in its `Identity` is the successor of a target.
    pub newest_session: u64,
    /// The broker publishes many such messages at once, and has no publisher to slow down.
    pub is_burst: bool,
}

impl Target {
    /// The drop mark.
    pub fn drop_mark(shortage: Shortage) -> Self {
        Self::Session {
            client: ByteString::new(),
            qos: QoS::AtMostOnce,
            retain: false,
            subscription_ids: SubscriptionIds::from([shortage as u32]),
            retained_origin: false,
        }
    }

    /// The cause of the drops, if this is a drop mark.
    pub(crate) fn shortage(&self) -> Option<Shortage> {
        if let Self::Session {
            client,
            subscription_ids,
            ..
        } = self
            && client.is_empty()
            && let [number] = subscription_ids[..]
        {
            return Shortage::ALL.into_iter().find(|it| *it as u32 == number);
        }
        None
    }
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
            subscription_ids: SubscriptionIds::from(halves),
            retained_origin: false,
        });
    }

    /// Separates the options from the receivers that get the message, and from those that drop it.
    pub fn split(targets: &[Target]) -> (Self, &[Target], Option<Dropping<'_>>) {
        let (options, targets) = Self::split_last(targets);
        let mut rest = targets.iter();
        let dropping = rest.find_map(Target::shortage);
        let dropping = dropping.map(|shortage| (shortage, rest.as_slice()));
        let queued = targets.len() - dropping.map_or(0, |(_, receivers)| receivers.len() + 1);
        (options, &targets[..queued], dropping)
    }

    fn split_last(targets: &[Target]) -> (Self, &[Target]) {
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
