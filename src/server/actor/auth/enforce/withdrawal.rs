//! An operator's withdrawal on this node. It covers the cached logins, the answers about topics, and
//! the connections, streams and delayed Wills of remote logins.

use std::sync::Arc;

use ahash::AHashMap;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};

use crate::actor::auth::authorizer::{self, Question, Selector, ServiceAnswer, Withdrawal};
use crate::actor::auth::enforce::will_check::{DENIED, NOT_PERMITTED};
use crate::actor::auth::remote_logins::{RemoteLogin, will_key};
use crate::actor::auth::will_login::{WillLogin, own_id, own_topic};
use crate::actor::context::ServerContext;
use crate::auth::Principal;
use crate::mqtt::Message;
use crate::replica::session::StoredSession;
use crate::replica::{Command, ConnectionRef, Identity, ShardId, State, Subject};
use crate::session::mount::{MountPoint, split_key};
use crate::signal::ConnectionFacts;

const WITHDRAWN: &str = "its login was withdrawn";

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
    pub fn can_withdraw(&self) -> bool {
        self.authorizer().is_some()
            || self
                .auth_service()
                .is_some_and(|it| it.login_generations().is_some())
    }

    /// Resolves when no selected client of this node can use what it has lost.
    pub async fn withdraw(&self, selector: &Selector) -> Withdrawal {
        let service = self.auth_service();
        let generations = service.and_then(|it| it.login_generations());
        // The selector cannot find cached logins, because only an answer has the tenant and the user.
        if let Some(generations) = generations {
            generations.forget_all();
        }
        let named = service.zip(selector.user_name.as_deref());
        let replaced = named.map(|(service, name)| service.replaced_names(name));
        let mut total = self.withdraw_selected(selector).await;
        for name in replaced.unwrap_or_default() {
            let selector = Selector {
                user_name: Some(name),
                ..selector.clone()
            };
            total += self.withdraw_selected(&selector).await;
        }
        // Those requests have filled the cache again.
        if let Some(generations) = generations {
            generations.forget_all();
        }
        total
    }

    async fn withdraw_selected(&self, selector: &Selector) -> Withdrawal {
        let mut total = Withdrawal::default();
        if let Some(authorizer) = self.authorizer() {
            total += authorizer.withdraw(selector).await;
        }
        // A connection may still be closing when its Will already waits.
        let mut closing = AHashMap::new();
        if let Some(service) = self.auth_service() {
            let holders = service.holders(selector);
            total += count(holders.len(), |index| {
                service.review(&holders[index]).boxed()
            })
            .await;
            // The authorizer has counted the others.
            total.connections += holders
                .iter()
                .filter(|it| self.authorizer().is_none() || it.scoped.is_superuser())
                .count() as u64;
            closing.extend(
                service
                    .holders(selector)
                    .into_iter()
                    .filter_map(|it| Some((it.delayed_will?.0, it.login))),
            );
        }
        let wills = self.own_wills(self.delayed_wills(selector));
        let login_of = |will: &DelayedWill| {
            let login = closing.get(&will_key(&will.facts)).cloned();
            login.or_else(|| self.auth_service()?.ended_login(&will.facts))
        };
        let is_unchecked =
            |will: &&DelayedWill| login_of(will).is_none() && self.may_be_remote(&will.facts);
        total.unchecked = wills.iter().filter(is_unchecked).count() as u64;
        let review = |index: usize| {
            self.review_will(&wills[index], login_of(&wills[index]))
                .boxed()
        };
        total.unavailable += count(wills.len(), review).await.unavailable;
        total
    }

    /// Cancels a deleted user's delayed Wills from a backup or an older release. They have no recorded
    /// login, so their check would take the name for that of another authenticator's user.
    pub async fn cancel_unrecorded_wills(&self, user: &str) {
        let mut wills = self.delayed_wills(&Selector {
            user_name: Some(user.to_owned()),
            ..Selector::default()
        });
        wills.retain(|will| will.facts.login().is_none());
        let cancel = |index: usize| {
            self.cancel_will(&wills[index], "the user was removed")
                .boxed()
        };
        let failed = count(wills.len(), cancel).await.unavailable;
        if failed > 0 {
            tracing::warn!(
                wills = failed,
                "could not cancel the Wills of a deleted user"
            );
        }
    }

    /// A Will is reviewed by the node that has its credentials, or else by the first live member.
    fn own_wills(&self, mut wills: Vec<DelayedWill>) -> Vec<DelayedWill> {
        let members = self.cluster().map(|it| it.members()).unwrap_or_default();
        let alive = || members.iter().filter(|it| it.alive).map(|it| it.id);
        wills.retain(|will| {
            let node = WillLogin::of(&will.facts).and_then(|it| it.node);
            alive()
                .find(|id| Some(*id) == node)
                .or_else(|| alive().min())
                == Some(self.id())
        });
        wills
    }

    fn delayed_wills(&self, selector: &Selector) -> Vec<DelayedWill> {
        let Some(cluster) = self.cluster() else {
            return Vec::new();
        };
        let read = |state: &State| -> Vec<DelayedWill> {
            let select = |session: &StoredSession| {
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
                return state
                    .stored_session(key)
                    .and_then(select)
                    .into_iter()
                    .collect();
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
        (0..cluster.shards())
            .filter_map(|shard| cluster.read(ShardId(shard), read))
            .flatten()
            .collect()
    }

    /// Cancels a Will that its login or the authorization service no longer allows. Returns whether
    /// it stays, or `None` if a step fails.
    async fn review_will(
        &self,
        will: &DelayedWill,
        remote: Option<Arc<RemoteLogin>>,
    ) -> Option<bool> {
        let (facts, message) = (&will.facts, &will.message);
        let mut login = WillLogin::of(facts);
        if let Some((service, remote)) = self.auth_service().zip(remote.as_ref())
            && !service.is_still_valid(remote).await?
        {
            match self.renew_will_login(remote, facts, message) {
                Ok(renewed) => login = Some(renewed),
                Err(reason) => return self.cancel_will(will, reason).await,
            }
        }
        let subject = match &login {
            Some(login) => login.subject(facts),
            None => self.authorizer().map(|_| subject_of(facts)),
        };
        let reason = match subject {
            Some(subject) => self
                .denies_will(&subject, login.as_ref(), facts, message)
                .await?
                .then_some(DENIED),
            // Without the credentials, only the authorization service can confirm a remote login.
            None => (remote.is_none() && self.may_be_remote(facts)).then_some(WITHDRAWN),
        };
        match reason {
            Some(reason) => self.cancel_will(will, reason).await,
            None => Some(true),
        }
    }

    /// The record against which to check a Will whose login was withdrawn. The error is the reason
    /// to discard the Will. The authorization service is not asked yet.
    pub(crate) fn renew_will_login(
        &self,
        remote: &RemoteLogin,
        facts: &ConnectionFacts,
        will: &Message,
    ) -> Result<WillLogin, &'static str> {
        let answer = remote.changed_answer().ok_or(WITHDRAWN)?;
        let options = self.topic_access.mounted(&remote.request().listener);
        let template = options.and_then(|it| it.mount_point.as_ref());
        let user_name = answer.user_name().map(|name| &**name);
        let mount_point = self
            .topic_access
            .resolve(template, user_name, &answer)
            .ok()
            .filter(|it| it.as_ref().map(MountPoint::prefix) == facts.mount_point())
            .ok_or("its login has another tenant")?;
        let principal = self.scoped(Principal::clone(&answer), mount_point);
        let recorded = WillLogin::of(facts).ok_or(WITHDRAWN)?;
        let login = recorded.renewed(&principal, remote.request(), facts, will);
        let service = self.auth_service().ok_or(WITHDRAWN)?;
        if service.check_will(&login, facts, will)? == Some(false) && !principal.asks_service() {
            return Err(NOT_PERMITTED);
        }
        Ok(login)
    }

    fn may_be_remote(&self, facts: &ConnectionFacts) -> bool {
        WillLogin::of(facts).map_or_else(|| !self.has_local_user(facts), |it| it.node.is_some())
    }

    fn has_local_user(&self, facts: &ConnectionFacts) -> bool {
        let rbac = self.auth_service().and_then(|service| service.rbac());
        rbac.zip(facts.username.as_deref())
            .is_some_and(|(rbac, user)| rbac.roles_of(&user.into()).is_some())
    }

    /// The result is that of `review_will`.
    async fn cancel_will(&self, will: &DelayedWill, reason: &str) -> Option<bool> {
        let (cluster, facts) = (self.cluster()?, &will.facts);
        let cancel = Command::CancelWill {
            client: facts.client_id.clone(),
            connected_at_ms: facts.connected_at_ms,
        };
        let command = will.connection.guard(cancel);
        cluster
            .submit(self.shard_of(&facts.client_id), command)
            .await
            .ok()?;
        self.report_discarded_will(facts, &will.message, reason);
        Some(false)
    }

    /// `None` if the service gives no answer.
    async fn denies_will(
        &self,
        subject: &authorizer::Subject,
        login: Option<&WillLogin>,
        facts: &ConnectionFacts,
        will: &Message,
    ) -> Option<bool> {
        let question = Question::publish(own_topic(facts, will), will.qos, will.retain);
        match self.authorizer()?.ask(subject, &question).await {
            ServiceAnswer::Allow => Some(false),
            ServiceAnswer::Ignore => Some(login.is_some_and(|login| {
                self.auth_service()
                    .is_none_or(|it| it.check_will(login, facts, will) != Ok(Some(true)))
            })),
            ServiceAnswer::Deny | ServiceAnswer::Rejected => Some(true),
            ServiceAnswer::Unavailable => None,
        }
    }

    /// Stores what the service now says about a connected client's Will, for an outage at the time
    /// when it is due. `None` if a step fails.
    pub(crate) async fn renew_will_decision(
        &self,
        facts: &ConnectionFacts,
        connection: ConnectionRef,
        will: &Message,
    ) -> Option<()> {
        let Some((subject, mut login)) =
            WillLogin::of(facts).and_then(|it| Some((it.subject(facts)?, it)))
        else {
            return Some(());
        };
        let denied = self
            .denies_will(&subject, Some(&login), facts, will)
            .await?;
        if std::mem::replace(&mut login.denied, denied) != denied {
            let login = serde_json::to_string(&login).ok()?.into();
            let record = Command::RecordLogin {
                client: facts.client_id.clone(),
                connection,
                login,
            };
            self.cluster()?
                .submit(self.shard_of(&facts.client_id), record)
                .await
                .ok()?;
        }
        Some(())
    }
}

/// What is known of a client whose session has no recorded login.
fn subject_of(facts: &ConnectionFacts) -> authorizer::Subject {
    authorizer::Subject {
        client_id: own_id(facts).into(),
        user_name: facts.username.clone(),
        address: facts.client_ip.clone(),
        mount_point: facts.mount_point().map(Arc::from),
        ..authorizer::Subject::default()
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
