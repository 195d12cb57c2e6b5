//! Follows changes of a client's permissions, and removes the subscriptions that it may no longer
//! have.
//!
//! Subscriptions are checked on connect, on re-authentication and after a change of the users or
//! roles. Messages are checked one by one, in `read_check`.

use std::sync::Arc;

use crate::actor::auth::enforce::withdrawn;
use crate::actor::auth::remote_logins::HeldLogin;
use crate::actor::context::ServerContext;
use crate::actor::findings::Kind;
use crate::actor::mailbox::inbox::Mailbox;
use crate::actor::mailbox::messages::Identity;
use crate::auth::Principal;
use crate::auth::principal::Refreshed;
use crate::cluster::SubmitError;
use crate::mqtt::{ReasonCode, SubscriptionFilter};
use crate::replica::{Command, ConnectionRef, State};

use super::Client;

/// Finds the stored subscriptions that the client is not permitted to have.
pub(super) fn forbidden_filters(
    node: &ServerContext,
    identity: &Identity,
    principal: &Principal,
) -> Vec<SubscriptionFilter> {
    if principal.is_unrestricted() {
        return Vec::new();
    }
    let forbidden = |state: &State| {
        Some(withdrawn::forbidden(
            state.stored_session(identity.client())?,
            principal,
        ))
    };
    node.read(identity.shard, forbidden)
        .flatten()
        .unwrap_or_default()
}

/// Removes subscriptions on all nodes. Also returns `Ok` if the connection was taken over, because
/// the shard then closes it.
pub(super) async fn withdraw(
    node: Arc<ServerContext>,
    identity: Identity,
    connection: ConnectionRef,
    filters: Vec<SubscriptionFilter>,
) -> Result<(), SubmitError> {
    let command = Command::Unsubscribe {
        client: identity.client().clone(),
        connection,
        filters: filters.clone(),
    };
    node.submit_everywhere(identity.shard, command).await?;
    withdrawn::report(&node, &identity.facts, &filters);
    Ok(())
}

impl Client {
    /// The client's login, if a remote authenticator has accepted it.
    pub(super) fn held_login(&self) -> Option<&HeldLogin> {
        self.extras.get()?.login.as_ref()
    }

    /// Gives an accepted client the permissions that it has under the current credentials, and
    /// subscribes it to their changes. It is disconnected if its login has ended.
    pub(super) fn refresh_permissions(&mut self) {
        let Some(service) = self.local.node().auth_service() else {
            return;
        };
        if !self.acceptance.is_accepted() {
            return;
        }
        if self.held_login().is_some_and(HeldLogin::is_withdrawn) {
            if !self.has_ended() {
                self.renew_will();
                self.end_login("the login was withdrawn");
            }
            // The withdrawal waits for this.
            self.extras.get_mut().login = None;
            return;
        }
        if self.has_ended() {
            return;
        }
        // This comes first, so that no change falls between the two steps.
        service.watch(
            self.connection.connection,
            Mailbox::new(Arc::clone(&self.inbox)),
            &self.principal,
        );
        match service.refresh(&self.principal) {
            Refreshed::Unchanged => {}
            Refreshed::Changed(principal) => {
                self.principal = Arc::new(principal);
                self.reauthorize();
                self.machine.set_principal(Arc::clone(&self.principal));
            }
            Refreshed::UserRemoved => {
                let reason = service.revocation(&self.principal);
                self.lifecycle.revoke_will();
                self.end_login(reason);
            }
        }
    }

    /// Records the changed answer to a withdrawn login, so that the Will is checked against it.
    /// Without such an answer, the Will is discarded.
    fn renew_will(&mut self) {
        if self.record_changed_answer().is_none() {
            self.lifecycle.revoke_will();
        }
    }

    fn record_changed_answer(&self) -> Option<()> {
        let node = self.local.node();
        let identity = self.identity.as_ref()?;
        let (facts, will) =
            self.read_session(|it| Some((Arc::clone(&it.facts), it.will.clone()?)))??;
        let login = node
            .renew_will_login(self.held_login()?.login(), &facts, &will.message)
            .inspect_err(|reason| node.report_discarded_will(&facts, &will.message, reason))
            .ok()?;
        let record = Command::RecordLogin {
            client: identity.client().clone(),
            connection: self.connection,
            login: serde_json::to_string(&login).ok()?.into(),
        };
        // The shard applies it before this node's `Disconnect`.
        node.submit_nowait(identity.shard, record).ok()
    }

    fn end_login(&mut self, reason: &'static str) {
        self.disconnect(Kind::Revoked, ReasonCode::NotAuthorized, reason);
    }

    /// Checks the session's subscriptions against the current permissions. That follows the pending
    /// SUBSCRIBEs, which were authorized with the old ones.
    pub(super) fn reauthorize(&mut self) {
        let Some(identity) = self.identity.clone() else {
            return;
        };
        if self.request_review() {
            return;
        }
        self.defer(std::future::ready(identity), |identity, client, _| {
            client.withdraw_forbidden(identity)
        });
    }

    fn withdraw_forbidden(&mut self, identity: Identity) {
        let node = Arc::clone(self.local.node());
        let filters = forbidden_filters(&node, &identity, &self.principal);
        if filters.is_empty() {
            return;
        }
        self.defer_first(
            withdraw(node, identity, self.connection, filters),
            |withdrawn, client, ctx| {
                if withdrawn.is_err() {
                    client.unavailable();
                }
                client.release_shared();
                client.run_effects(ctx);
            },
        );
    }
}
