//! The identity of a request's sender, as extractors for handlers.

use std::future::{Ready, ready};
use std::ops::Deref;
use std::sync::Arc;

use actix_web::dev::Payload;
use actix_web::{FromRequest, HttpMessage, HttpRequest};
use parking_lot::Mutex;
use troupemq_config::rbac::Password;

use super::Access;
use super::oidc::Identity;
use crate::rest::ApiError;
use crate::rest::model::{LoginSession, Role};

#[derive(Clone)]
pub(super) enum Credential {
    None {
        is_local: bool,
    },
    /// The permission to open the admin socket.
    AdminSocket,
    /// An API token or a login's token.
    Token(String),
    /// `password` is the configured one that the caller's matched.
    Password {
        name: String,
        password: Password,
    },
    /// A verified token of the identity provider. `fingerprint` is that of the settings that
    /// accepted it.
    Signed {
        identity: Identity,
        expires_at_ms: u64,
        fingerprint: Vec<u8>,
    },
}

/// An identified caller with at least the role viewer.
#[derive(Clone)]
pub struct Caller {
    /// The name of the user or API token, or `anonymous`.
    pub name: String,
    pub role: Role,
    /// The identifier at the provider of single sign-on.
    pub(super) sub: Option<String>,
    pub(super) credential: Credential,
    access: Arc<Access>,
    /// The detail of the audit entry. A request is audited only if it has one, which may be empty.
    pub(super) note: Arc<Mutex<Option<String>>>,
}

impl Caller {
    pub(super) fn new(access: &Arc<Access>, credential: Credential) -> Option<Self> {
        let (name, role, sub) = access.resolve(&credential)?;
        Some(Self {
            name,
            role,
            sub,
            credential,
            access: Arc::clone(access),
            note: Arc::default(),
        })
    }

    /// Adds a detail to the request's audit entry. It must not contain secrets or payloads.
    pub(crate) fn note(&self, detail: impl Into<String>) {
        *self.note.lock() = Some(detail.into());
    }

    /// Whether the credentials still hold, for responses that stream for long.
    pub fn is_valid(&self) -> bool {
        self.access
            .resolve(&self.credential)
            .is_some_and(|(_, role, _)| role >= self.role)
    }

    pub(in crate::rest) fn session(&self) -> LoginSession {
        LoginSession {
            name: self.name.clone(),
            role: self.role,
            anonymous: matches!(self.credential, Credential::None { .. }),
            node: self.access.admin.node_name().to_owned(),
        }
    }

    /// Also marks the request for the audit log.
    pub(super) fn require_operator(&self) -> Result<(), ApiError> {
        self.note.lock().get_or_insert_default();
        if self.role == Role::Operator {
            return Ok(());
        }
        Err(ApiError::forbidden(format_args!(
            "This request needs the role operator, and '{}' is a viewer",
            self.name
        )))
    }

    fn of(request: &HttpRequest) -> Result<Self, ApiError> {
        request
            .extensions()
            .get::<Self>()
            .cloned()
            .ok_or_else(|| ApiError::unauthorized("This request needs a login"))
    }
}

impl FromRequest for Caller {
    type Error = ApiError;
    type Future = Ready<Result<Self, ApiError>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        ready(Self::of(request))
    }
}

/// A caller with the role operator. A GET that has this extractor is audited.
#[derive(Clone)]
pub struct Operator(Caller);

impl Deref for Operator {
    type Target = Caller;

    fn deref(&self) -> &Caller {
        &self.0
    }
}

impl FromRequest for Operator {
    type Error = ApiError;
    type Future = Ready<Result<Self, ApiError>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        ready(
            Caller::of(request).and_then(|caller| caller.require_operator().map(|()| Self(caller))),
        )
    }
}
