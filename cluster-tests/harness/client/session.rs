//! Client-side session state, which outlives connections.

use std::collections::{HashMap, HashSet, VecDeque};

use troupemq_mqtt::packet::{PacketId, Publish, PublishAck};
use troupemq_mqtt::{Packet, QoS, ReasonCode};

#[derive(Debug, Default)]
pub(crate) struct Session {
    /// Messages that the test has not taken yet.
    pub inbox: VecDeque<Publish>,
    /// Outgoing messages whose exchange is not complete, in order.
    sent: VecDeque<(PacketId, Sent)>,
    /// Reason Codes of completed exchanges that the test has not taken yet.
    pub acknowledged: HashMap<PacketId, ReasonCode>,
    /// QoS 2 messages received and not yet released.
    unreleased: HashSet<PacketId>,
    /// The number of QoS 2 messages that were redelivered before their PUBREL.
    pub known_again: u64,
    pub pinged: bool,
    last_id: u16,
    /// Until `last_id` wraps, no later Packet Identifier is in use.
    has_wrapped: bool,
}

#[derive(Debug)]
enum Sent {
    Publish(Box<Publish>),
    /// PUBREC arrived with this code, and PUBREL was sent.
    Released(ReasonCode),
}

impl Session {
    /// The next Packet Identifier that is not in use.
    pub(crate) fn next_id(&mut self) -> PacketId {
        loop {
            self.last_id = self.last_id.wrapping_add(1);
            self.has_wrapped |= self.last_id == 0;
            let id = PacketId::new(self.last_id);
            if let Some(id) =
                id.filter(|id| !self.has_wrapped || !self.sent.iter().any(|(used, _)| used == id))
            {
                return id;
            }
        }
    }

    /// The number of unacknowledged publishes.
    pub(crate) fn unacknowledged(&self) -> usize {
        self.sent.len()
    }

    /// Assigns a Packet Identifier and keeps the PUBLISH until it is acknowledged.
    pub(crate) fn start(&mut self, mut packet: Publish) -> Publish {
        if packet.qos != QoS::AtMostOnce {
            let id = self.next_id();
            packet.packet_id = Some(id);
            self.acknowledged.remove(&id);
            self.sent
                .push_back((id, Sent::Publish(Box::new(packet.clone()))));
        }
        packet
    }

    /// The packets to resend first when the session is resumed [MQTT-4.4.0-1].
    pub(crate) fn to_resend(&self) -> Vec<Packet> {
        self.sent
            .iter()
            .map(|(id, sent)| match sent {
                Sent::Publish(packet) => Packet::Publish(Box::new(Publish {
                    dup: true,
                    ..(**packet).clone()
                })),
                Sent::Released(_) => Packet::Pubrel(PublishAck::new(*id, ReasonCode::Success)),
            })
            .collect()
    }

    /// Discards the state, except received messages, because the broker has no session.
    pub(crate) fn forget(&mut self) {
        self.sent.clear();
        self.unreleased.clear();
        self.acknowledged.clear();
    }

    /// Handles a packet and returns the reply, if any.
    pub(crate) fn handle(&mut self, packet: Packet, auto_ack: bool) -> Option<Packet> {
        match packet {
            Packet::Publish(publish) => self.received(*publish, auto_ack),
            Packet::Puback(ack) => {
                self.finish(ack.packet_id, ack.reason_code);
                None
            }
            Packet::Pubrec(ack) if ack.reason_code.is_error() => {
                self.finish(ack.packet_id, ack.reason_code);
                None
            }
            Packet::Pubrec(ack) => {
                if let Some((_, sent)) = self.sent.iter_mut().find(|(id, _)| *id == ack.packet_id) {
                    *sent = Sent::Released(ack.reason_code);
                }
                Some(Packet::Pubrel(PublishAck::new(
                    ack.packet_id,
                    ReasonCode::Success,
                )))
            }
            Packet::Pubcomp(ack) => {
                let released = self.sent.iter().find(|(id, _)| *id == ack.packet_id);
                let reason_code = match released {
                    Some((_, Sent::Released(reason_code))) => *reason_code,
                    _ => ack.reason_code,
                };
                self.finish(ack.packet_id, reason_code);
                None
            }
            Packet::Pubrel(ack) => {
                self.unreleased.remove(&ack.packet_id);
                Some(Packet::Pubcomp(PublishAck::new(
                    ack.packet_id,
                    ReasonCode::Success,
                )))
            }
            Packet::Pingresp => {
                self.pinged = true;
                None
            }
            other => panic!("unexpected packet {other:?}"),
        }
    }

    fn received(&mut self, publish: Publish, auto_ack: bool) -> Option<Packet> {
        let reply = publish.packet_id.map(|id| match publish.qos {
            QoS::ExactlyOnce => Packet::Pubrec(PublishAck::new(id, ReasonCode::Success)),
            _ => Packet::Puback(PublishAck::new(id, ReasonCode::Success)),
        });
        let known = publish.qos == QoS::ExactlyOnce
            && publish
                .packet_id
                .is_some_and(|id| !self.unreleased.insert(id));
        if known {
            self.known_again += 1;
        } else {
            self.inbox.push_back(publish);
        }
        reply.filter(|_| auto_ack)
    }

    fn finish(&mut self, id: PacketId, reason_code: ReasonCode) {
        if let Some(index) = self.sent.iter().position(|(sent, _)| *sent == id) {
            self.sent.remove(index);
            self.acknowledged.insert(id, reason_code);
        }
    }
}
