//! Why a connect was refused. The cause chooses the label of a counter, and the advice in the
//! diagnosis of a client.

use serde::{Deserialize, Serialize};

/// It is exhaustive, so that a new cause cannot be left without advice. Nodes send each other the
/// names of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RefusalCause {
    WrongPassword,
    UnknownUser,
    DisabledUser,
    WrongPasswordOrUser,
    /// An authenticator refused the client, and no cause above is known to apply.
    Credentials,
    NoVerifier,
    AuthenticationMethod,
    AuthenticationUnavailable,
    /// The login got no turn at the hashing threads or at the service.
    LoginOverload,
    /// The client did not finish an enhanced authentication.
    LoginTimeout,
    TooManyFailures,
    RevokedCertificate,
    TlsHandshake,
    /// The client did not finish its PROXY header, TLS handshake or WebSocket upgrade in time.
    HandshakeTimeout,
    Banned,
    ForeignSession,
    EmptyClientId,
    ProtocolVersion,
    /// A packet broke a rule of MQTT.
    Protocol,
    Limit,
    WillQos,
    WillRetain,
    WillTopic,
    WillDenied,
    WillDeniedByService,
    AuthorizationUnavailable,
    InvalidMountPoint,
    NoMountPoint,
    MountPointFull,
    PrefixRequired,
    ConnectRate,
    OpenFiles,
    /// `restrictions/max-connections`.
    NodeFull,
    MemoryFull,
    DiskFull,
    Redirected,
    /// The broker could not serve the client.
    Unavailable,
    /// Also a cause that only a node of another release knows.
    #[serde(other)]
    Other,
}

impl RefusalCause {
    /// In the order of the variants.
    pub const ALL: [Self; Self::Other as usize + 1] = [
        Self::WrongPassword,
        Self::UnknownUser,
        Self::DisabledUser,
        Self::WrongPasswordOrUser,
        Self::Credentials,
        Self::NoVerifier,
        Self::AuthenticationMethod,
        Self::AuthenticationUnavailable,
        Self::LoginOverload,
        Self::LoginTimeout,
        Self::TooManyFailures,
        Self::RevokedCertificate,
        Self::TlsHandshake,
        Self::HandshakeTimeout,
        Self::Banned,
        Self::ForeignSession,
        Self::EmptyClientId,
        Self::ProtocolVersion,
        Self::Protocol,
        Self::Limit,
        Self::WillQos,
        Self::WillRetain,
        Self::WillTopic,
        Self::WillDenied,
        Self::WillDeniedByService,
        Self::AuthorizationUnavailable,
        Self::InvalidMountPoint,
        Self::NoMountPoint,
        Self::MountPointFull,
        Self::PrefixRequired,
        Self::ConnectRate,
        Self::OpenFiles,
        Self::NodeFull,
        Self::MemoryFull,
        Self::DiskFull,
        Self::Redirected,
        Self::Unavailable,
        Self::Other,
    ];

    /// The `cause` in the metrics and in `event.log`.
    pub fn label(self) -> &'static str {
        match self {
            Self::WrongPassword => "wrong-password",
            Self::UnknownUser => "unknown-user",
            Self::DisabledUser => "disabled-user",
            Self::WrongPasswordOrUser => "wrong-password-or-user",
            Self::Credentials => "credentials",
            Self::NoVerifier => "no-verifier",
            Self::AuthenticationMethod => "authentication-method",
            Self::AuthenticationUnavailable => "authentication-unavailable",
            Self::LoginOverload => "login-overload",
            Self::LoginTimeout => "login-timeout",
            Self::TooManyFailures => "too-many-failures",
            Self::RevokedCertificate => "revoked-certificate",
            Self::TlsHandshake => "tls-handshake",
            Self::HandshakeTimeout => "handshake-timeout",
            Self::Banned => "banned",
            Self::ForeignSession => "foreign-session",
            Self::EmptyClientId => "empty-client-id",
            Self::ProtocolVersion => "protocol-version",
            Self::Protocol => "protocol",
            Self::Limit => "limit",
            Self::WillQos => "will-qos",
            Self::WillRetain => "will-retain",
            Self::WillTopic => "will-topic",
            Self::WillDenied => "will-denied",
            Self::WillDeniedByService => "will-denied-by-service",
            Self::AuthorizationUnavailable => "authorization-unavailable",
            Self::InvalidMountPoint => "invalid-mount-point",
            Self::NoMountPoint => "no-mount-point",
            Self::MountPointFull => "mount-point-full",
            Self::PrefixRequired => "prefix-required",
            Self::ConnectRate => "connect-rate",
            Self::OpenFiles => "open-files",
            Self::NodeFull => "max-connections",
            Self::MemoryFull => "memory-full",
            Self::DiskFull => "disk-full",
            Self::Redirected => "redirected",
            Self::Unavailable => "unavailable",
            Self::Other => "other",
        }
    }
}
