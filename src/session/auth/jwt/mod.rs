//! Authentication with JSON Web Tokens (RFC 7519). A signed token gives a client its identity, its
//! permissions and their expiry.
//!
//! The configured keys determine the allowed algorithms, never the token alone. `none` is rejected,
//! and a public key is never used as an HMAC secret.

pub mod bearer;
mod claims;
mod token;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::RwLock;
use serde_json::{Map, Value};

use super::{Answer, Authenticator, FileRbac, Principal, Refusal, Request, Verdict};
use crate::config::jwt::{JwtSettings, Key, Material, TokenFrom, WithoutPermissions};
use crate::config::rbac::Role;
use crate::config::rbac::claim::{self, ClaimError};
use crate::mqtt::ReasonCode;
use token::Token;

/// Roles that one token may name.
const ROLES_MAX: usize = 100;

const MISSING: Refusal = Refusal::credentials(
    ReasonCode::BadUserNameOrPassword,
    "Authentication failed because the token is missing",
);
const MALFORMED: Refusal = Refusal::credentials(
    ReasonCode::BadUserNameOrPassword,
    "Authentication failed because the token is malformed",
);
const ROLES: Refusal = Refusal::credentials(
    ReasonCode::NotAuthorized,
    "the roles in the token are no list of names; <roles-claim> selects their claim",
);
/// Issuers use the same claim name for other things, such as a list of scopes.
const PERMISSIONS: Refusal = Refusal::credentials(
    ReasonCode::NotAuthorized,
    "the permissions in the token are not an array of up to 100 objects with known fields; \
             <permissions-claim> selects their claim",
);
const TOO_LONG: Refusal = Refusal::credentials(
    ReasonCode::BadUserNameOrPassword,
    "Authentication failed because the token is longer than 16 KiB",
);
const EMQX_ACL: Refusal = Refusal::credentials(
    ReasonCode::NotAuthorized,
    "the claim acl in the token is not supported; rewrite it as permissions",
);

/// The authenticator; clones share its keys.
#[derive(Clone)]
pub struct Jwt(Arc<Inner>);

struct Inner {
    settings: JwtSettings,
    keys: RwLock<Arc<Keys>>,
    /// The source of named roles, and of the users for `FILE_RBAC`.
    rbac: Option<FileRbac>,
    attribute_names: OnceLock<Vec<String>>,
}

/// The keys. `quick` means that all are HMAC secrets, which are cheap enough to verify inline.
struct Keys {
    /// The configured keys, followed by the fetched ones.
    keys: Vec<Key>,
    configured: usize,
    quick: bool,
}

impl Keys {
    fn new(mut keys: Vec<Key>, fetched: Vec<Key>) -> Self {
        let configured = keys.len();
        keys.extend(fetched);
        let quick = keys
            .iter()
            .all(|key| matches!(key.material, Material::Secret(_)));
        Self {
            keys,
            configured,
            quick,
        }
    }
}

/// Whether a text looks like a token, and therefore must not be logged.
pub fn is_token(text: &str) -> bool {
    text.len() <= token::TOKEN_LEN_MAX
        && text.contains('.')
        && Token::parse(&Bytes::copy_from_slice(text.as_bytes())).is_some()
}

impl Jwt {
    pub fn new(settings: JwtSettings, keys: Vec<Key>, rbac: Option<FileRbac>) -> Self {
        let keys = RwLock::new(Arc::new(Keys::new(keys, Vec::new())));
        Self(Arc::new(Inner {
            settings,
            keys,
            rbac,
            attribute_names: OnceLock::new(),
        }))
    }

    /// Names the claims that a client keeps as attributes. Only the first call has an effect.
    pub fn set_attribute_claims(&self, names: Vec<String>) {
        self.0.attribute_names.get_or_init(|| names);
    }

    /// Replaces the configured keys. Connected clients keep their permissions.
    pub fn replace(&self, keys: Vec<Key>) {
        let mut current = self.0.keys.write();
        *current = Arc::new(Keys::new(
            keys,
            current
                .keys
                .iter()
                .skip(current.configured)
                .cloned()
                .collect(),
        ));
    }

    /// Replaces the keys that were fetched from the issuer. They apply beside the configured ones.
    pub fn replace_fetched(&self, fetched: Vec<Key>) {
        let mut current = self.0.keys.write();
        *current = Arc::new(Keys::new(
            current
                .keys
                .iter()
                .take(current.configured)
                .cloned()
                .collect(),
            fetched,
        ));
    }

    /// Whether the client presents a token, so that this authenticator decides.
    pub fn has_token(&self, request: &Request) -> bool {
        self.token(request).is_some()
    }

    /// Whether the client presents a token that needs a key which this authenticator does not have.
    pub fn lacks_key_for(&self, request: &Request) -> bool {
        self.token(request)
            .and_then(|token| token.has_key(&self.0.keys.read().keys, &self.0.settings.algorithms))
            == Some(false)
    }

    fn token(&self, request: &Request) -> Option<Token> {
        Token::parse(&self.presented(request)?).filter(|_| {
            request
                .method
                .as_ref()
                .is_none_or(|method| self.serves(method))
        })
    }

    pub fn settings(&self) -> &JwtSettings {
        &self.0.settings
    }

    /// The ids of the keys that have one.
    pub fn key_names(&self) -> Vec<String> {
        self.0
            .keys
            .read()
            .keys
            .iter()
            .filter_map(|key| key.id.clone())
            .collect()
    }

    /// An authenticator that refuses clients without a token. It goes last in a chain that has no
    /// password authenticator.
    pub fn fallback(&self) -> impl Authenticator + use<> {
        Fallback(self.clone())
    }

    /// The content of the field that should hold the token.
    fn presented(&self, request: &Request) -> Option<Bytes> {
        match (&request.method, self.0.settings.token_from) {
            (Some(_), _) => request.data.clone(),
            (None, TokenFrom::Password) => request.password.clone(),
            (None, TokenFrom::UserName) => request
                .user_name
                .as_ref()
                .map(|name| name.as_bytes().clone()),
        }
    }

    /// Verifies a token. With a public key this takes roughly 100 microseconds.
    fn authenticate(&self, keys: &Keys, token: &Token, request: &Request) -> Answer {
        let Some(claims) = token.claims(&keys.keys, &self.0.settings.algorithms) else {
            return Answer::Decided(Verdict::Refuse(Refusal::CREDENTIALS));
        };
        match self.principal(&claims, request) {
            Ok(principal) => Answer::accept(principal, None),
            Err(refusal) => Answer::Decided(Verdict::Refuse(refusal)),
        }
    }

    /// Builds the principal from verified claims.
    fn principal(
        &self,
        claims: &Map<String, Value>,
        request: &Request,
    ) -> Result<Principal, Refusal> {
        let settings = &self.0.settings;
        let accepted = claims::check(claims, settings, request)?;
        let roles = self.roles(claims, accepted.user_name.as_ref())?;
        let principal = Principal::new(accepted.user_name, request.client_id.clone(), roles)
            .until(accepted.expires_at_ms)
            .with_attribute_names(claims::attribute_names(claims));
        let follows_user = settings.without_permissions == WithoutPermissions::FileRbac
            && self.0.rbac.is_some()
            && [&settings.permissions_claim, &settings.roles_claim]
                .iter()
                .all(|name| claims::find(claims, name).is_none());
        let principal = if follows_user {
            principal.following_user()
        } else {
            principal
        };
        let attributes = self
            .0
            .attribute_names
            .get()
            .map(|names| claims::attributes(claims, names))
            .unwrap_or_default();
        let principal = match &self.0.rbac {
            Some(rbac) if follows_user && attributes.is_empty() => rbac.add_attributes(principal),
            _ => principal.with_attributes(attributes),
        };
        Ok(if settings.token_from == TokenFrom::UserName {
            principal.hiding_the_claimed_name()
        } else {
            principal
        })
    }

    /// The client's roles; `None` allows everything.
    fn roles(
        &self,
        claims: &Map<String, Value>,
        user_name: Option<&bytestring::ByteString>,
    ) -> Result<Option<Arc<[Arc<Role>]>>, Refusal> {
        let settings = &self.0.settings;
        let reads_acl =
            |name: &str| name.trim_start_matches('/').split('/').next() == Some(claim::EMQX_ACL);
        if claim::has_emqx_acl(claims)
            && !reads_acl(&settings.permissions_claim)
            && !reads_acl(&settings.roles_claim)
        {
            return Err(EMQX_ACL);
        }
        let permissions = claims::find(claims, &settings.permissions_claim);
        let named = self
            .0
            .rbac
            .as_ref()
            .zip(claims::find(claims, &settings.roles_claim));
        if permissions.is_none() && named.is_none() {
            return match (settings.without_permissions, &self.0.rbac) {
                (WithoutPermissions::All, _) => Ok(None),
                (WithoutPermissions::FileRbac, Some(rbac)) => user_name
                    .and_then(|user| rbac.roles_of(user))
                    .map(Some)
                    .ok_or(Refusal::CREDENTIALS),
                (WithoutPermissions::Nothing | WithoutPermissions::FileRbac, _) => {
                    Ok(Some(Arc::default()))
                }
            };
        }
        let mut roles = Vec::new();
        // Auth0 lists the names of its own permissions in this claim. They grant nothing here.
        let is_foreign = |claim: &Value| {
            named.is_some()
                && claim
                    .as_array()
                    .is_some_and(|list| list.iter().all(Value::is_string))
        };
        if let Some(permissions) = permissions.filter(|claim| !is_foreign(claim)) {
            let permissions = claim::permissions(permissions).map_err(|error| match error {
                ClaimError::Shape | ClaimError::TooMany | ClaimError::Field => PERMISSIONS,
                ClaimError::Topic | ClaimError::Word => {
                    Refusal::credentials(ReasonCode::NotAuthorized, error.reason())
                }
            })?;
            roles.push(Arc::new(Role::new(
                bytestring::ByteString::new(),
                permissions,
            )));
        }
        if let Some((rbac, names)) = named {
            // Ignore unknown roles, because issuers put other systems' roles in the same claim.
            roles.extend(
                role_names(names)?
                    .into_iter()
                    .filter_map(|name| rbac.role(name)),
            );
        }
        Ok(Some(roles.into()))
    }
}

fn role_names(claim: &Value) -> Result<Vec<&str>, Refusal> {
    match claim {
        Value::String(name) => Ok(vec![name]),
        Value::Array(names) if names.len() <= ROLES_MAX => names
            .iter()
            .map(|name| name.as_str().ok_or(ROLES))
            .collect(),
        _ => Err(ROLES),
    }
}

impl Authenticator for Jwt {
    fn begin(&self, request: &Request, _: &dyn Fn() -> String) -> Answer {
        if request
            .method
            .as_ref()
            .is_some_and(|method| !self.serves(method))
        {
            return Answer::Pass;
        }
        let presented = self.presented(request);
        if presented.as_deref().is_some_and(token::is_too_long) {
            return Answer::Decided(Verdict::Refuse(TOO_LONG));
        }
        let Some(token) = presented.as_ref().and_then(Token::parse) else {
            // Without a method, this may be a password for another authenticator.
            return if request.method.is_some() {
                refuse_presented(presented.as_ref())
            } else {
                Answer::Pass
            };
        };
        let keys = Arc::clone(&self.0.keys.read());
        if keys.quick {
            return self.authenticate(&keys, &token, request);
        }
        let jwt = self.clone();
        let request = request.clone();
        Answer::Compute(Box::new(move || jwt.authenticate(&keys, &token, &request)))
    }

    fn serves(&self, method: &str) -> bool {
        self.0.settings.method.as_deref() == Some(method)
    }

    fn user_name_is_secret(&self) -> bool {
        self.0.settings.token_from == TokenFrom::UserName
    }
}

struct Fallback(Jwt);

impl Authenticator for Fallback {
    fn begin(&self, request: &Request, _: &dyn Fn() -> String) -> Answer {
        refuse_presented(self.0.presented(request).as_ref())
    }

    fn serves(&self, _: &str) -> bool {
        false
    }
}

/// Refuses a missing or malformed token.
fn refuse_presented(presented: Option<&Bytes>) -> Answer {
    let missing = presented.is_none_or(Bytes::is_empty);
    Answer::Decided(Verdict::Refuse(if missing { MISSING } else { MALFORMED }))
}

#[cfg(test)]
#[path = "jwt_test.rs"]
mod tests;
