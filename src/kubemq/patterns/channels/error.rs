//! The errors of operations on channels. The numbered texts are KubeMQ's, and must not change.

use troupemq_cluster::SubmitError;
use troupemq_core::replica::channel::{ChannelRefusal, MEMBERS_MAX};
use troupemq_mqtt::ReasonCode;

use super::name::NAME_BYTES_MAX;

/// Why an operation failed. It had no effect, unless the error is `OutcomeUnknown`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChannelError {
    #[error("Error 102: invalid channel value, cannot be empty")]
    EmptyName,
    #[error("Error 107: invalid channel value, no wildcards are allowed")]
    WildcardInName,
    #[error("Error 108: invalid channel value, no white spaces are allowed")]
    SpaceInName,
    #[error("Error 119: invalid channel value, cannot end with `.`")]
    NameEndsWithDot,
    #[error(
        "Error 120: invalid queue name value, cannot be empty, contains wildcards ,white spaces and end with dot"
    )]
    InvalidQueueName,
    #[error(
        "invalid channel or group name, cannot be longer than {} bytes",
        NAME_BYTES_MAX
    )]
    NameTooLong,
    #[error(
        "Error 127: invalid visibility time, cannot be negative or exceed setting in kubemq config"
    )]
    InvalidVisibility,
    #[error(
        "Error 133: invalid expiration seconds, exceed max expiration seconds setting in kubemq config"
    )]
    InvalidExpiration,
    #[error(
        "Error 134: invalid max received count, cannot be negative or exceed max receive count setting in kubemq config"
    )]
    InvalidReceiveCount,
    #[error("Error 135: invalid delay seconds, exceed max delay seconds setting in kubemq config")]
    InvalidDelay,
    #[error(
        "Error 136: invalid wait timeout, value cannot be negative or exceed max wait timeout seconds setting in kubemq config"
    )]
    InvalidWait,
    #[error("channel not found")]
    NotFound,
    #[error("transaction is completed or transaction id not found")]
    UnknownTransaction,
    #[error("sequence {0} is not open in this transaction")]
    UnknownSequence(u64),
    #[error("the sequence range cannot be empty")]
    NoSequences,

    #[error("the message has {bytes} bytes, and the limit is {max}")]
    MessageTooLarge { bytes: usize, max: usize },
    #[error(
        "the limit of {0} channels of this type is reached; delete unused channels or raise the limit"
    )]
    TooManyChannels(u32),
    #[error("the limit of {} group members on one channel is reached", MEMBERS_MAX)]
    TooManyMembers,
    #[error("the limit of {0} waiting receivers and store subscriptions on this node is reached")]
    TooManyWaiting(usize),
    #[error("the queue is full; receive or purge its messages, or raise its limit")]
    QueueFull,
    #[error("the cluster cannot store more messages: {0}")]
    StorageFull(&'static str),

    #[error("Error 402: server persistence server is not ready")]
    Unavailable,
    #[error("too many messages are waiting to be stored; retry later")]
    Overloaded,
    #[error(
        "the cluster did not confirm the operation in time; it may or may not have taken effect"
    )]
    OutcomeUnknown,
    #[error("cannot read stored messages: {0}")]
    Unreadable(String),
}

/// The classes of `ChannelError`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request is wrong.
    Invalid,
    NotFound,
    LimitReached,
    /// The same request may succeed in a moment.
    Unavailable,
}

impl ChannelError {
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::EmptyName
            | Self::WildcardInName
            | Self::SpaceInName
            | Self::NameEndsWithDot
            | Self::InvalidQueueName
            | Self::NameTooLong
            | Self::InvalidVisibility
            | Self::InvalidExpiration
            | Self::InvalidReceiveCount
            | Self::InvalidDelay
            | Self::InvalidWait
            | Self::UnknownSequence(_)
            | Self::NoSequences => ErrorKind::Invalid,
            Self::NotFound | Self::UnknownTransaction => ErrorKind::NotFound,
            Self::MessageTooLarge { .. }
            | Self::TooManyChannels(_)
            | Self::TooManyMembers
            | Self::TooManyWaiting(_)
            | Self::QueueFull
            | Self::StorageFull(_) => ErrorKind::LimitReached,
            Self::Unavailable | Self::Overloaded | Self::OutcomeUnknown | Self::Unreadable(_) => {
                ErrorKind::Unavailable
            }
        }
    }

    pub(crate) fn is_transient(&self) -> bool {
        self.kind() == ErrorKind::Unavailable
    }

    /// The code for a PUBACK.
    pub(crate) fn reason_code(&self) -> ReasonCode {
        if self.kind() == ErrorKind::LimitReached {
            ReasonCode::QuotaExceeded
        } else {
            ReasonCode::UnspecifiedError
        }
    }

    pub(super) fn of_refusal(refusal: ChannelRefusal, channels_max: u32) -> Self {
        match refusal {
            ChannelRefusal::NotFound => Self::NotFound,
            ChannelRefusal::TooManyChannels => Self::TooManyChannels(channels_max),
            ChannelRefusal::TooManyMembers => Self::TooManyMembers,
            ChannelRefusal::QueueFull => Self::QueueFull,
            ChannelRefusal::UnknownHolder => Self::UnknownTransaction,
            ChannelRefusal::UnknownSequence(sequence) => Self::UnknownSequence(sequence),
            ChannelRefusal::Stale => Self::Unavailable,
        }
    }
}

impl From<SubmitError> for ChannelError {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::Unavailable => Self::Unavailable,
            SubmitError::Overloaded => Self::Overloaded,
            SubmitError::Unknown => Self::OutcomeUnknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_0x97_and_only_a_failure_of_the_cluster_is_transient() {
        for (error, code, is_transient) in [
            (
                ChannelError::MessageTooLarge { bytes: 2, max: 1 },
                0x97,
                false,
            ),
            (ChannelError::TooManyWaiting(1), 0x97, false),
            (ChannelError::StorageFull("disk"), 0x97, false),
            (
                ChannelError::of_refusal(ChannelRefusal::TooManyChannels, 1),
                0x97,
                false,
            ),
            (
                ChannelError::of_refusal(ChannelRefusal::TooManyMembers, 1),
                0x97,
                false,
            ),
            (
                ChannelError::of_refusal(ChannelRefusal::QueueFull, 1),
                0x97,
                false,
            ),
            (ChannelError::from(SubmitError::Unavailable), 0x80, true),
            (ChannelError::from(SubmitError::Overloaded), 0x80, true),
            (ChannelError::from(SubmitError::Unknown), 0x80, true),
        ] {
            assert_eq!(
                (error.reason_code().byte(), error.is_transient()),
                (code, is_transient),
                "{error}"
            );
        }
    }

    #[test]
    fn only_a_command_that_may_be_applied_has_an_unknown_outcome() {
        let errors = [
            SubmitError::Unavailable,
            SubmitError::Overloaded,
            SubmitError::Unknown,
        ];
        assert_eq!(
            errors.map(|error| ChannelError::from(error) == ChannelError::OutcomeUnknown),
            [false, false, true]
        );
    }
}
