//! The settings that the database sinks and the webhooks have in common: topic filters, and the
//! limits of their queues.

use troupemq_config::{Rule, View};
use troupemq_mqtt::topic_filter;
use troupemq_server::consumer::ConsumerSpec;

/// Describes the texts that [`is_filter`] accepts.
pub(crate) const FILTERS: &str =
    "a topic filter without $share, with + as a whole level and # as the whole last level";

/// Describes a connector's queue without a limit in messages.
pub(crate) const NO_LIMIT: &str =
    "no limit, or 1000000 if the queue has another limit, or the queues of sessions have one";

pub(crate) fn is_filter(text: &str) -> bool {
    topic_filter::is_valid(text) && !text.starts_with("$share/")
}

/// The limits of a connector's replicated queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueSettings {
    /// See [`ConsumerSpec::queue_messages_max`].
    pub max_messages: Option<u32>,
    pub max_bytes: Option<u64>,
    pub(crate) keep_expired: bool,
}

impl QueueSettings {
    pub(crate) fn rules(path: &str) -> [Rule; 3] {
        let description = "The limit of the replicated queue. Further messages are dropped.";
        [
            Rule::number(
                &format!("{path}/max-messages"),
                1..=i64::from(i32::MAX),
                description,
            )
            .if_absent(NO_LIMIT),
            Rule::bytes(&format!("{path}/max-bytes"), 1, description)
                .if_absent("no limit, or at least 4 GiB if the queue has a limit in messages"),
            Rule::flag(
                &format!("{path}/keep-expired"),
                false,
                "Messages stay queued and are written after their Message Expiry Interval has passed.",
            ),
        ]
    }

    pub(crate) fn read(queue: &View<'_>) -> Self {
        Self {
            max_messages: queue.optional("max-messages"),
            max_bytes: queue.optional("max-bytes"),
            keep_expired: queue.flag("keep-expired"),
        }
    }

    pub(crate) fn apply_to(self, spec: &mut ConsumerSpec) {
        spec.queue_messages_max = self.max_messages;
        spec.queue_bytes_max = self.max_bytes;
        spec.keep_expired = self.keep_expired;
    }
}
