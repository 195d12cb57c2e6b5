//! What a remote broker's refusal says about a message.

use troupemq_core::signal::DropReason;
use troupemq_mqtt::codec::has_discouraged;
use troupemq_mqtt::{Message, ProtocolVersion, ReasonCode};
use troupemq_server::consumer::Cause;

/// The reason for `$dropped`, if the code means that the remote broker never takes the message.
pub(super) fn rejection(code: ReasonCode) -> Option<DropReason> {
    use ReasonCode::{MalformedPacket, NotAuthorized, PacketTooLarge, PayloadFormatInvalid, TopicNameInvalid};
    match code {
        PacketTooLarge => Some(DropReason::MaximumPacketSizeExceeded),
        NotAuthorized | TopicNameInvalid | PayloadFormatInvalid | MalformedPacket => Some(DropReason::InternalError),
        _ => None,
    }
}

/// The meaning of the code of a DISCONNECT, or of a PUBACK that is no rejection.
pub(super) fn cause_of(code: ReasonCode) -> Cause {
    use ReasonCode::{
        MessageRateTooHigh, NotAuthorized, QuotaExceeded, ServerBusy, ServerShuttingDown, ServerUnavailable, SessionTakenOver,
    };
    match code {
        ServerShuttingDown | SessionTakenOver => Cause::Outage,
        QuotaExceeded | ServerBusy | ServerUnavailable | MessageRateTooHigh => Cause::Busy,
        // A broker also disconnects with this code when a login expires.
        NotAuthorized => Cause::Unclear,
        _ if rejection(code).is_some() => Cause::Refused,
        _ => Cause::Unclear,
    }
}

/// Finds control characters and non-characters, for which a receiver may close the connection
/// (MQTT 5 section 1.5.4), until the remote broker has accepted one in the same place.
pub(super) struct Discouraged {
    checks_topic: bool,
    checks_properties: bool,
}

impl Discouraged {
    pub fn new(version: ProtocolVersion) -> Self {
        Self { checks_topic: true, checks_properties: version.is_v5() }
    }

    pub fn is_in(&self, message: &Message) -> bool {
        (self.checks_topic && has_discouraged(&message.topic)) || (self.checks_properties && is_in_properties(message))
    }

    pub fn accepted(&mut self, message: &Message) {
        self.checks_topic &= !has_discouraged(&message.topic);
        self.checks_properties &= !is_in_properties(message);
    }
}

fn is_in_properties(message: &Message) -> bool {
    let pairs = message.user_properties.iter().flat_map(|(name, value)| [name, value]);
    pairs.chain(&message.content_type).chain(&message.response_topic).any(|text| has_discouraged(text))
}
