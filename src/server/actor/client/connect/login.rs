//! Connects the session machine's authentication steps to the node's `AuthService`.

use std::future::ready;
use std::sync::{Arc, LazyLock};

use actix::Context;
use bytestring::ByteString;

use crate::actor::auth::explain::WILL_NOT_AUTHORIZED;
use crate::actor::auth::refusals::Refused;
use crate::actor::auth::{AuthService, Outcome, Reply};
use crate::actor::client::Client;
use crate::actor::client::assigned_id::is_assigned;
use crate::actor::findings::{RefusalCause, cause_of_fault};
use crate::actor::mailbox::inbox::Mailbox;
use crate::actor::mailbox::messages::{ClientItem, ClientMailbox};
use crate::actor::mailbox::transport::PeerCertificate;
use crate::auth::{CertificateNames, Principal, Refusal, Request, Verdict};
use crate::mqtt::ReasonCode;
use crate::session::{AuthInput, Stage};
use crate::telemetry::native_metrics::LoginFailure;

use super::Who;

/// The principal of all clients on a node without authenticators.
static UNRESTRICTED: LazyLock<Arc<Principal>> = LazyLock::new(Arc::default);

pub(in crate::actor::client) fn unrestricted() -> Arc<Principal> {
    Arc::clone(&UNRESTRICTED)
}

impl Client {
    /// Authenticates the credentials that the machine collected.
    pub(in crate::actor::client) fn authenticate(&mut self, input: AuthInput) {
        // Do not hash a password for a client that the node would refuse anyway.
        if input.stage == Stage::Connect && self.refuse_at_limit(&input.client_id) {
            return;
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
        let Some(service) = self.local.node().auth_service().cloned() else {
            return self.admit_without_login(&input);
        };
        if input.stage == Stage::Connect && input.method.is_none() {
            // `abandoned` runs before a deferred request, and by then the rest of the current read
            // is buffered. An enhanced authentication reads on, and so sees the end of the stream.
            self.defer(ready(()), move |(), client, ctx| {
                if !client.has_ended() {
                    client.log_in(&service, input);
                    client.run_effects(ctx);
                }
            });
        } else {
            self.log_in(&service, input);
        }
    }

    /// For a node without authenticators.
    fn admit_without_login(&mut self, input: &AuthInput) {
        // [MQTT-4.12.0-1]
        if input.method.is_some() {
            let who = Who::client(&input.client_id);
            return self.refuse(who, Refusal::METHOD.code, Refused::of(Refusal::METHOD));
        }
        let mut verdict = Verdict::Accept {
            principal: unrestricted(),
            data: None,
        };
        if !self.local.node().topic_access.is_plain() {
            self.scope(&mut verdict, &input.client_id, input.user_name.as_ref());
        }
        if self.apply_verdict(verdict) {
            self.record_refusal_of_accepted(&input.client_id, None);
        }
    }

    fn log_in(&mut self, service: &Arc<AuthService>, input: AuthInput) {
        let reply = match (input.stage, &mut self.connecting.login) {
            (Stage::Further, Some(login)) => login.further(input.data.as_ref()),
            (Stage::Further, None) => {
                self.apply_verdict(Verdict::Refuse(Refusal::CREDENTIALS));
                return;
            }
            (Stage::Connect | Stage::Again, _) => {
                let request = self.request(input);
                let login = service.open(&request, self.accepted.peer_ip);
                let Some(mut login) =
                    login.map(|login| login.with_certificate(self.transport.certificate_sha256()))
                else {
                    // `open` has counted it as an overload.
                    let refused = Refused::of(Refusal::BUSY);
                    self.record_refusal(Who::client(&request.client_id), refused);
                    self.apply_verdict(Verdict::Refuse(Refusal::BUSY));
                    return;
                };
                if self.identity.is_none() {
                    login.mark_as_connect(is_assigned(&request.client_id, self.connection));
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
        let refused = Refused::new(RefusalCause::Banned, &reason).counted_as(LoginFailure::Banned);
        self.refuse(Who::client(client_id), ReasonCode::Banned, refused);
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
        if self.apply_verdict(outcome.verdict)
            && let Some(login) = login
        {
            let user_name = login.user_name().map(|name| &**name);
            self.record_refusal_of_accepted(login.client_id(), user_name);
        }
    }

    /// Records why the machine has refused a client that the authenticators accepted.
    #[cold]
    fn record_refusal_of_accepted(&mut self, client_id: &ByteString, user_name: Option<&str>) {
        let is_connect = self.identity.is_none();
        let fault = is_connect.then(|| self.take_fault()).flatten();
        let refused = match &fault {
            Some(fault) => Refused::new(cause_of_fault(fault), &fault.text),
            // The machine reports no fault for this one.
            None if is_connect => Refused::new(RefusalCause::WillDenied, WILL_NOT_AUTHORIZED)
                .counted_as(LoginFailure::Will),
            None => Refused::new(RefusalCause::Other, "authentication as another user")
                .counted_as(LoginFailure::AnotherUser),
        };
        let key = self.principal.session_key(client_id);
        self.record_refusal(Who::user(&key, user_name), refused);
    }

    fn own_mailbox(&self) -> ClientMailbox {
        Mailbox::new(Arc::clone(&self.inbox))
    }

    /// Returns true if the verdict accepts the client, but the machine refuses it.
    fn apply_verdict(&mut self, verdict: Verdict) -> bool {
        let mut may_be_refused = false;
        if let Verdict::Accept { principal, .. } = &verdict {
            if self.has_ended()
                || principal
                    .imposed_client_id()
                    .is_some_and(|id| self.refuse_if_banned(&principal.session_key(id)))
            {
                return false;
            }
            may_be_refused = self.identity.is_none() || !self.may_become(principal);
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
        may_be_refused && self.has_ended()
    }

    /// Counts an authentication timeout, if the timer that fired closed the connection during
    /// login.
    pub(in crate::actor::client) fn count_login_timeout(&mut self) {
        if self.has_ended()
            && let Some(login) = self.connecting.login.take()
        {
            login.timed_out();
            if self.identity.is_none() {
                self.take_fault();
            }
        }
    }
}
