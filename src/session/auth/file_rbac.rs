//! Password and SCRAM authentication against files in the format of HiveMQ's File RBAC extension.

use std::sync::{Arc, OnceLock};

use aws_lc_rs::hmac;
use bytestring::ByteString;
use parking_lot::RwLock;

use super::built_in::{BuiltInUsers, UserRecord};
use super::principal::Refreshed;
use super::scram::{self, Directory, Mechanism};
use super::{Answer, Authenticator, Exchange, Principal, Refusal, Request, Verdict, password};
use crate::config::rbac::{Credentials, FileRbacSettings, Password, Role, ScramVerifier};
use crate::mqtt::ReasonCode;
use crate::signal::refusal::RefusalCause;

/// The authenticator, with the currently loaded users. Clones share them.
///
/// Other authenticators look up users and roles here, and then find the built-in ones first.
#[derive(Clone)]
pub struct FileRbac(Arc<Inner>);

struct Inner {
    settings: FileRbacSettings,
    users: RwLock<Arc<Users>>,
    /// The key that derives decoy salts for unknown users.
    secret: hmac::Key,
    built_in: OnceLock<Arc<BuiltInUsers>>,
}

/// The users, and the typical hash parameters to imitate for unknown ones.
struct Users {
    credentials: Credentials,
    iterations: Option<u32>,
    scram_sha_256: Option<ScramVerifier>,
    scram_sha_512: Option<ScramVerifier>,
}

impl Users {
    fn new(credentials: Credentials) -> Self {
        // Use the first user by name, so that the choice is the same after a restart.
        let first = |verifier: fn(&crate::config::rbac::User) -> Option<&ScramVerifier>| {
            let users = credentials
                .users
                .iter()
                .filter_map(|(name, user)| Some((name, verifier(user)?)));
            users
                .min_by_key(|(name, _)| *name)
                .map(|(_, verifier)| verifier.clone())
        };
        let hashed = credentials
            .users
            .iter()
            .filter_map(|(name, user)| match &user.password {
                Some(Password::Hashed(hash)) => Some((name, hash.iterations)),
                _ => None,
            });
        let iterations = hashed
            .min_by_key(|(name, _)| *name)
            .map(|(_, iterations)| iterations);
        let scram_sha_256 = first(|u| u.scram_sha_256.as_ref());
        let scram_sha_512 = first(|u| u.scram_sha_512.as_ref());
        Self {
            iterations,
            scram_sha_256,
            scram_sha_512,
            credentials,
        }
    }

    fn like(&self, mechanism: Mechanism) -> Option<&ScramVerifier> {
        match mechanism {
            Mechanism::Sha256 => self.scram_sha_256.as_ref(),
            Mechanism::Sha512 => self.scram_sha_512.as_ref(),
        }
    }
}

impl FileRbac {
    /// Creates the authenticator. `secret` must be hard to guess, and the same on all nodes and
    /// after a restart. If `credentials` is `None` because the file is invalid, there are no users
    /// until `replace` is called.
    pub fn new(
        settings: FileRbacSettings,
        credentials: Option<Credentials>,
        secret: &[u8; 32],
    ) -> Self {
        let users = RwLock::new(Arc::new(Users::new(credentials.unwrap_or_default())));
        Self(Arc::new(Inner {
            settings,
            users,
            secret: hmac::Key::new(hmac::HMAC_SHA512, secret),
            built_in: OnceLock::new(),
        }))
    }

    /// Only the first call has an effect.
    pub fn add_built_in(&self, users: Arc<BuiltInUsers>) {
        self.0.built_in.get_or_init(|| users);
    }

    pub fn built_in(&self) -> Option<&Arc<BuiltInUsers>> {
        self.0.built_in.get()
    }

    /// Compares a client's permissions with the current users and roles.
    pub fn refresh(&self, principal: &Principal) -> Refreshed {
        if self
            .built_in()
            .is_some_and(|users| users.revocation(principal).is_some())
        {
            return Refreshed::UserRemoved;
        }
        principal.refresh(|user| self.roles_of(user), |id| self.role(id))
    }

    /// Replaces the users. Call `refresh` for the connected clients afterwards.
    pub fn replace(&self, credentials: Credentials) {
        *self.0.users.write() = Arc::new(Users::new(credentials));
    }

    pub fn settings(&self) -> &FileRbacSettings {
        &self.0.settings
    }

    fn users(&self) -> Arc<Users> {
        Arc::clone(&self.0.users.read())
    }

    /// Whether this authenticator checks the clients of a listener.
    pub fn covers_listener(&self, listener: &str) -> bool {
        self.0
            .settings
            .listener_names
            .as_ref()
            .is_none_or(|names| names.iter().any(|name| name == listener))
    }

    /// The principal for a user that is already authenticated.
    pub fn principal(&self, user: &ByteString, request: &Request) -> Option<Principal> {
        self.admit(user, &request.client_id)
    }

    /// The roles of a user.
    pub fn roles_of(&self, user: &ByteString) -> Option<Arc<[Arc<Role>]>> {
        match self
            .built_in()
            .and_then(|users| Some((users, users.user(user)?)))
        {
            Some((users, record)) => users.roles_of(&UserRecord::decode(&record)),
            None => self
                .users()
                .credentials
                .users
                .get(user)
                .map(|user| Arc::clone(&user.roles)),
        }
    }

    /// A role by its id.
    pub fn role(&self, id: &str) -> Option<Arc<Role>> {
        self.built_in()
            .and_then(|users| users.role(id))
            .or_else(|| self.users().credentials.roles.get(id).cloned())
    }

    /// The users of the file, for the SCRAM exchange of one client.
    pub(super) fn scram_users(&self, client_id: ByteString) -> impl Directory + use<> {
        ScramUsers {
            rbac: self.clone(),
            client_id,
        }
    }

    pub(super) fn decoy(&self, mechanism: Mechanism, user: &str) -> ScramVerifier {
        scram::decoy_verifier(mechanism, &self.0.secret, user, None)
    }

    fn admit(&self, user: &ByteString, client_id: &ByteString) -> Option<Principal> {
        let roles = self.roles_of(user)?;
        Some(self.add_attributes(
            Principal::with_roles(user.clone(), client_id.clone(), roles).following_user(),
        ))
    }

    /// Gives a client the attributes of the built-in user of its name, if there is one.
    pub(super) fn add_attributes(&self, principal: Principal) -> Principal {
        match self
            .built_in()
            .and_then(|users| users.user(principal.user_name()?))
        {
            Some(record) => principal.with_attributes_of(&UserRecord::decode(&record)),
            None => principal,
        }
    }

    fn failed(&self, refusal: Refusal) -> Answer {
        if self.0.settings.next_instead_of_fail {
            Answer::Pass
        } else {
            Answer::Decided(Verdict::Refuse(refusal))
        }
    }

    fn check_password(&self, request: &Request) -> Answer {
        let (Some(user), Some(given)) = (&request.user_name, &request.password) else {
            return self.failed(MISSING);
        };
        if let Some(refusal) = check_names(&request.client_id, user) {
            return self.failed(refusal);
        }
        let users = self.users();
        let kept = users
            .credentials
            .users
            .get(user)
            .and_then(|user| user.password.clone());
        let rbac = self.clone();
        let user = user.clone();
        let client_id = request.client_id.clone();
        let given = given.clone();
        match kept {
            Some(Password::Plain(_) | Password::Hashed(_)) | None => {}
            Some(Password::Never) => return self.failed(Refusal::CREDENTIALS),
        }
        let authenticate = move || {
            let matches = match &kept {
                Some(kept) => password::verify(kept, &given),
                None => {
                    // Spend the same time on an unknown user, so that timing does not reveal names.
                    users
                        .iterations
                        .into_iter()
                        .for_each(|iterations| password::dummy_verify(iterations, &given));
                    false
                }
            };
            match rbac.admit(&user, &client_id).filter(|_| matches) {
                Some(principal) => Answer::accept(principal, None),
                None => rbac.failed(Refusal::CREDENTIALS),
            }
        };
        Answer::Compute(Box::new(authenticate))
    }
}

/// The text matches HiveMQ's.
pub(super) const MISSING: Refusal = Refusal::credentials(
    ReasonCode::BadUserNameOrPassword,
    "Authentication failed because username or password are missing",
);

/// Refuses names that would be wildcards in a permission.
pub(super) fn check_names(client_id: &str, user: &str) -> Option<Refusal> {
    if client_id.contains(['#', '+']) {
        let reason = "The characters '#' and '+' are not allowed in the client identifier";
        return Some(Refusal {
            cause: RefusalCause::Other,
            code: ReasonCode::ClientIdentifierNotValid,
            reason,
        });
    }
    let reason = "The characters '#' and '+' are not allowed in the username";
    user.contains(['#', '+']).then_some(Refusal::credentials(
        ReasonCode::BadUserNameOrPassword,
        reason,
    ))
}

impl Authenticator for FileRbac {
    fn begin(&self, request: &Request, nonce: &dyn Fn() -> String) -> Answer {
        if !self.covers_listener(&request.listener) {
            return Answer::Pass;
        }
        let Some(method) = &request.method else {
            return self.check_password(request);
        };
        let Some(mechanism) = Mechanism::named(method).filter(|_| self.serves(method)) else {
            return Answer::Pass;
        };
        Exchange::new(
            mechanism,
            Arc::new(self.scram_users(request.client_id.clone())),
            nonce(),
        )
        .step(request.data.as_ref())
    }

    fn serves(&self, method: &str) -> bool {
        Mechanism::named(method).is_some_and(|mechanism| self.users().like(mechanism).is_some())
    }
}

/// The users as a SCRAM exchange of one client sees them.
struct ScramUsers {
    rbac: FileRbac,
    client_id: ByteString,
}

impl Directory for ScramUsers {
    fn verifier(&self, mechanism: Mechanism, user: &str) -> ScramVerifier {
        let users = self.rbac.users();
        let known = users
            .credentials
            .users
            .get(user)
            .and_then(|user| match mechanism {
                Mechanism::Sha256 => user.scram_sha_256.clone(),
                Mechanism::Sha512 => user.scram_sha_512.clone(),
            });
        known.unwrap_or_else(|| {
            scram::decoy_verifier(mechanism, &self.rbac.0.secret, user, users.like(mechanism))
        })
    }

    fn admit(&self, user: &ByteString) -> Result<Principal, Refusal> {
        match check_names(&self.client_id, user) {
            Some(refusal) => Err(refusal),
            None => self
                .rbac
                .admit(user, &self.client_id)
                .ok_or(Refusal::CREDENTIALS),
        }
    }
}

#[cfg(test)]
#[path = "file_rbac_test.rs"]
mod tests;
