//! The limits of stores and queues.

use troupemq_core::replica::channel::{Capacity, LEASE_MESSAGES_MAX, Retention};

/// No setting raises the size of a message beyond this, because a message is one record.
pub(crate) const MESSAGE_BYTES_CEILING: usize = 16 * 1024 * 1024;

/// The limits that a node applies to the operations that it receives. The defaults are KubeMQ's,
/// where it has one, except that no number of receives discards a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChannelLimits {
    /// The channels of each pattern, in the whole cluster.
    pub channels_max: u32,
    /// At most [`MESSAGE_BYTES_CEILING`].
    pub message_bytes_max: usize,
    /// The receives, peeks and store subscriptions that are open on this node.
    pub waiting_max: usize,
    /// The retention of each store. 0 means unlimited.
    pub retention_age_s: u64,
    pub retention_messages: u64,
    pub retention_bytes: u64,
    /// The capacity of each queue. 0 means unlimited.
    pub queue_messages_max: u64,
    pub queue_bytes_max: u64,
    /// The messages of one receive or peek; at most 4,096.
    pub receive_messages_max: u32,
    pub wait_max_s: u32,
    pub expiration_max_s: u32,
    pub delay_max_s: u32,
    /// Also the receive count of a message that sets none. `None` means unlimited.
    pub receive_count_max: Option<u32>,
    pub visibility_max_s: u32,
}

impl Default for ChannelLimits {
    fn default() -> Self {
        Self {
            channels_max: 100_000,
            message_bytes_max: 4 * 1024 * 1024,
            waiting_max: 65_536,
            retention_age_s: 86_400,
            retention_messages: 0,
            retention_bytes: 0,
            queue_messages_max: 1_000_000,
            queue_bytes_max: 1024 * 1024 * 1024,
            receive_messages_max: 1024,
            wait_max_s: 3_600,
            expiration_max_s: 43_200,
            delay_max_s: 43_200,
            receive_count_max: None,
            visibility_max_s: 43_200,
        }
    }
}

impl ChannelLimits {
    pub(in crate::patterns) fn retention(&self) -> Retention {
        Retention {
            age_s: self.retention_age_s,
            messages: self.retention_messages,
            bytes: self.retention_bytes,
        }
    }

    pub(in crate::patterns) fn capacity(&self) -> Capacity {
        Capacity {
            messages: self.queue_messages_max,
            bytes: self.queue_bytes_max,
        }
    }

    /// Cuts the number of messages that a receiver asks for. 0 asks for the limit.
    pub(in crate::patterns) fn batch(&self, messages: u32) -> u32 {
        let limit = self.receive_messages_max.clamp(1, LEASE_MESSAGES_MAX);
        if messages == 0 {
            limit
        } else {
            messages.min(limit)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receive_is_cut_to_the_configured_limit_and_to_4096() {
        assert_eq!(
            [0, 1, 1024, 1025, u32::MAX].map(|asked| ChannelLimits::default().batch(asked)),
            [1024, 1, 1024, 1024, 1024]
        );
        for (receive_messages_max, expected) in [(0, 1), (1, 1), (4096, 4096), (4097, 4096)] {
            let limits = ChannelLimits {
                receive_messages_max,
                ..ChannelLimits::default()
            };
            assert_eq!(
                [limits.batch(0), limits.batch(u32::MAX)],
                [expected; 2],
                "{receive_messages_max}"
            );
        }
    }
}
