//! Password and SCRAM logins of the built-in users.

use std::sync::Arc;

use bytestring::ByteString;
use parking_lot::Mutex;

use super::{BuiltInUsers, UserRecord, hashes};
use crate::auth::file_rbac::{MISSING, check_names};
use crate::auth::scram::{Directory, Mechanism};
use crate::auth::{
    Answer, Authenticator, Exchange, FileRbac, Principal, Refusal, Request, Verdict,
};
use crate::config::rbac::ScramVerifier;

const REFUSED: Answer = Answer::Decided(Verdict::Refuse(Refusal::CREDENTIALS));

/// Decides on every client that names a built-in user.
pub struct BuiltInAuthenticator {
    users: Arc<BuiltInUsers>,
    /// SCRAM names the user only after it has begun, so one exchange serves the users of the files
    /// too.
    files: FileRbac,
    /// Whether a later authenticator checks passwords on a listener.
    has_successor: Box<dyn Fn(&str) -> bool + Send + Sync>,
    allows_anonymous: bool,
}

impl BuiltInAuthenticator {
    pub fn new(
        users: Arc<BuiltInUsers>,
        files: FileRbac,
        has_successor: impl Fn(&str) -> bool + Send + Sync + 'static,
        allows_anonymous: bool,
    ) -> Self {
        Self {
            users,
            files,
            has_successor: Box::new(has_successor),
            allows_anonymous,
        }
    }

    fn check_password(&self, request: &Request) -> Answer {
        let name = request.user_name.as_ref().filter(|name| !name.is_empty());
        let record = name.and_then(|name| self.users.user(name));
        // A deleted user must not come back as an anonymous client, which may do everything.
        if record.is_none()
            && ((self.has_successor)(&request.listener)
                || (name.is_none() && self.allows_anonymous))
        {
            return Answer::Pass;
        }
        let (Some(name), Some(given)) = (name, request.password.clone()) else {
            return Answer::Decided(Verdict::Refuse(MISSING));
        };
        if let Some(refusal) = check_names(&request.client_id, name) {
            return Answer::Decided(Verdict::Refuse(refusal));
        }
        let principal = record
            .as_ref()
            .and_then(|record| admit(&self.users, name, &request.client_id, record));
        if hashes::matches_generated(hashes_of(record.as_deref()), &given)
            && let Some(principal) = principal
        {
            return Answer::accept(principal, None);
        }
        // Every failure takes the slow hash, so that its time does not show which users exist.
        let iterations = self.users.iterations;
        Answer::Compute(Box::new(move || {
            let kept = hashes_of(record.as_deref());
            if hashes::verify(kept, &given)
                && let Some(principal) = principal
            {
                return Answer::accept(principal, None);
            }
            if hashes::is_fast(kept) {
                hashes::dummy_verify(&given, iterations);
            }
            REFUSED
        }))
    }
}

fn hashes_of(record: Option<&str>) -> &str {
    record.map_or("", |record| UserRecord::decode(record).hashes)
}

/// `None` if the user is disabled.
fn admit(
    users: &BuiltInUsers,
    name: &str,
    client_id: &str,
    record: &Arc<str>,
) -> Option<Principal> {
    let user = UserRecord::decode(record);
    let roles = users.roles_of(&user)?;
    // Copies, because the slices would keep the whole CONNECT in memory.
    let principal = Principal::with_roles(name.into(), client_id.into(), roles).following_user();
    Some(
        principal
            .with_attributes_of(&user)
            .with_user_record(Arc::clone(record)),
    )
}

impl Authenticator for BuiltInAuthenticator {
    fn begin(&self, request: &Request, nonce: &dyn Fn() -> String) -> Answer {
        let Some(method) = &request.method else {
            return self.check_password(request);
        };
        let Some(mechanism) = Mechanism::named(method) else {
            return Answer::Pass;
        };
        let has_files = self.files.covers_listener(&request.listener) && self.files.serves(method);
        let directory = ScramUsers {
            users: Arc::clone(&self.users),
            files: self.files.clone(),
            has_files,
            client_id: request.client_id.clone(),
            challenged: Mutex::default(),
        };
        Exchange::new(mechanism, Arc::new(directory), nonce()).step(request.data.as_ref())
    }

    fn serves(&self, method: &str) -> bool {
        Mechanism::named(method).is_some()
    }
}

/// The users as the SCRAM exchange of one client sees them.
struct ScramUsers {
    users: Arc<BuiltInUsers>,
    files: FileRbac,
    has_files: bool,
    client_id: ByteString,
    /// The record whose verifier the client was challenged with.
    challenged: Mutex<Option<Arc<str>>>,
}

impl Directory for ScramUsers {
    fn verifier(&self, mechanism: Mechanism, user: &str) -> ScramVerifier {
        let record = self.users.user(user);
        if record.is_none() && self.has_files {
            return self
                .files
                .scram_users(self.client_id.clone())
                .verifier(mechanism, user);
        }
        let known = record
            .as_deref()
            .and_then(|record| hashes::verifier(UserRecord::decode(record).hashes, mechanism));
        *self.challenged.lock() = record;
        known.unwrap_or_else(|| ScramVerifier {
            iterations: self.users.iterations.get(),
            // A real user has one salt for both mechanisms.
            salt: self.files.decoy(Mechanism::Sha256, user).salt,
            ..self.files.decoy(mechanism, user)
        })
    }

    fn admit(&self, user: &ByteString) -> Result<Principal, Refusal> {
        let Some(record) = self.challenged.lock().take() else {
            return self.files.scram_users(self.client_id.clone()).admit(user);
        };
        match check_names(&self.client_id, user) {
            Some(refusal) => Err(refusal),
            None => admit(&self.users, user, &self.client_id, &record).ok_or(Refusal::CREDENTIALS),
        }
    }
}
