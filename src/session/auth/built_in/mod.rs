//! The users, roles and revoked certificates that the cluster stores itself.
//!
//! They are records of the access table. The key of a record is one of the prefixes below and a
//! name. The keys and the texts are data formats.

mod authenticator;
#[cfg(test)]
mod built_in_test;
pub mod hashes;
mod records;

use std::collections::HashMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use parking_lot::RwLock;

pub use authenticator::BuiltInAuthenticator;
pub use records::{UserRecord, decode_permissions, encode_permissions, is_client_id_pattern};

use super::certificate::revocation_keys;
use super::{Principal, Refusal};
use crate::config::rbac::Role;
use crate::mqtt::ReasonCode;
use crate::signal::refusal::RefusalCause;

const CERTIFICATE_REVOKED: Refusal = Refusal {
    cause: RefusalCause::RevokedCertificate,
    code: ReasonCode::NotAuthorized,
    reason: "the client certificate is revoked",
};

/// Its text is a [`UserRecord`].
pub const USER: &str = "user/";
/// Its text is that of [`encode_permissions`].
pub const ROLE: &str = "role/";
/// The name is a certificate's `fingerprint`. Only the presence of the record matters here.
pub const REVOKED_CERTIFICATE: &str = "certificate/";
/// The name is the SHA-256 of a revoked certificate's signed content. The text is the certificate's
/// fingerprint.
pub const REVOKED_CONTENT: &str = "certificate-content/";

/// The cache of decoded roles is emptied at this size, so that it does not keep deleted ones.
const DECODED_ROLES_MAX: usize = 65_536;

/// Reads this node's replica of the access table.
pub trait AccessRecords: Send + Sync {
    fn get(&self, key: &str) -> Option<Arc<str>>;
}

/// A role, and the text that it was decoded from.
type DecodedRole = (Arc<str>, Arc<Role>);

pub struct BuiltInUsers {
    /// For new passwords.
    pub iterations: NonZeroU32,
    /// Whether a user can log in without a password, with a certificate or a token.
    pub is_password_optional: bool,
    records: Arc<dyn AccessRecords>,
    roles: RwLock<HashMap<String, DecodedRole>>,
}

impl BuiltInUsers {
    pub fn new(
        records: Arc<dyn AccessRecords>,
        iterations: NonZeroU32,
        is_password_optional: bool,
    ) -> Self {
        Self {
            iterations,
            is_password_optional,
            records,
            roles: RwLock::default(),
        }
    }

    /// The text of a user's record.
    pub fn user(&self, name: &str) -> Option<Arc<str>> {
        self.records.get(&[USER, name].concat())
    }

    /// All connections share one copy of a role.
    pub(super) fn role(&self, id: &str) -> Option<Arc<Role>> {
        let text = self.records.get(&[ROLE, id].concat())?;
        if let Some((_, role)) = self
            .roles
            .read()
            .get(id)
            .filter(|(decoded, _)| Arc::ptr_eq(decoded, &text))
        {
            return Some(Arc::clone(role));
        }
        let role = Arc::new(Role::new(id.into(), decode_permissions(&text)));
        let mut roles = self.roles.write();
        if roles.len() >= DECODED_ROLES_MAX {
            roles.clear();
        }
        roles.insert(id.to_owned(), (text, Arc::clone(&role)));
        Some(role)
    }

    /// `None` if the user is disabled. A role that was deleted is left out.
    pub(super) fn roles_of(&self, user: &UserRecord<'_>) -> Option<Arc<[Arc<Role>]>> {
        user.is_enabled
            .then(|| user.roles.iter().filter_map(|id| self.role(id)).collect())
    }

    /// Takes the result of `certificate::digests`.
    pub fn is_certificate_revoked(&self, digests: &str) -> bool {
        revocation_keys(digests)
            .any(|(kind, name)| self.records.get(&format!("{kind}{name}")).is_some())
    }

    /// Why the certificate, the password, the attributes or the client id that a client logged in
    /// with are not valid now.
    pub fn revocation(&self, principal: &Principal) -> Option<Refusal> {
        if principal
            .certificate()
            .is_some_and(|digests| self.is_certificate_revoked(digests))
        {
            return Some(CERTIFICATE_REVOKED);
        }
        let reason = self.user_change(principal)?;
        Some(Refusal::credentials(ReasonCode::NotAuthorized, reason))
    }

    /// The change of the client's user that makes its login invalid, if there is one.
    fn user_change(&self, principal: &Principal) -> Option<&'static str> {
        let name = principal.user_name().filter(|_| principal.follows_user())?;
        let current = self.user(name);
        if let Some(user) = current.as_deref().map(UserRecord::decode) {
            if !user.allows_client_id(name, principal.client_id()) {
                return Some("the user may not use this client id");
            }
            // The client's mount point may depend on them.
            if principal.has_outdated_attributes(&user) {
                return Some("the user's attributes were changed");
            }
        }
        let at_login = principal.user_record()?;
        let Some(current) = current else {
            return Some("the user was removed");
        };
        if current == *at_login {
            return None;
        }
        let current = UserRecord::decode(&current);
        if !current.is_enabled {
            return Some("the user was disabled");
        }
        (current.hashes != UserRecord::decode(at_login).hashes)
            .then_some("the password was changed")
    }
}
