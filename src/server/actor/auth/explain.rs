//! Tells operators why a login failed. The client learns less, so that it cannot probe for user
//! names.

use super::refusals::Refused;
use super::{AuthService, Subject};
use crate::actor::findings::RefusalCause;
use crate::auth::Refusal;
use crate::auth::built_in::{CERTIFICATE_REVOKED, UserRecord, hashes};
use crate::session::authorization;

/// The causes that name a user. The diagnosis of a client has a remedy for each.
pub const WRONG_PASSWORD: &str = "wrong password";
pub const UNKNOWN_USER: &str = "unknown user";
pub const DISABLED_USER: &str = "disabled user";
pub const NO_VERIFIER: &str = "no hash for this SCRAM mechanism is stored";
pub const WRONG_PASSWORD_OR_USER: &str = "wrong password or unknown user";

/// The causes of a refusal after the credentials were accepted.
pub const WILL_NOT_AUTHORIZED: &str = "the will may not be published";
pub const WILL_DENIED_BY_SERVICE: &str = authorization::WILL_DENIED;
pub const AUTHORIZATION_UNAVAILABLE: &str = authorization::UNAVAILABLE;
pub const MOUNT_POINT_FULL: &str = "the mount point has reached max-connections-per-mount-point";
pub const NO_MOUNT_POINT: &str =
    "the login names a tenant, but this listener has no mount point for it";
pub const NO_MOUNT_POINT_ON_NODE: &str =
    "the login names a tenant, but only other nodes have a mount point for it";
pub const PREFIX_REQUIRED: &str =
    "the login gets no prefix, and its user is not in users-without-prefix";
pub(crate) const PREFIX_REQUIRED_BY_PEER: &str =
    "the login gets no prefix, and its user is not in the users-without-prefix of another node";
pub(crate) const AT_LIMIT: &str = "the node has reached restrictions/max-connections";
pub(crate) const FOREIGN_SESSION: &str = "the client id has a session of another user";

/// The cause that a named reason stands for. A `Refusal` has no field for a cause,
/// and nodes up to release 0.3.0 send none. Only the whole reason is compared.
pub fn cause_of(reason: &str) -> Option<RefusalCause> {
    const BUSY: &str = Refusal::BUSY.reason;
    const METHOD: &str = Refusal::METHOD.reason;
    const TOO_MANY_FAILURES: &str = Refusal::TOO_MANY_FAILURES.reason;
    const UNAVAILABLE: &str = Refusal::UNAVAILABLE.reason;
    Some(match reason {
        WRONG_PASSWORD => RefusalCause::WrongPassword,
        UNKNOWN_USER => RefusalCause::UnknownUser,
        DISABLED_USER => RefusalCause::DisabledUser,
        WRONG_PASSWORD_OR_USER => RefusalCause::WrongPasswordOrUser,
        NO_VERIFIER => RefusalCause::NoVerifier,
        METHOD => RefusalCause::AuthenticationMethod,
        UNAVAILABLE => RefusalCause::AuthenticationUnavailable,
        TOO_MANY_FAILURES => RefusalCause::TooManyFailures,
        CERTIFICATE_REVOKED => RefusalCause::RevokedCertificate,
        FOREIGN_SESSION => RefusalCause::ForeignSession,
        WILL_NOT_AUTHORIZED => RefusalCause::WillDenied,
        WILL_DENIED_BY_SERVICE => RefusalCause::WillDeniedByService,
        AUTHORIZATION_UNAVAILABLE => RefusalCause::AuthorizationUnavailable,
        NO_MOUNT_POINT | NO_MOUNT_POINT_ON_NODE => RefusalCause::NoMountPoint,
        MOUNT_POINT_FULL => RefusalCause::MountPointFull,
        PREFIX_REQUIRED | PREFIX_REQUIRED_BY_PEER => RefusalCause::PrefixRequired,
        AT_LIMIT => RefusalCause::NodeFull,
        BUSY => RefusalCause::LoginOverload,
        _ => return None,
    })
}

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
