//! The credentials that the machine asks its caller to verify (MQTT 5 sections 3.15, 4.12).

use std::fmt;

use bytes::Bytes;
use bytestring::ByteString;

/// The input of one authentication step, for the caller to verify.
#[derive(Clone, PartialEq)]
pub struct AuthInput {
    pub stage: Stage,
    pub client_id: ByteString,
    pub user_name: Option<ByteString>,
    /// Neither logged nor stored.
    pub password: Option<Bytes>,
    /// Authentication Method, and the data of this step.
    pub method: Option<ByteString>,
    pub data: Option<Bytes>,
}

/// The step that an [`AuthInput`] belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// CONNECT.
    Connect,
    /// The first AUTH of a re-authentication.
    Again,
    /// A further AUTH, in response to `Verdict::Continue`.
    Further,
}

impl fmt::Debug for AuthInput {
    /// Omits the password and the authentication data.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Evidence")
            .field("stage", &self.stage)
            .field("client_id", &self.client_id)
            .field("user_name", &self.user_name)
            .field("method", &self.method)
            .finish_non_exhaustive()
    }
}
