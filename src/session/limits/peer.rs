//! Sends packets within the limits that the client set in CONNECT.

use bytestring::ByteString;

use super::settings::SessionSettings;
use crate::interface::effect::{Effect, TooLarge};
use crate::mqtt::codec::encoded_len;
use crate::mqtt::packet::{Connect, PacketId, PublishAck};
use crate::mqtt::{Packet, ProtocolVersion, ReasonCode, UserProperties};

/// The largest packet the protocol can express, bytes.
pub(crate) const PROTOCOL_MAX_PACKET_SIZE_BYTES: u32 = 268_435_460;

/// The receiving side of a connection as its CONNECT described it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) protocol: ProtocolVersion,
    max_packet_size_bytes: u32,
    /// Whether packets other than PUBLISH, CONNACK and DISCONNECT may carry a Reason String or User
    /// Properties.
    problem_information: bool,
    /// The listener has KubeMQ's topic grammar, so the caller checks topics, filters and
    /// permissions.
    pub(crate) kubemq: bool,
    /// See [`Connect::is_bridge`].
    pub(crate) bridge: bool,
    /// See `Machine::set_quota_cause`.
    pub(crate) quota_cause: Option<QuotaCause>,
}

/// Why a packet is refused with Quota exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuotaCause {
    FullQueue,
    Memory,
    Disk,
    StoredBytes,
}

impl QuotaCause {
    /// It names no client, because the refused one may belong to another tenant.
    pub const fn text(self) -> &'static str {
        match self {
            Self::FullQueue => "a subscriber's queue is full",
            Self::Memory => "the cluster's memory is full",
            Self::Disk => "the disk space for stored messages is used up",
            Self::StoredBytes => "the stored queues have reached stored-max-bytes",
        }
    }
}

impl Peer {
    pub(crate) fn new(connect: &Connect, settings: &SessionSettings) -> Self {
        let properties = &connect.properties;
        Self {
            protocol: connect.protocol,
            max_packet_size_bytes: properties
                .maximum_packet_size
                .unwrap_or(PROTOCOL_MAX_PACKET_SIZE_BYTES),
            problem_information: settings.allow_request_problem_information
                && properties.request_problem_information.unwrap_or(true),
            kubemq: false,
            bridge: connect.is_bridge(),
            quota_cause: None,
        }
    }

    /// A peer of which only the version is known.
    pub(crate) fn unknown(protocol: ProtocolVersion) -> Self {
        Self {
            protocol,
            max_packet_size_bytes: PROTOCOL_MAX_PACKET_SIZE_BYTES,
            problem_information: false,
            kubemq: false,
            bridge: false,
            quota_cause: None,
        }
    }

    /// Sends a packet. If it is too large, drops the Reason String and then the User Properties
    /// [MQTT-3.2.2-19] [MQTT-3.4.2-2] [MQTT-3.14.2-3]. Returns false, without sending, if it is
    /// still too large [MQTT-3.1.2-24].
    pub(crate) fn send(&self, mut packet: Packet, out: &mut Vec<Effect>) -> bool {
        if !self.problem_information
            && let Some((reason_string, user_properties)) = explanation(&mut packet)
        {
            // [MQTT-3.1.2-29]
            *reason_string = None;
            user_properties.clear();
        }
        if let Some(cause) = self.quota_cause
            && let Some((Some(reason), _)) = explanation(&mut packet)
            && &**reason == ReasonCode::QuotaExceeded.name()
        {
            *reason = ByteString::from_static(cause.text());
        }
        let mut fits = self.fits(&packet);
        if !fits && let Some(reason_string) = any_reason_string(&mut packet) {
            *reason_string = None;
            fits = self.fits(&packet);
        }
        if !fits && let Some(user_properties) = any_user_properties(&mut packet) {
            user_properties.clear();
            fits = self.fits(&packet);
        }
        if !fits && let Packet::Connack(connack) = &mut packet {
            // A server need not send it (MQTT 5 section 3.1.2.11.6).
            connack.properties.response_information = None;
            fits = self.fits(&packet);
        }
        if fits {
            out.push(Effect::Send(packet));
        } else if let Some(name) = acknowledgement(&packet) {
            let size_bytes = encoded_len(&packet, self.protocol);
            out.push(Effect::NotSent(TooLarge {
                packet: name,
                size_bytes,
                max_bytes: self.max_packet_size_bytes,
            }));
        }
        fits
    }

    /// The peer's Maximum Packet Size.
    pub(crate) fn max_packet_size_bytes(&self) -> usize {
        self.max_packet_size_bytes as usize
    }

    /// Whether the packet can be encoded and is within the peer's Maximum Packet Size, including
    /// the fixed header.
    pub(crate) fn fits(&self, packet: &Packet) -> bool {
        (1..=self.max_packet_size_bytes as usize).contains(&encoded_len(packet, self.protocol))
    }
}

/// The name of an acknowledgement packet; `None` for other packets.
fn acknowledgement(packet: &Packet) -> Option<&'static str> {
    match packet {
        Packet::Puback(_) => Some("PUBACK"),
        Packet::Pubrec(_) => Some("PUBREC"),
        Packet::Pubrel(_) => Some("PUBREL"),
        Packet::Pubcomp(_) => Some("PUBCOMP"),
        Packet::Suback(_) => Some("SUBACK"),
        Packet::Unsuback(_) => Some("UNSUBACK"),
        Packet::Connect(_)
        | Packet::Connack(_)
        | Packet::Publish(_)
        | Packet::Subscribe(_)
        | Packet::Unsubscribe(_)
        | Packet::Pingreq
        | Packet::Pingresp
        | Packet::Disconnect(_)
        | Packet::Auth(_) => None,
    }
}

/// An acknowledgement, with a Reason String if it reports a failure.
pub(crate) fn ack(packet_id: PacketId, code: ReasonCode) -> PublishAck {
    PublishAck {
        reason_string: failure_text(code),
        ..PublishAck::new(packet_id, code)
    }
}

/// The Reason String of a failure; none for a success.
pub(crate) fn failure_text(code: ReasonCode) -> Option<ByteString> {
    code.is_error()
        .then(|| ByteString::from_static(code.name()))
}

/// Reason String and User Properties of a packet that carries them only where problem information
/// was asked for.
fn explanation(packet: &mut Packet) -> Option<(&mut Option<ByteString>, &mut UserProperties)> {
    match packet {
        Packet::Puback(p) | Packet::Pubrec(p) | Packet::Pubrel(p) | Packet::Pubcomp(p) => {
            Some((&mut p.reason_string, &mut p.user_properties))
        }
        Packet::Suback(p) => Some((&mut p.reason_string, &mut p.user_properties)),
        Packet::Unsuback(p) => Some((&mut p.reason_string, &mut p.user_properties)),
        Packet::Auth(p) => Some((
            &mut p.properties.reason_string,
            &mut p.properties.user_properties,
        )),
        Packet::Connect(_)
        | Packet::Connack(_)
        | Packet::Publish(_)
        | Packet::Subscribe(_)
        | Packet::Unsubscribe(_)
        | Packet::Pingreq
        | Packet::Pingresp
        | Packet::Disconnect(_) => None,
    }
}

fn any_reason_string(packet: &mut Packet) -> Option<&mut Option<ByteString>> {
    match packet {
        Packet::Connack(p) => Some(&mut p.properties.reason_string),
        Packet::Disconnect(p) => Some(&mut p.properties.reason_string),
        _ => explanation(packet).map(|(reason_string, _)| reason_string),
    }
}

fn any_user_properties(packet: &mut Packet) -> Option<&mut UserProperties> {
    match packet {
        Packet::Connack(p) => Some(&mut p.properties.user_properties),
        Packet::Disconnect(p) => Some(&mut p.properties.user_properties),
        _ => explanation(packet).map(|(_, user_properties)| user_properties),
    }
}
