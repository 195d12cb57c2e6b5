//! An operator's withdrawal on this node. It covers the cached logins, the answers about topics, and
//! the connections, streams and delayed Wills of remote logins.

use std::sync::Arc;

use ahash::AHashMap;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};

use super::ServerContext;
use crate::actor::auth::AuthService;
use crate::actor::auth::authorizer::{Selector, Withdrawal};
use crate::actor::auth::remote_logins::{RemoteLogin, will_key};
use crate::actor::auth::will_login::{WillLogin, own_id};
use crate::mqtt::Message;
use crate::replica::session::Session;
use crate::replica::{Extension, Identity, ShardId, State, Subject};
use crate::session::mount::split_key;
use crate::signal::ConnectionFacts;

const CONCURRENT_MAX: usize = 64;
/// After this many logins in a row without an answer, the rest is not asked about. Each could take
/// a whole timeout.
const FAILURES_MAX: usize = 4 * CONCURRENT_MAX;

struct DelayedWill {
    facts: Arc<ConnectionFacts>,
    message: Arc<Message>,
    connection: Identity,
}

impl ServerContext {
    /// Whether another system decides about logins or topics.
    #[doc(hidden)]
    pub fn can_withdraw(&self) -> bool {
        self.authorizer().is_some()
            || self
                .auth_service()
                .is_some_and(|it| it.login_generations().is_some())
    }

    /// Resolves when no selected client of this node can use what it has lost.
    #[doc(hidden)]
    pub async fn withdraw(&self, selector: &Selector) -> Withdrawal {
        let service = self.auth_service();
        let generations = service.and_then(|it| it.login_generations());
        // The selector cannot find cached logins, because only an answer has the tenant and the user.
        if let Some(generations) = generations {
            generations.forget_all();
        }
        let mut total = Withdrawal::default();
        if let Some(authorizer) = self.authorizer() {
            total += authorizer.withdraw(selector).await;
        }
        if let Some((service, generations)) = service.zip(generations) {
            total += self.withdraw_logins(service, selector).await;
            // Those requests have filled the cache again.
            generations.forget_all();
        }
        total
    }

    async fn withdraw_logins(&self, service: &AuthService, selector: &Selector) -> Withdrawal {
        let holders = service.holders(selector);
        let mut total = count(holders.len(), |index| {
            service.review(&holders[index]).boxed()
        })
        .await;
        // The authorizer has counted the others.
        total.connections = holders
            .iter()
            .filter(|it| self.authorizer().is_none() || it.scoped.is_superuser())
            .count() as u64;
        // A connection may still be closing when its Will already waits.
        let closing: AHashMap<_, _> = service
            .holders(selector)
            .into_iter()
            .filter_map(|it| Some((it.delayed_will?.0, it.login)))
            .collect();
        let wills = self.delayed_wills(selector);
        let review = |index: usize| {
            let will = &wills[index];
            let login = closing.get(&will_key(&will.facts)).cloned();
            self.review_will(
                service,
                will,
                login.or_else(|| service.ended_login(&will.facts)),
            )
            .boxed()
        };
        total.unavailable += count(wills.len(), review).await.unavailable;
        total
    }

    /// The selected Wills of the remote logins of this node, and of the nodes that are gone.
    fn delayed_wills(&self, selector: &Selector) -> Vec<DelayedWill> {
        let Some(cluster) = self.cluster() else {
            return Vec::new();
        };
        let read = |state: &State| -> Vec<DelayedWill> {
            let select = |session: &Session| {
                let facts = &session.facts;
                let will = session.will.as_ref().filter(|_| {
                    session.connection.is_none()
                        && selector.selects(
                            facts.username.as_deref(),
                            facts.mount_point(),
                            own_id(facts),
                        )
                })?;
                Some(DelayedWill {
                    facts: Arc::clone(facts),
                    message: Arc::clone(&will.message),
                    connection: state.identity(Subject::Connection(session.client.clone()))?,
                })
            };
            // With tenants, a plain client id can stand for many sessions.
            let is_key = |id: &&str| !self.has_tenants() || split_key(id).0.is_some();
            if let Some(key) = selector.client_id.as_deref().filter(is_key) {
                return state.session(key).and_then(select).into_iter().collect();
            }
            match &selector.user_name {
                Some(user) => state
                    .sessions_of_user(user, None)
                    .filter_map(select)
                    .collect(),
                None => state
                    .sessions_with_delayed_will()
                    .filter_map(select)
                    .collect(),
            }
        };
        let members = cluster.members();
        let is_own =
            |node| node == cluster.node() || !members.iter().any(|it| it.id == node && it.alive);
        (0..cluster.shards())
            .filter_map(|shard| cluster.read(ShardId(shard), read))
            .flatten()
            .filter(|will| {
                WillLogin::of(&will.facts)
                    .and_then(|it| it.node)
                    .is_some_and(is_own)
            })
            .collect()
    }

    /// Cancels a Will unless its login is still valid. `None` if either step fails.
    async fn review_will(
        &self,
        service: &AuthService,
        will: &DelayedWill,
        login: Option<Arc<RemoteLogin>>,
    ) -> Option<bool> {
        let facts = &will.facts;
        let is_valid = match login {
            Some(login) => service.is_still_valid(&login).await?,
            // The credentials have ended with their node. Only a Will that owes nothing to its login
            // can be left to the authorization service.
            None => facts.mount_point().is_none() && WillLogin::of(facts)?.subject(facts).is_some(),
        };
        if !is_valid {
            let cluster = self.cluster()?;
            let cancel = Extension::CancelWill {
                client: facts.client_id.clone(),
                connected_at_ms: facts.connected_at_ms,
            };
            let command = will.connection.guard(cancel, cluster.cluster_version());
            cluster
                .submit(self.shard_of(&facts.client_id), command)
                .await
                .ok()?;
            self.report_discarded_will(facts, &will.message, "its login was withdrawn");
        }
        Some(is_valid)
    }
}

/// Runs `len` reviews, and counts the logins that have ended or got no answer.
async fn count<'a>(
    len: usize,
    review: impl Fn(usize) -> BoxFuture<'a, Option<bool>>,
) -> Withdrawal {
    let mut total = Withdrawal {
        unavailable: len as u64,
        ..Withdrawal::default()
    };
    let mut waiting = 0..len;
    let mut running = stream::FuturesUnordered::new();
    let mut failures = 0;
    while failures < FAILURES_MAX {
        let free = CONCURRENT_MAX - running.len();
        running.extend(waiting.by_ref().take(free).map(&review));
        match running.next().await {
            Some(Some(is_valid)) => {
                failures = 0;
                total.unavailable -= 1;
                total.logins += u64::from(!is_valid);
            }
            Some(None) => failures += 1,
            None => break,
        }
    }
    total
}
