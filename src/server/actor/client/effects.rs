//! Runs the session machine's effects.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::Context;

use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::{Grant, Identity};
use crate::actor::mailbox::patterns;
use crate::actor::shared;
use crate::actor::worker::ack_delay;
use crate::cluster::Cluster;
use crate::mqtt::{Delivery, Packet, QoS, ReasonCode, Source};
use crate::replica::command::{QueueStep, TakeOver, WillRecord};
use crate::replica::{Command, ConnectCommand, ConnectionRef, Extension, IN_FLIGHT_MAX, State};
use crate::session::{AckOutcome, Effect, End, Registered, Registration, Stage};
use crate::signal::{ConnectionFacts, DropReason, Initiator, Receiver, TlsNames};
use crate::telemetry::RateLimited;

use super::deregister::{self, Claim, NotRegistered, Registering};
use super::publishes::PublishRequest;
use super::state::Lifecycle;
use super::{Client, address_text, buffers, reauthorize, takeover};

static NEAR_LIMIT: RateLimited = RateLimited::new(Duration::from_secs(10));

/// The client id for a client that sent none. It is unique because the connection reference is.
pub(super) fn assigned_client_id(connection: ConnectionRef) -> String {
    format!("tmq_{:x}_{:x}_{:x}", connection.node & 0xFFFF_FFFF, connection.incarnation, connection.connection)
}

impl Client {
    /// Runs all effects, then reports the progress of deliveries.
    pub(super) fn run_effects(&mut self, ctx: &mut Context<Self>) {
        self.run_pending_effects(ctx);
        self.report_progress(ctx);
    }

    /// Runs effects until none are left.
    pub(super) fn run_pending_effects(&mut self, ctx: &mut Context<Self>) {
        loop {
            if let Some(refusal) = self.machine.take_refusal() {
                self.count_refusal(refusal);
            }
            if let Some(denials) = self.machine.take_denials() {
                denials.iter().for_each(|denial| self.note_denial(denial.is_publish, &denial.topic, denial.qos));
            }
            while !self.effects.is_empty() {
                // Most packets have one effect, which needs no second list.
                if self.effects.len() == 1
                    && let Some(only) = self.effects.pop()
                {
                    self.run(only, ctx);
                    continue;
                }
                let mut running = std::mem::replace(&mut self.effects, buffers::effects());
                for effect in running.drain(..) {
                    self.run(effect, ctx);
                }
                buffers::give_back_effects(running);
            }
            self.deliver_delayed();
            if self.effects.is_empty() {
                break;
            }
        }
    }

    /// Submits the messages and reports the delivery progress since the last call.
    pub(super) fn report_progress(&mut self, ctx: &mut Context<Self>) {
        self.submit_run();
        self.report_deliveries(ctx);
    }

    /// Reports delivery progress since the last call to the shard, the dispatchers and the queue
    /// actor, in one batch each.
    pub(super) fn report_deliveries(&mut self, ctx: &mut Context<Self>) {
        if let Some(extras) = self.extras.existing() {
            extras.shared.report(|group, seqs| shared::report(self.local.node(), group, seqs));
        }
        self.report_to_patterns();
        self.submit_steps(ctx);
        if !self.submit_withheld() {
            self.unavailable();
            self.closing_soon(ctx);
        }
        if usize::from(self.window) > IN_FLIGHT_MAX {
            self.local.set_delaying(self.connection.connection, !self.delayed.is_empty());
        }
        if self.completed > 0 {
            let completed = std::mem::take(&mut self.completed);
            self.local.completed(self.connection.connection, completed as usize);
        }
    }

    fn run(&mut self, effect: Effect, ctx: &mut Context<Self>) {
        // Other effects may submit commands, which must not overtake the client's messages.
        if !matches!(effect, Effect::Send(_) | Effect::Acknowledge { .. } | Effect::Publish { .. }) || self.has_grammar() {
            self.submit_run();
        }
        match effect {
            Effect::Send(packet @ Packet::Connack(_)) if self.has_grammar() => {
                self.audit_login(&packet);
                self.write(&packet);
            }
            Effect::Send(packet) => self.write(&packet),
            Effect::Authenticate(input) if self.has_grammar() && input.stage == Stage::Connect => {
                self.extras.get_mut().logging_in = Some((*input.client_id).into());
                self.authenticate(*input);
            }
            Effect::Authenticate(input) => self.authenticate(*input),
            Effect::Register(registration) => self.register_when_started(*registration),
            Effect::Publish { ticket, message, receive } if self.has_grammar() => {
                self.publish_with_grammar(PublishRequest { ticket, message, receive });
            }
            Effect::Subscribe { ticket, subscriptions } if self.has_grammar() => {
                self.subscribe_with_grammar(ticket, subscriptions)
            }
            Effect::Unsubscribe { ticket, filters } if self.has_grammar() => self.unsubscribe_with_grammar(ticket, &filters),
            Effect::Publish { ticket, message, receive } => self.publish(PublishRequest { ticket, message, receive }),
            Effect::Release { ticket, packet_id } => self.release(ticket, packet_id),
            Effect::Subscribe { ticket, subscriptions } => self.subscribe_within_limit(ticket, subscriptions),
            Effect::Unsubscribe { ticket, filters } => self.unsubscribe(ticket, filters),
            Effect::Acknowledge { source, outcome } => self.acknowledge(source, outcome),
            Effect::Dropped { delivery, reason } => self.not_delivered(&delivery, QueueStep::Dropped(reason)),
            Effect::NotSent(packet) => self.record_not_sent(packet),
            Effect::Expired { delivery } => self.not_delivered(&delivery, QueueStep::Expired),
            Effect::End(end) => {
                // Acknowledgements received before the disconnect still count.
                self.report_progress(ctx);
                self.route_held();
                self.end(end);
            }
            Effect::Close => {
                self.lifecycle = Lifecycle::Closing;
                self.close_grammar();
                self.record_end();
            }
        }
    }

    pub(super) fn register(&mut self, mut registration: Registration) {
        let node = Arc::clone(self.local.node());
        if self.refuse_deep_will(&registration) {
            return;
        }
        if let Some(code) = self.refuse_at_limit().or_else(|| self.admit_with_grammar(&mut registration).err()) {
            return self.refuse_registration(&registration.client_id, code);
        }
        // The node's incarnation may have changed since the connection was accepted.
        let is_serving = |cluster: &&Cluster| node.accepts_clients() && self.connection.incarnation == cluster.incarnation();
        if node.cluster().filter(is_serving).is_none() {
            return self.refuse_registration(&registration.client_id, ReasonCode::ServerUnavailable);
        }
        let checks_owner = self.rules().ownership.is_enabled && node.auth_service().is_some();
        if checks_owner && self.principal.user_name().is_none() {
            // Nobody has verified the name in CONNECT, so it must not stand for the session's owner.
            registration.username = None;
        }
        let identity = self.identity_of(&registration);
        let window = registration.send_window;
        let (clean_start, expiry_s) = (registration.clean_start, registration.session_expiry_interval_s);
        let mut command = self.connect_command(registration, &identity);
        if checks_owner && let Some(cluster) = node.cluster() {
            // Until all nodes can apply that check, the local replica decides.
            let is_foreign = |state: &State| state.has_other_owner(&identity.facts, self.now.wall_ms);
            if cluster.cluster_version() >= Extension::SINCE {
                command.restrict_to_owner();
            } else if cluster.read(identity.shard, is_foreign) == Some(true) {
                return self.refuse_foreign_session(&identity);
            }
        }
        let command = Arc::new(command);
        // KubeMQ's own window is for its channels. Stored queues keep that of the node.
        let stored_window = if self.has_grammar() { window.min(node.settings.session.max_inflight.into()) } else { window };
        let submitted = takeover::connect_unless_minority(Arc::clone(&node), identity.shard, command, stored_window);
        let (connection, ending) = (self.connection, identity.clone());
        let principal = Arc::clone(&self.principal);
        let (owner, registered) = (identity.clone(), Registering::new(Arc::clone(&node), ending, connection, submitted));
        let outcome = async move {
            let claim = registered.await?;
            if !claim.session_present() {
                return Ok(claim);
            }
            let forbidden = reauthorize::forbidden_filters(&node, &owner, &principal);
            if forbidden.is_empty() {
                return Ok(claim);
            }
            // On failure the claim is dropped, which undoes the registration. Boxed, because this is
            // rare and every CONNECT pays for the size of this future.
            let withdrawn = Box::pin(reauthorize::withdraw(node, owner, connection, forbidden)).await;
            withdrawn.map(|()| claim).map_err(|_| NotRegistered::Refused(ReasonCode::ServerBusy))
        };
        self.identity = Some(identity);
        self.defer(outcome, move |outcome, client, ctx| {
            if let Ok(claim) = &outcome {
                client.open_grammar(clean_start, window, claim.session_present());
            }
            client.registered(outcome, ctx);
            if client.admission.is_accepted() {
                client.record_connected(clean_start, expiry_s);
                if client.lifecycle.is_closing() {
                    // A packet right after the CONNECT closed the connection.
                    client.record_end();
                }
            }
            client.follow_credentials();
            client.run_effects(ctx);
        });
    }

    fn refuse_registration(&mut self, client_id: &str, code: ReasonCode) {
        self.machine.handle_registered(Err(code), self.now, &mut self.effects);
        self.note_if_refused(client_id);
    }

    /// Enforces `restrictions/max-connections`: refuses with 0x97 above the limit, and warns from
    /// 90 % of it.
    pub(super) fn refuse_at_limit(&self) -> Option<ReasonCode> {
        let node = self.local.node();
        let (max, open) = (node.settings.max_connections?, node.connections.load(Ordering::Relaxed));
        if open.saturating_mul(10) >= max.saturating_mul(9) {
            crate::warn_limited!(NEAR_LIMIT, open, max, "connections are near or above restrictions/max-connections");
        }
        (open > max).then_some(ReasonCode::QuotaExceeded)
    }

    fn identity_of(&self, registration: &Registration) -> Identity {
        let certificate = self.accepted.certificate.as_deref();
        let facts = ConnectionFacts {
            client_id: registration.client_id.clone(),
            client_id_assigned: registration.client_id_assigned,
            client_ip: self.accepted.peer_ip.map(address_text::of_client),
            node_ip: self.accepted.local.map(address_text::of_node),
            listener_port: Some(self.accepted.listener_port),
            secure: self.accepted.secure,
            protocol: registration.protocol,
            username: registration.username.as_deref().map(Arc::from),
            tls: certificate
                .map(|c| TlsNames::new(c.common_name.clone(), c.subject_alternative_names.clone()))
                .unwrap_or_default(),
            connected_at_ms: clock::wall_ms(),
        };
        Identity {
            shard: self.local.node().shard_of(&registration.client_id),
            persistent: registration.session_expiry_interval_s > 0,
            leaves_nothing: registration.session_expiry_interval_s == 0 && registration.will.is_none(),
            facts: Arc::new(facts),
        }
    }

    fn connect_command(&self, registration: Registration, identity: &Identity) -> ConnectCommand {
        let node = self.local.node();
        ConnectCommand {
            connection: self.connection,
            clean_start: registration.clean_start,
            session_expiry_interval_s: registration.session_expiry_interval_s,
            will: registration.will.map(|w| WillRecord { message: Arc::new(*w.message), delay_interval_s: w.delay_interval_s }),
            facts: Arc::clone(&identity.facts),
            user_properties: registration.user_properties,
            queue_limit: node.settings.queue.max_queue_size,
            discard_oldest: node.settings.queue.discard_oldest,
            lifecycle: node.renderer.lifecycle_wanted(),
            take_over: TakeOver::Any,
        }
    }

    fn registered(&mut self, outcome: Result<Claim, NotRegistered>, ctx: &mut Context<Self>) {
        if self.lifecycle.is_closing() {
            return; // the peer has gone, and dropping the claim undoes the registration
        }
        let Some(identity) = self.identity.clone() else { return };
        let connected = outcome.is_ok();
        if !connected {
            self.identity = None;
        }
        let outcome: Result<Registered, NotRegistered> = outcome.map(Claim::take);
        let resumed = outcome.as_ref().is_ok_and(|registered| registered.session_present);
        match outcome {
            Ok(registered) => self.machine.handle_registered(Ok(registered), self.now, &mut self.effects),
            Err(NotRegistered::Refused(ReasonCode::NotAuthorized)) => self.refuse_foreign_session(&identity),
            Err(NotRegistered::Refused(code)) => self.refuse_registration(identity.client(), code),
            Err(NotRegistered::Unknown) => self.machine.registration_unknown(&mut self.effects),
        }
        // The effects may send messages of shared subscriptions that came early, which lowers the quota.
        let window = u16::try_from(self.machine.send_quota()).unwrap_or(u16::MAX);
        self.run_effects(ctx);
        if connected {
            self.window = window;
            self.admission.accept();
            self.local.node().metrics.connection_opened();
            let grant = Grant {
                facts: Arc::clone(&identity.facts),
                connection: self.connection,
                shard: identity.shard,
                may_have_entries: identity.persistent || resumed,
                window: self.window,
            };
            self.local.grant(self.connection.connection, grant, resumed);
        }
    }

    /// Disconnects because the shard is unreachable. The client can resume its session on another
    /// node.
    pub(super) fn unavailable(&mut self) {
        self.machine.disconnect(
            ReasonCode::ServerBusy,
            "the session's shard has no reachable leader",
            true,
            self.now,
            &mut self.effects,
        );
    }

    pub(super) fn acknowledge(&mut self, source: Source, outcome: AckOutcome) {
        if let Some(source) = patterns::source_of(&source) {
            return self.pattern_acknowledged(source, outcome);
        }
        match (source, outcome) {
            (Source::Queue { seq }, AckOutcome::Received) => self.steps.get_mut().push((seq, QueueStep::Received)),
            (Source::Queue { seq }, AckOutcome::Completed(_) | AckOutcome::Sent) => {
                self.steps.get_mut().push((seq, QueueStep::Completed));
                self.completed += 1;
            }
            (Source::Local, AckOutcome::Completed(_)) => self.completed += 1,
            (Source::Share { group, seq }, AckOutcome::Completed(_) | AckOutcome::Sent) => {
                self.extras.get_mut().shared.finish(&group, seq)
            }
            (Source::Local, AckOutcome::Sent | AckOutcome::Received)
            | (Source::Share { .. }, AckOutcome::Received)
            | (Source::Member { .. }, _) => {}
        }
    }

    pub(super) fn not_delivered(&mut self, delivery: &Delivery, step: QueueStep) {
        if patterns::source_of(&delivery.source).is_some() {
            return self.pattern_not_delivered(delivery);
        }
        if delivery.qos != QoS::AtMostOnce && !matches!(delivery.source, Source::Share { .. }) {
            self.completed += 1;
        }
        match &delivery.source {
            // The shard raises the signal, exactly once.
            Source::Queue { seq } => self.steps.get_mut().push((*seq, step)),
            Source::Local => self.raise(delivery, step, |identity| Receiver::Client(identity.client().clone())),
            Source::Member { group } => {
                let full = group.full();
                self.raise(delivery, step, |identity| Receiver::member(full.clone(), identity.client().clone()));
            }
            // The shard raises this signal too, because a dispatcher that moved between nodes may
            // have given the entry to several members.
            Source::Share { group, seq } => {
                if let Some(extras) = self.extras.existing() {
                    extras.shared.release(group, *seq);
                }
                shared::discard(self.local.node(), group.clone(), *seq, step, self.connection);
            }
        }
    }

    /// Drops a QoS 0 message because the socket is unwritable and the buffer limit is reached.
    pub(super) fn not_writable(&mut self, delivery: &Delivery) {
        let step = QueueStep::Dropped(DropReason::Qos0ChannelNotWritable);
        match &delivery.source {
            Source::Share { group, seq } => {
                // The member was already chosen, so the signal names it.
                let full = group.full();
                self.raise(delivery, step, |identity| Receiver::member(full.clone(), identity.client().clone()));
                self.extras.get_mut().shared.finish(group, *seq);
            }
            Source::Local | Source::Queue { .. } | Source::Member { .. } => self.not_delivered(delivery, step),
        }
    }

    fn raise(&self, delivery: &Delivery, step: QueueStep, receiver: impl Fn(&Identity) -> Receiver) {
        let Some(identity) = &self.identity else { return };
        let signals = &self.local.node().signals;
        match step {
            QueueStep::Dropped(reason) => signals.dropped(delivery, receiver(identity), reason, clock::wall_ms()),
            QueueStep::Expired => signals.expired(delivery, receiver(identity), clock::wall_ms()),
            QueueStep::Completed | QueueStep::Received => {}
        }
    }

    /// Submits this turn's steps as one command. PUBREL waits until its step is stored, and so does the
    /// successor of an expired entry.
    fn submit_steps(&mut self, ctx: &mut Context<Self>) {
        // Keep the box for the next turn.
        let steps = self.steps.existing().map(std::mem::take).unwrap_or_default();
        if steps.is_empty() {
            return;
        }
        let Some(identity) = &self.identity else { return };
        let Some(cluster) = self.local.node().cluster() else { return };
        let received: Vec<u64> = steps.iter().filter(|(_, s)| *s == QueueStep::Received).map(|(seq, _)| *seq).collect();
        let expired = steps.iter().rfind(|(_, step)| *step == QueueStep::Expired).map(|(seq, _)| *seq);
        let delay = |state: &State| Some(ack_delay::of_session(state, state.session(identity.client())?, self.window, &steps));
        let delay_ms = cluster.read(identity.shard, delay).flatten().unwrap_or(0);
        if delay_ms == ack_delay::BACKLOG_MS {
            // The window is full, so nothing is written until the client's next acknowledgements have arrived.
            self.transport.send_tcp_ack();
        }
        let command = Command::Acknowledge { client: identity.client().clone(), connection: self.connection, steps };
        if received.is_empty() && expired.is_none() {
            if cluster.submit_with_next(identity.shard, command, delay_ms).is_err() {
                // Not stored, so the messages count as unacknowledged and are sent again on the
                // next connection.
                self.unavailable();
                self.closing_soon(ctx);
            }
            return;
        }
        let submitted = cluster.submit(identity.shard, command);
        self.defer(submitted, move |outcome, client, ctx| {
            match outcome {
                Ok(_) => {
                    if let Some(extras) = client.extras.existing() {
                        extras.expired_seq.take_if(|seq| Some(*seq) <= expired);
                    }
                    for seq in received {
                        client.machine.handle_acknowledged(&Source::Queue { seq }, client.now, &mut client.effects);
                    }
                }
                Err(_) => client.unavailable(),
            }
            client.run_effects(ctx);
        });
    }

    fn closing_soon(&mut self, ctx: &mut Context<Self>) {
        for effect in std::mem::take(&mut self.effects) {
            self.run(effect, ctx);
        }
    }

    fn end(&mut self, end: End) {
        self.ended = (end.initiator, end.reason_code);
        self.propose_end(end);
    }

    /// Submits the disconnect of a connection whose actor panicked.
    pub(super) fn fail(&self) {
        self.propose_end(End {
            initiator: Initiator::Unspecified,
            reason_code: None,
            will: true,
            session_expiry_interval_s: None,
        });
    }

    /// Says that this node is stopping or lagging, so that the client's shared subscriptions wait for it.
    fn node_condition(&self) -> Option<ReasonCode> {
        let cluster = self.local.node().cluster()?;
        let code = if self.flags.node_stopping || cluster.is_draining_or_stopping() {
            ReasonCode::ServerShuttingDown
        } else {
            cluster.is_stale().then_some(ReasonCode::ServerBusy)?
        };
        (cluster.cluster_version() >= Extension::SINCE).then_some(code)
    }

    fn propose_end(&self, end: End) {
        let Some(identity) = &self.identity else { return };
        // As in HiveMQ, a stopping node reports its disconnects as UNSPECIFIED, without a reason
        // code.
        let (initiator, reason_code) = if self.flags.node_stopping && end.initiator == Initiator::Server {
            (Initiator::Unspecified, None)
        } else {
            (end.initiator, end.reason_code.map(ReasonCode::byte))
        };
        let command = Command::Disconnect {
            client: identity.client().clone(),
            connection: self.connection,
            initiator,
            reason_code: if initiator == Initiator::Unspecified {
                self.node_condition().map(ReasonCode::byte)
            } else {
                reason_code
            },
            will: end.will && !self.flags.will_revoked,
            session_expiry_interval_s: end.session_expiry_interval_s,
            sent_seq: self.sent_seq,
        };
        let submitted = deregister::submit(Arc::clone(self.local.node()), identity, command, self.connection);
        self.local.close_pacer.await_outcome(identity.shard, Box::pin(submitted));
    }
}
