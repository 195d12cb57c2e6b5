//! Recognizes a session that was stored under a user name that nobody had verified.
//!
//! While sessions have owners, such a name is not stored. But it is while ownership is off, which
//! was the default up to 0.6.0. The record does not say whether its name was verified, so the name
//! counts as the owner unless there is evidence against it.

use bytestring::ByteString;

use crate::actor::auth::AuthService;
use crate::actor::auth::will_login::WillLogin;
use crate::actor::context::ServerContext;
use crate::actor::mailbox::transport::Accepted;
use crate::replica::State;

impl ServerContext {
    /// Whether the client's session has the unverified `name`, and so no owner.
    pub(crate) fn has_unverified_session(
        &self,
        client: &str,
        name: &ByteString,
        accepted: &Accepted,
    ) -> bool {
        let stored = |state: &State| Some(state.stored_session(client)?.facts.clone());
        let Some(facts) = self.read(self.shard_of(client), stored).flatten() else {
            return false;
        };
        if facts.username.as_deref() != Some(&**name) {
            return false;
        }
        if let Some(login) = WillLogin::of(&facts) {
            return login.user_name(&facts).is_none();
        }
        let had_certificate =
            facts.common_name().is_some() || facts.subject_alternative_names().is_some();
        facts.listener_port == Some(accepted.listener_port)
            && !had_certificate
            && self
                .auth_service()
                .is_some_and(|auth| !auth.may_verify(name, &accepted.listener.name))
    }
}

impl AuthService {
    /// Whether a client without a certificate could log in as `name` on this listener. The built-in
    /// users are among the `remotes`.
    fn may_verify(&self, name: &ByteString, listener: &str) -> bool {
        self.has_tokens
            || !self.remotes.is_empty()
            || self.policies.iter().any(|it| it.policy().covers(listener))
            || self.rbac.as_ref().is_some_and(|users| {
                users.covers_listener(listener) && users.roles_of(name).is_some()
            })
    }
}
