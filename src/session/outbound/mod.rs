//! Messages to the client: PUBLISH out; PUBACK, PUBREC and PUBCOMP in (MQTT 5 sections 3.3 to 3.7,
//! 4.3, 4.4, 4.9).
//!
//! An entry of the session's replicated queue gets a Packet Identifier derived from its position.
//! Other messages get identifiers from the upper half of the range, round robin. No message is sent
//! twice on one connection.
//!
//! If an unacknowledged entry still has that identifier, a QoS 1 entry takes a *substitute* from
//! the upper half. A QoS 2 entry waits, because its receiver detects a resend by the identifier.
//!
//! An acknowledgement of the wrong kind for a message in flight is a protocol error. Ignoring it
//! would leave the message in the send window for as long as the connection lasts.

mod in_flight;
pub(crate) mod refused;
pub(crate) mod sent_alias;

#[cfg(test)]
mod outbound_test;

use std::num::NonZeroU16;

use bytes::BytesMut;
use bytestring::ByteString;

use crate::interface::effect::{AckOutcome, Effect};
use crate::interface::now::Now;
use crate::limits::error::Violation;
use crate::limits::peer::{Peer, ack};
use crate::mount::MountPoint;
use crate::mqtt::packet::{PacketId, Publish, PublishAck, PublishProperties};
use crate::mqtt::{Delivery, Packet, QoS, ReasonCode, Source, codec};
use crate::signal::{DropCause, DropReason};
use in_flight::InFlightMap;
use refused::KeptMessage;
use sent_alias::{Choice, SentAliases};

/// Identifiers 1 to this belong to the session's replicated queue.
const QUEUE_ID_MAX: u16 = 32_767;
/// The largest send window. Each half of the identifiers can fill it.
pub(super) const WINDOW_MAX: u16 = QUEUE_ID_MAX;

/// The outbound side of a connection.
#[derive(Debug)]
pub(super) struct Outbound {
    /// Messages of QoS above 0 that may be in flight.
    window: u32,
    in_flight: InFlightMap<InFlight>,
    /// The identifier last assigned to a message that is not from the session's queue.
    last_assigned: u16,
    /// The entries in flight that have a substitute identifier.
    substitutes: u16,
    aliases: SentAliases,
}

/// A message in flight.
#[derive(Debug)]
struct InFlight {
    source: Source,
    step: Step,
    /// For the report of a refusal, if no queue has the message.
    kept: Option<Box<KeptMessage>>,
}

impl InFlight {
    fn new(source: Source, step: Step) -> Self {
        Self {
            source,
            step,
            kept: None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    AwaitPuback,
    AwaitPubrec,
    /// PUBREC came and is being stored; PUBREL waits for that.
    StoringPubrec,
    AwaitPubcomp,
}

impl Outbound {
    pub(super) fn new(window: usize, aliases: SentAliases) -> Self {
        let window = u32::try_from(window).unwrap_or(u32::MAX);
        Self {
            window,
            in_flight: InFlightMap::new(),
            last_assigned: u16::MAX,
            substitutes: 0,
            aliases,
        }
    }

    pub(crate) fn window(&self) -> usize {
        self.window as usize
    }

    /// Messages of QoS above 0 that may be sent now.
    pub(super) fn send_quota(&self) -> usize {
        (self.window as usize).saturating_sub(self.in_flight.len())
    }

    pub(super) fn source_of(&self, packet_id: PacketId) -> Option<&Source> {
        Some(&self.in_flight.get(packet_id)?.source)
    }

    /// Sends a delivery, or reports it as expired or dropped. Returns false, without any effect, if
    /// it has to wait.
    pub(super) fn deliver(
        &mut self,
        delivery: Delivery,
        peer: &Peer,
        mount_point: Option<&MountPoint>,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> bool {
        // A QoS 2 delivery that has begun completes even if the message has expired [MQTT-4.3.3-7].
        let begun = delivery.dup && delivery.qos == QoS::ExactlyOnce;
        if !begun && delivery.message.is_expired(now.wall_ms) {
            // [MQTT-3.3.2-5]
            out.push(Effect::Expired {
                delivery: Box::new(delivery),
            });
            return true;
        }
        let packet_id = match delivery.qos {
            QoS::AtMostOnce => None,
            QoS::AtLeastOnce | QoS::ExactlyOnce => {
                match self.packet_id(&delivery.source, delivery.qos) {
                    Some(id) if self.send_quota() > 0 => Some(id),
                    _ => return false,
                }
            }
        };
        let mut publish = publish(&delivery, packet_id, peer, now);
        let mut own_topic = None;
        if let Some(mount_point) = mount_point {
            let Some(topic) =
                mount_point.strip(&publish.topic, &mut publish.properties.user_properties)
            else {
                out.push(Effect::Dropped {
                    delivery: Box::new(delivery),
                    reason: DropCause::Withheld.reason(),
                });
                return true;
            };
            publish.topic = topic.clone();
            own_topic = Some(topic);
        }
        if delivery.earlier_deliveries > 0 && peer.protocol.is_v5() {
            mark_repeat(&mut publish, delivery.earlier_deliveries, peer);
        }
        let Some(packet) = self.within_size(
            publish,
            own_topic.as_ref().unwrap_or(&delivery.message.topic),
            peer,
        ) else {
            // [MQTT-3.1.2-24] [MQTT-3.1.2-25]
            out.push(Effect::Dropped {
                delivery: Box::new(delivery),
                reason: DropReason::MaximumPacketSizeExceeded,
            });
            return true;
        };
        out.push(Effect::Send(packet));
        let Some(packet_id) = packet_id else {
            if delivery.source != Source::Local {
                out.push(Effect::Acknowledge {
                    source: delivery.source,
                    outcome: AckOutcome::Sent,
                });
            }
            return true;
        };
        self.await_acknowledgement(packet_id, delivery.qos, delivery.source);
        true
    }

    /// See `Machine::encode_delivery`. `topic` is the one that the client sees.
    pub(super) fn encode(
        &mut self,
        delivery: &Delivery,
        topic: &str,
        peer: &Peer,
        now: Now,
        max_bytes: usize,
        out: &mut BytesMut,
    ) -> bool {
        if delivery.message.is_expired(now.wall_ms)
            || self.aliases.applies_to(topic)
            || delivery.earlier_deliveries > 0
        {
            return false;
        }
        let packet_id = match delivery.qos {
            QoS::AtMostOnce if delivery.source == Source::Local => None,
            // The source must be told that it was sent.
            QoS::AtMostOnce => return false,
            QoS::AtLeastOnce | QoS::ExactlyOnce => {
                match self.packet_id(&delivery.source, delivery.qos) {
                    Some(id) if self.send_quota() > 0 => Some(id),
                    _ => return false,
                }
            }
        };
        let max_bytes = max_bytes.min(peer.max_packet_size_bytes());
        if !codec::encode_delivery(
            delivery,
            topic,
            packet_id,
            peer.protocol,
            now.wall_ms,
            max_bytes,
            out,
        ) {
            return false;
        }
        if let Some(packet_id) = packet_id {
            self.await_acknowledgement(packet_id, delivery.qos, delivery.source.clone());
        }
        true
    }

    /// Records a QoS 1 or 2 PUBLISH that was sent.
    fn await_acknowledgement(&mut self, packet_id: PacketId, qos: QoS, source: Source) {
        let step = if qos == QoS::ExactlyOnce {
            Step::AwaitPubrec
        } else {
            Step::AwaitPuback
        };
        if !matches!(source, Source::Queue { .. }) {
            self.last_assigned = packet_id.get();
        }
        self.begin(packet_id, InFlight::new(source, step));
        // [MQTT-3.3.4-9]
        assert!(
            self.in_flight.len() <= self.window as usize,
            "a PUBLISH stays within the client's Receive Maximum"
        );
    }

    /// Builds the packet, with a Topic Alias if useful. Returns `None` if it is too large. An alias
    /// is recorded only if the packet is sent.
    fn within_size(&mut self, publish: Publish, topic: &str, peer: &Peer) -> Option<Packet> {
        let mut choice = self.aliases.choose(topic);
        let mut packet = with_alias(publish, choice);
        if matches!(choice, Choice::Set(_)) && !peer.fits(&packet) {
            // The packet may fit without the alias property.
            choice = Choice::None;
            if let Packet::Publish(publish) = &mut packet {
                publish.properties.topic_alias = None;
            }
        }
        if !peer.fits(&packet) {
            return None;
        }
        self.aliases.sent(topic, choice);
        Some(packet)
    }

    /// PUBREL for a queue entry whose PUBREC is stored, on a new connection [MQTT-4.4.0-1].
    pub(super) fn resume_release(&mut self, seq: u64, peer: &Peer, out: &mut Vec<Effect>) {
        let packet_id = queue_packet_id(seq);
        if self.in_flight.contains(packet_id) {
            return;
        }
        self.begin(
            packet_id,
            InFlight::new(Source::Queue { seq }, Step::AwaitPubcomp),
        );
        send_pubrel(packet_id, ReasonCode::Success, peer, out);
    }

    fn begin(&mut self, packet_id: PacketId, message: InFlight) {
        // [MQTT-2.2.1-4]
        assert!(
            !self.in_flight.contains(packet_id),
            "a Packet Identifier has one message in flight"
        );
        assert!(
            match message.source {
                Source::Queue { .. } =>
                    packet_id.get() <= QUEUE_ID_MAX || message.step == Step::AwaitPuback,
                _ => packet_id.get() > QUEUE_ID_MAX,
            },
            "only the session's queue uses the lower Packet Identifiers, and at QoS 2 no others"
        );
        self.substitutes += u16::from(is_substitute(packet_id, &message.source));
        self.in_flight.insert(packet_id, message);
    }

    pub(super) fn puback(
        &mut self,
        ack: &PublishAck,
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        self.complete_at(Step::AwaitPuback, ack, out)
    }

    pub(super) fn pubrec(
        &mut self,
        ack: &PublishAck,
        peer: &Peer,
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        let packet_id = ack.packet_id;
        let failed = ack.reason_code.is_error();
        let Some(in_flight) = self.in_flight.get_mut(packet_id) else {
            // Ignore a failing PUBREC. Otherwise reply that the identifier is unknown (MQTT 5
            // section 4.13.2).
            if !failed {
                send_pubrel(packet_id, ReasonCode::PacketIdentifierNotFound, peer, out);
            }
            return Ok(());
        };
        match in_flight.step {
            // [MQTT-4.4.0-2], and the quota is free again [MQTT-4.9.0-2]
            Step::AwaitPubrec if failed => self.complete(ack, out),
            Step::AwaitPubrec => {
                in_flight.kept = None;
                let source = in_flight.source.clone();
                let to_be_stored = matches!(source, Source::Queue { .. });
                in_flight.step = if to_be_stored {
                    Step::StoringPubrec
                } else {
                    Step::AwaitPubcomp
                };
                out.push(Effect::Acknowledge {
                    source,
                    outcome: AckOutcome::Received,
                });
                if !to_be_stored {
                    // [MQTT-4.3.3-4]
                    send_pubrel(packet_id, ReasonCode::Success, peer, out);
                }
            }
            Step::AwaitPubcomp if !failed => send_pubrel(packet_id, ReasonCode::Success, peer, out),
            Step::StoringPubrec | Step::AwaitPubcomp => {}
            Step::AwaitPuback => return Err(Violation::WrongAcknowledgement),
        }
        Ok(())
    }

    pub(super) fn pubcomp(
        &mut self,
        ack: &PublishAck,
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        self.complete_at(Step::AwaitPubcomp, ack, out)
    }

    /// PUBREC of this source is stored.
    pub(super) fn received_stored(&mut self, source: &Source, peer: &Peer, out: &mut Vec<Effect>) {
        let Source::Queue { seq } = source else {
            return;
        };
        let packet_id = queue_packet_id(*seq);
        let Some(in_flight) = self.in_flight.get_mut(packet_id) else {
            return;
        };
        if in_flight.step == Step::StoringPubrec && in_flight.source == *source {
            in_flight.step = Step::AwaitPubcomp;
            send_pubrel(packet_id, ReasonCode::Success, peer, out);
        }
    }

    /// Completes a message that has reached `step`. An unknown identifier is ignored.
    fn complete_at(
        &mut self,
        step: Step,
        ack: &PublishAck,
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        match self.in_flight.get(ack.packet_id) {
            Some(message) if message.step == step => self.complete(ack, out),
            Some(_) => return Err(Violation::WrongAcknowledgement),
            None => {}
        }
        Ok(())
    }

    fn complete(&mut self, ack: &PublishAck, out: &mut Vec<Effect>) {
        if let Some(InFlight { source, step, .. }) = self.in_flight.remove(ack.packet_id) {
            self.substitutes -= u16::from(is_substitute(ack.packet_id, &source));
            assert_ne!(
                step,
                Step::StoringPubrec,
                "a QoS 2 delivery completes only after its PUBREC is stored"
            );
            out.push(Effect::Acknowledge {
                source,
                outcome: AckOutcome::Completed(ack.reason_code),
            });
        }
    }

    /// A free identifier for the source [MQTT-2.2.1-4].
    fn packet_id(&self, source: &Source, qos: QoS) -> Option<PacketId> {
        let Source::Queue { seq } = source else {
            return self.free_upper_id(self.last_assigned.wrapping_add(1));
        };
        let own = queue_packet_id(*seq);
        let is_free = !self.in_flight.contains(own);
        if qos == QoS::ExactlyOnce {
            (is_free && !self.has_substitute_for(own)).then_some(own)
        } else if is_free {
            Some(own)
        } else {
            // It follows from the position too, so that a resend behind the same entry keeps it.
            // The other sources start at the opposite end.
            self.free_upper_id(own.get().wrapping_neg())
        }
    }

    /// The next free identifier of the upper half. At most `in_flight.len()` steps find a used one,
    /// and the window is smaller than the range.
    fn free_upper_id(&self, from: u16) -> Option<PacketId> {
        let first = QUEUE_ID_MAX + 1;
        let from = from.max(first);
        let ids = (from..=u16::MAX).chain(first..from);
        ids.filter_map(NonZeroU16::new)
            .find(|id| !self.in_flight.contains(*id))
    }

    /// Whether an entry in flight would take this identifier on the next connection.
    fn has_substitute_for(&self, id: PacketId) -> bool {
        self.substitutes > 0
            && self
                .in_flight
                .values()
                .any(|it| matches!(it.source, Source::Queue { seq } if queue_packet_id(seq) == id))
    }
}

fn is_substitute(id: PacketId, source: &Source) -> bool {
    id.get() > QUEUE_ID_MAX && matches!(source, Source::Queue { .. })
}

/// The Packet Identifier of the session's queue entry `seq`: the same on every connection and every
/// node.
fn queue_packet_id(seq: u64) -> PacketId {
    let offset = seq.saturating_sub(1) % u64::from(QUEUE_ID_MAX);
    u16::try_from(offset).map_or(NonZeroU16::MIN, |offset| {
        NonZeroU16::MIN.saturating_add(offset)
    })
}

fn send_pubrel(packet_id: PacketId, code: ReasonCode, peer: &Peer, out: &mut Vec<Effect>) {
    peer.send(Packet::Pubrel(ack(packet_id, code)), out);
}

/// Adds the number of a repeat's deliveries, this one included, if the packet has room for it.
fn mark_repeat(publish: &mut Publish, earlier_deliveries: u32, peer: &Peer) {
    publish.properties.user_properties.push((
        ByteString::from_static("troupemq-delivery-count"),
        earlier_deliveries.saturating_add(1).to_string().into(),
    ));
    if !peer.fits(&Packet::Publish(Box::new(publish.clone()))) {
        publish.properties.user_properties.pop();
    }
}

fn with_alias(mut publish: Publish, choice: Choice) -> Packet {
    match choice {
        Choice::None => {}
        Choice::Use(alias) => {
            publish.topic = ByteString::new();
            publish.properties.topic_alias = Some(alias);
        }
        Choice::Set(alias) => publish.properties.topic_alias = Some(alias),
    }
    Packet::Publish(Box::new(publish))
}

fn publish(delivery: &Delivery, packet_id: Option<PacketId>, peer: &Peer, now: Now) -> Publish {
    let message = &delivery.message;
    let properties = if peer.protocol.is_v5() {
        PublishProperties {
            payload_format_indicator: message.payload_format_indicator,
            // [MQTT-3.3.2-6]
            message_expiry_interval: message.remaining_expiry_s(now.wall_ms),
            topic_alias: None,
            response_topic: message.response_topic.clone(),
            correlation_data: message.correlation_data.clone(),
            user_properties: message.user_properties.clone(),
            subscription_identifiers: delivery.subscription_ids.clone(),
            content_type: message.content_type.clone(),
        }
    } else {
        PublishProperties::default()
    };
    Publish {
        // [MQTT-3.3.1-2]
        dup: delivery.dup && packet_id.is_some(),
        qos: delivery.qos,
        retain: delivery.retain,
        topic: message.topic.clone(),
        packet_id,
        properties,
        payload: message.payload.clone(),
    }
}
