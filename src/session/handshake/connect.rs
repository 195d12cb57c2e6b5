//! Validates CONNECT and builds CONNACK (MQTT 5 sections 3.1, 3.2).

use std::sync::Arc;

use bytestring::ByteString;

use super::will;
use crate::auth::Principal;
use crate::interface::activity::Denial;
use crate::interface::effect::{Effect, Registration};
use crate::kubemq::{Destination, Grammar, GrammarRefusal, Publication};
use crate::limits::error::Violation;
use crate::limits::keep_alive;
use crate::limits::peer::{PROTOCOL_MAX_PACKET_SIZE_BYTES, Peer};
use crate::limits::settings::{RefuseConnections, SessionSettings};
use crate::mqtt::codec::DecodeError;
use crate::mqtt::packet::{Connack, ConnackProperties, Connect};
use crate::mqtt::{Packet, ProtocolVersion, QoS, ReasonCode, topic_name};
use crate::outbound::WINDOW_MAX;

/// The parameters negotiated by CONNECT. They take effect once the registration succeeds.
#[derive(Debug)]
pub(crate) struct Negotiated {
    pub(crate) peer: Peer,
    pub(crate) client_id: ByteString,
    pub(crate) session_expiry_interval_s: u32,
    pub(crate) keep_alive_s: u16,
    /// Messages of QoS above 0 that may be in flight to the client.
    pub(crate) send_window: usize,
    /// Limit on inbound aliases, as announced in CONNACK.
    pub(crate) topic_alias_max: u16,
    /// Limit on outbound aliases.
    pub(crate) sent_topic_alias_max: u16,
    pub(crate) connack: ConnackProperties,
    /// Authentication Method.
    pub(crate) method: Option<ByteString>,
    /// The user name in CONNECT, where there is a method.
    pub(crate) claimed_name: Option<ByteString>,
    /// Set once the client is authenticated.
    pub(crate) principal: Arc<Principal>,
    /// A Will that was discarded. It is reported once the client is connected.
    pub(crate) denied_will: Option<Box<Denial>>,
}

/// Validates a CONNECT and negotiates the connection's parameters.
///
/// # Errors
/// The violation that CONNACK reports.
pub(crate) fn negotiate(
    connect: Connect,
    is_will_bridged: bool,
    peer: Peer,
    settings: &SessionSettings,
    announced_window_max: u16,
    assigned_id: &dyn Fn() -> String,
    wall_ms: u64,
) -> Result<(Box<Negotiated>, Box<Registration>), Violation> {
    if settings
        .server_reference
        .as_ref()
        .is_some_and(|server| server.refuse == RefuseConnections::Always)
    {
        return Err(Violation::Moved);
    }
    check_text(&connect, settings)?;
    let (client_id, client_id_assigned) = client_id(&connect, settings, assigned_id)?;
    let will = connect
        .will
        .map(|w| will::registration(w, is_will_bridged, &client_id, settings, wall_ms))
        .transpose()?;
    let requested_expiry_s = match (connect.protocol, connect.clean_start) {
        (ProtocolVersion::V5, _) => connect.properties.session_expiry_interval.unwrap_or(0),
        (ProtocolVersion::V3_1 | ProtocolVersion::V3_1_1, true) => 0,
        (ProtocolVersion::V3_1 | ProtocolVersion::V3_1_1, false) => u32::MAX,
    };
    let session_expiry_interval_s = requested_expiry_s.min(settings.session_expiry_max_s);
    let (keep_alive_s, server_keep_alive) = keep_alive::negotiate(
        connect.keep_alive,
        connect.protocol,
        settings.keep_alive_policy,
    )?;

    let mut connack = capabilities(settings);
    if peer.kubemq {
        // KubeMQ states these, although they are the defaults.
        connack.shared_subscription_available = Some(true);
        connack.wildcard_subscription_available = Some(true);
    }
    connack.session_expiry_interval =
        (session_expiry_interval_s < requested_expiry_s).then_some(session_expiry_interval_s);
    connack.server_keep_alive = server_keep_alive;
    // [MQTT-3.1.3-7] [MQTT-3.2.2-16]
    connack.assigned_client_identifier = client_id_assigned.then(|| client_id.clone());
    if connect.properties.request_response_information == Some(true) {
        // [MQTT-3.1.2-28]
        connack.response_information = settings.response_information_of(&client_id);
    }

    let window_max = settings.max_inflight.max(announced_window_max);
    let window = connect
        .properties
        .receive_maximum
        .map_or(settings.max_inflight, |announced| announced.min(window_max));
    // Both are large, and each step of the handshake moves them.
    let negotiated = Box::new(Negotiated {
        peer,
        client_id: client_id.clone(),
        session_expiry_interval_s,
        keep_alive_s,
        send_window: usize::from(window.min(WINDOW_MAX)),
        topic_alias_max: connack.topic_alias_maximum.unwrap_or(0),
        // [MQTT-3.1.2-26] [MQTT-3.1.2-27]
        sent_topic_alias_max: connect
            .properties
            .topic_alias_maximum
            .unwrap_or(0)
            .min(settings.sent_topic_alias_max),
        connack,
        method: connect.properties.authentication_method,
        claimed_name: None,
        principal: Arc::default(),
        denied_will: None,
    });
    let registration = Box::new(Registration {
        client_id,
        client_id_assigned,
        protocol: connect.protocol,
        clean_start: connect.clean_start,
        session_expiry_interval_s,
        will,
        username: connect.username.as_deref().map(ByteString::from),
        user_properties: connect.properties.user_properties,
        send_window: negotiated.send_window,
    });
    Ok((negotiated, registration))
}

/// Applies KubeMQ's topic grammar to a CONNECT, and gives its Will the canonical topic.
pub(crate) fn apply_grammar(grammar: Grammar, connect: &mut Connect) -> Result<(), Violation> {
    if connect.protocol == ProtocolVersion::V3_1
        || (grammar.requires_v5 && !connect.protocol.is_v5())
    {
        return Err(Violation::VersionRefused);
    }
    let Some(will) = &mut connect.will else {
        return Ok(());
    };
    let publication = Publication {
        topic: &will.topic,
        response_topic: will.properties.response_topic.as_deref(),
        user_properties: &will.properties.user_properties,
    };
    if !topic_name::is_valid(&will.topic) {
        return Err(Violation::WillTopicInvalid);
    }
    // [MQTT-3.2.2-13]
    if will.retain {
        return Err(Violation::WillRetainNotSupported);
    }
    match grammar.publish(publication, &connect.client_id, connect.protocol) {
        Ok(Destination::Channel(_, topic)) => will.topic = topic,
        // Nobody could receive these.
        Ok(Destination::Reply) | Err(GrammarRefusal::RpcNeedsV5) => connect.will = None,
        Err(refusal) => return Err(Violation::WillGrammar(refusal)),
    }
    Ok(())
}

/// Refuses control characters and non-characters, if UTF-8 validation is on.
fn check_text(connect: &Connect, settings: &SessionSettings) -> Result<(), Violation> {
    settings.check_text(&connect.client_id, "client identifier")?;
    settings.check_text(connect.username.as_deref().unwrap_or_default(), "user name")?;
    let Some(will) = &connect.will else {
        return Ok(());
    };
    settings.check_text(&will.topic, "will topic")?;
    settings.check_text(
        will.properties
            .response_topic
            .as_deref()
            .unwrap_or_default(),
        "response topic of the will",
    )
}

/// The client id, and whether the server assigned it.
fn client_id(
    connect: &Connect,
    settings: &SessionSettings,
    assigned_id: &dyn Fn() -> String,
) -> Result<(ByteString, bool), Violation> {
    if connect.client_id.len() > usize::from(settings.max_client_id_length) {
        return Err(Violation::ClientIdTooLong);
    }
    if !connect.client_id.is_empty() {
        // Copy it: the decoded slice would keep the whole CONNECT in memory.
        return Ok((ByteString::from(&*connect.client_id), false));
    }
    let assignable = match connect.protocol {
        ProtocolVersion::V5 => true,
        // [MQTT-3.1.3-7] of 3.1.1: an empty client id requires a clean session.
        ProtocolVersion::V3_1_1 => connect.clean_start,
        ProtocolVersion::V3_1 => false,
    };
    if assignable && settings.allow_empty_client_id {
        return Ok((ByteString::from(assigned_id()), true));
    }
    // [MQTT-3.1.3-8]
    Err(Violation::ClientIdEmpty)
}

/// Paho for Python takes a larger Maximum Packet Size for a malformed CONNACK, although MQTT allows
/// it. A quarter of 1 GiB is one byte more.
const ANNOUNCED_PACKET_BYTES_MAX: u32 = 268_435_455;

/// The server's capabilities for CONNACK. Values equal to the specification's defaults are omitted.
fn capabilities(settings: &SessionSettings) -> ConnackProperties {
    let unless_available = |available: bool| (!available).then_some(false);
    let max_packet_size = settings.max_packet_size_bytes;
    ConnackProperties {
        receive_maximum: (settings.server_receive_maximum != u16::MAX)
            .then_some(settings.server_receive_maximum),
        maximum_qos: (settings.max_qos != QoS::ExactlyOnce).then_some(settings.max_qos),
        retain_available: unless_available(settings.retained_messages),
        maximum_packet_size: (max_packet_size < PROTOCOL_MAX_PACKET_SIZE_BYTES)
            .then_some(max_packet_size.min(ANNOUNCED_PACKET_BYTES_MAX)),
        // Offer no aliases while the node is short of alias memory.
        topic_alias_maximum: Some(settings.topic_alias_max)
            .filter(|max| *max > 0 && settings.alias_memory.is_below_soft_limit()),
        wildcard_subscription_available: unless_available(settings.wildcard_subscriptions),
        subscription_identifiers_available: unless_available(settings.subscription_identifiers),
        shared_subscription_available: unless_available(settings.shared_subscriptions),
        ..ConnackProperties::default()
    }
}

/// CONNACK of an accepted CONNECT. False where it does not fit the client's Maximum Packet Size.
pub(crate) fn accept(
    peer: &Peer,
    session_present: bool,
    properties: ConnackProperties,
    out: &mut Vec<Effect>,
) -> bool {
    // MQTT 3.1 has no Session Present.
    let session_present = session_present && peer.protocol != ProtocolVersion::V3_1;
    peer.send(
        Packet::Connack(Box::new(Connack {
            session_present,
            reason_code: ReasonCode::Success,
            properties,
        })),
        out,
    )
}

/// Sends a failing CONNACK, if the protocol version has a code for it, and closes [MQTT-3.2.2-7].
pub(crate) fn refuse(peer: &Peer, code: ReasonCode, reason: &str, out: &mut Vec<Effect>) {
    refuse_with_reference(peer, (code, None), reason, out);
}

/// Like `refuse`, with an optional Server Reference.
pub(crate) fn refuse_with_reference(
    peer: &Peer,
    (code, server_reference): (ReasonCode, Option<ByteString>),
    reason: &str,
    out: &mut Vec<Effect>,
) {
    if let Some(reason_code) = connack_code(code, peer.protocol) {
        let reason_string = (!reason.is_empty()).then(|| ByteString::from(reason));
        let properties = ConnackProperties {
            reason_string,
            server_reference,
            ..ConnackProperties::default()
        };
        peer.send(
            Packet::Connack(Box::new(Connack {
                session_present: false,
                reason_code,
                properties,
            })),
            out,
        );
    }
    out.push(Effect::Close);
}

/// The code as CONNACK may carry it (MQTT 5 section 3.2.2.2); `None` closes without a packet.
fn connack_code(code: ReasonCode, protocol: ProtocolVersion) -> Option<ReasonCode> {
    use ReasonCode as C;
    match code {
        // MQTT 3 has no return code for these, so the connection just closes.
        C::UnspecifiedError
        | C::MalformedPacket
        | C::ProtocolError
        | C::ImplementationSpecificError => protocol.is_v5().then_some(code),
        C::UnsupportedProtocolVersion
        | C::ClientIdentifierNotValid
        | C::BadUserNameOrPassword
        | C::NotAuthorized
        | C::ServerUnavailable
        | C::ServerBusy
        | C::Banned
        | C::BadAuthenticationMethod
        | C::TopicNameInvalid
        | C::PacketTooLarge
        | C::QuotaExceeded
        | C::PayloadFormatInvalid
        | C::RetainNotSupported
        | C::QoSNotSupported
        | C::UseAnotherServer
        | C::ServerMoved
        | C::ConnectionRateExceeded => Some(code),
        C::ServerShuttingDown => Some(C::ServerUnavailable),
        _ => None,
    }
}

/// The version in which to refuse an undecodable CONNECT; `None` closes without a packet. An
/// unknown version is answered in the nearest supported one.
pub(crate) fn version_to_refuse_in(
    error: &DecodeError,
    known: Option<ProtocolVersion>,
) -> Option<ProtocolVersion> {
    if let DecodeError::UnsupportedProtocolVersion { name, level } = error {
        return match (name.as_str(), *level) {
            ("MQTT", 6..) => Some(ProtocolVersion::V5),
            ("MQTT" | "MQIsdp", _) => Some(ProtocolVersion::V3_1_1),
            _ => None,
        };
    }
    known
}
