//! The finding of a queue that will drop messages when its grace period ends.

use serde::{Deserialize, Serialize};

use crate::rest::model::Timestamp;

/// A stored queue that has reached its limit, and still takes messages.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::service) struct QueueInGracePeriod {
    pub(super) messages: usize,
    pub(super) limit: u64,
    pub(super) is_connected: bool,
    pub(super) ends_at: Timestamp,
}

impl QueueInGracePeriod {
    /// What will happen, and what to do.
    pub(super) fn text(&self) -> (String, &'static str) {
        let Self {
            messages, limit, ..
        } = self;
        let end = self.ends_at.without_fraction();
        let (offline, remedy) = if self.is_connected {
            ("", "Make the client read faster before then.")
        } else {
            (
                "The client is offline. ",
                "Bring the client online before then.",
            )
        };
        let detail = format!(
            "{offline}Its queue has {messages} messages, and a limit of {limit}. \
             Its grace period ends at {end}, and messages are then dropped or refused."
        );
        (detail, remedy)
    }
}
