//! Removes the subscriptions of offline sessions that their users' roles no longer allow. They
//! would otherwise fill a queue, and keep permitted messages out of it. It also cancels the delayed
//! Wills that their users may no longer publish, which includes the users of credential files.
//!
//! A connected client does this itself, and so does one that resumes its session. That also covers
//! a pass that fails.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::watch;
use troupemq_core::replica::session::Session;
use troupemq_core::replica::{Command, ConnectionRef, Extension, Outcome, State, Subject, since};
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
    /// The users that were deleted since the last pass began. Other unknown names may belong to
    /// another authenticator.
    deleted: Mutex<HashSet<String>>,
}

impl Admin {
    /// Call it after a change that may have narrowed permissions.
    pub(super) async fn check_offline_sessions(&self) {
        let mut change = 0;
        self.passes.wanted.send_modify(|wanted| {
            *wanted += 1;
            change = *wanted;
        });
        _ = tokio::time::timeout(
            WAIT_MAX,
            self.passes
                .done
                .subscribe()
                .wait_for(|done| *done >= change),
        )
        .await;
    }

    pub(super) async fn check_sessions_of_deleted(&self, user: &str) {
        self.passes.deleted.lock().insert(user.to_owned());
        self.check_offline_sessions().await;
    }

    /// Never returns.
    pub(in crate::admin) async fn run_offline_checks(&self) {
        tokio::join!(self.follow_file_reloads(), self.run_passes());
    }

    async fn follow_file_reloads(&self) {
        let Some(service) = self.node.auth_service() else {
            return;
        };
        loop {
            let deleted = service.next_file_reload().await;
            self.passes.deleted.lock().extend(deleted);
            self.check_offline_sessions().await;
        }
    }

    async fn run_passes(&self) {
        let mut wanted = self.passes.wanted.subscribe();
        while let Ok(change) = wanted
            .wait_for(|wanted| *wanted > *self.passes.done.borrow())
            .await
            .map(|wanted| *wanted)
        {
            if let Err(error) = self.withdraw_all().await {
                tracing::warn!(
                    %error,
                    "offline sessions keep forbidden subscriptions and Wills until they resume"
                );
            }
            self.passes.done.send_replace(change);
        }
    }

    async fn withdraw_all(&self) -> Result<(), ApiError> {
        let deleted = std::mem::take(&mut *self.passes.deleted.lock());
        let deleted = &deleted;
        if self.built_in().is_ok() {
            self.catch_up_access().await?;
        }
        self.catch_up(self.shards()).await?;
        let mut scan = Scan::new(
            self,
            str::cmp,
            None,
            |state: &State, after: Option<&str>| sessions(state, after, select),
        );
        while let Some(found) = scan.next().await? {
            let withdraw = |(_, facts): (_, Arc<ConnectionFacts>)| async move {
                self.cancel_forbidden_will(&facts, deleted).await?;
                self.withdraw(facts).await
            };
            stream::iter(found)
                .map(Ok)
                .try_for_each_concurrent(CONCURRENT_MAX, withdraw)
                .await?;
        }
        tracing::debug!("checked the offline sessions");
        Ok(())
    }

    async fn cancel_forbidden_will(
        &self,
        facts: &ConnectionFacts,
        deleted: &HashSet<String>,
    ) -> Result<(), ApiError> {
        let client = &facts.client_id;
        let shard = self.node.shard_of(client);
        let will = self.read(shard, |state| {
            let session = state.session(client).filter(|it| *it.facts == *facts)?;
            let will = Arc::clone(&session.will.as_ref()?.message);
            Some((will, state.identity(Subject::Connection(client.clone()))?))
        })?;
        let Some((will, connection)) = will else {
            return Ok(());
        };
        let is_allowed = self
            .node
            .allows_delayed_will(facts, facts.mount_point(), &will, deleted);
        if !is_allowed && self.cluster.cluster_version() >= since::EXTENSIONS {
            let cancel = Extension::CancelWill {
                client: client.clone(),
                connected_at_ms: facts.connected_at_ms,
            };
            self.cluster
                .submit(shard, self.guard(&connection, cancel))
                .await?;
        }
        Ok(())
    }

    async fn withdraw(&self, facts: Arc<ConnectionFacts>) -> Result<(), ApiError> {
        let Ok(users) = self.built_in() else {
            return Ok(());
        };
        let client = facts.client_id.clone();
        let shard = self.node.shard_of(&client);
        // A session does not tell whether its permissions came from a token.
        let has_tokens = self
            .node
            .auth_service()
            .is_some_and(|service| service.has_tokens());
        let user = facts
            .username
            .as_deref()
            .filter(|name| !has_tokens && users.user(name).is_some());
        // The session of a disabled user stays as it is.
        let Some(principal) = user.and_then(|user| self.stored_principal(&client, Some(user)))
        else {
            return Ok(());
        };
        let forbidden = self.read(shard, |state| {
            let session = state
                .session(&client)
                .filter(|it| it.connection.is_none() && it.facts.username == facts.username);
            // Only its client can change the subscriptions of a session with KubeMQ's grammar.
            let session = session.filter(|it| !it.subscriptions.keys().any(kubemq::is_marker));
            let filters = withdrawn::forbidden(session?, &principal);
            Some((filters, state.identity(Subject::Session(client.clone()))?))
        })?;
        let Some((filters, session)) = forbidden.filter(|(filters, _)| !filters.is_empty()) else {
            return Ok(());
        };
        let command = Command::Unsubscribe {
            client,
            connection: ConnectionRef::OPERATOR,
            filters: filters.clone(),
        };
        if matches!(
            self.cluster
                .submit_everywhere(shard, self.guard(&session, command))
                .await?,
            Outcome::Unsubscribed(_)
        ) {
            withdrawn::report(&self.node, &facts, &filters);
        }
        Ok(())
    }
}

fn select(session: &Session) -> Option<Arc<ConnectionFacts>> {
    let is_wanted = session.connection.is_none() && session.facts.username.is_some();
    is_wanted.then(|| Arc::clone(&session.facts))
}
