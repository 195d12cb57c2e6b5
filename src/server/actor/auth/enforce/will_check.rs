//! Decides whether a due Will is published: by the bans, the users and the authorization service.

use std::collections::HashSet;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::actor::auth::authorizer::{Question, ServiceAnswer};
use crate::actor::auth::will_login::{WillLogin, own_topic};
use crate::actor::context::ServerContext;
use crate::actor::findings::{Incident, Kind};
use crate::actor::mailbox::clock;
use crate::cluster::SubmitError;
use crate::mqtt::Message;
use crate::replica::{Command, ShardId, State};
use crate::signal::ConnectionFacts;
use crate::telemetry::RateLimited;

pub(crate) const DENIED: &str = "the authorization service denies its topic";
pub(crate) const NOT_PERMITTED: &str = "no permission allows its topic";
/// A client that has returned cannot publish before its Will is decided. So its Will waits only this
/// long, which is half of the time that a PUBLISH may wait.
const RETURNED_WAIT_MAX: Duration = Duration::from_secs(5);

static DISCARDED: RateLimited = RateLimited::new(Duration::from_secs(5));

impl ServerContext {
    /// Whether the permission of a Will can end for another reason than a ban.
    pub(crate) fn records_logins(&self) -> bool {
        self.authorizer().is_some()
            || self
                .auth_service()
                .is_some_and(|it| it.has_local_users() || it.login_generations().is_some())
    }

    /// Whether a Will without a recorded login could fail the check.
    pub(crate) fn must_check_all_wills(&self) -> bool {
        self.guard.operator_bans().active() > 0
            || self.auth_service().is_some_and(|it| it.has_local_users())
    }

    /// Call it after adding a ban. The leaders would notice that only within a second.
    pub async fn check_all_wills(&self) -> Result<(), SubmitError> {
        let Some(cluster) = self.cluster() else {
            return Ok(());
        };
        let submitted: Vec<_> = (0..cluster.shards())
            .map(ShardId)
            .filter(|shard| cluster.read(*shard, State::checks_all_wills) != Some(true))
            .map(|shard| cluster.submit(shard, Command::CheckAllWills(true)))
            .collect();
        try_join_all(submitted).await.map(drop)
    }

    /// The error is the reason to discard the Will. Without an answer from the service by `deadline`,
    /// its last decision stands.
    ///
    /// A ban for flapping does not count, because it withdraws no permission, and the Will tells the
    /// subscribers that the client is gone.
    pub(crate) async fn check_will(
        &self,
        facts: &ConnectionFacts,
        will: &Message,
        turns: &Semaphore,
        deadline: Instant,
    ) -> Result<(), &'static str> {
        if self.is_banned_by_operator(&facts.client_id, facts.client_ip.as_deref()) {
            return Err("the client is banned");
        }
        let Some(login) = WillLogin::of(facts) else {
            return self.check_will_by_name(facts, will);
        };
        let own = self
            .auth_service()
            .map_or(Ok(None), |it| it.check_will(&login, facts, will))?;
        let Some(subject) = login.subject(facts) else {
            return (own != Some(false)).then_some(()).ok_or(NOT_PERMITTED);
        };
        let last = if login.denied { Err(DENIED) } else { Ok(()) };
        let Some(authorizer) = self.authorizer().filter(|_| Instant::now() < deadline) else {
            return last;
        };
        let question = Question::publish(own_topic(facts, will), will.qos, will.retain);
        let mut asked = pin!(async {
            let _turn = turns.acquire().await;
            authorizer.ask(&subject, &question).await
        });
        let answer = loop {
            match timeout_at(deadline.min(Instant::now() + RETURNED_WAIT_MAX), &mut asked).await {
                Ok(answer) => break answer,
                Err(_) if Instant::now() >= deadline || self.has_returned(facts) => return last,
                Err(_) => {}
            }
        };
        match answer {
            ServiceAnswer::Allow => Ok(()),
            ServiceAnswer::Unavailable => last,
            ServiceAnswer::Ignore => (own == Some(true)).then_some(()).ok_or(NOT_PERMITTED),
            ServiceAnswer::Deny | ServiceAnswer::Rejected => Err(DENIED),
        }
    }

    fn has_returned(&self, facts: &ConnectionFacts) -> bool {
        let client = &facts.client_id;
        let connection = |state: &State| state.stored_session(client)?.connection;
        self.cluster()
            .and_then(|it| it.read(self.shard_of(client), connection)?)
            .is_some()
    }

    pub(crate) fn is_banned_by_operator(&self, key: &str, address: Option<&str>) -> bool {
        self.guard.operator_bans().reason(key, address).is_some()
    }

    /// The service is not asked, because the client may have been a superuser. It may also have
    /// allowed more than the user's roles do.
    fn check_will_by_name(
        &self,
        facts: &ConnectionFacts,
        will: &Message,
    ) -> Result<(), &'static str> {
        let own = self
            .auth_service()
            .map_or(Ok(None), |it| it.check_will_by_name(facts, will))?;
        (own != Some(false) || self.authorizer().is_some())
            .then_some(())
            .ok_or(NOT_PERMITTED)
    }

    /// Whether a restore that leaves out these built-in users keeps a Will.
    pub fn allows_restored_will(
        &self,
        facts: &ConnectionFacts,
        will: &Message,
        left_out_users: &HashSet<String>,
    ) -> bool {
        let users = self.auth_service().and_then(|service| service.built_in());
        let is_missing = |name: &str| {
            left_out_users.contains(name) && users.is_none_or(|it| it.user(name).is_none())
        };
        !facts.username.as_deref().is_some_and(is_missing)
            && self.check_will_by_name(facts, will).is_ok()
    }

    pub(crate) fn report_discarded_will(
        &self,
        facts: &ConnectionFacts,
        will: &Message,
        reason: &str,
    ) {
        let user = facts.username.as_deref().unwrap_or_default();
        let topic = own_topic(facts, will);
        self.findings.record(
            &facts.client_id,
            Incident::new(Kind::DeniedPublish, user, topic, clock::wall_ms()),
        );
        let client_id = crate::actor::auth::loggable_id(&facts.client_id);
        crate::warn_limited!(
            DISCARDED,
            ?client_id,
            reason,
            "discarded a Will that is no longer permitted"
        );
    }
}
