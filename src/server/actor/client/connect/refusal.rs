//! Refuses a CONNECT, and passes each refusal of the client actor to the node's `Recorder`.

use bytestring::ByteString;

use crate::actor::auth::refusals::{Attempt, Refused};
use crate::actor::client::Client;
use crate::actor::client::assigned_id::is_assigned;
use crate::actor::findings::{RefusalCause, cause_of_fault};
use crate::mqtt::{Packet, ReasonCode, topic_name};
use crate::session::Fault;
use crate::session::mount::split_key;
use crate::telemetry::native_metrics::LoginFailure;

use super::address_text;

/// The names under which a refusal is recorded. See `Attempt`.
#[derive(Clone, Copy, Default)]
pub(in crate::actor::client) struct Who<'a> {
    client_id: Option<&'a str>,
    user_name: Option<&'a str>,
}

impl<'a> Who<'a> {
    pub(in crate::actor::client) fn client(client_id: &'a str) -> Self {
        Self::user(client_id, None)
    }

    pub(in crate::actor::client) fn user(client_id: &'a str, user_name: Option<&'a str>) -> Self {
        Self {
            client_id: Some(client_id),
            user_name,
        }
    }
}

/// The parts of a CONNECT that are needed if the machine finds it invalid.
pub(in crate::actor::client) struct Unchecked {
    client_id: ByteString,
    /// A Will on a `$` topic counts as a failed login.
    has_reserved_will: bool,
    /// Only with such a Will, and if it is safe to log.
    user_name: Option<ByteString>,
}

impl Client {
    /// Sends a CONNACK with this code, closes the connection and records the refusal.
    pub(in crate::actor::client) fn refuse(
        &mut self,
        who: Who<'_>,
        code: ReasonCode,
        refused: Refused<'_>,
    ) {
        // Only a client that authenticates again is registered.
        let notifies_shard = self.acceptance.is_accepted();
        self.machine.disconnect(
            code,
            refused.reason,
            notifies_shard,
            self.now,
            &mut self.effects,
        );
        self.record_refusal(who, refused);
    }

    /// For a refusal that the machine sends by itself.
    #[cold]
    pub(in crate::actor::client) fn record_refusal(&self, who: Who<'_>, refused: Refused<'_>) {
        let ip = self.accepted.peer_ip.map(address_text::of_client);
        let is_connect = !self.acceptance.is_accepted();
        let is_own = |key: &str| is_assigned(split_key(key).1, self.connection);
        let attempt = Attempt {
            client_id: who.client_id,
            is_id_assigned: is_connect && who.client_id.is_some_and(is_own),
            ip: ip.as_deref(),
            user_name: who.user_name,
            is_connect,
        };
        self.local.node().refusals().record(attempt, refused);
    }

    /// Like `record_refusal`, for a CONNECT of which only the client id is known.
    pub(in crate::actor::client) fn record_refusal_of(
        &self,
        client_id: &str,
        refused: Refused<'_>,
    ) {
        self.record_refusal(Who::client(client_id), refused);
    }

    /// Like `record_refusal`, under the names that the connection has so far.
    pub(in crate::actor::client) fn record_own_refusal(&self, refused: Refused<'_>) {
        let key = self.subject_key();
        let who = match (&self.identity, self.connecting.login(), &key) {
            (Some(identity), ..) => {
                Who::user(identity.client(), identity.facts.username.as_deref())
            }
            (None, Some(login), _) => {
                Who::user(login.client_id(), login.user_name().map(|name| &**name))
            }
            (None, None, Some(key)) => {
                Who::user(key, self.subject().and_then(|it| it.user_name.as_deref()))
            }
            (None, None, None) => Who::default(),
        };
        self.record_refusal(who, refused);
    }

    /// Takes the fault for which the machine has refused the CONNECT, so that it is recorded once.
    pub(in crate::actor::client) fn take_fault(&mut self) -> Option<Fault> {
        self.machine.take_reports()?.fault
    }

    /// `None` unless the packet is the connection's CONNECT.
    pub(in crate::actor::client) fn unchecked_connect(&self, packet: &Packet) -> Option<Unchecked> {
        let Packet::Connect(connect) = packet else {
            return None;
        };
        if self.machine.protocol().is_some() {
            return None;
        }
        let will = connect.will.as_ref();
        let has_reserved_will = will.is_some_and(|will| topic_name::is_reserved(&will.topic));
        let service = self.local.node().auth_service();
        let is_logged = |name: &&ByteString| {
            has_reserved_will && service.is_none_or(|it| it.may_log_user_name(name))
        };
        Some(Unchecked {
            client_id: connect.client_id.clone(),
            has_reserved_will,
            user_name: connect.username.as_ref().filter(is_logged).cloned(),
        })
    }

    /// Records the refusal, if the machine has just found the CONNECT invalid.
    pub(in crate::actor::client) fn record_if_invalid(&mut self, connect: &Unchecked) {
        let Some(fault) = self.take_fault() else {
            return;
        };
        let mut refused = Refused::new(cause_of_fault(&fault), &fault.text);
        if connect.has_reserved_will && refused.cause == RefusalCause::WillTopic {
            refused = refused.counted_as(LoginFailure::Will);
        }
        let who = Who::user(&connect.client_id, connect.user_name.as_deref());
        self.record_refusal(who, refused);
    }
}
