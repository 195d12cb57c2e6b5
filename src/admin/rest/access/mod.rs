//! Access control. `guard` is the middleware, `origin` stops requests that a browser sends for
//! another site, `oidc` is single sign-on, `local` covers an API without logins, and this file checks
//! credentials.

mod caller;
pub(super) mod cookie;
mod guard;
mod local;
mod oidc;
mod origin;
mod throttle;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use actix_web::HttpRequest;
use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use parking_lot::{Mutex, RwLock};
use troupemq_config::rbac::Password;
use troupemq_config::settings::{ApiAccess, ApiRole, ApiUser};
use troupemq_session::auth::{jwt, password};

pub use caller::{Caller, Operator};
pub(super) use guard::guard;
pub use guard::{AdminSocket, may_view};
pub use local::{LocalAccess, LocalNode, TOKEN_REQUIRED};
pub(super) use oidc::{AuthorizationResponse, LoginFlow};
pub use oidc::{IdentityProvider, StartProvider};

use super::ApiError;
use super::model::{AuditEntry, Role, Timestamp};
use crate::service::Admin;
use crate::service::records::{Login, Record};
use caller::Credential;
use guard::client_ip;
use oidc::{Identity, Oidc};
use throttle::Throttle;

pub(super) const LOGIN_LIFETIME_S: u64 = 12 * 3600;
/// A further login ends the user's oldest one.
const LOGINS_PER_USER_MAX: usize = 100;
/// The same for all users together, because an identity provider can have any number of users.
const LOGINS_MAX: usize = 10_000;
const LOGIN_PREFIX: &str = "login/";

/// The users and tokens of one node, and the state of its logins.
pub struct Access {
    admin: Arc<Admin>,
    local: LocalAccess,
    settings: RwLock<Arc<ApiAccess>>,
    oidc: RwLock<Option<Arc<Oidc>>>,
    start_provider: StartProvider,
    throttle: Mutex<Throttle>,
    /// One password is checked at a time, so that logins use at most one core, and parallel guesses
    /// cannot pass the throttle together.
    checking: tokio::sync::Mutex<()>,
    /// A tag of each user's last correct password, so that Basic authentication hashes it only
    /// once.
    verified: Mutex<HashMap<String, (Password, hmac::Tag)>>,
    /// Random for each process.
    key: hmac::Key,
}

impl From<ApiRole> for Role {
    fn from(role: ApiRole) -> Self {
        match role {
            ApiRole::Viewer => Self::Viewer,
            ApiRole::Operator => Self::Operator,
        }
    }
}

impl Access {
    pub fn new(
        admin: Arc<Admin>,
        settings: ApiAccess,
        local: LocalAccess,
        start_provider: StartProvider,
    ) -> Arc<Self> {
        let access = Arc::new(Self {
            admin,
            local,
            settings: RwLock::default(),
            oidc: RwLock::default(),
            start_provider,
            throttle: Mutex::default(),
            checking: tokio::sync::Mutex::default(),
            verified: Mutex::default(),
            key: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
        });
        access.reload(settings);
        access
    }

    /// Replaces the users, tokens and hosts. The logins of users who are gone or have another
    /// password stop working, as do those of a changed `<oidc>`. Returns whether anything changed.
    pub fn reload(&self, mut settings: ApiAccess) -> bool {
        self.local.add_token(&mut settings);
        let mut current = self.settings.write();
        let has_changed = **current != settings;
        let previous = self.oidc();
        let start = |oidc| Arc::new(Oidc::new(oidc, previous.as_deref(), &self.start_provider));
        *self.oidc.write() = settings.oidc.as_ref().map(start);
        *current = Arc::new(settings);
        has_changed
    }

    pub fn local(&self) -> &LocalAccess {
        &self.local
    }

    /// Whether the node keeps a token in its data directory.
    pub fn has_node_token(&self) -> bool {
        self.local.has_token(&self.settings())
    }

    fn settings(&self) -> Arc<ApiAccess> {
        Arc::clone(&self.settings.read())
    }

    fn oidc(&self) -> Option<Arc<Oidc>> {
        self.oidc.read().clone()
    }

    /// The name, role and `sub` that a credential has now.
    fn resolve(&self, credential: &Credential) -> Option<(String, Role, Option<String>)> {
        let settings = self.settings();
        let user = |name: &str| settings.users.iter().find(|user| user.name == name);
        let of_provider = |Identity { person, role }: Identity| (person.name, role, person.sub);
        let (name, role) = match credential {
            Credential::AdminSocket => ("(admin socket)", ApiRole::Operator),
            Credential::None { is_local: true }
                if !settings.authentication && self.local.trusts_loopback() =>
            {
                ("anonymous", ApiRole::Operator)
            }
            Credential::None { .. } => ("anonymous", settings.anonymous_role?),
            Credential::Password { name, password } => (
                name.as_str(),
                user(name).filter(|user| user.password == *password)?.role,
            ),
            Credential::Signed {
                identity,
                expires_at_ms,
                fingerprint,
            } => {
                let is_valid =
                    Timestamp::now().0 < *expires_at_ms && self.oidc()?.fingerprint == *fingerprint;
                return is_valid.then(|| of_provider(identity.clone()));
            }
            Credential::Token(text) => {
                let given = hmac::sign(&self.key, text.as_bytes());
                let is_it = |secret: &str| {
                    hmac::verify(&self.key, secret.as_bytes(), given.as_ref()).is_ok()
                };
                if let Some(token) = settings
                    .tokens
                    .iter()
                    .find(|token| is_it(token.secret.expose()))
                {
                    return Some((token.name.clone(), token.role.into(), None));
                }
                let login = self.admin.login(&login_key(text))?;
                if let Some(identity) = Identity::from_login_user(&login.user) {
                    return (tag(text, &self.oidc()?.fingerprint) == login.password_tag)
                        .then(|| of_provider(identity));
                }
                let user = user(&login.user).filter(|user| {
                    tag(text, password_bytes(&user.password)) == login.password_tag
                })?;
                (user.name.as_str(), user.role)
            }
        };
        Some((name.to_owned(), role.into(), None))
    }

    /// Identifies the owner of an API token or of a login's token.
    async fn caller_with_token(self: &Arc<Self>, token: &str) -> Option<Caller> {
        self.admin.await_login(&login_key(token)).await;
        Caller::new(self, Credential::Token(token.to_owned()))
    }

    /// Identifies the sender of an `Authorization` header.
    async fn authorize(
        self: &Arc<Self>,
        header: &str,
        request: &HttpRequest,
    ) -> Result<Caller, ApiError> {
        let (scheme, value) = header
            .split_once(' ')
            .map(|(scheme, value)| (scheme, value.trim()))
            .unwrap_or_default();
        if scheme.eq_ignore_ascii_case("bearer") {
            // A valid token always passes, so that one stale script does not lock out its host.
            if let Some(caller) = self.caller_with_token(value).await {
                return Ok(caller);
            }
            if let Some(oidc) = self
                .oidc()
                .filter(|_| jwt::is_token(value) || jwt::bearer::is_too_long(value))
            {
                return self.authorize_signed(&oidc, value, request).await;
            }
            let blocked = self
                .throttle
                .lock()
                .check_token(client_ip(request), Instant::now());
            return Err(blocked.map_or_else(
                || ApiError::unauthorized("The token is unknown or has expired"),
                ApiError::throttled,
            ));
        }
        let basic = STANDARD
            .decode(value)
            .ok()
            .filter(|_| scheme.eq_ignore_ascii_case("basic"));
        let basic = basic
            .and_then(|bytes| String::from_utf8(bytes).ok())
            .unwrap_or_default();
        let Some((name, password)) = basic.split_once(':') else {
            return Err(ApiError::unauthorized(
                "The Authorization header must be 'Bearer <token>' or 'Basic <credentials>'",
            ));
        };
        let user = self.check_password(name, password, request).await?;
        Caller::new(
            self,
            Credential::Password {
                name: user.name,
                password: user.password,
            },
        )
        .ok_or_else(wrong_password)
    }

    /// A failure is audited, unless it is throttled, so failures cannot flood the log.
    async fn check_password(
        &self,
        name: &str,
        text: &str,
        request: &HttpRequest,
    ) -> Result<ApiUser, ApiError> {
        let _alone = self.checking.lock().await;
        let settings = self.settings();
        let address = client_ip(request);
        let user = settings.users.iter().find(|user| user.name == name);
        if let Some(seconds) = self
            .throttle
            .lock()
            .blocked_s(address, name, Instant::now())
        {
            return Err(ApiError::throttled(seconds));
        }
        let is_known = |user: &&ApiUser| {
            let verified = self.verified.lock();
            verified.get(name).is_some_and(|(kept, tag)| {
                *kept == user.password
                    && hmac::verify(&self.key, text.as_bytes(), tag.as_ref()).is_ok()
            })
        };
        if let Some(user) = user.filter(is_known) {
            self.throttle.lock().forgive(address, name);
            return Ok(user.clone());
        }
        // Counted first, because the caller can disconnect during the check.
        self.throttle
            .lock()
            .count(address, name, user.is_some(), Instant::now());
        // An unknown name takes as long as a known one.
        let kept = user
            .or_else(|| settings.users.first())
            .map_or(Password::Never, |user| user.password.clone());
        let given = text.to_owned();
        let is_right =
            tokio::task::spawn_blocking(move || password::verify(&kept, given.as_bytes()))
                .await
                .unwrap_or(false);
        let Some(user) = user.filter(|_| is_right) else {
            // An unknown name may be a password in the wrong field.
            let entry = self.audit_entry(request, user.map_or("(unknown)", |user| &user.name));
            self.admin.audit(&AuditEntry {
                status: Some(401),
                ..entry
            });
            return Err(wrong_password());
        };
        self.throttle.lock().uncount(address, name);
        self.verified.lock().insert(
            user.name.clone(),
            (
                user.password.clone(),
                hmac::sign(&self.key, text.as_bytes()),
            ),
        );
        Ok(user.clone())
    }

    /// Checks a password, and starts a login session. Returns its token and its end.
    pub(super) async fn log_in(
        self: &Arc<Self>,
        name: &str,
        password: &str,
        request: &HttpRequest,
    ) -> Result<(Caller, String, Timestamp), ApiError> {
        let user = self.check_password(name, password, request).await?;
        self.admin.audit(&AuditEntry {
            status: Some(200),
            ..self.audit_entry(request, name)
        });
        let (token, expires_at) = self
            .start_login(user.name, password_bytes(&user.password), LOGIN_LIFETIME_S)
            .await;
        let caller =
            Caller::new(self, Credential::Token(token.clone())).ok_or_else(wrong_password)?;
        Ok((caller, token, expires_at))
    }

    /// Starts a login session on all nodes, which ends early if `secret` changes. Returns its token
    /// and its end.
    async fn start_login(
        &self,
        user: String,
        secret: &[u8],
        lifetime_s: u64,
    ) -> (String, Timestamp) {
        self.end_oldest_logins(LOGINS_PER_USER_MAX - 1, |login| login.user == user);
        self.end_oldest_logins(LOGINS_MAX - 1, |_| true);
        let token = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
        let expires_at_ms = Timestamp::now().0 + lifetime_s * 1000;
        let login = Login {
            user,
            password_tag: tag(&token, secret),
            expires_at_ms,
        };
        self.admin
            .records()
            .set(login_key(&token), Record::Login(login), expires_at_ms);
        // A full disk is logged, and must not keep operators out.
        let _ = self.admin.commit_records().await;
        (token, Timestamp(expires_at_ms))
    }

    fn end_oldest_logins(&self, kept: usize, counts: impl Fn(&Login) -> bool) {
        let records = self.admin.records();
        let mut logins = records.list(LOGIN_PREFIX, |key, record| match record {
            Record::Login(login) if counts(login) => Some((login.expires_at_ms, key.to_owned())),
            _ => None,
        });
        logins.sort_unstable();
        for (_, key) in logins.iter().rev().skip(kept) {
            records.remove(key);
        }
    }

    /// Ends the caller's login session, if it uses one.
    pub(super) async fn log_out(&self, caller: &Caller) -> Result<(), ApiError> {
        match &caller.credential {
            Credential::Token(token) if self.admin.records().remove(&login_key(token)) => {
                self.admin.commit_records().await
            }
            _ => Ok(()),
        }
    }
}

fn wrong_password() -> ApiError {
    ApiError::unauthorized("The user name or password is wrong")
}

fn login_key(token: &str) -> String {
    format!(
        "{LOGIN_PREFIX}{}",
        URL_SAFE_NO_PAD.encode(aws_lc_rs::digest::digest(
            &aws_lc_rs::digest::SHA256,
            token.as_bytes()
        ))
    )
}

fn password_bytes(password: &Password) -> &[u8] {
    match password {
        Password::Plain(text) => text,
        Password::Hashed(hash) => &hash.hash,
        Password::Never => &[],
    }
}

/// The token is the key, and no node stores it, so the tag reveals nothing about the secret.
fn tag(token: &str, secret: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, token.as_bytes()),
        secret,
    ))
}
