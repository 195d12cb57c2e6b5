//! The states and the public interface of the protocol machine.

mod authorize;
mod backlog;
mod reorder;
#[cfg(test)]
mod reorder_test;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use bytestring::ByteString;

use super::lazy_box::LazyBox;
use crate::auth::{Principal, Refusal, Verdict};
use crate::authorization::ServiceAnswer;
use crate::connection::authenticate::{Authentication, Exchanged, WillCheck};
use crate::connection::closing::{Cause, Closing};
use crate::connection::connected::{Connected, Next};
use crate::connection::end;
use crate::handshake::connect::{self, Negotiated};
use crate::interface::activity::{Activity, Reports};
use crate::interface::effect::{Effect, End, Registered, Ticket};
use crate::kubemq::Grammar;
use crate::limits::error::Violation;
use crate::limits::lifetime::Lifetime;
use crate::limits::peer::Peer;
use crate::limits::settings::SessionSettings;
use crate::limits::switches::{Switch, Switches};
use crate::mqtt::codec::DecodeError;
use crate::mqtt::packet::{Connect, PacketId};
use crate::mqtt::{Delivery, Packet, ProtocolVersion, PublishRefusal, ReasonCode, Source};
use crate::outbound::refused::KeptMessage;
use backlog::{Backlog, Input};

pub use crate::interface::now::Now;

/// Limit on inputs that wait for the registration, or behind a PUBLISH that waits for a SUBSCRIBE.
/// A caller that obeys `wants_input` never reaches it.
const BACKLOG_LEN_MAX: usize = 64;

/// Maximum size of CONNECT in bytes, which limits the memory of unauthenticated clients. All fields
/// at their maximum total under 0.7 MB. The rest is for User Properties, which the protocol does
/// not limit.
const CONNECT_SIZE_MAX_BYTES: usize = 1024 * 1024;

/// One connection's protocol state. It emits nothing after [`Effect::Close`].
#[derive(Debug)]
pub struct Machine {
    settings: Arc<SessionSettings>,
    /// Kept outside `state`, because the last packet is encoded after the state is dropped.
    protocol: Option<ProtocolVersion>,
    state: State,
    backlog: Backlog,
    /// Kept outside `state`, because they are read after the connection has ended.
    reports: LazyBox<Reports>,
    acknowledges_before_close: bool,
    refusal: Option<PublishRefusal>,
    grammar: Option<Grammar>,
    announced_window_max: u16,
    switches: Switches,
}

#[derive(Debug)]
enum State {
    /// The deadline is in monotonic ms; `None` waits forever.
    AwaitConnect {
        deadline_ms: Option<u64>,
    },
    /// The client is not authenticated yet, and its shard is not involved.
    Authenticating(Box<Authentication>),
    AwaitRegistration(Box<Negotiated>),
    Connected(Box<Connected>),
    Closing(Box<Closing>),
    Closed,
}

impl Machine {
    /// A machine that awaits CONNECT.
    pub fn new(settings: Arc<SessionSettings>, now: Now) -> Self {
        let timeout_ms = settings.no_connect_idle_timeout_ms;
        let deadline_ms = (timeout_ms > 0).then(|| now.mono_ms.saturating_add(timeout_ms));
        Self {
            settings,
            protocol: None,
            state: State::AwaitConnect { deadline_ms },
            backlog: Backlog::default(),
            reports: LazyBox::default(),
            acknowledges_before_close: false,
            refusal: None,
            grammar: None,
            announced_window_max: 0,
            switches: Switches::default(),
        }
    }

    /// Makes the machine send the acknowledgements that it owes before it ends a connection. While
    /// it waits for the answers, `closing_code` is set. The caller must limit that time with
    /// `close_now`.
    #[must_use]
    pub fn acknowledging_before_close(self) -> Self {
        Self {
            acknowledges_before_close: true,
            ..self
        }
    }

    /// Gives a client that announces a Receive Maximum above `max_inflight` that send window, up to
    /// `max`.
    #[must_use]
    pub fn with_announced_window_max(self, max: u16) -> Self {
        Self {
            announced_window_max: max,
            ..self
        }
    }

    /// Makes the machine discard a denied message or Will, instead of ending the connection.
    #[must_use]
    pub fn refusing_denied_publishes(mut self, is_on: bool) -> Self {
        self.switches.set(Switch::RefuseDeniedPublish, is_on);
        self
    }

    /// Makes the machine read `$queue/t` as `$share/$queue/t`.
    #[must_use]
    pub fn with_queue_prefix(mut self, is_on: bool) -> Self {
        self.switches.set(Switch::QueuePrefix, is_on);
        self
    }

    /// Makes the machine serve a listener with KubeMQ's topic grammar. The machine applies the
    /// grammar to CONNECT and gives the Will its canonical topic. The caller applies it to messages
    /// and filters, and checks their permissions:
    ///
    /// - `Effect::Publish` may have a `$` topic or the RETAIN flag, and NotAuthorized in its answer
    ///   does not end an MQTT 5 connection.
    /// - `Effect::Subscribe` and `Effect::Unsubscribe` have each filter as written, unparsed.
    #[must_use]
    pub fn with_kubemq_grammar(self, grammar: Grammar) -> Self {
        Self {
            grammar: Some(grammar),
            ..self
        }
    }

    pub fn kubemq_grammar(&self) -> Option<Grammar> {
        self.grammar
    }

    /// The code that the connection will end with once the owed acknowledgements are sent.
    pub fn closing_code(&self) -> Option<ReasonCode> {
        if let State::Closing(closing) = &self.state {
            Some(closing.cause.code)
        } else {
            None
        }
    }

    /// Stops waiting for owed acknowledgements. It does nothing unless `closing_code` is set.
    pub fn close_now(&mut self, out: &mut Vec<Effect>) {
        if let State::Closing(closing) = &self.state {
            closing.cause.close(&closing.connected, out);
            self.state = State::Closed;
        }
    }

    /// Why the machine refused a PUBLISH since the last call. Refusals that the caller passes to
    /// `handle_published` are not included.
    pub fn take_refusal(&mut self) -> Option<PublishRefusal> {
        self.refusal.take()
    }

    /// The denials and the fault since the last call, if there are any.
    pub fn take_reports(&mut self) -> Option<Reports> {
        self.reports.get().is_some().then(|| self.reports.take())
    }

    /// `None` unless connected.
    pub fn activity(&self) -> Option<Activity> {
        let State::Connected(connected) = &self.state else {
            return None;
        };
        Some(
            connected
                .counters
                .activity(connected.outbound.window(), connected.outbound.send_quota()),
        )
    }

    /// The topic that the client has set for a Topic Alias.
    pub fn aliased_topic(&self, alias: u16) -> Option<ByteString> {
        let State::Connected(connected) = &self.state else {
            return None;
        };
        connected.inbound.aliases.get(alias)
    }

    /// Replaces the permissions of a connected client, for the packets that follow.
    pub fn set_principal(&mut self, principal: Arc<Principal>) {
        if let State::Connected(connected) = &mut self.state {
            connected.principal = principal;
        }
    }

    /// The protocol version, known from CONNECT on. It stays available after the close.
    pub fn protocol(&self) -> Option<ProtocolVersion> {
        self.protocol
    }

    /// The largest packet accepted from the peer now, bytes.
    pub fn max_packet_size_bytes(&self) -> usize {
        let max = self.settings.max_packet_size_bytes as usize;
        if matches!(self.state, State::AwaitConnect { .. }) {
            max.min(CONNECT_SIZE_MAX_BYTES)
        } else {
            max
        }
    }

    /// Whether `Effect::Close` was emitted.
    pub fn is_closed(&self) -> bool {
        matches!(self.state, State::Closed)
    }

    /// Whether the caller may read the socket and pass in the next packet.
    ///
    /// It is false during a plain login or the registration, while too many requests are pending,
    /// while a PUBLISH waits for an earlier SUBACK, and after the close. Any packet or response can
    /// change it. The Keep Alive timer is suspended while it is false.
    pub fn wants_input(&self) -> bool {
        self.wants_input_besides(0)
    }

    /// Like [`Self::wants_input`], if `held` of the pending publishes wait in the caller, which
    /// limits them itself.
    pub fn wants_input_besides(&self, held: usize) -> bool {
        match &self.state {
            State::AwaitConnect { .. } => true,
            // Keep reading, to detect packets that are not allowed before CONNACK [MQTT-3.1.2-30].
            State::Authenticating(authentication) => authentication.is_exchange(),
            State::AwaitRegistration(negotiated) => {
                negotiated.method.is_some() && self.backlog.is_empty()
            }
            State::Closing(_) | State::Closed => false,
            State::Connected(connected) => {
                (self.backlog.is_empty() || self.reads_ahead()) && connected.has_capacity(held)
            }
        }
    }

    /// Handles one packet. `assigned_id` must return a unique client id, for a CONNECT with an
    /// empty one.
    pub fn handle_packet(
        &mut self,
        packet: Packet,
        assigned_id: &dyn Fn() -> String,
        now: Now,
        out: &mut Vec<Effect>,
    ) {
        self.handle_classified_packet(packet, false, assigned_id, now, out);
    }

    /// Like `handle_packet`. With `is_bridged`, a bridge names the topic of the PUBLISH or of the
    /// Will, so it may begin with `$`.
    pub fn handle_classified_packet(
        &mut self,
        packet: Packet,
        is_bridged: bool,
        assigned_id: &dyn Fn() -> String,
        now: Now,
        out: &mut Vec<Effect>,
    ) {
        if let State::Connected(connected) = &mut self.state {
            connected
                .keep_alive
                .on_packet(matches!(packet, Packet::Pingreq), now.mono_ms);
        }
        if !matches!(self.state, State::AwaitConnect { .. }) {
            return self.handle_input(Input::Packet(packet, is_bridged), now, out);
        }
        match packet {
            Packet::Connect(connect) => {
                self.handle_connect(*connect, is_bridged, assigned_id, now, out)
            }
            // [MQTT-3.1.0-1]
            _ => self.close(out),
        }
    }

    /// Notes that bytes arrived. Under the `hivemq` policy, this restarts the Keep Alive timer.
    pub fn handle_bytes(&mut self, now: Now) {
        if let State::Connected(connected) = &mut self.state {
            connected.keep_alive.on_bytes(now.mono_ms);
        }
    }

    /// Notes that a read ended inside a packet, of which `remaining_bytes` are still to come.
    pub fn handle_partial_packet(&mut self, remaining_bytes: usize, now: Now) {
        if let State::Connected(connected) = &mut self.state {
            connected
                .keep_alive
                .on_partial_packet(remaining_bytes, now.mono_ms);
        }
    }

    /// Restarts the Keep Alive timer while the broker is not reading, since the peer may have sent
    /// data.
    pub fn restart_keep_alive(&mut self, now: Now) {
        if let State::Connected(connected) = &mut self.state {
            connected.keep_alive.restart(now.mono_ms);
        }
    }

    /// Extends the Keep Alive deadline by the time that the broker paused reading.
    pub fn handle_pause(&mut self, paused_ms: u64) {
        if let State::Connected(connected) = &mut self.state {
            connected.keep_alive.pause(paused_ms);
        }
    }

    /// Handles undecodable input. `connect_version` is the version of a malformed CONNECT, if it
    /// could be read, and is ignored after CONNECT. Encode any refusal in the version that
    /// `protocol` then returns.
    pub fn handle_decode_error(
        &mut self,
        error: &DecodeError,
        connect_version: Option<ProtocolVersion>,
        now: Now,
        out: &mut Vec<Effect>,
    ) {
        if !matches!(self.state, State::AwaitConnect { .. }) {
            return self.handle_input(Input::Broken(error.clone()), now, out);
        }
        match (
            connect::version_to_refuse_in(error, connect_version),
            error.reason_code(),
        ) {
            // MQTT 3 has no return code for an invalid Will topic [MQTT-3.1.4-1].
            (Some(version), Some(ReasonCode::TopicNameInvalid)) if !version.is_v5() => {
                self.close(out)
            }
            (Some(version), Some(code)) => {
                self.protocol = Some(version);
                self.state = State::Closed;
                connect::refuse(&Peer::unknown(version), code, &error.to_string(), out);
            }
            _ => self.close(out),
        }
    }

    /// Handles the end of the stream, after all decodable input was passed in. Backlogged input is
    /// processed first, so keep the machine until `Effect::Close`.
    pub fn handle_closed(&mut self, now: Now, out: &mut Vec<Effect>) {
        match self.state {
            State::AwaitConnect { .. } => self.close(out),
            _ => self.handle_input(Input::StreamEnded, now, out),
        }
    }

    /// Ends the connection, for example on takeover (0x8E), administrative action (0x98), shutdown
    /// (0x8B) or an unavailable shard (0x88). It ends at once, unless `acknowledging_before_close`
    /// delays it. Then a second call does not change the cause.
    ///
    /// Pass `notify_shard = false` if the shard already knows, as after a takeover or a lost
    /// incarnation. Then no `Effect::End` is emitted, and none is for an unauthenticated client.
    /// During registration, `Effect::End` follows a `Register` that may still be refused.
    pub fn disconnect(
        &mut self,
        code: ReasonCode,
        reason: &str,
        notify_shard: bool,
        _now: Now,
        out: &mut Vec<Effect>,
    ) {
        self.backlog.clear();
        match std::mem::replace(&mut self.state, State::Closed) {
            State::Closed => {}
            closing @ State::Closing(_) => self.state = closing,
            State::AwaitConnect { .. } => out.push(Effect::Close),
            State::Authenticating(authentication) => {
                self.refuse(&authentication.negotiated.peer, code, reason, out)
            }
            State::AwaitRegistration(negotiated) => {
                if notify_shard {
                    out.push(Effect::End(end::by_server(code)));
                }
                // No DISCONNECT before CONNACK [MQTT-3.14.0-1].
                connect::refuse_with_reference(
                    &negotiated.peer,
                    self.settings.redirect_connect(code),
                    reason,
                    out,
                );
            }
            State::Connected(connected) => {
                self.begin_close(
                    connected,
                    Cause {
                        code,
                        reason: Some(reason.to_owned()),
                        notify_shard,
                    },
                    out,
                );
            }
        }
    }

    /// Answer to `Effect::Authenticate`. An unexpected one is ignored.
    pub fn handle_authenticated(&mut self, verdict: Verdict, now: Now, out: &mut Vec<Effect>) {
        match std::mem::replace(&mut self.state, State::Closed) {
            State::Authenticating(authentication) if authentication.awaits_verdict() => {
                self.finish_authentication(*authentication, verdict, now, out);
            }
            closing @ State::Closing(_) => self.state = closing,
            other => {
                self.state = other;
                self.answer("AUTH", now, out, |connected, out| {
                    connected.authenticated(verdict, now, out)
                });
            }
        }
    }

    /// Answer to `Effect::Register`: the session, or the code CONNACK refuses with.
    pub fn handle_registered(
        &mut self,
        verdict: Result<Registered, ReasonCode>,
        now: Now,
        out: &mut Vec<Effect>,
    ) {
        let mut negotiated = match std::mem::replace(&mut self.state, State::Closed) {
            State::AwaitRegistration(negotiated) => negotiated,
            other => {
                self.state = other;
                return;
            }
        };
        let registered = match verdict {
            Ok(registered) => registered,
            Err(code) => {
                self.backlog.clear();
                // [MQTT-3.1.4-6]
                return connect::refuse_with_reference(
                    &negotiated.peer,
                    self.settings.redirect_connect(code),
                    code.name(),
                    out,
                );
            }
        };
        let connack = std::mem::take(&mut negotiated.connack);
        if !connect::accept(&negotiated.peer, registered.session_present, connack, out) {
            // CONNACK exceeds the client's Maximum Packet Size, so the client could never learn
            // that it is connected.
            self.report(None, Violation::ConnackTooLarge);
            return self.finish(end::by_server(ReasonCode::PacketTooLarge), out);
        }
        // [MQTT-3.2.2-4]: without a session there is nothing to resume.
        let received = if registered.session_present {
            registered.received_packet_ids
        } else {
            Vec::new()
        };
        if let Some(denial) = negotiated.denied_will.take() {
            self.reports.get_mut().add_denial(*denial);
        }
        let mut connected = Connected::new(Arc::clone(&self.settings), *negotiated, received, now);
        connected.inbound.switches = self.switches;
        self.state = State::Connected(Box::new(connected));
        self.drain_backlog(now, out);
    }

    /// Closes without a CONNACK, as a broker failure would, because the outcome of the registration
    /// is unknown.
    pub fn registration_unknown(&mut self, out: &mut Vec<Effect>) {
        if matches!(self.state, State::AwaitRegistration(_)) {
            self.close(out);
        }
    }

    /// Answer to `Effect::Publish`: Success, NoMatchingSubscribers, or a failure. Acknowledgements
    /// leave in the order the messages came [MQTT-4.6.0-2]. A failure ends a connection of MQTT 3,
    /// and NotAuthorized that of any version.
    pub fn handle_published(
        &mut self,
        ticket: Ticket,
        code: ReasonCode,
        now: Now,
        out: &mut Vec<Effect>,
    ) {
        self.answer("PUBLISH", now, out, |connected, out| {
            connected.publish_answered(ticket, code, out)
        });
    }

    /// Sets the cause that acknowledgements with Quota exceeded name in their Reason String.
    pub fn set_quota_cause(&mut self, cause: Option<crate::QuotaCause>) {
        if let State::Connected(connected) = &mut self.state {
            connected.peer.quota_cause = cause;
        }
    }

    /// Answer to `Effect::Release`.
    pub fn handle_released(&mut self, ticket: Ticket, now: Now, out: &mut Vec<Effect>) {
        self.answer("PUBREL", now, out, |connected, out| {
            connected.release_answered(ticket, out);
            Ok(())
        });
    }

    /// Answer to `Effect::Subscribe`: one code for each subscription of the effect (a granted QoS
    /// or a failure).
    pub fn handle_subscribed(
        &mut self,
        ticket: Ticket,
        codes: &[ReasonCode],
        now: Now,
        out: &mut Vec<Effect>,
    ) {
        self.answer("SUBSCRIBE", now, out, |connected, out| {
            connected.subscribe_answered(ticket, codes, out)
        });
    }

    /// Answer to `Effect::Unsubscribe`: whether each filter had a subscription.
    pub fn handle_unsubscribed(
        &mut self,
        ticket: Ticket,
        existed: &[bool],
        now: Now,
        out: &mut Vec<Effect>,
    ) {
        self.answer("UNSUBSCRIBE", now, out, |connected, out| {
            connected.unsubscribe_answered(ticket, existed, out);
            Ok(())
        });
    }

    /// The step `Received` of a delivery is stored: PUBREL may go.
    pub fn handle_acknowledged(&mut self, source: &Source, _now: Now, out: &mut Vec<Effect>) {
        if let State::Connected(connected) = &mut self.state {
            connected
                .outbound
                .received_stored(source, &connected.peer, out);
        }
    }

    /// The source of a message that is in flight to the client.
    pub fn source_of(&self, packet_id: PacketId) -> Option<&Source> {
        let State::Connected(connected) = &self.state else {
            return None;
        };
        connected.outbound.source_of(packet_id)
    }

    /// Messages of QoS above 0 that may be sent now (send quota, MQTT 5 section 4.9, and
    /// `max_inflight`); 0 unless connected.
    pub fn send_quota(&self) -> usize {
        match &self.state {
            State::Connected(connected) => connected.outbound.send_quota(),
            State::AwaitConnect { .. }
            | State::Authenticating(_)
            | State::AwaitRegistration(_)
            | State::Closing(_)
            | State::Closed => 0,
        }
    }

    /// Sends a message; the caller asked `send_quota` for QoS above 0. False, with nothing emitted,
    /// where the Packet Identifier of a `Source::Queue` is still in use, or the quota is 0: try
    /// again after an acknowledgement. False also unless connected.
    #[must_use]
    pub fn deliver(&mut self, delivery: Delivery, now: Now, out: &mut Vec<Effect>) -> bool {
        match &mut self.state {
            State::Connected(connected) => {
                let before = out.len();
                let is_taken = connected.outbound.deliver(
                    delivery,
                    &connected.peer,
                    connected.principal.mount_point(),
                    now,
                    out,
                );
                connected.counters.sent +=
                    u64::from(matches!(out.get(before), Some(Effect::Send(_))));
                is_taken
            }
            State::AwaitConnect { .. }
            | State::Authenticating(_)
            | State::AwaitRegistration(_)
            | State::Closing(_)
            | State::Closed => false,
        }
    }

    /// Like `deliver`, but appends the encoded PUBLISH to `out`. The caller must have run all
    /// earlier effects.
    ///
    /// Returns false and changes nothing if the packet is larger than `max_bytes`, may get a Topic
    /// Alias, or is not the only effect of the delivery. Use `deliver` then.
    #[must_use]
    pub fn encode_delivery(
        &mut self,
        delivery: &Delivery,
        now: Now,
        max_bytes: usize,
        out: &mut BytesMut,
    ) -> bool {
        let State::Connected(connected) = &mut self.state else {
            return false;
        };
        let full: &str = &delivery.message.topic;
        let own = connected
            .principal
            .mount_point()
            .map_or(Some(full), |mount_point| mount_point.strip_ordinary(full));
        // A report needs other properties under a mount point.
        let Some(topic) = own else { return false };
        let is_sent =
            connected
                .outbound
                .encode(delivery, topic, &connected.peer, now, max_bytes, out);
        connected.counters.sent += u64::from(is_sent);
        is_sent
    }

    /// Keeps the message of the last PUBLISH with QoS 1 or 2 that was not from `Source::Queue`,
    /// until the client accepts or refuses it.
    pub fn keep_last_sent(&mut self, message: KeptMessage) {
        if let State::Connected(connected) = &mut self.state {
            connected.outbound.keep_last_sent(message);
        }
    }

    /// Resends PUBREL for a resumed queue entry whose PUBREC is stored [MQTT-4.4.0-1]. It counts
    /// against the send window.
    pub fn resume_release(&mut self, seq: u64, _now: Now, out: &mut Vec<Effect>) {
        if let State::Connected(connected) = &mut self.state {
            connected.outbound.resume_release(seq, &connected.peer, out);
        }
    }

    /// When to call `handle_timeout` next, in monotonic ms; `None` if no timer is running.
    pub fn next_timeout(&self) -> Option<u64> {
        match &self.state {
            State::AwaitConnect { deadline_ms } => *deadline_ms,
            State::Authenticating(authentication) => Some(authentication.deadline_ms),
            State::Connected(connected) => {
                let keep_alive = if self.applies_keep_alive() {
                    connected.keep_alive.deadline_ms()
                } else {
                    None
                };
                let authentication = connected
                    .enhanced
                    .as_ref()
                    .and_then(|enhanced| enhanced.deadline_ms());
                let lifetime = connected
                    .lifetime
                    .as_deref()
                    .copied()
                    .map(Lifetime::deadline_ms);
                keep_alive
                    .into_iter()
                    .chain(authentication)
                    .chain(lifetime)
                    .chain(connected.inbound.close_at_ms())
                    .min()
            }
            State::AwaitRegistration(_) | State::Closing(_) | State::Closed => None,
        }
    }

    /// Handles the CONNECT, authentication, Keep Alive and credential expiry timers. It does
    /// nothing before `next_timeout`.
    pub fn handle_timeout(&mut self, now: Now, out: &mut Vec<Effect>) {
        if self.next_timeout().is_none_or(|due| now.mono_ms < due) {
            return;
        }
        let is_reading = self.applies_keep_alive();
        match &mut self.state {
            State::Authenticating(authentication) => {
                let violation = authentication.timeout();
                self.fail(violation, now, out);
            }
            State::Connected(connected) => {
                let authentication = connected
                    .enhanced
                    .as_ref()
                    .and_then(|enhanced| enhanced.timeout(now));
                let is_due = |due: Option<u64>| due.is_some_and(|due| due <= now.mono_ms);
                let violation = if let Some(violation) = authentication {
                    violation
                } else if is_due(connected.inbound.close_at_ms()) {
                    Violation::Refused(ReasonCode::NotAuthorized)
                } else if is_reading && is_due(connected.keep_alive.deadline_ms()) {
                    Violation::KeepAliveTimeout
                } else if connected
                    .lifetime
                    .as_ref()
                    .is_some_and(|lifetime| lifetime.is_over(now))
                {
                    Violation::CredentialsExpired
                } else {
                    if let Some(lifetime) = &mut connected.lifetime {
                        **lifetime = lifetime.checked_at(now);
                    }
                    return;
                };
                if violation == Violation::KeepAliveTimeout
                    && !connected.keep_alive.sends_disconnect()
                {
                    self.report(None, violation);
                    self.fail_silently(violation.reason_code(), out);
                } else {
                    self.fail(violation, now, out);
                }
            }
            State::AwaitConnect { .. } => self.close(out),
            State::AwaitRegistration(_) | State::Closing(_) | State::Closed => {}
        }
    }

    /// Whether the client's silence counts: it is being read, and none of its packets wait.
    fn applies_keep_alive(&self) -> bool {
        self.backlog.is_empty() && self.wants_input()
    }

    fn handle_connect(
        &mut self,
        mut connect: Connect,
        is_bridged: bool,
        assigned_id: &dyn Fn() -> String,
        now: Now,
        out: &mut Vec<Effect>,
    ) {
        self.protocol = Some(connect.protocol);
        let mut peer = Peer::new(&connect, &self.settings);
        peer.kubemq = self.grammar.is_some();
        let password = connect.password.take();
        let data = connect.properties.authentication_data.take();
        let checked = self.grammar.map_or(Ok(()), |grammar| {
            connect::apply_grammar(grammar, &mut connect)
        });
        let negotiate = |()| {
            connect::negotiate(
                connect,
                is_bridged,
                peer,
                &self.settings,
                self.announced_window_max,
                assigned_id,
                now.wall_ms,
            )
        };
        match checked.and_then(negotiate) {
            Ok((negotiated, registration)) => {
                let authentication =
                    Authentication::begin(negotiated, registration, password, data, now, out);
                self.state = State::Authenticating(Box::new(authentication));
            }
            // MQTT 3 has no return code for a malformed CONNECT [MQTT-3.1.4-1].
            Err(violation @ Violation::WillTopicInvalid) if !peer.protocol.is_v5() => {
                self.report(None, violation);
                self.close(out);
            }
            Err(violation) => {
                self.report(None, violation);
                self.state = State::Closed;
                let refusal = self.settings.redirect_connect(violation.reason_code());
                connect::refuse_with_reference(&peer, refusal, &violation.to_string(), out);
            }
        }
    }

    /// Handles the verdict on a CONNECT.
    fn finish_authentication(
        &mut self,
        mut authentication: Authentication,
        verdict: Verdict,
        now: Now,
        out: &mut Vec<Effect>,
    ) {
        let peer = authentication.negotiated.peer;
        match verdict {
            Verdict::Accept { principal, data } => match authentication.will_question(&principal) {
                None => self.accept(authentication, principal, data, None, out),
                Some(question) => {
                    out.push(Effect::Ask {
                        ticket: authorize::WILL_TICKET,
                        question: Box::new(question),
                    });
                    authentication.will_check = Some(Box::new(WillCheck { principal, data }));
                    self.state = State::Authenticating(Box::new(authentication));
                }
            },
            // KubeMQ has one code for missing and wrong credentials.
            Verdict::Refuse(Refusal {
                code: ReasonCode::NotAuthorized,
                reason,
                ..
            }) if peer.kubemq => {
                self.refuse(&peer, ReasonCode::BadUserNameOrPassword, reason, out);
            }
            // [MQTT-4.12.0-4]
            Verdict::Refuse(Refusal { code, reason, .. }) => self.refuse(&peer, code, reason, out),
            Verdict::Continue { data } => {
                let challenged = authentication.challenge(data, out);
                self.state = State::Authenticating(Box::new(authentication));
                if let Err(violation) = challenged {
                    self.fail(violation, now, out);
                }
            }
        }
    }

    /// Requests the registration of an authenticated client. `answer` is the service's about the
    /// Will.
    #[inline]
    fn accept(
        &mut self,
        mut authentication: Authentication,
        principal: Arc<Principal>,
        data: Option<Bytes>,
        answer: Option<ServiceAnswer>,
        out: &mut Vec<Effect>,
    ) {
        let peer = authentication.negotiated.peer;
        let accepted = match authentication.authorize_will(&principal, answer, self.switches) {
            Ok(()) => authentication.accept(principal, data, &self.settings),
            Err(violation) => Err(violation),
        };
        match accepted {
            Ok((negotiated, registration)) => {
                self.state = State::AwaitRegistration(negotiated);
                out.push(Effect::Register(registration));
            }
            Err(violation) => {
                // The caller records that one as a failed login.
                if violation != Violation::WillNotAuthorized {
                    self.report(None, violation);
                }
                self.refuse(&peer, violation.reason_code(), &violation.to_string(), out);
            }
        }
    }

    /// Refuses a CONNECT and discards the packets sent after it [MQTT-3.1.4-6].
    fn refuse(&mut self, peer: &Peer, code: ReasonCode, reason: &str, out: &mut Vec<Effect>) {
        self.backlog.clear();
        self.state = State::Closed;
        connect::refuse_with_reference(peer, self.settings.redirect_connect(code), reason, out);
    }

    /// Handles input during enhanced authentication, before CONNACK.
    fn handle_exchange(&mut self, input: Input, now: Now, out: &mut Vec<Effect>) {
        let State::Authenticating(authentication) = &mut self.state else {
            return;
        };
        match input {
            Input::Packet(packet, _) => match authentication.handle(packet, out) {
                Ok(Exchanged::Continue) => {}
                Ok(Exchanged::Left) => self.close(out),
                Err(violation) => self.fail(violation, now, out),
            },
            Input::Broken(error) => match error.reason_code() {
                Some(code) => self.disconnect(code, &error.to_string(), false, now, out),
                None => self.close(out),
            },
            Input::StreamEnded => self.close(out),
        }
    }

    /// Processes input after CONNECT, or adds it to the backlog.
    fn handle_input(&mut self, input: Input, now: Now, out: &mut Vec<Effect>) {
        let waits = match &mut self.state {
            State::AwaitConnect { .. } | State::Closing(_) | State::Closed => return,
            State::Authenticating(authentication) if authentication.is_exchange() => {
                return self.handle_exchange(input, now, out);
            }
            State::Authenticating(_) => true,
            State::AwaitRegistration(negotiated) if negotiated.method.is_some() => match &input {
                Input::Packet(Packet::Disconnect(_), _) | Input::Broken(_) | Input::StreamEnded => {
                    true
                }
                // [MQTT-3.1.2-30]
                Input::Packet(..) => return self.fail(Violation::PacketBeforeConnack, now, out),
            },
            State::AwaitRegistration(_) => true,
            State::Connected(connected) => match &input {
                _ if input.is_acknowledgement_or_ping() => false,
                _ if !self.backlog.is_empty() => true,
                Input::Packet(packet, _) if connected.waits_for_subscriptions(packet) => true,
                Input::Packet(packet, is_bridged) => {
                    connected.lacks_answers(packet, *is_bridged, now, out)
                }
                Input::Broken(_) | Input::StreamEnded => false,
            },
        };
        if !waits {
            return self.process(input, now, out);
        }
        if self.backlog.len() >= BACKLOG_LEN_MAX
            && matches!(input, Input::Packet(..))
            && !self.reads_ahead()
        {
            return self.fail(Violation::BacklogFull, now, out);
        }
        self.backlog.push_back(input);
        self.end_without_answers(now, out);
    }

    /// Processes the backlog until an input has to wait again.
    fn drain_backlog(&mut self, now: Now, out: &mut Vec<Effect>) {
        if !self.backlog.is_empty() {
            self.drain_backlog_besides(0, now, out);
        }
    }

    /// `held` is as in [`Self::wants_input_besides`].
    fn drain_backlog_besides(&mut self, held: usize, now: Now, out: &mut Vec<Effect>) {
        while let Some(next) = self.backlog.front() {
            let State::Connected(connected) = &mut self.state else {
                return self.backlog.clear();
            };
            if let Input::Packet(packet, is_bridged) = next {
                // These packets were read ahead, when the connection still had capacity.
                let is_full = connected.access.get().is_some()
                    && !next.ends_connection()
                    && !connected.has_capacity(held);
                if is_full || connected.waits_for_subscriptions(packet) {
                    return;
                }
                if connected.lacks_answers(packet, *is_bridged, now, out) {
                    return self.end_without_answers(now, out);
                }
            }
            let Some(input) = self.backlog.pop_front() else {
                return;
            };
            self.process(input, now, out);
        }
    }

    fn process(&mut self, input: Input, now: Now, out: &mut Vec<Effect>) {
        let State::Connected(connected) = &mut self.state else {
            return;
        };
        let skips_backlog = input.is_acknowledgement_or_ping();
        match input {
            Input::Packet(packet, is_bridged) => {
                if let Some(refused) = connected.outbound.refused_by(&packet) {
                    self.reports.get_mut().refused_delivery = Some(refused);
                }
                let next = connected.handle(packet, is_bridged, now, out);
                let refusal = connected.inbound.refusal.take();
                if connected.access.get().is_some() && !skips_backlog {
                    connected.finish_packet(&mut self.reports);
                }
                if let Some(refusal) = refusal {
                    self.note_refusal(refusal);
                }
                match next {
                    Ok(Next::Continue) => {}
                    Ok(Next::End(end)) => self.finish(end, out),
                    Err((violation, packet)) => self.fail_on(Some(packet), violation, now, out),
                }
            }
            Input::StreamEnded => self.finish(end::lost(), out),
            // This is a second CONNECT [MQTT-3.1.0-2], and DISCONNECT has no code for an
            // unsupported version.
            Input::Broken(DecodeError::UnsupportedProtocolVersion { .. }) => {
                self.fail(Violation::SecondConnect, now, out)
            }
            Input::Broken(error) => match error.reason_code() {
                Some(code) => self.disconnect(code, &error.to_string(), true, now, out),
                None => self.fail_silently(ReasonCode::MalformedPacket, out),
            },
        }
    }

    /// Handles the caller's response to a packet of this type, then the input that waited for it.
    fn answer(
        &mut self,
        packet: &str,
        now: Now,
        out: &mut Vec<Effect>,
        take: impl FnOnce(&mut Connected, &mut Vec<Effect>) -> Result<(), Violation>,
    ) {
        if let State::Closing(closing) = &mut self.state {
            // A further violation does not change the cause.
            _ = take(&mut closing.connected, out);
            return self.continue_close(out);
        }
        let was_reading = self.applies_keep_alive();
        let State::Connected(connected) = &mut self.state else {
            return;
        };
        match take(connected, out) {
            Ok(()) => self.drain_backlog(now, out),
            Err(violation) => self.fail_on(Some(packet), violation, now, out),
        }
        if !was_reading && self.applies_keep_alive() {
            // The client's silence does not count while the broker was not reading.
            self.restart_keep_alive(now);
        }
    }

    fn fail(&mut self, violation: Violation, now: Now, out: &mut Vec<Effect>) {
        self.fail_on(None, violation, now, out);
    }

    #[cold]
    fn fail_on(
        &mut self,
        packet: Option<&str>,
        violation: Violation,
        now: Now,
        out: &mut Vec<Effect>,
    ) {
        self.report(packet, violation);
        self.disconnect(
            violation.reason_code(),
            &violation.to_string(),
            true,
            now,
            out,
        );
    }

    #[cold]
    fn note_refusal(&mut self, refusal: PublishRefusal) {
        if let Some(earlier) = self.refusal.replace(refusal) {
            self.reports.get_mut().add_refusal(earlier);
        }
    }

    fn report(&mut self, packet: Option<&str>, violation: Violation) {
        self.reports.get_mut().fault = Some(violation.fault(packet));
    }

    /// Ends an established connection without a DISCONNECT, but still records the code.
    fn fail_silently(&mut self, code: ReasonCode, out: &mut Vec<Effect>) {
        self.backlog.clear();
        match std::mem::replace(&mut self.state, State::Closed) {
            State::Connected(connected) => self.begin_close(
                connected,
                Cause {
                    code,
                    reason: None,
                    notify_shard: true,
                },
                out,
            ),
            other => self.state = other,
        }
    }

    /// Ends a connection that the caller has taken out of `state`.
    fn begin_close(&mut self, connected: Box<Connected>, cause: Cause, out: &mut Vec<Effect>) {
        if self.acknowledges_before_close && connected.owes_acknowledgements() {
            self.state = State::Closing(Box::new(Closing { connected, cause }));
            self.continue_close(out);
        } else {
            cause.close(&connected, out);
        }
    }

    /// Sends the acknowledgements that are ready, and closes after the last one.
    fn continue_close(&mut self, out: &mut Vec<Effect>) {
        let State::Closing(closing) = &mut self.state else {
            return;
        };
        closing.connected.send_last_acks(out);
        if !closing.connected.owes_acknowledgements() {
            self.close_now(out);
        }
    }

    fn finish(&mut self, end: End, out: &mut Vec<Effect>) {
        out.push(Effect::End(end));
        self.close(out);
    }

    /// Emits `Effect::Close`. It is called at most once.
    fn close(&mut self, out: &mut Vec<Effect>) {
        self.backlog.clear();
        self.state = State::Closed;
        out.push(Effect::Close);
    }
}
