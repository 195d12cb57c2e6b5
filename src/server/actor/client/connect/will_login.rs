//! Records the login of a client that has a Will in its session, for the check of the due Will.

use std::sync::Arc;

use crate::actor::auth::will_login::WillLogin;
use crate::actor::client::Client;
use crate::mqtt::Message;
use crate::replica::Command;
use crate::signal::ConnectionFacts;

impl Client {
    /// `None` if the node needs no record.
    pub(super) fn will_login(&self, facts: &ConnectionFacts, will: &Message) -> Option<String> {
        if !self.local.node().records_logins() {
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
    pub(super) fn follow_will(&self, delay_s: u32) {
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
    }

    /// Submits the present login, unless the session has it or needs none.
    pub(super) fn record_login(&self) {
        let stored = self.read_session(|it| Some((Arc::clone(&it.facts), it.will.clone()?)));
        let (Some((facts, will)), Some(identity)) = (stored.flatten(), &self.identity) else {
            return;
        };
        let Some(login) = self.will_login(&facts, &will.message) else {
            return;
        };
        if facts.login() == Some(&*login) {
            return;
        }
        let record = Command::RecordLogin {
            client: identity.client().clone(),
            connection: self.connection,
            login: login.into(),
        };
        _ = self.local.node().submit_nowait(identity.shard, record);
    }
}
