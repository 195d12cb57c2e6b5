//! Records the login of a client that has a Will in its session, for the check of the due Will.

use std::sync::Arc;
use std::time::Duration;

use actix::Context;

use crate::actor::auth::will_login::WillLogin;
use crate::actor::client::Client;
use crate::mqtt::Message;
use crate::replica::{Extension, since};
use crate::signal::ConnectionFacts;

/// The pauses between attempts, while the cluster has an older version.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(10);

impl Client {
    /// `None` if the node needs no record, or the cluster cannot store it yet.
    pub(super) fn will_login(&self, facts: &ConnectionFacts, will: &Message) -> Option<String> {
        let node = self.local.node();
        if !node.records_logins() || node.cluster()?.cluster_version() < since::WITHDRAWALS {
            return None;
        }
        let subject = self.subject().map(|it| &**it);
        let mut login = WillLogin::new(
            &self.principal,
            &self.accepted.listener.name,
            subject,
            facts,
            will,
        );
        login.node = self.held_login().map(|_| self.connection.node);
        serde_json::to_string(&login).ok()
    }

    /// Call it after the registration of a client whose Will has this delay.
    pub(super) fn follow_will(&mut self, delay_s: u32, ctx: &mut Context<Self>) {
        let Some(identity) = self
            .identity
            .as_ref()
            .filter(|_| self.local.node().records_logins())
        else {
            return;
        };
        if let Some(login) = self.held_login().filter(|_| delay_s > 0) {
            login.keep_for_will(&identity.facts, delay_s);
        }
        // A connection from the time of a rolling upgrade can last for months.
        if identity.facts.login().is_none() {
            Self::record_login_after(RETRY_MIN, ctx);
        }
    }

    fn record_login_after(pause: Duration, ctx: &mut Context<Self>) {
        Self::after(pause, ctx, move |client, ctx| {
            if !client.has_ended() && !client.record_login() {
                Self::record_login_after(RETRY_MAX.min(pause * 2), ctx);
            }
        });
    }

    /// Submits the present login, unless the session has it or needs none. Returns true in that case.
    pub(super) fn record_login(&self) -> bool {
        let stored = self.read_session(|it| Some((Arc::clone(&it.facts), it.will.clone()?)));
        let (Some((facts, will)), Some(identity), Some(cluster)) = (
            stored.flatten(),
            &self.identity,
            self.local.node().cluster(),
        ) else {
            return true;
        };
        let Some(login) = self.will_login(&facts, &will.message) else {
            return false;
        };
        if facts.login() == Some(&*login) {
            return true;
        }
        let record = Extension::RecordLogin {
            client: identity.client().clone(),
            connection: self.connection,
            login: login.into(),
        };
        _ = cluster.submit_nowait(identity.shard, record.into());
        false
    }
}
