//! Authenticates clients as Mosquitto does with a password file and an ACL file.

mod grant;
mod index;
mod login;
mod sessions;

use std::sync::Arc;

use bytestring::ByteString;
use parking_lot::RwLock;

pub(crate) use grant::AclGrant;
pub(crate) use login::PasswordLogin;
pub use sessions::SessionAcls;

use super::{Answer, Authenticator, Principal, Refusal, Request, Verdict, password};
use crate::config::mosquitto::{PasswordHash, Policy, PolicyFiles};
use crate::mqtt::ReasonCode;
use index::IndexedFiles;

/// One policy with the current contents of its files. Clones share them.
#[derive(Clone)]
pub struct MosquittoPolicy(Arc<Inner>);

struct Inner {
    policy: Policy,
    files: RwLock<IndexedFiles>,
}

impl MosquittoPolicy {
    pub fn new(policy: Policy, files: PolicyFiles) -> Self {
        Self(Arc::new(Inner {
            policy,
            files: RwLock::new(IndexedFiles::new(files)),
        }))
    }

    pub fn policy(&self) -> &Policy {
        &self.0.policy
    }

    /// Replaces the files, and returns whether they differ. The new ACL applies to connected
    /// clients at once.
    pub fn replace(&self, files: PolicyFiles) -> bool {
        let changed = **self.0.files.read() != files;
        if changed {
            let files = IndexedFiles::new(files);
            // The old contents are dropped outside the lock.
            let _old = std::mem::replace(&mut *self.0.files.write(), files);
        }
        changed
    }

    /// Whether any other clone or connected client still refers to the policy.
    pub fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    fn admit(
        &self,
        user_name: Option<&str>,
        client_id: &str,
        hash: Option<PasswordHash>,
    ) -> Answer {
        let imposes_id = self.0.policy.use_username_as_clientid;
        let Some(client_id) = (if imposes_id {
            user_name
        } else {
            Some(client_id)
        }) else {
            return REFUSED;
        };
        // Copies, because the slices would keep the whole CONNECT in memory.
        let user_name = user_name.map(ByteString::from);
        let client_id = ByteString::from(client_id);
        let grant = self
            .0
            .policy
            .acl_file
            .is_some()
            .then(|| AclGrant::new(self.clone(), user_name.clone(), client_id.clone()));
        let login = hash.map(|hash| PasswordLogin {
            policy: self.clone(),
            hash,
        });
        let roles = self.0.policy.allows_nothing.then(Arc::default);
        Answer::accept(
            Principal::new(user_name, client_id, roles)
                .with_acl(grant)
                .with_login(login)
                .imposing_client_id(imposes_id),
            None,
        )
    }
}

const REFUSED: Answer = Answer::Decided(Verdict::Refuse(Refusal::CREDENTIALS));

impl Authenticator for MosquittoPolicy {
    fn begin(&self, request: &Request, _: &dyn Fn() -> String) -> Answer {
        let client_id = &request.client_id;
        // Firmware often sends an unset user name as an empty one, which Mosquitto treats as
        // anonymous.
        let user_name = request.user_name.as_ref().filter(|name| !name.is_empty());
        let policy = &self.0.policy;
        if !policy.covers(&request.listener) || request.method.is_some() {
            return Answer::Pass;
        }
        if policy
            .client_id_prefix
            .as_deref()
            .is_some_and(|prefix| !client_id.starts_with(prefix))
        {
            return Answer::refuse(
                ReasonCode::NotAuthorized,
                "the client identifier lacks the required prefix",
            );
        }
        if policy.use_identity_as_username {
            return match request
                .certificate
                .as_ref()
                .and_then(|names| names.common_name.as_deref())
            {
                Some(name) if !name.is_empty() => self.admit(Some(name), client_id, None),
                _ => Answer::refuse(
                    ReasonCode::BadUserNameOrPassword,
                    "a client certificate with a common name is required",
                ),
            };
        }
        let files = self.0.files.read();
        let (Some(passwords), Some(user)) = (&files.passwords, user_name) else {
            return if policy.allow_anonymous {
                self.admit(user_name.map(|name| &**name), client_id, None)
            } else {
                REFUSED
            };
        };
        // An unknown user is checked against another user's hash, so that timing does not reveal
        // names.
        let known = passwords.get(&**user);
        let (Some(hash), Some(given)) = (
            known.or(passwords.values().next()).cloned(),
            request.password.clone(),
        ) else {
            return REFUSED;
        };
        let this = self.clone();
        let known = known.is_some();
        let user = user.clone();
        let client_id = client_id.clone();
        Answer::Compute(Box::new(move || {
            let matches = std::hint::black_box(password::verify_mosquitto(&hash, &given));
            if matches && known {
                this.admit(Some(&user), &client_id, Some(hash))
            } else {
                REFUSED
            }
        }))
    }

    fn serves(&self, _: &str) -> bool {
        false
    }
}
