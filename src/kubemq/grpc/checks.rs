//! The checks of a request, with KubeMQ's error numbers and texts.

use std::collections::BTreeMap;
use std::time::Duration;

use tonic::Status;
use troupemq_mqtt::ReasonCode;
use troupemq_server::consumer::{PublishError, SubscribeError};
use troupemq_session::kubemq::channel;

use crate::patterns::channels::{ChannelError, ChannelLimits};
use crate::patterns::rpc::RpcError;

/// The longest client id, group or message id, in bytes.
const ID_BYTES_MAX: usize = 1024;

pub(super) const EMPTY_MESSAGE: Failure = Failure::Invalid(110, "invalid message, cannot be empty");
pub(super) const SUBSCRIBE_TYPE: Failure = Failure::Invalid(207, "invalid subscribe type");
const WILDCARD: Failure = Failure::Invalid(107, "invalid channel value, no wildcards are allowed");
const WAIT: Failure = Failure::Invalid(
    136,
    "invalid wait timeout, value cannot be negative or exceed max wait timeout seconds setting in kubemq config",
);

/// Why a request failed. Queue calls report the text in their response, and the others as a status.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum Failure {
    #[error("Error {0}: {1}")]
    Invalid(u16, &'static str),
    #[error("Error 412: access denied to resource")]
    Denied,
    /// Bad input for which KubeMQ has no number.
    #[error("{0}")]
    Other(&'static str),
    /// One copy of a multicast failed.
    #[error("{1} (multicast destination `{0}`; the other destinations may have the message)")]
    Destination(String, Box<Self>),
    #[error(transparent)]
    Channel(#[from] ChannelError),
    #[error(transparent)]
    Publish(#[from] PublishError),
    #[error(transparent)]
    Subscribe(#[from] SubscribeError),
    #[error(transparent)]
    Rpc(#[from] RpcError),
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        let text = failure.to_string();
        match failure {
            Failure::Denied => Self::permission_denied(text),
            Failure::Destination(_, cause) => Self::new(Self::from(*cause).code(), text),
            Failure::Channel(error) if error.reason_code() == ReasonCode::QuotaExceeded => {
                Self::resource_exhausted(text)
            }
            Failure::Publish(PublishError::QuotaExceeded)
            | Failure::Rpc(RpcError::TooManyPending) => Self::resource_exhausted(text),
            Failure::Channel(error) if error.is_transient() => Self::unavailable(text),
            Failure::Publish(PublishError::Unavailable)
            | Failure::Subscribe(SubscribeError::Unavailable) => Self::unavailable(text),
            _ => Self::internal(text),
        }
    }
}

pub(super) fn require(condition: bool, failure: Failure) -> Result<(), Failure> {
    if condition { Ok(()) } else { Err(failure) }
}

pub(super) fn client_id(id: &str) -> Result<(), Failure> {
    require(
        !id.is_empty(),
        Failure::Invalid(101, "invalid clientID value, cannot be empty"),
    )?;
    require(
        id.len() <= ID_BYTES_MAX,
        Failure::Other("the client id is longer than 1024 bytes"),
    )
}

pub(super) fn group(name: &str) -> Result<(), Failure> {
    require(
        name.len() <= ID_BYTES_MAX,
        Failure::Other("the group name is longer than 1024 bytes"),
    )
}

/// Checks a channel that may have the wildcards `*` and, as its last token, `>`.
pub(super) fn channel_pattern(name: &str) -> Result<(), Failure> {
    require(
        !name.is_empty(),
        Failure::Invalid(102, "invalid channel value, cannot be empty"),
    )?;
    require(
        name.len() <= channel::BYTES_MAX,
        Failure::Other("the channel name is longer than 1024 bytes"),
    )?;
    require(
        !name.ends_with('.'),
        Failure::Invalid(119, "invalid channel value, cannot end with `.`"),
    )?;
    require(
        !name.contains(channel::is_blank),
        Failure::Invalid(108, "invalid channel value, no white spaces are allowed"),
    )?;
    require(
        !name.split('.').any(str::is_empty),
        Failure::Invalid(102, "invalid channel value, a token cannot be empty"),
    )?;
    let tokens = name.strip_suffix(".>").unwrap_or(name).split('.');
    require(
        name == ">"
            || tokens
                .into_iter()
                .all(|token| token == "*" || !token.contains(['*', '>'])),
        WILDCARD,
    )
}

pub(super) fn channel(name: &str) -> Result<(), Failure> {
    channel_pattern(name)?;
    require(!name.contains(['*', '>']), WILDCARD)
}

pub(super) fn queue(name: &str) -> Result<(), Failure> {
    channel(name).map_err(|failure| match failure {
        Failure::Invalid(..) => Failure::Invalid(
            120,
            "invalid queue name value, cannot be empty, contains wildcards ,white spaces and end with dot",
        ),
        other => other,
    })
}

/// Tags alone count as content, because the Python SDK allows that.
pub(super) fn has_content(metadata: &str, body: &[u8], tags: &BTreeMap<String, String>) -> bool {
    !(metadata.is_empty() && body.is_empty() && tags.is_empty())
}

pub(super) fn wait_ms(ms: i64, limits: &ChannelLimits) -> Result<Duration, Failure> {
    let wait = Duration::from_millis(u64::try_from(ms).map_err(|_| WAIT)?);
    require(wait <= Duration::from_secs(limits.wait_max_s.into()), WAIT).map(|()| wait)
}

/// A wait in seconds, where 0 means 1.
pub(super) fn wait_s(seconds: i32, limits: &ChannelLimits) -> Result<Duration, Failure> {
    wait_ms(
        i64::from(if seconds == 0 { 1 } else { seconds }) * 1000,
        limits,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(result: Result<(), Failure>) -> u16 {
        match result {
            Ok(()) => 0,
            Err(Failure::Invalid(number, _)) => number,
            Err(_) => 1,
        }
    }

    #[test]
    fn names_get_kubemqs_error_numbers() {
        let long = "x".repeat(1025);
        for (name, expected) in [
            ("a.b-c_d/e+f#", [0, 0, 0]),
            ("", [102, 102, 120]),
            ("a.", [119, 119, 120]),
            ("a b.", [119, 119, 120]),
            ("a b", [108, 108, 120]),
            ("a\n*", [108, 108, 120]),
            (".a", [102, 102, 120]),
            ("a..b", [102, 102, 120]),
            ("a.*.b.>", [0, 107, 120]),
            (">", [0, 107, 120]),
            (">.a", [107, 107, 120]),
            ("a*", [107, 107, 120]),
            (&long, [1, 1, 1]),
        ] {
            assert_eq!(
                [channel_pattern(name), channel(name), queue(name)].map(number),
                expected,
                "{name:?}"
            );
        }
    }
}
