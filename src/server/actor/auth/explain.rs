//! Tells operators why a login failed. The client learns less, so that it cannot probe for user
//! names.

use super::refusals::Refused;
use super::{AuthService, Subject};
use crate::actor::findings::RefusalCause;
use crate::auth::Refusal;
use crate::auth::built_in::{UserRecord, hashes};
use crate::session::authorization;

/// The explanations of a refusal that name a user.
pub(crate) const WRONG_PASSWORD: &str = "wrong password";
pub(crate) const UNKNOWN_USER: &str = "unknown user";
pub(crate) const DISABLED_USER: &str = "disabled user";
pub(crate) const NO_VERIFIER: &str = "no hash for this SCRAM mechanism is stored";
pub(crate) const WRONG_PASSWORD_OR_USER: &str = "wrong password or unknown user";

/// The reasons for a refusal after the credentials were accepted.
pub(crate) const WILL_NOT_AUTHORIZED: &str = "the will may not be published";
pub(crate) const WILL_DENIED_BY_SERVICE: &str = authorization::WILL_DENIED;
pub(crate) const AUTHORIZATION_UNAVAILABLE: &str = authorization::UNAVAILABLE;
pub(crate) const MOUNT_POINT_FULL: &str =
    "the mount point has reached max-connections-per-mount-point";
pub(crate) const NO_MOUNT_POINT: &str =
    "the login names a tenant, but this listener has no mount point for it";
pub(crate) const NO_MOUNT_POINT_ON_NODE: &str =
    "the login names a tenant, but only other nodes have a mount point for it";
pub(crate) const PREFIX_REQUIRED: &str =
    "the login gets no prefix, and its user is not in users-without-prefix";
pub(crate) const PREFIX_REQUIRED_BY_PEER: &str =
    "the login gets no prefix, and its user is not in the users-without-prefix of another node";
pub(crate) const AT_LIMIT: &str = "the node has reached restrictions/max-connections";
pub(crate) const FOREIGN_SESSION: &str = "the client id has a session of another user";

impl AuthService {
    pub(super) fn explain(&self, subject: &Subject, refusal: Refusal) -> Refused<'static> {
        let refused = Refused::of(refusal);
        let Some(name) = subject
            .user_name
            .as_ref()
            .filter(|_| refusal == Refusal::CREDENTIALS && !subject.has_token)
        else {
            return refused;
        };
        let has_other_users = self.has_password_files
            || self.remotes.len() > usize::from(self.access_replica.is_some());
        let wrong_password = (RefusalCause::WrongPassword, WRONG_PASSWORD);
        let (cause, explanation) = match self.built_in().and_then(|users| users.user(name)) {
            Some(record) if !UserRecord::decode(&record).is_enabled => {
                (RefusalCause::DisabledUser, DISABLED_USER)
            }
            Some(record)
                if subject.mechanism.is_some_and(|it| {
                    hashes::verifier(UserRecord::decode(&record).hashes, it).is_none()
                }) =>
            {
                (RefusalCause::NoVerifier, NO_VERIFIER)
            }
            Some(_) => wrong_password,
            None if self
                .rbac
                .as_ref()
                .is_some_and(|rbac| rbac.roles_of(name).is_some()) =>
            {
                wrong_password
            }
            None if has_other_users => (RefusalCause::WrongPasswordOrUser, WRONG_PASSWORD_OR_USER),
            None => (RefusalCause::UnknownUser, UNKNOWN_USER),
        };
        Refused {
            cause,
            explanation,
            ..refused
        }
    }
}
