//! Authentication and permissions. The module is pure: the caller supplies the thread, the time and
//! the random numbers.
//!
//! An [`Authenticator`] answers a [`Request`]. It returns slow work, such as password hashing, as a
//! computation for another thread. A multi-step method such as SCRAM continues as an [`Exchange`].
//! A [`Chain`] tries several authenticators in order.

pub mod bans;
pub mod built_in;
pub mod certificate;
pub mod chain;
pub mod failures;
pub mod file_rbac;
pub mod foreign_hash;
pub mod jwt;
pub mod mosquitto;
pub mod password;
pub mod principal;
pub mod scram;
pub mod unstable;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;

pub use chain::Chain;
pub use file_rbac::FileRbac;
pub use jwt::Jwt;
pub use principal::Principal;
pub use scram::Exchange;

pub use crate::config::attributes::Attributes;
use crate::mqtt::ReasonCode;
use crate::signal::refusal::RefusalCause;

/// A client's credentials, and facts about its connection.
#[derive(Clone, Default)]
pub struct Request {
    pub client_id: ByteString,
    pub user_name: Option<ByteString>,
    pub password: Option<Bytes>,
    /// Authentication Method and the data of the first step (MQTT 5 section 4.12).
    pub method: Option<ByteString>,
    pub data: Option<Bytes>,
    /// Name of the listener.
    pub listener: Arc<str>,
    /// The names in the client's certificate, where one was verified.
    pub certificate: Option<CertificateNames>,
    /// The current wall clock time, ms since the epoch.
    pub wall_ms: u64,
}

impl fmt::Debug for Request {
    /// Omits the password and the authentication data.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request")
            .field("client_id", &self.client_id)
            .field("user_name", &self.user_name)
            .field("method", &self.method)
            .field("listener", &self.listener)
            .field("certificate", &self.certificate)
            .finish_non_exhaustive()
    }
}

/// The subject names of a client certificate.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CertificateNames {
    pub common_name: Option<ByteString>,
    /// The first of the DNS names and IP addresses.
    pub subject_alternative_name: Option<ByteString>,
}

/// Authenticates clients.
pub trait Authenticator: Send + Sync {
    /// Starts an authentication. `nonce` returns 24 fresh random printable ASCII characters,
    /// without commas.
    fn begin(&self, request: &Request, nonce: &dyn Fn() -> String) -> Answer;

    /// Whether this authenticator supports the Authentication Method.
    fn serves(&self, method: &str) -> bool;

    /// Whether the user name carries a credential and must therefore not be shown.
    fn user_name_is_secret(&self) -> bool {
        false
    }
}

/// An authenticator's answer.
pub enum Answer {
    Decided(Verdict),
    /// The client must send another step.
    Challenge {
        data: Option<Bytes>,
        exchange: Exchange,
    },
    /// The answer needs slow work, which the caller runs on another thread.
    Compute(Computation),
    /// The next authenticator decides.
    Pass,
}

/// Computes a slow answer. It never returns another `Compute`.
pub type Computation = Box<dyn FnOnce() -> Answer + Send>;

impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decided(verdict) => f.debug_tuple("Decided").field(verdict).finish(),
            Self::Challenge { .. } => f.write_str("Challenge"),
            Self::Compute(_) => f.write_str("Compute"),
            Self::Pass => f.write_str("Pass"),
        }
    }
}

impl Answer {
    pub(crate) fn accept(principal: Principal, data: Option<Bytes>) -> Self {
        Self::Decided(Verdict::Accept {
            principal: Arc::new(principal),
            data,
        })
    }

    pub(crate) fn refuse(code: ReasonCode, reason: &'static str) -> Self {
        Self::Decided(Verdict::Refuse(Refusal::credentials(code, reason)))
    }
}

/// The result of an authentication step, as the protocol machine sees it.
#[derive(Debug, Clone, PartialEq)]
pub enum Verdict {
    Accept {
        principal: Arc<Principal>,
        /// Authentication Data of the last step.
        data: Option<Bytes>,
    },
    Refuse(Refusal),
    /// The client is to send AUTH.
    Continue {
        data: Option<Bytes>,
    },
}

/// Why a client is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refusal {
    /// For the metrics, `event.log` and the diagnosis of the client.
    pub cause: RefusalCause,
    /// For CONNACK.
    pub code: ReasonCode,
    /// The Reason String. It must not help an attacker guess credentials.
    pub reason: &'static str,
}

impl Refusal {
    /// Used for both an unknown user and a wrong password. The text matches HiveMQ's.
    pub const CREDENTIALS: Self = Self {
        cause: RefusalCause::Credentials,
        code: ReasonCode::NotAuthorized,
        reason: "Authentication failed because of invalid credentials",
    };
    pub const METHOD: Self = Self {
        cause: RefusalCause::AuthenticationMethod,
        code: ReasonCode::BadAuthenticationMethod,
        reason: "authentication method is not supported",
    };
    /// Too many authentications are in progress.
    pub const BUSY: Self = Self {
        cause: RefusalCause::LoginOverload,
        code: ReasonCode::ServerBusy,
        reason: "too many clients log in at this moment",
    };
    /// A service that authentication depends on gives no usable answer.
    pub const UNAVAILABLE: Self = Self {
        cause: RefusalCause::AuthenticationUnavailable,
        code: ReasonCode::ServerUnavailable,
        reason: "the authentication service is unavailable, try again later",
    };
    /// The same login failed several times within seconds.
    pub const TOO_MANY_FAILURES: Self = Self {
        cause: RefusalCause::TooManyFailures,
        code: ReasonCode::ConnectionRateExceeded,
        reason: "too many failed logins, try again in a few seconds",
    };

    /// A refusal of the client's credentials that has no more specific cause.
    pub const fn credentials(code: ReasonCode, reason: &'static str) -> Self {
        Self {
            cause: RefusalCause::Credentials,
            code,
            reason,
        }
    }
}
