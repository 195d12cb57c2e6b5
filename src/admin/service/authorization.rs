//! Withdraws logins and the answers of the authorization service on all nodes.

use std::time::Duration;

use troupemq_core::signal::ConnectionFacts;
use troupemq_server::actor::auth::authorizer::{Selector, Withdrawal};
use troupemq_session::mount::own_client_id;

use super::Admin;
use super::peers::{self, Request};
use crate::rest::ApiError;
use crate::rest::model::Reauthorized;

/// A node asks the service once for each selected subscription. It continues after this time.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The longest wait for one answer of the service.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

impl Admin {
    /// Succeeds only if no selected connection can still use a withdrawn permission.
    pub(crate) async fn reauthorize(&self, selector: Selector) -> Result<Reauthorized, ApiError> {
        if !self.node.can_withdraw() {
            return Err(ApiError::conflict(
                "No HTTP service or database decides about clients; changes of other users take effect without this request",
            ));
        }
        self.check_current()?;
        let all = self
            .ask_all_within::<Withdrawal>(&Request::Reauthorize(selector), TIMEOUT)
            .await;
        self.require_answers(all.missing)?;
        let mut total = Withdrawal::default();
        for (_, _, node) in all.answers {
            total += node;
        }
        if total.unavailable > 0 {
            return Err(ApiError::unavailable(
                "The cache is emptied, but the service did not answer about all logins and subscriptions",
            ));
        }
        Ok(Reauthorized {
            connections: total.connections,
            withdrawn_subscriptions: total.subscriptions,
            unchecked_logins: (total.unchecked > 0).then_some(total.unchecked),
            withdrawn_logins: (total.logins > 0).then_some(total.logins),
        })
    }

    pub(super) async fn reauthorize_locally(
        &self,
        selector: &Selector,
    ) -> Result<Withdrawal, ApiError> {
        Ok(self.node.withdraw(selector).await)
    }

    /// Makes all nodes ask about the client's next login. The client may return with another id, so
    /// this covers its user name too.
    pub(super) async fn forget_login(&self, facts: &ConnectionFacts) -> Result<(), ApiError> {
        if self
            .node
            .auth_service()
            .is_none_or(|it| it.login_generations().is_none())
        {
            return Ok(());
        }
        let id = own_client_id(&facts.client_id, facts.mount_point());
        let names = facts
            .username
            .as_deref()
            .into_iter()
            .chain([id])
            .map(str::to_owned)
            .collect();
        let all = self.ask_all::<()>(&Request::ForgetLogins(names)).await;
        self.require_answers(all.missing)
    }

    pub(super) fn forget_logins_locally(&self, names: &[String]) {
        if let Some(generations) = self
            .node
            .auth_service()
            .and_then(|it| it.login_generations())
        {
            names.iter().for_each(|name| generations.forget(name));
        }
    }

    /// A node is declared dead only after its lease has ended, and its connections end with its
    /// incarnation.
    fn require_answers(&self, mut missing: Vec<String>) -> Result<(), ApiError> {
        let members = self.cluster.members();
        missing.retain(|name| {
            members
                .iter()
                .any(|member| member.name == *name && member.alive)
        });
        if missing.is_empty() {
            return Ok(());
        }
        Err(ApiError::unavailable(format_args!(
            "No answer from {}, whose clients may keep their permissions",
            missing.join(", ")
        )))
    }

    /// How long a node may take to check one permission.
    pub(super) fn check_timeout(&self) -> Duration {
        if self.node.authorizer().is_some() {
            peers::TIMEOUT + ANSWER_TIMEOUT
        } else {
            peers::TIMEOUT
        }
    }
}
