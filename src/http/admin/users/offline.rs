//! Removes the subscriptions of offline sessions that their users' roles no longer allow. They would otherwise
//! fill a queue, and keep permitted messages out of it.
//!
//! A connected client does this itself, and so does one that resumes its session. That also covers a pass that fails.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::sync::watch;
use troupemq_core::replica::session::Session;
use troupemq_core::replica::{Command, ConnectionRef, Outcome, State};
use troupemq_core::signal::ConnectionFacts;
use troupemq_server::actor::context::withdrawn;
use troupemq_session::kubemq;

use crate::admin::Admin;
use crate::admin::clients::sessions;
use crate::admin::scan::Scan;
use crate::rest::ApiError;

/// A change returns after this time even if its pass over the sessions has not ended.
const WAIT_MAX: Duration = Duration::from_secs(5);
const CONCURRENT_MAX: usize = 64;

/// Counts the changes. One pass serves all that came before its start.
#[derive(Default)]
pub(in crate::admin) struct Passes {
    wanted: watch::Sender<u64>,
    done: watch::Sender<u64>,
}

impl Admin {
    /// Call it after a change that may have narrowed permissions.
    pub(super) async fn check_offline_sessions(&self) {
        let mut change = 0;
        self.passes.wanted.send_modify(|wanted| {
            *wanted += 1;
            change = *wanted;
        });
        _ = tokio::time::timeout(WAIT_MAX, self.passes.done.subscribe().wait_for(|done| *done >= change)).await;
    }

    /// Never returns.
    pub(in crate::admin) async fn run_offline_checks(&self) {
        let mut wanted = self.passes.wanted.subscribe();
        while let Ok(change) = wanted.wait_for(|wanted| *wanted > *self.passes.done.borrow()).await.map(|wanted| *wanted) {
            if let Err(error) = self.withdraw_all().await {
                tracing::warn!(%error, "offline sessions keep forbidden subscriptions until they resume");
            }
            self.passes.done.send_replace(change);
        }
    }

    async fn withdraw_all(&self) -> Result<(), ApiError> {
        // A session does not tell whether its permissions came from a token.
        if self.catch_up_access().await?.has_tokens {
            return Ok(());
        }
        self.catch_up(self.shards()).await?;
        let mut scan = Scan::new(self, str::cmp, None, |state: &State, after: Option<&str>| sessions(state, after, select));
        while let Some(found) = scan.next().await? {
            let withdraw = |(_, facts)| self.withdraw(facts);
            stream::iter(found).map(Ok).try_for_each_concurrent(CONCURRENT_MAX, withdraw).await?;
        }
        Ok(())
    }

    async fn withdraw(&self, facts: Arc<ConnectionFacts>) -> Result<(), ApiError> {
        let (users, client, shard) = (self.built_in()?, facts.client_id.clone(), self.node.shard_of(&facts.client_id));
        let user = facts.username.as_deref().filter(|name| users.user(name).is_some());
        // The session of a disabled user stays as it is.
        let Some(principal) = user.and_then(|user| self.stored_principal(&client, Some(user))) else { return Ok(()) };
        let filters = self.read(shard, |state| {
            let session = state.session(&client).filter(|it| it.connection.is_none() && it.facts.username == facts.username);
            session.map(|session| withdrawn::forbidden(session, &principal)).unwrap_or_default()
        })?;
        if filters.is_empty() {
            return Ok(());
        }
        let command = Command::Unsubscribe { client, connection: ConnectionRef::OPERATOR, filters: filters.clone() };
        if matches!(self.cluster.submit_everywhere(shard, command).await?, Outcome::Unsubscribed(_)) {
            withdrawn::report(&self.node, &facts, &filters);
        }
        Ok(())
    }
}

/// It leaves out sessions with KubeMQ's grammar, whose subscriptions only their clients can change.
fn select(session: &Session) -> Option<Arc<ConnectionFacts>> {
    let is_wanted =
        session.connection.is_none() && session.facts.username.is_some() && !session.subscriptions.keys().any(kubemq::is_marker);
    is_wanted.then(|| Arc::clone(&session.facts))
}
