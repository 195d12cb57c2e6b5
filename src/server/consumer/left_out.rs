//! Why a connector does not pass a message on. [`super::Reporter::left_out`] counts and logs each
//! case.

use std::time::Duration;

use crate::signal::DropReason;

/// The label `reason` of `troupemq_connector_left_out_total`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeftOut {
    /// The receiving side will never take the message.
    Refused,
    TooLarge,
    /// No valid MQTT message can be made of the input.
    Invalid,
    DeadLetter,
    /// A unique index of the external system has another message with this key.
    DuplicateKey,
    /// The external system deleted the message before it was read.
    Deleted,
    /// A message could not be stored, and its sender does not send it again.
    NotStored,
    /// The message was passed on without one of its headers or properties.
    InvalidHeader,
    QueueFull,
    Expired,
    /// The queue was purged, or a rule of the broker prevents the message.
    Discarded,
    /// The message has come round.
    Loop,
    HopLimit,
    /// The connector's configuration does not take the topic.
    Excluded,
    /// The external system had confirmed the message, and no longer has it.
    Lost,
    /// A refused message did not fit into the dead letters, and stays queued.
    DeadLettersFull,
}

impl LeftOut {
    pub(super) const ALL: [Self; 16] = [
        Self::Refused,
        Self::TooLarge,
        Self::Invalid,
        Self::DeadLetter,
        Self::DuplicateKey,
        Self::Deleted,
        Self::NotStored,
        Self::InvalidHeader,
        Self::QueueFull,
        Self::Expired,
        Self::Discarded,
        Self::Loop,
        Self::HopLimit,
        Self::Excluded,
        Self::Lost,
        Self::DeadLettersFull,
    ];

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::TooLarge => "too_large",
            Self::Invalid => "invalid",
            Self::DeadLetter => "dead_letter",
            Self::DuplicateKey => "duplicate_key",
            Self::Deleted => "deleted",
            Self::NotStored => "not_stored",
            Self::InvalidHeader => "invalid_header",
            Self::QueueFull => "queue_full",
            Self::Expired => "expired",
            Self::Discarded => "discarded",
            Self::Loop => "loop",
            Self::HopLimit => "hop_limit",
            Self::Excluded => "excluded",
            Self::Lost => "lost",
            Self::DeadLettersFull => "dead_letters_full",
        }
    }

    /// The reason for a message with `Verdict::Rejected`.
    pub fn of_rejection(reason: DropReason) -> Self {
        if reason == DropReason::MaximumPacketSizeExceeded {
            Self::TooLarge
        } else {
            Self::Refused
        }
    }

    /// The reason for a message that the broker has dropped. `None` for a sink's rejection, which
    /// the runner reports with its cause.
    pub(super) fn of_drop(reason: DropReason) -> Option<Self> {
        match reason {
            DropReason::ClientMessageQueueFull
            | DropReason::Qos0MemoryExceeded
            | DropReason::Qos0ChannelNotWritable => Some(Self::QueueFull),
            DropReason::ExtensionPreventedInbound | DropReason::ExtensionPreventedOutbound => {
                Some(Self::Discarded)
            }
            DropReason::MaximumPacketSizeExceeded
            | DropReason::InternalError
            | DropReason::RetainedMessageLimitReached => None,
        }
    }

    /// Whether it also counts in `troupemq_connector_rejected_total`, and is the last error.
    pub(super) fn is_rejection(self) -> bool {
        matches!(
            self,
            Self::Refused
                | Self::TooLarge
                | Self::Invalid
                | Self::DeadLetter
                | Self::Deleted
                | Self::NotStored
                | Self::Lost
        )
    }

    /// Whether the configuration asks for it, so that it is no cause for a warning.
    pub(super) fn is_intended(self) -> bool {
        matches!(self, Self::Loop | Self::HopLimit | Self::Excluded)
    }

    /// The least time between two log lines of one connector with this reason.
    pub(super) fn log_interval(self) -> Duration {
        Duration::from_secs(if self.is_intended() { 60 } else { 1 })
    }
}
