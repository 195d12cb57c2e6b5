//! Single sign-on with OpenID Connect. This file accepts the provider's tokens, `identity` maps
//! their claims to a name and a role, and `login` is the authorization code flow of the console.

mod attempt;
mod identity;
mod login;

use std::sync::Arc;
use std::time::Instant;

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, ResponseError};
use aws_lc_rs::digest::{SHA256, digest};
use futures_util::future::LocalBoxFuture;
use serde_json::json;
use troupemq_config::jwt::Key;
use troupemq_config::settings::{OidcSettings, Secret};
use troupemq_session::auth::jwt::bearer::{self, Invalid, Verified};
use url::Url;

pub(super) use identity::Identity;
pub(super) use login::CALLBACK;
pub(in crate::rest) use login::{AuthorizationResponse, LoginFlow};

use super::caller::Credential;
use super::guard::{client_ip, cut};
use super::{Access, Caller};
use crate::rest::ApiError;
use crate::rest::model::{AuditEntry, Timestamp};
use identity::Person;

/// The requests to an OpenID Connect provider.
pub trait IdentityProvider: Send + Sync {
    /// The public keys of the last successful fetch.
    fn keys(&self) -> Arc<[Key]>;

    fn authorization_endpoint(&self) -> Option<Url>;

    /// Fetches the endpoints and keys again, at a limited rate. Returns whether that succeeded.
    fn refresh(&self) -> LocalBoxFuture<'_, bool>;

    /// Sends `grant` to the token endpoint. Returns the ID token, unverified, and the access token.
    fn redeem<'a>(
        &'a self,
        settings: &'a OidcSettings,
        grant: &'a [(&str, &str)],
    ) -> LocalBoxFuture<'a, Result<(String, Option<String>), ApiError>>;

    /// The claims at the UserInfo endpoint.
    fn user_info<'a>(
        &'a self,
        access_token: &'a str,
    ) -> LocalBoxFuture<'a, Option<serde_json::Value>>;
}

/// Creates the provider for the `issuer` and `tls` of the settings, without waiting for it.
pub type StartProvider = Box<dyn Fn(&OidcSettings) -> Arc<dyn IdentityProvider> + Send + Sync>;

/// An `<oidc>` section and its provider.
pub(super) struct Oidc {
    pub(super) settings: OidcSettings,
    /// A digest of the settings. Logins are bound to it, so a changed section ends them.
    pub(super) fingerprint: Vec<u8>,
    provider: Arc<dyn IdentityProvider>,
}

/// A refused token or login.
struct Failure {
    error: ApiError,
    /// Known only if the token was valid.
    person: Option<Box<Person>>,
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self {
            error,
            person: None,
        }
    }
}

impl Oidc {
    /// Keeps the `previous` provider if possible, so that a reload during its outage loses no keys.
    pub(super) fn new(
        settings: &OidcSettings,
        previous: Option<&Self>,
        start: &StartProvider,
    ) -> Self {
        let same = previous.filter(|previous| {
            previous.settings.issuer == settings.issuer && previous.settings.tls == settings.tls
        });
        let provider = same.map_or_else(
            || start(settings),
            |previous| Arc::clone(&previous.provider),
        );
        Self {
            settings: settings.clone(),
            fingerprint: fingerprint(settings),
            provider,
        }
    }

    /// After an error that `needs_refresh`, it fetches the keys and verifies once more.
    async fn verify(
        &self,
        token: &str,
        audiences: Vec<String>,
        needs_refresh: fn(&Invalid) -> bool,
    ) -> Result<Verified, ApiError> {
        let conditions = self.settings.token_settings(audiences);
        let verify = || {
            bearer::verify(
                token,
                &self.provider.keys(),
                &conditions,
                Timestamp::now().0,
            )
        };
        let (is_current, result) = match verify() {
            Err(invalid) if needs_refresh(&invalid) => (self.provider.refresh().await, verify()),
            result => (true, result),
        };
        result.map_err(|invalid| {
            if invalid.is_key_unknown && !is_current {
                provider_unavailable()
            } else {
                ApiError::unauthorized(invalid)
            }
        })
    }

    async fn credential(&self, token: &str) -> Result<Credential, Failure> {
        let verified = self
            .verify(token, self.settings.audiences.clone(), |invalid| {
                invalid.is_key_unknown
            })
            .await?;
        Ok(Credential::Signed {
            identity: Identity::from_claims(&verified.claims, &self.settings)?,
            expires_at_ms: verified.expires_at_ms.unwrap_or(0),
            fingerprint: self.fingerprint.clone(),
        })
    }
}

impl Access {
    /// Identifies the sender of a token that the provider has signed.
    pub(super) async fn authorize_signed(
        self: &Arc<Self>,
        oidc: &Oidc,
        token: &str,
        request: &HttpRequest,
    ) -> Result<Caller, ApiError> {
        let credential = oidc
            .credential(token)
            .await
            .map_err(|failure| self.refuse(request, failure))?;
        Caller::new(self, credential)
            .ok_or_else(|| ApiError::unauthorized("The token is not valid anymore"))
    }

    /// Counts a failure. It is audited, unless it is throttled, so failures cannot flood the log.
    fn refuse(&self, request: &HttpRequest, Failure { error, person }: Failure) -> ApiError {
        let blocked_s = self
            .throttle
            .lock()
            .check_token(client_ip(request), Instant::now());
        match blocked_s {
            Some(seconds) if error.status_code() == StatusCode::UNAUTHORIZED => {
                return ApiError::throttled(seconds);
            }
            Some(_) => {}
            None => self.audit_login(
                request,
                person.as_deref(),
                error.status_code(),
                Some(cut(&error.to_string())),
            ),
        }
        error
    }

    fn audit_login(
        &self,
        request: &HttpRequest,
        person: Option<&Person>,
        status: StatusCode,
        detail: Option<String>,
    ) {
        let entry = self.audit_entry(request, person.map_or("(unknown)", |person| &person.name));
        // The query is left out, because it may hold a code.
        self.admin.audit(&AuditEntry {
            path: cut(request.path()),
            status: Some(status.as_u16()),
            detail,
            sub: person.and_then(|person| person.sub.clone()),
            ..entry
        });
    }
}

fn provider_unavailable() -> ApiError {
    ApiError::unavailable(
        "This node cannot get the endpoints and keys of the identity provider (its log has the cause)",
    )
}

/// It must be equal on all nodes, so it omits `tls`, whose paths may differ.
fn fingerprint(settings: &OidcSettings) -> Vec<u8> {
    let OidcSettings {
        issuer,
        client_id,
        audiences,
        header,
        scopes,
        name_claim,
        roles_claim,
        operators,
        viewers,
        ..
    } = settings;
    let secret = settings.client_secret.as_ref().map(Secret::expose);
    let console_url = settings.console_url.as_ref().map(Url::as_str);
    let client = json!([
        issuer,
        client_id,
        secret,
        audiences,
        header,
        console_url,
        scopes
    ]);
    let all = json!([
        client,
        name_claim,
        roles_claim,
        operators,
        viewers,
        settings.login_lifetime_s
    ]);
    digest(&SHA256, all.to_string().as_bytes())
        .as_ref()
        .to_vec()
}
