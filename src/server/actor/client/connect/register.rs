//! Registers an authenticated connection with its shard, or refuses it.

use std::sync::Arc;
use std::time::Duration;

use actix::Context;

use crate::actor::auth::explain::FOREIGN_SESSION;
use crate::actor::auth::refusals::Refused;
use crate::actor::client::{Client, reauthorize};
use crate::actor::findings::{RefusalCause, cause_of_code};
use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::{Grant, Identity};
use crate::cluster::Cluster;
use crate::config::rbac::Substitutes;
use crate::mqtt::ReasonCode;
use crate::replica::ConnectCommand;
use crate::replica::command::{TakeOver, WillRecord};
use crate::session::{Registered, Registration};
use crate::signal::ConnectionFacts;
use crate::telemetry::RateLimited;
use crate::telemetry::native_metrics::LoginFailure;

use super::registering::{NotRegistered, PendingRegistration, Registering};
use super::{TOO_MANY_LEVELS, Who, address_text, takeover};

static OTHER_OWNER: RateLimited = RateLimited::new(Duration::from_secs(60));
static NESTED_NAME: RateLimited = RateLimited::new(Duration::from_secs(60));

impl Client {
    pub(in crate::actor::client) fn register(&mut self, mut registration: Registration) {
        if self.refuse_connect(&mut registration) {
            return;
        }
        if self.needs_review_at_connect() {
            return self.review_at_connect(registration);
        }
        let Some(permit) = self.acquire_connection_permit(&registration.client_id) else {
            return;
        };
        let admitted = match self.admit_tenant(&registration) {
            Ok(admitted) => admitted,
            Err((code, refused)) => return self.refuse_for_now(&registration, code, refused),
        };
        self.warn_of_nested_name();
        let node = self.local.node();
        let mut checks_owner = self.rules().ownership.is_enabled && node.auth_service().is_some();
        if checks_owner && self.principal.user_name().is_none() {
            // Nobody has verified the name in CONNECT, so it must not stand for the session's
            // owner.
            checks_owner = !registration.username.take().is_some_and(|name| {
                node.has_unverified_session(&registration.client_id, &name, &self.accepted)
            });
        }
        let identity = self.identity_of(&registration);
        let Some(charge) = self.reserve_session(&registration, &identity) else {
            return;
        };
        let window = registration.send_window;
        let clean_start = registration.clean_start;
        let expiry_s = registration.session_expiry_interval_s;
        let will_delay_s = registration
            .will
            .as_ref()
            .map(|will| will.delay_interval_s.min(expiry_s));
        let mut command = self.connect_command(registration, &identity);
        command.is_for_owner = checks_owner;
        let node = self.local.node();
        let has_messages = node.cluster().is_some_and(Cluster::has_recent_message);
        // The wait for a flush says nothing about the logs, and must not keep other clients out.
        let pending = if takeover::needs_flush(node, identity.client()) {
            None
        } else {
            self.local.connect_window.begin(has_messages)
        };
        let outcome = self.submit_connect(command, identity.clone(), self.stored_window(window));
        self.identity = Some(identity);
        self.defer(outcome, move |outcome, client, ctx| {
            drop((admitted, charge));
            if let Some(pending) = pending {
                pending.end(outcome.is_ok());
            }
            if let Ok(claim) = &outcome {
                client.open_grammar(clean_start, window, claim.session_present());
            }
            client.registered(outcome, ctx);
            if client.acceptance.is_accepted() {
                permit.keep();
                client.record_connected(clean_start, expiry_s);
                if client.lifecycle.is_closing() {
                    // A packet right after the CONNECT closed the connection.
                    client.record_end();
                }
            }
            if let Some(delay_s) = will_delay_s {
                client.follow_will(delay_s);
            }
            client.refresh_permissions();
            client.run_effects(ctx);
        });
    }

    fn warn_of_nested_name(&self) {
        let Some(user) = self.principal.user_name().filter(|name| name.contains('/')) else {
            return;
        };
        let names = Substitutes {
            client_id: "id",
            user_name: Some(user),
        };
        let mut rules = self.principal.rules();
        if rules.any(|(_, permission)| permission.topic.filter(names).is_none()) {
            crate::warn_limited!(
                NESTED_NAME,
                ?user,
                "a permission with the user name in its topic allows nothing for a name with /; give the user a role with its own topics"
            );
        }
    }

    /// Refuses the CONNECT, and returns true, if this node has a reason that does not depend on the
    /// stored session.
    fn refuse_connect(&mut self, registration: &mut Registration) -> bool {
        if self.refuse_deep_will(registration) || self.refuse_at_limit(&registration.client_id) {
            return true;
        }
        let refusal = self
            .admit_with_grammar(registration)
            .err()
            .or_else(|| self.refuse_unless_serving());
        if let Some(code) = refusal {
            self.refuse_registration(&registration.client_id, code);
        }
        refusal.is_some()
    }

    /// Refuses the CONNECT, and returns true, if its Will's topic has too many levels.
    fn refuse_deep_will(&mut self, registration: &Registration) -> bool {
        let Some(will) = &registration.will else {
            return false;
        };
        let stripped = self
            .principal
            .mount_point()
            .and_then(|it| it.strip_topic(&will.message.topic));
        let is_deep = self
            .rules()
            .limits
            .has_too_many_levels(stripped.as_deref().unwrap_or(&will.message.topic));
        if is_deep {
            self.refuse(
                Who::client(&registration.client_id),
                ReasonCode::TopicNameInvalid,
                Refused::new(RefusalCause::WillTopic, TOO_MANY_LEVELS),
            );
        }
        is_deep
    }

    fn refuse_unless_serving(&self) -> Option<ReasonCode> {
        let node = self.local.node();
        // The node's incarnation may have changed since the connection was accepted.
        let is_serving = |cluster: &Cluster| {
            node.accepts_clients() && self.connection.incarnation == cluster.incarnation()
        };
        (!node.cluster().is_some_and(is_serving)).then_some(ReasonCode::ServerUnavailable)
    }

    fn refuse_registration(&mut self, client_id: &str, code: ReasonCode) {
        let reason = match code {
            ReasonCode::ServerBusy => {
                "the cluster is too busy to store the session, try again in a few seconds"
            }
            ReasonCode::ServerUnavailable => {
                "the node is starting, stopping or unable to store the session"
            }
            _ => code.name(),
        };
        let redirects = self.local.node().settings.session.redirects_connects();
        let cause = match cause_of_code(code) {
            RefusalCause::Unavailable | RefusalCause::Limit if redirects => {
                RefusalCause::Redirected
            }
            cause => cause,
        };
        self.refuse(Who::client(client_id), code, Refused::new(cause, reason));
    }

    /// Refuses an authenticated client that may try again later.
    pub(in crate::actor::client) fn refuse_for_now(
        &mut self,
        registration: &Registration,
        code: ReasonCode,
        refused: Refused<'_>,
    ) {
        let user_name = self.principal.user_name().cloned();
        let who = Who::user(&registration.client_id, user_name.as_deref());
        self.refuse(who, code, refused.counted_as(LoginFailure::Busy));
    }

    fn identity_of(&self, registration: &Registration) -> Identity {
        let mut facts = ConnectionFacts {
            client_id: registration.client_id.clone(),
            client_id_assigned: registration.client_id_assigned,
            client_ip: self.accepted.peer_ip.map(address_text::of_client),
            node_ip: self.accepted.local.map(address_text::of_node),
            listener_port: Some(self.accepted.listener_port),
            secure: self.accepted.secure,
            protocol: registration.protocol,
            username: registration.username.as_deref().map(Arc::from),
            details: Default::default(),
            connected_at_ms: clock::wall_ms(),
        };
        if let Some(it) = self.accepted.certificate.as_deref() {
            facts.set_certificate_names(
                it.common_name.clone(),
                it.subject_alternative_names.clone(),
            );
        }
        if let Some(mount_point) = self.principal.mount_point() {
            facts.set_mount_point(mount_point.prefix());
        }
        if let Some(will) = &registration.will
            && let Some(login) = self.will_login(&facts, &will.message)
        {
            facts.set_login(&login);
        }
        Identity {
            shard: self.local.node().shard_of(&registration.client_id),
            persistent: registration.session_expiry_interval_s > 0,
            leaves_nothing: registration.session_expiry_interval_s == 0
                && registration.will.is_none(),
            facts: Arc::new(facts),
        }
    }

    fn connect_command(&self, registration: Registration, identity: &Identity) -> ConnectCommand {
        let node = self.local.node();
        ConnectCommand {
            connection: self.connection,
            clean_start: registration.clean_start,
            session_expiry_interval_s: registration.session_expiry_interval_s,
            will: registration.will.map(|w| WillRecord {
                message: Arc::new(*w.message),
                delay_interval_s: w.delay_interval_s,
            }),
            facts: Arc::clone(&identity.facts),
            user_properties: registration.user_properties,
            queue_limit: node.settings.queue.max_queue_size,
            discard_oldest: node.settings.queue.discard_oldest,
            lifecycle: node.renderer.lifecycle_wanted(),
            take_over: TakeOver::Any,
            is_for_owner: false,
        }
    }

    /// Submits the command. A resumed session then loses the subscriptions that the client may not
    /// have.
    fn submit_connect(
        &mut self,
        command: ConnectCommand,
        owner: Identity,
        window: usize,
    ) -> impl Future<Output = Result<PendingRegistration, NotRegistered>> + use<> {
        let node = Arc::clone(self.local.node());
        let connection = self.connection;
        let principal = Arc::clone(&self.principal);
        let denied = self.take_denied_at_resume();
        // A CONNECT that resumes a session cancels its delayed Will, so its own must take that place.
        let replaces_will = !command.clean_start
            && command
                .will
                .as_ref()
                .is_some_and(|it| it.delay_interval_s > 0)
            && node.routing.client(owner.client()).is_some();
        let submitted = takeover::connect_unless_minority(
            Arc::clone(&node),
            owner.shard,
            Arc::new(command),
            window,
        );
        let registered = Registering::new(Arc::clone(&node), owner.clone(), connection, submitted)
            .keeping_will(replaces_will);
        async move {
            let claim = registered.await?;
            if !claim.session_present() {
                return Ok(claim);
            }
            let forbidden =
                denied.unwrap_or_else(|| reauthorize::forbidden_filters(&node, &owner, &principal));
            if forbidden.is_empty() {
                return Ok(claim);
            }
            // On failure the claim is dropped, which undoes the registration. Boxed, because this
            // is rare and every CONNECT pays for the size of this future.
            let withdrawn =
                Box::pin(reauthorize::withdraw(node, owner, connection, forbidden)).await;
            withdrawn
                .map(|()| claim)
                .map_err(|_| NotRegistered::Refused(ReasonCode::ServerBusy))
        }
    }

    fn registered(
        &mut self,
        outcome: Result<PendingRegistration, NotRegistered>,
        ctx: &mut Context<Self>,
    ) {
        if self.lifecycle.is_closing() {
            return; // the peer has gone, and dropping the claim undoes the registration
        }
        let Some(identity) = self.identity.clone() else {
            return;
        };
        let connected = outcome.is_ok();
        if !connected {
            self.identity = None;
        }
        let outcome: Result<Registered, NotRegistered> = outcome.map(PendingRegistration::take);
        let resumed = outcome
            .as_ref()
            .is_ok_and(|registered| registered.session_present);
        match outcome {
            Ok(registered) => {
                self.machine
                    .handle_registered(Ok(registered), self.now, &mut self.effects)
            }
            Err(NotRegistered::Refused(ReasonCode::NotAuthorized)) => {
                crate::warn_limited!(
                    OTHER_OWNER,
                    client = ?identity.client(),
                    "refused a client whose ID has a session of another user; delete that session, or add \
                     <session-ownership><enabled>false</enabled></session-ownership> to <security>"
                );
                let refused = Refused::new(RefusalCause::ForeignSession, FOREIGN_SESSION);
                self.refuse(
                    Who::user(identity.client(), identity.facts.username.as_deref()),
                    ReasonCode::NotAuthorized,
                    refused.counted_as(LoginFailure::NotAuthorized),
                );
            }
            Err(NotRegistered::Refused(code)) => self.refuse_registration(identity.client(), code),
            Err(NotRegistered::Unknown) => {
                let reason = "the session's shard was unavailable";
                let refused = Refused::new(RefusalCause::Unavailable, reason);
                self.record_refusal(Who::client(identity.client()), refused);
                self.machine.registration_unknown(&mut self.effects);
            }
        }
        // The effects may send messages of shared subscriptions that came early, which lowers the
        // quota.
        let window = u16::try_from(self.machine.send_quota()).unwrap_or(u16::MAX);
        self.run_effects(ctx);
        if connected {
            self.outbound.set_window(window);
            self.acceptance.accept();
            self.is_resumed = resumed;
            self.local.node().metrics.connection_opened();
            let grant = Grant {
                facts: Arc::clone(&identity.facts),
                connection: self.connection,
                shard: identity.shard,
                may_have_entries: identity.persistent || resumed,
                window,
            };
            self.local.grant(self.connection.connection, grant, resumed);
            if resumed {
                self.await_first_window(ctx);
            }
        }
    }
}
