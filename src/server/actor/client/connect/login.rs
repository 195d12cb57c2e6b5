//! Connects the session machine's authentication steps to the node's `AuthService`.

use std::sync::{Arc, LazyLock};
use std::task::{Context as TaskContext, Poll};

use actix::Context;
use bytestring::ByteString;

use crate::actor::auth::explain::{AT_LIMIT, FOREIGN_SESSION, WILL_NOT_AUTHORIZED};
use crate::actor::auth::{Outcome, Reply, log_refusal};
use crate::actor::client::Client;
use crate::actor::client::assigned_id::is_assigned;
use crate::actor::findings::Kind;
use crate::actor::mailbox::inbox::Mailbox;
use crate::actor::mailbox::messages::{ClientItem, ClientMailbox, Identity};
use crate::actor::mailbox::transport::PeerCertificate;
use crate::auth::{CertificateNames, Principal, Refusal, Request, Verdict};
use crate::mqtt::{Packet, ReasonCode, topic_name};
use crate::session::{AuthInput, Effect, Stage};
use crate::telemetry::event_log::{ClientInfo, Event};
use crate::telemetry::native_metrics::LoginFailure;

/// The principal of all clients on a node without authenticators.
static UNRESTRICTED: LazyLock<Arc<Principal>> = LazyLock::new(Arc::default);

pub(in crate::actor::client) fn unrestricted() -> Arc<Principal> {
    Arc::clone(&UNRESTRICTED)
}

/// Details to log if the machine refuses a packet before authentication.
pub(in crate::actor::client) enum EarlyRefusal {
    /// The client id and, if safe to log, the user name of a CONNECT whose will topic starts with
    /// `$`.
    ReservedWill(ByteString, Option<ByteString>),
    /// An AUTH packet, which may name a different method than CONNECT did.
    Method,
}

impl Client {
    /// Authenticates the credentials that the machine collected.
    pub(in crate::actor::client) fn authenticate(&mut self, input: AuthInput) {
        // Do not hash a password for a client that the node would refuse anyway.
        if input.stage == Stage::Connect
            && let Some(code) = self.refuse_at_limit()
        {
            self.note_finding(&input.client_id, Kind::RefusedConnect, AT_LIMIT, "");
            return self.apply_verdict(Verdict::Refuse(Refusal {
                code,
                reason: AT_LIMIT,
            }));
        }
        // A ban names a session key, which is not known before the login if there is a mount point.
        let key = if self.listener_has_mount_point() {
            None
        } else {
            Some(&*input.client_id)
        };
        if input.stage == Stage::Connect && self.refuse_if_banned_as(key, &input.client_id) {
            return;
        }
        let Some(gate) = self.local.node().auth_service().cloned() else {
            // [MQTT-4.12.0-1]
            let mut verdict = match input.method {
                Some(_) => Verdict::Refuse(Refusal::METHOD),
                None => Verdict::Accept {
                    principal: Arc::clone(&UNRESTRICTED),
                    data: None,
                },
            };
            if let Verdict::Refuse(refusal) = verdict {
                self.note_finding(&input.client_id, Kind::RefusedConnect, refusal.reason, "");
            }
            if !self.local.node().topic_access.is_plain() {
                self.scope(&mut verdict, &input.client_id, input.user_name.as_ref());
            }
            return self.apply_verdict(verdict);
        };
        let reply = match (input.stage, &mut self.connecting.login) {
            (Stage::Further, Some(login)) => login.further(input.data.as_ref()),
            (Stage::Further, None) => {
                return self.apply_verdict(Verdict::Refuse(Refusal::CREDENTIALS));
            }
            (Stage::Connect | Stage::Again, _) => {
                let request = self.request(input);
                let login = gate.open(&request, self.accepted.peer_ip);
                let Some(mut login) =
                    login.map(|login| login.with_certificate(self.transport.certificate_sha256()))
                else {
                    self.note_finding(
                        &request.client_id,
                        Kind::RefusedConnect,
                        Refusal::BUSY.reason,
                        "",
                    );
                    return self.apply_verdict(Verdict::Refuse(Refusal::BUSY));
                };
                if self.identity.is_none() && is_assigned(&request.client_id, self.connection) {
                    login.mark_id_as_assigned();
                }
                let reply = login.begin(request);
                self.connecting.login = Some(Box::new(login));
                reply
            }
        };
        match reply {
            Reply::Now(outcome) => self.authenticated(outcome),
            Reply::Later(outcome) => {
                self.defer(outcome, |outcome, client, ctx: &mut Context<Self>| {
                    client.authenticated(outcome);
                    client.run_effects(ctx);
                })
            }
        }
    }

    /// Ends a waiting login if its client has closed the connection, so that it leaves its queue.
    /// The login continues if packets follow the CONNECT, because they must still be handled.
    pub(in crate::actor::client) fn end_abandoned_login(
        &mut self,
        ctx: &mut Context<Self>,
        cx: &mut TaskContext<'_>,
    ) {
        let is_waiting = self.identity.is_none()
            && self.reader.is_empty()
            && !self.wants_input()
            && !self.has_ended();
        if !is_waiting
            || !self
                .connecting
                .login
                .as_mut()
                .is_some_and(|login| login.is_past_grace(cx))
        {
            return;
        }
        let mut bytes = [0; 512];
        match self.transport.poll_read(cx, &mut bytes) {
            Poll::Pending => {}
            Poll::Ready(Ok(0) | Err(_)) => {
                self.machine.disconnect(
                    ReasonCode::ServerBusy,
                    Refusal::BUSY.reason,
                    false,
                    self.now,
                    &mut self.effects,
                );
                self.run_effects(ctx);
            }
            Poll::Ready(Ok(count)) => self.on_bytes(bytes.get(..count).unwrap_or_default(), ctx),
        }
    }

    pub(super) fn refuse_if_banned(&mut self, key: &str) -> bool {
        self.refuse_if_banned_as(Some(key), key)
    }

    /// Refuses a client whose session key or address is banned. The finding is recorded for
    /// `client_id`.
    fn refuse_if_banned_as(&mut self, key: Option<&str>, client_id: &str) -> bool {
        let node = self.local.node();
        if !node.guard.may_have_bans() {
            return false;
        }
        let address = self
            .accepted
            .peer_ip
            .map(|ip| ip.to_canonical().to_string());
        let Some(reason) = node
            .guard
            .ban_reason(key.unwrap_or_default(), address.as_deref())
        else {
            return false;
        };
        node.metrics.own.login_failed(LoginFailure::Banned);
        self.note_finding(
            client_id,
            Kind::Banned,
            "",
            address.as_deref().unwrap_or_default(),
        );
        self.machine.disconnect(
            ReasonCode::Banned,
            &reason,
            true,
            self.now,
            &mut self.effects,
        );
        true
    }

    fn request(&self, input: AuthInput) -> Request {
        let names = |certificate: &PeerCertificate| CertificateNames {
            common_name: certificate.common_name.clone(),
            subject_alternative_name: certificate
                .subject_alternative_names
                .as_ref()
                .and_then(|names| names.first().cloned()),
        };
        Request {
            client_id: input.client_id,
            user_name: input.user_name,
            password: input.password,
            method: input.method,
            data: input.data,
            listener: Arc::clone(&self.accepted.listener.name),
            certificate: self.verified_certificate().map(names),
            wall_ms: self.now.wall_ms,
        }
    }

    /// A certificate that only a proxy saw proves nothing: anyone who can reach the listener could
    /// claim it.
    pub(super) fn verified_certificate(&self) -> Option<&PeerCertificate> {
        self.accepted
            .certificate
            .as_deref()
            .filter(|certificate| certificate.subject_alternative_names.is_some())
    }

    fn authenticated(&mut self, mut outcome: Outcome) {
        let login = match (outcome.exchange, &mut self.connecting.login) {
            (Some(exchange), Some(login)) => {
                login.keep(exchange);
                None
            }
            _ => self.connecting.login.take(),
        };
        if let Some(login) = login
            .as_ref()
            .filter(|_| !self.local.node().topic_access.is_plain())
        {
            self.scope(&mut outcome.verdict, login.client_id(), None);
        }
        if let Some(remote) = login.as_ref().and_then(|login| login.remote())
            && let Verdict::Accept { principal, .. } = &outcome.verdict
            && let Some(service) = self.local.node().auth_service()
        {
            let held = service.hold(remote, Arc::clone(principal), Some(self.own_mailbox()));
            self.extras.get_mut().login = Some(held);
        }
        let accepted = matches!(outcome.verdict, Verdict::Accept { .. });
        self.apply_verdict(outcome.verdict);
        // The authenticators accepted the client, but the machine refused it.
        if accepted
            && let Some(login) = login
            && self.refused_with(ReasonCode::NotAuthorized)
        {
            let (cause, reason) = match self.identity {
                None => (LoginFailure::Will, WILL_NOT_AUTHORIZED),
                Some(_) => (LoginFailure::AnotherUser, "authentication as another user"),
            };
            let key = self.principal.session_key(login.client_id());
            self.record_refusal(
                &key,
                login.ip(),
                login.user_name().map(|name| &**name),
                cause,
                reason,
            );
            self.note_finding(
                &key,
                Kind::RefusedConnect,
                reason,
                login.user_name().map_or("", |name| name),
            );
        }
    }

    /// Refuses a client whose id has a session of another user.
    pub(super) fn refuse_foreign_session(&mut self, identity: &Identity) {
        let facts = &identity.facts;
        let code = ReasonCode::NotAuthorized;
        let user_name = facts.username.as_deref();
        self.machine
            .disconnect(code, FOREIGN_SESSION, false, self.now, &mut self.effects);
        self.record_refusal(
            &facts.client_id,
            facts.client_ip.as_deref(),
            user_name,
            LoginFailure::of(code),
            FOREIGN_SESSION,
        );
        self.note_finding(
            &facts.client_id,
            Kind::RefusedConnect,
            FOREIGN_SESSION,
            user_name.unwrap_or_default(),
        );
    }

    /// Collects the details needed to log a refusal that happens before authentication.
    pub(in crate::actor::client) fn refusal_details(
        &self,
        packet: &Packet,
    ) -> Option<EarlyRefusal> {
        match packet {
            Packet::Connect(connect)
                if connect
                    .will
                    .as_ref()
                    .is_some_and(|will| topic_name::is_reserved(&will.topic)) =>
            {
                let gate = self.local.node().auth_service();
                let is_loggable =
                    |name: &&ByteString| gate.is_none_or(|gate| gate.may_log_user_name(name));
                Some(EarlyRefusal::ReservedWill(
                    connect.client_id.clone(),
                    connect.username.as_ref().filter(is_loggable).cloned(),
                ))
            }
            Packet::Auth(_) => Some(EarlyRefusal::Method),
            _ => None,
        }
    }

    /// Counts and logs the refusal, if the machine refused the packet for this reason.
    pub(in crate::actor::client) fn record_early_refusal(&self, details: EarlyRefusal) {
        let address = self
            .accepted
            .peer_ip
            .map(|ip| ip.to_canonical().to_string());
        match (details, &self.identity, &self.connecting.login) {
            (EarlyRefusal::ReservedWill(client_id, user_name), ..)
                if self.refused_with(ReasonCode::TopicNameInvalid) =>
            {
                let reason = "will topic starts with '$'";
                self.record_refusal(
                    &client_id,
                    address.as_deref(),
                    user_name.as_deref(),
                    LoginFailure::Will,
                    reason,
                );
            }
            (EarlyRefusal::Method, Some(_), _) | (EarlyRefusal::Method, _, Some(_))
                if self.refused_with(ReasonCode::BadAuthenticationMethod) =>
            {
                let (client_id, user_name) = match (&self.identity, &self.connecting.login) {
                    (Some(identity), _) => (
                        &identity.facts.client_id,
                        identity.facts.username.as_deref(),
                    ),
                    (None, Some(login)) => {
                        (login.client_id(), login.user_name().map(|name| &**name))
                    }
                    (None, None) => return,
                };
                let reason = "authentication method is not the one of CONNECT";
                let cause = LoginFailure::BadAuthenticationMethod;
                self.record_refusal(client_id, address.as_deref(), user_name, cause, reason);
            }
            _ => {}
        }
    }

    /// Whether the machine just ended the connection with this code, in an effect that has not run
    /// yet.
    fn refused_with(&self, code: ReasonCode) -> bool {
        let carries_code = |effect: &Effect| match effect {
            Effect::Send(Packet::Connack(connack)) => connack.reason_code == code,
            Effect::End(end) => end.reason_code == Some(code),
            _ => false,
        };
        self.machine.closing_code() == Some(code)
            || (self.machine.is_closed() && self.effects.iter().any(carries_code))
    }

    pub(in crate::actor::client) fn record_refusal(
        &self,
        client_id: &str,
        ip: Option<&str>,
        user_name: Option<&str>,
        cause: LoginFailure,
        reason: &'static str,
    ) {
        let node = self.local.node();
        node.metrics.own.login_failed(cause);
        if node.events.is_on() {
            node.events.record(&Event::LoginFailed {
                who: ClientInfo {
                    client_id: Some(client_id),
                    ip,
                },
                user_name,
                reason,
            });
        }
        log_refusal(ip, client_id, user_name, reason);
    }

    fn own_mailbox(&self) -> ClientMailbox {
        Mailbox::new(Arc::clone(&self.inbox))
    }

    fn apply_verdict(&mut self, verdict: Verdict) {
        if let Verdict::Accept { principal, .. } = &verdict {
            if self.has_ended()
                || principal
                    .imposed_client_id()
                    .is_some_and(|id| self.refuse_if_banned(&principal.session_key(id)))
            {
                return;
            }
            if self.may_become(principal) {
                self.principal = Arc::clone(principal);
                self.reauthorize();
                if self.identity.is_some() {
                    self.record_login();
                    // The new login may name other roles, whose changes the client must follow.
                    self.own_mailbox().post(ClientItem::RECHECK);
                }
            }
        }
        self.machine
            .handle_authenticated(verdict, self.now, &mut self.effects);
    }

    /// Counts an authentication timeout, if the timer that fired closed the connection during
    /// login.
    pub(in crate::actor::client) fn count_login_timeout(&mut self) {
        if self.has_ended()
            && let Some(login) = self.connecting.login.take()
        {
            login.timed_out();
        }
    }
}
