//! Queue messages as the front ends see them. Times are Unix milliseconds, and 0 means none.

use std::sync::Arc;

use bytestring::ByteString;
use troupemq_core::replica::channel::{ChannelMessage, Content, Delivery};
use troupemq_core::replica::since;

use crate::patterns::channels::{ChannelError, ChannelLimits, Result};

/// KubeMQ's default limit on deliveries. If neither the message nor the node has one, it applies to
/// a message that names a dead-letter queue, and in a cluster that cannot yet delay retries.
const DEFAULT_RECEIVES: u32 = 1024;

/// The sender's rules for a message, with the types of KubeMQ's `QueueMessagePolicy`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policy {
    /// Counted from the end of the delay.
    pub expiration_s: i32,
    pub delay_s: i32,
    /// The number of deliveries. 0 stands for the node's limit, if it has one.
    pub receive_count_max: i32,
    /// The queue that gets the message after its last delivery. If empty, it is discarded.
    pub dead_letter_queue: ByteString,
}

impl Policy {
    pub(crate) fn to_delivery(
        &self,
        limits: &ChannelLimits,
        cluster_version: u16,
    ) -> Result<Delivery> {
        let within = |value: i32, max: u32, error| {
            u32::try_from(value)
                .ok()
                .filter(|value| *value <= max)
                .ok_or(error)
        };
        let expiration_s = within(
            self.expiration_s,
            limits.expiration_max_s,
            ChannelError::InvalidExpiration,
        )?;
        let receives = within(
            self.receive_count_max,
            limits.receive_count_max.unwrap_or(u32::MAX),
            ChannelError::InvalidReceiveCount,
        )?;
        let delay_s = within(self.delay_s, limits.delay_max_s, ChannelError::InvalidDelay)?;
        let needs_limit =
            !self.dead_letter_queue.is_empty() || cluster_version < since::RETRY_DELAYS;
        let receives_max = match (receives, limits.receive_count_max) {
            (0, Some(limit)) => limit,
            (0, None) if needs_limit => DEFAULT_RECEIVES,
            _ => receives,
        };
        Ok(Delivery {
            expiration_s,
            delay_s,
            receives_max,
            dead_letter: self.dead_letter_queue.clone(),
        })
    }

    fn of(delivery: &Delivery) -> Self {
        let signed = |value: u32| i32::try_from(value).unwrap_or(i32::MAX);
        Self {
            expiration_s: signed(delivery.expiration_s),
            delay_s: signed(delivery.delay_s),
            receive_count_max: signed(delivery.receives_max),
            dead_letter_queue: delivery.dead_letter.clone(),
        }
    }
}

/// The result of a send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sent {
    /// 0 for a delayed message, which gets its sequence when it is released.
    pub sequence: u64,
    pub sent_at_ms: u64,
    pub expires_at_ms: u64,
    pub delayed_to_ms: u64,
}

/// A message that was received or peeked at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueMessage {
    pub content: Arc<Content>,
    pub sequence: u64,
    pub sent_at_ms: u64,
    /// Includes the current delivery.
    pub receive_count: u32,
    pub expires_at_ms: u64,
    pub delayed_to_ms: u64,
    /// The queue that it was requeued from, or that it is a dead letter of.
    pub rerouted_from: Option<ByteString>,
    pub policy: Policy,
}

impl QueueMessage {
    pub(super) fn of(message: &ChannelMessage) -> Self {
        let header = message.header();
        Self {
            content: Arc::clone(message.content()),
            sequence: message.sequence,
            sent_at_ms: message.at_ms(),
            receive_count: message.receives,
            expires_at_ms: message.expires_at_ms(),
            delayed_to_ms: message.delayed_to_ms(),
            rerouted_from: (!header.rerouted_from.is_empty()).then(|| header.rerouted_from.clone()),
            policy: Policy::of(&header.delivery),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_must_be_within_the_limits() {
        let check = |expiration_s, delay_s, receive_count_max| {
            let policy = Policy {
                expiration_s,
                delay_s,
                receive_count_max,
                ..Policy::default()
            };
            policy
                .to_delivery(&ChannelLimits::default(), since::RETRY_DELAYS)
                .map(|delivery| delivery.receives_max)
        };
        assert_eq!(
            [check(0, 0, 0), check(43_200, 43_200, 5_000)],
            [Ok(0), Ok(5_000)]
        );
        assert_eq!(check(0, 0, -1), Err(ChannelError::InvalidReceiveCount));
        for bad in [-1, 43_201] {
            assert_eq!(check(bad, 0, 0), Err(ChannelError::InvalidExpiration));
            assert_eq!(check(0, bad, 0), Err(ChannelError::InvalidDelay));
        }
    }

    #[test]
    fn a_cluster_without_retry_delays_keeps_the_default_limit() {
        let limits = ChannelLimits::default();
        let delivery = Policy::default().to_delivery(&limits, since::RETRY_DELAYS - 1);
        assert_eq!(delivery.map(|it| it.receives_max), Ok(1024));
    }

    #[test]
    fn deliveries_are_limited_only_by_a_setting_a_policy_or_a_dead_letter_queue() {
        for (limit, asked, dead_letter_queue, expected) in [
            (None, 0, "", Ok(0)),
            (None, 0, "dead", Ok(1024)),
            (None, 3, "dead", Ok(3)),
            (Some(5), 0, "", Ok(5)),
            (Some(5), 0, "dead", Ok(5)),
            (Some(5), 3, "", Ok(3)),
            (Some(5), 6, "", Err(ChannelError::InvalidReceiveCount)),
        ] {
            let limits = ChannelLimits {
                receive_count_max: limit,
                ..ChannelLimits::default()
            };
            let policy = Policy {
                receive_count_max: asked,
                dead_letter_queue: dead_letter_queue.into(),
                ..Policy::default()
            };
            let delivery = policy.to_delivery(&limits, since::RETRY_DELAYS);
            assert_eq!(delivery.map(|it| it.receives_max), expected, "{policy:?}");
        }
    }
}
