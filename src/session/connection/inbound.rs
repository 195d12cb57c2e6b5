//! Messages from the client: PUBLISH in; PUBACK, PUBREC and PUBCOMP out (MQTT 5 sections 3.3 to
//! 3.7, 4.3, 4.6, 4.9).
//!
//! Acknowledgements are sent in the order the messages arrived, even if routing finishes out of
//! order. Each QoS 1 or 2 PUBLISH joins a queue of pending acknowledgements, which advances while
//! its head has a verdict.
//!
//! A QoS 2 Packet Identifier is in use from PUBLISH until PUBCOMP or a failing PUBREC. For a
//! persistent session, the shard also stores it with the message.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::connected::{Connected, PendingRequest};
use super::topic_alias::TopicAliases;
use crate::authorization::Decision;
use crate::interface::effect::{Effect, Ticket};
use crate::interface::now::Now;
use crate::lazy_box::LazyBox;
use crate::limits::error::Violation;
use crate::limits::peer::ack;
use crate::limits::settings::{SessionSettings, breaks_payload_format, capped_expiry};
use crate::limits::switches::{Switch, Switches};
use crate::mqtt::packet::{PacketId, Publish};
use crate::mqtt::{Message, Origin, Packet, PublishRefusal, QoS, ReasonCode, topic_name};

/// Capacity that an empty acknowledgement queue may keep allocated.
const IDLE_ACKS_CAPACITY: usize = 16;
/// How long a connection that a denied QoS 2 message ends waits for its PUBREL. Without PUBCOMP, a
/// client with a clean session may repeat the message on every connection.
const DENIED_PUBREL_WAIT_MS: u64 = 10_000;
/// The same for MQTT 5, where no PUBREL is due after a failure. Paho sends one all the same.
const DENIED_PUBREL_WAIT_V5_MS: u64 = 1_000;

/// The inbound side of a connection.
#[derive(Debug, Default)]
pub(crate) struct Inbound {
    acks: LazyBox<VecDeque<PendingAck>>,
    /// QoS 2 identifiers in use.
    exchanges: LazyBox<BTreeMap<PacketId, Exchange>>,
    pub(crate) aliases: TopicAliases,
    /// Messages that count against the server's Receive Maximum.
    unacknowledged: u32,
    ending: Ending,
    /// Why the last PUBLISH was refused before routing.
    pub(crate) refusal: Option<PublishRefusal>,
    pub(crate) switches: Switches,
}

/// How near a refusal is to ending the connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Ending {
    #[default]
    No,
    /// Its verdict waits behind earlier acknowledgements. No input is taken.
    FatalVerdict,
    /// A denied message has its PUBREC. Later messages are ignored, so the client repeats them.
    AwaitPubrel,
}

/// An acknowledgement that has not been sent yet.
#[derive(Debug)]
struct PendingAck {
    packet_id: PacketId,
    kind: Kind,
    verdict: Verdict,
    /// The message's ticket, or else that of its predecessor. The queue is sorted by it.
    order: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Puback,
    /// For the PUBLISH that opened the exchange.
    Pubrec,
    /// For a repeated PUBLISH.
    PubrecAgain,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Awaited(Ticket),
    /// The same as that of the PUBLISH that opened the exchange.
    AsTheFirst,
    Known(ReasonCode),
}

/// A QoS 2 exchange.
#[derive(Debug)]
struct Exchange {
    step: Step,
    /// The shard holds the identifier.
    stored: bool,
    /// Began on this connection, so it counts against the Receive Maximum [MQTT-4.9.0-1].
    counted: bool,
    /// Set if the message was denied, and the connection ends with this exchange or at this time.
    close_at_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// PUBREC is not sent yet. An early PUBREL sets `released` and is handled afterwards.
    AwaitVerdict { released: bool },
    /// PUBREC was sent.
    AwaitPubrel,
    /// PUBREL is being stored.
    Releasing,
}

impl Inbound {
    /// The inbound side of a session that already received these identifiers.
    pub(crate) fn resume(received: Vec<PacketId>, aliases: TopicAliases) -> Self {
        let exchange = |id| {
            (
                id,
                Exchange {
                    step: Step::AwaitPubrel,
                    stored: true,
                    counted: false,
                    close_at_ms: None,
                },
            )
        };
        let mut inbound = Self {
            aliases,
            ..Self::default()
        };
        if !received.is_empty() {
            inbound
                .exchanges
                .get_mut()
                .extend(received.into_iter().map(exchange));
        }
        inbound
    }

    fn exchange(&mut self, packet_id: PacketId) -> Option<&mut Exchange> {
        self.exchanges.existing()?.get_mut(&packet_id)
    }

    /// Whether this is a QoS 2 message whose identifier is in use.
    pub(super) fn is_repeated(&self, publish: &Publish) -> bool {
        publish.qos == QoS::ExactlyOnce
            && publish
                .packet_id
                .zip(self.exchanges.get())
                .is_some_and(|(id, all)| all.contains_key(&id))
    }

    pub(crate) fn has_fatal_verdict(&self) -> bool {
        self.ending == Ending::FatalVerdict
    }

    /// When the connection stops waiting for the PUBREL of a denied message, in monotonic ms.
    pub(crate) fn close_at_ms(&self) -> Option<u64> {
        if self.ending != Ending::AwaitPubrel {
            return None;
        }
        self.exchanges.get()?.values().find_map(|it| it.close_at_ms)
    }

    /// Call this after a PUBREC. Returns whether the connection ends when that exchange does.
    fn await_denied_pubrel(&mut self, packet_id: PacketId) -> bool {
        let denied = self.exchange(packet_id);
        let Some(exchange) = denied.filter(|it| it.close_at_ms.is_some()) else {
            return false;
        };
        exchange.step = Step::AwaitPubrel;
        exchange.stored = false;
        self.ending = Ending::AwaitPubrel;
        true
    }

    /// Number of pending acknowledgements.
    pub(crate) fn awaited_len(&self) -> usize {
        self.acks.len()
    }

    fn queue_ack(&mut self, packet_id: PacketId, kind: Kind, verdict: Verdict) {
        let order = match verdict {
            Verdict::Awaited(ticket) => ticket.0,
            Verdict::AsTheFirst | Verdict::Known(_) => self
                .acks
                .get()
                .and_then(VecDeque::back)
                .map_or(0, |last| last.order),
        };
        self.acks.push_back(PendingAck {
            packet_id,
            kind,
            verdict,
            order,
        });
    }

    /// The verdict of the exchange's first PUBLISH, for a repeated one.
    fn verdict_of_first(&self, packet_id: PacketId, step: Step) -> Verdict {
        match step {
            Step::AwaitPubrel | Step::Releasing => Verdict::Known(ReasonCode::Success),
            Step::AwaitVerdict { .. } => {
                let first = self
                    .acks
                    .iter()
                    .find(|p| p.packet_id == packet_id && p.kind == Kind::Pubrec);
                match first.map(|p| p.verdict) {
                    Some(Verdict::Known(code)) => Verdict::Known(code),
                    Some(Verdict::Awaited(_) | Verdict::AsTheFirst) | None => Verdict::AsTheFirst,
                }
            }
        }
    }

    /// Records a verdict. Returns false if no acknowledgement waits for the ticket.
    fn set_verdict(&mut self, ticket: Ticket, code: ReasonCode) -> bool {
        let Some(acks) = self.acks.existing() else {
            return false;
        };
        let mut from_it = acks.range_mut(acks.partition_point(|p| p.order < ticket.0)..);
        let Some(pending) = from_it
            .next()
            .filter(|p| p.verdict == Verdict::Awaited(ticket))
        else {
            return false;
        };
        pending.verdict = Verdict::Known(code);
        if pending.kind == Kind::Pubrec {
            let packet_id = pending.packet_id;
            for again in
                from_it.filter(|p| p.packet_id == packet_id && p.verdict == Verdict::AsTheFirst)
            {
                again.verdict = Verdict::Known(code);
            }
        }
        true
    }

    /// Frees a message's place in the server's Receive Maximum.
    fn uncount_one(&mut self) {
        assert!(
            self.unacknowledged > 0,
            "only a message that was counted is acknowledged"
        );
        self.unacknowledged -= 1;
    }

    fn give_memory_back(&mut self) {
        if self
            .acks
            .get()
            .is_some_and(|acks| acks.is_empty() && acks.capacity() > IDLE_ACKS_CAPACITY)
        {
            self.acks.clear();
        }
    }

    /// Pops the first pending acknowledgement if its verdict is known.
    fn pop(&mut self) -> Option<(PacketId, Kind, ReasonCode)> {
        let Verdict::Known(code) = self.acks.front()?.verdict else {
            return None;
        };
        self.acks
            .existing()?
            .pop_front()
            .map(|p| (p.packet_id, p.kind, code))
    }
}

impl Connected {
    /// PUBLISH from the client.
    pub(crate) fn published(
        &mut self,
        publish: Publish,
        is_bridged: bool,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        if self.inbound.ending == Ending::AwaitPubrel {
            return Ok(());
        }
        let handled = self.accept_publish(publish, is_bridged, now, out);
        match handled {
            // The refusal was noted with the verdict.
            Ok(()) | Err(Violation::Refused(_)) => {}
            Err(violation) => self.inbound.refusal = Some(violation.refusal()),
        }
        handled
    }

    fn accept_publish(
        &mut self,
        publish: Publish,
        is_bridged: bool,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        let Publish { qos, packet_id, .. } = publish;
        let mut message = self.check(publish, is_bridged, now)?;
        match (qos, packet_id) {
            (QoS::AtMostOnce, _) | (_, None) => {
                if self.breaks_payload_format(&message) {
                    return Err(Violation::PayloadFormatInvalid);
                }
                // QoS 0 has no acknowledgement to carry the refusal.
                match self.authorize_publish(&message) {
                    Decision::Allowed => self.mount(&mut message)?,
                    Decision::Denied => {
                        self.inbound.refusal = Some(PublishRefusal::NotAuthorized);
                        let survives = self.survives_denial(&message.topic);
                        return if survives {
                            Ok(())
                        } else {
                            Err(Violation::Refused(ReasonCode::NotAuthorized))
                        };
                    }
                    Decision::Unavailable => {
                        self.inbound.refusal = Some(PublishRefusal::AuthorizationUnavailable);
                        return Ok(());
                    }
                }
                let ticket = self.next_ticket();
                out.push(Effect::Publish {
                    ticket,
                    message: Arc::new(message),
                    receive: None,
                });
                Ok(())
            }
            (QoS::AtLeastOnce, Some(packet_id)) => {
                self.count_one()?;
                let verdict = self.route(message, None, out);
                self.inbound.queue_ack(packet_id, Kind::Puback, verdict);
                self.send_ready_acks(out)
            }
            (QoS::ExactlyOnce, Some(packet_id)) => {
                self.published_once(packet_id, message, now, out)
            }
        }
    }

    /// PUBLISH of QoS 2: routed unless its identifier is in use [MQTT-4.3.3-10].
    fn published_once(
        &mut self,
        packet_id: PacketId,
        message: Message,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        let known = self
            .inbound
            .exchanges
            .get()
            .and_then(|known| known.get(&packet_id))
            .map(|e| (e.step, e.counted));
        if let Some((step, counted)) = known {
            if !counted {
                self.count_one()?;
            }
            if let Some(exchange) = self.inbound.exchange(packet_id) {
                exchange.counted = true;
            }
            let verdict = self.inbound.verdict_of_first(packet_id, step);
            self.inbound
                .queue_ack(packet_id, Kind::PubrecAgain, verdict);
            return self.send_ready_acks(out);
        }
        self.count_one()?;
        let stored = self.session_expiry_interval_s > 0;
        let verdict = self.route(message, stored.then_some(packet_id), out);
        let is_last = matches!(verdict, Verdict::Known(code) if self.is_fatal_denial(code));
        let wait_ms = if self.peer.protocol.is_v5() {
            DENIED_PUBREL_WAIT_V5_MS
        } else {
            DENIED_PUBREL_WAIT_MS
        };
        let exchange = Exchange {
            step: Step::AwaitVerdict { released: false },
            stored,
            counted: true,
            close_at_ms: is_last.then_some(now.mono_ms + wait_ms),
        };
        let replaced = self.inbound.exchanges.get_mut().insert(packet_id, exchange);
        assert!(
            replaced.is_none(),
            "a message is routed only if its Packet Identifier is free"
        );
        self.inbound.queue_ack(packet_id, Kind::Pubrec, verdict);
        self.send_ready_acks(out)
    }

    /// Requests routing of the message, unless it is refused here.
    fn route(
        &mut self,
        mut message: Message,
        receive: Option<PacketId>,
        out: &mut Vec<Effect>,
    ) -> Verdict {
        if self.breaks_payload_format(&message) {
            return self.refuse_publish(ReasonCode::PayloadFormatInvalid);
        }
        match self.authorize_publish(&message) {
            Decision::Allowed => {}
            Decision::Denied => return self.deny_publish(&message.topic),
            Decision::Unavailable => {
                let verdict = self.refuse_publish(ReasonCode::UnspecifiedError);
                self.inbound.refusal = Some(PublishRefusal::AuthorizationUnavailable);
                return verdict;
            }
        }
        if let Err(violation) = self.mount(&mut message) {
            return self.refuse_publish(violation.reason_code());
        }
        let ticket = self.next_ticket();
        out.push(Effect::Publish {
            ticket,
            message: Arc::new(message),
            receive,
        });
        Verdict::Awaited(ticket)
    }

    /// Adds the client's prefix to the topic.
    #[inline]
    fn mount(&self, message: &mut Message) -> Result<(), Violation> {
        if let Some(mount_point) = self.principal.mount_point() {
            message.topic = mount_point
                .mount_topic(&message.topic)
                .ok_or(Violation::TopicTooLong)?;
        }
        Ok(())
    }

    fn deny_publish(&mut self, topic: &str) -> Verdict {
        let code = ReasonCode::NotAuthorized;
        // With its code, the denial would end the connection.
        if self.survives_denial(topic) && self.is_fatal_denial(code) {
            self.inbound.refusal = Some(PublishRefusal::NotAuthorized);
            return Verdict::Known(ReasonCode::NoMatchingSubscribers);
        }
        self.refuse_publish(code)
    }

    fn survives_denial(&self, topic: &str) -> bool {
        self.inbound.switches.is_on(Switch::RefuseDeniedPublish)
            || self.principal.survives_denial(topic)
    }

    fn refuse_publish(&mut self, code: ReasonCode) -> Verdict {
        self.inbound.refusal = Some(PublishRefusal::of(code));
        self.note_verdict(code);
        Verdict::Known(code)
    }

    /// Stops input after a verdict that will end the connection, so that no later message is
    /// routed.
    fn note_verdict(&mut self, code: ReasonCode) {
        if self.is_fatal_denial(code) || self.withholds_ack(code) {
            self.inbound.ending = Ending::FatalVerdict;
        }
    }

    /// Whether the connection ends without the acknowledgement, so that the client sends the message
    /// again. MQTT 3 has no other way to refuse it. A denial is acknowledged [MQTT-3.3.5-2], because
    /// the client would repeat the message first on every connection, and never get past it.
    fn withholds_ack(&self, code: ReasonCode) -> bool {
        !self.peer.protocol.is_v5() && code.is_error() && code != ReasonCode::NotAuthorized
    }

    /// Whether the code is a denial that ends the connection. KubeMQ and Mosquitto only refuse the
    /// message.
    fn is_fatal_denial(&self, code: ReasonCode) -> bool {
        code == ReasonCode::NotAuthorized
            && !self.peer.kubemq
            && !self.principal.has_acl()
            && !self.inbound.switches.is_on(Switch::RefuseDeniedPublish)
    }

    /// Handles the routing result of a PUBLISH. For QoS 0 it is optional, and only a refusal has an
    /// effect.
    pub(crate) fn publish_answered(
        &mut self,
        ticket: Ticket,
        code: ReasonCode,
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        let code = if self.peer.kubemq && code == ReasonCode::NoMatchingSubscribers {
            ReasonCode::Success
        } else {
            code
        };
        if self.inbound.set_verdict(ticket, code) {
            self.note_verdict(code);
            return self.send_ready_acks(out);
        }
        // QoS 0 has no acknowledgement to carry the refusal.
        if self.is_fatal_denial(code) && self.has_issued(ticket) {
            return Err(Violation::Refused(code));
        }
        Ok(())
    }

    /// Like `send_ready_acks`, on a connection that is closing anyway, so it continues after a
    /// refusal.
    pub(crate) fn send_last_acks(&mut self, out: &mut Vec<Effect>) {
        // Each error has removed an acknowledgement from the queue.
        while self.send_ready_acks(out).is_err() {}
    }

    /// Sends the acknowledgements that are ready, in order [MQTT-4.6.0-2] [MQTT-4.6.0-3].
    fn send_ready_acks(&mut self, out: &mut Vec<Effect>) -> Result<(), Violation> {
        while let Some((packet_id, kind, code)) = self.inbound.pop() {
            if self.withholds_ack(code) {
                // Later acknowledgements must not overtake this one.
                self.inbound.acks.clear();
                return Err(Violation::Refused(code));
            }
            match kind {
                Kind::Puback => {
                    self.inbound.uncount_one();
                    self.peer.send(Packet::Puback(ack(packet_id, code)), out);
                }
                Kind::Pubrec | Kind::PubrecAgain => {
                    self.peer.send(Packet::Pubrec(ack(packet_id, code)), out);
                }
            }
            if kind == Kind::Pubrec {
                if self.inbound.await_denied_pubrel(packet_id) {
                    continue;
                }
                self.pubrec_sent(packet_id, code, out);
            }
            if self.is_fatal_denial(code) {
                // Like HiveMQ, send the acknowledgement and then disconnect.
                return Err(Violation::Refused(code));
            }
        }
        self.inbound.give_memory_back();
        Ok(())
    }

    fn pubrec_sent(&mut self, packet_id: PacketId, code: ReasonCode, out: &mut Vec<Effect>) {
        if code.is_error() && self.peer.protocol.is_v5() {
            // [MQTT-4.3.3-9]: the identifier is free for a new message.
            self.finish_exchange(packet_id);
            return;
        }
        let Some(exchange) = self.inbound.exchange(packet_id) else {
            return;
        };
        // An MQTT 3 client completes the exchange of a denied message, which no shard has.
        exchange.stored &= !code.is_error();
        assert!(
            matches!(exchange.step, Step::AwaitVerdict { .. }),
            "an exchange advances only after its first PUBREC"
        );
        let released = exchange.step == Step::AwaitVerdict { released: true };
        exchange.step = Step::AwaitPubrel;
        if released {
            self.pubrel(packet_id, out);
        }
    }

    /// PUBREL from the client. That of a denied message may end the connection, after its PUBCOMP.
    pub(crate) fn released(
        &mut self,
        packet_id: PacketId,
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        let exchange = self.inbound.exchange(packet_id);
        let is_last = exchange.is_some_and(|it| it.close_at_ms.is_some());
        self.pubrel(packet_id, out);
        if is_last {
            return Err(Violation::Refused(ReasonCode::NotAuthorized));
        }
        Ok(())
    }

    fn pubrel(&mut self, packet_id: PacketId, out: &mut Vec<Effect>) {
        let Some(exchange) = self.inbound.exchange(packet_id) else {
            // The identifier is unknown, perhaps after a crash. PUBCOMP lets the client finish
            // (MQTT 5 section 4.13.2). MQTT 3 sends it without the code.
            self.peer.send(
                Packet::Pubcomp(ack(packet_id, ReasonCode::PacketIdentifierNotFound)),
                out,
            );
            return;
        };
        match exchange.step {
            Step::AwaitVerdict { .. } => exchange.step = Step::AwaitVerdict { released: true },
            Step::AwaitPubrel if exchange.stored => {
                exchange.step = Step::Releasing;
                let ticket = self.add_pending(PendingRequest::Release(packet_id));
                out.push(Effect::Release { ticket, packet_id });
            }
            Step::AwaitPubrel => self.complete(packet_id, out),
            // One PUBCOMP answers both PUBRELs.
            Step::Releasing => {}
        }
    }

    /// The shard has released the identifier.
    pub(crate) fn release_answered(&mut self, ticket: Ticket, out: &mut Vec<Effect>) {
        if let Some(PendingRequest::Release(packet_id)) =
            self.take_pending(ticket, |q| matches!(q, PendingRequest::Release(_)))
        {
            self.complete(packet_id, out);
        }
    }

    fn complete(&mut self, packet_id: PacketId, out: &mut Vec<Effect>) {
        let is_due = |exchange: &mut Exchange| {
            exchange.step
                == if exchange.stored {
                    Step::Releasing
                } else {
                    Step::AwaitPubrel
                }
        };
        assert!(
            self.inbound.exchange(packet_id).is_some_and(is_due),
            "PUBCOMP follows PUBREC, and the release in the shard"
        );
        self.finish_exchange(packet_id);
        self.peer
            .send(Packet::Pubcomp(ack(packet_id, ReasonCode::Success)), out);
    }

    fn finish_exchange(&mut self, packet_id: PacketId) {
        if self
            .inbound
            .exchanges
            .existing()
            .and_then(|known| known.remove(&packet_id))
            .is_some_and(|e| e.counted)
        {
            self.inbound.uncount_one();
        }
    }

    /// Counts a message against the server's Receive Maximum, which does not apply to MQTT 3
    /// [MQTT-3.3.4-7].
    fn count_one(&mut self) -> Result<(), Violation> {
        let full = self.inbound.unacknowledged >= u32::from(self.settings.server_receive_maximum);
        if full && self.peer.protocol.is_v5() {
            return Err(Violation::ReceiveMaximumExceeded);
        }
        self.inbound.unacknowledged += 1;
        Ok(())
    }

    /// Validates a PUBLISH and converts it to a message.
    fn check(
        &mut self,
        publish: Publish,
        is_bridged: bool,
        now: Now,
    ) -> Result<Message, Violation> {
        let settings = &self.settings;
        let properties = publish.properties;
        // [MQTT-3.3.4-6]
        if !properties.subscription_identifiers.is_empty() {
            return Err(Violation::SubscriptionIdentifierInPublish);
        }
        let alias = properties.topic_alias;
        // Check the topic before an alias is bound to it [MQTT-3.3.2-2].
        if !publish.topic.is_empty() {
            check_topic(&publish.topic, settings)?;
            // Only the broker publishes to `$` topics, unless a bridge names them. Those are
            // outside any mount point.
            let is_bridged = is_bridged && self.principal.mount_point().is_none();
            if topic_name::is_reserved(&publish.topic) && !is_bridged && !self.peer.kubemq {
                return Err(Violation::TopicReserved);
            }
        }
        settings.check_text(
            properties.response_topic.as_deref().unwrap_or_default(),
            "response topic",
        )?;
        let topic = self.inbound.aliases.resolve(publish.topic, alias)?;
        // [MQTT-3.2.2-11]
        if publish.qos > settings.max_qos {
            return Err(Violation::QoSNotSupported);
        }
        // [MQTT-3.2.2-14]
        if publish.retain && !settings.retained_messages && !self.peer.kubemq {
            return Err(Violation::RetainNotSupported);
        }
        Ok(Message {
            topic,
            payload: publish.payload,
            qos: publish.qos,
            retain: publish.retain,
            payload_format_indicator: properties.payload_format_indicator,
            content_type: properties.content_type,
            response_topic: properties.response_topic,
            correlation_data: properties.correlation_data,
            user_properties: properties.user_properties,
            message_expiry_interval: capped_expiry(properties.message_expiry_interval, settings),
            received_at_ms: now.wall_ms,
            origin: Origin::Client(self.client_id.clone()),
        })
    }

    fn breaks_payload_format(&self, message: &Message) -> bool {
        breaks_payload_format(
            message.payload_format_indicator,
            &message.payload,
            &self.settings,
        )
    }
}

#[inline]
pub(super) fn check_topic(topic: &str, settings: &SessionSettings) -> Result<(), Violation> {
    if !topic_name::is_valid(topic) {
        return Err(Violation::TopicInvalid);
    }
    if topic.len() > usize::from(settings.max_topic_length) {
        return Err(Violation::TopicTooLong);
    }
    settings.check_text(topic, "topic name")
}
