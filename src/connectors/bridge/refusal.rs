//! What a remote broker's refusal says about a message.

use troupemq_core::signal::DropReason;
use troupemq_mqtt::codec::has_discouraged;
use troupemq_mqtt::{Message, ProtocolVersion, ReasonCode};
use troupemq_server::consumer::Cause;

/// The reason for `$dropped`, if the code means that the remote broker never takes the message.
pub(super) fn rejection(code: ReasonCode) -> Option<DropReason> {
    use ReasonCode::{
        MalformedPacket, NotAuthorized, PacketTooLarge, PayloadFormatInvalid, TopicNameInvalid,
    };
    match code {
        PacketTooLarge => Some(DropReason::MaximumPacketSizeExceeded),
        NotAuthorized | TopicNameInvalid | PayloadFormatInvalid | MalformedPacket => {
            Some(DropReason::InternalError)
        }
        _ => None,
    }
}

/// The meaning of the code of a DISCONNECT, or of a PUBACK that is no rejection.
pub(super) fn cause_of_code(code: ReasonCode) -> Cause {
    use ReasonCode::{
        MessageRateTooHigh, NotAuthorized, QuotaExceeded, ServerBusy, ServerShuttingDown,
        ServerUnavailable, SessionTakenOver,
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
    pub(crate) fn new(version: ProtocolVersion) -> Self {
        Self {
            checks_topic: true,
            checks_properties: version.is_v5(),
        }
    }

    pub(crate) fn is_in(&self, message: &Message) -> bool {
        (self.checks_topic && has_discouraged(&message.topic))
            || (self.checks_properties && is_in_properties(message))
    }

    pub(crate) fn accepted(&mut self, message: &Message) {
        self.checks_topic &= !has_discouraged(&message.topic);
        self.checks_properties &= !is_in_properties(message);
    }
}

fn is_in_properties(message: &Message) -> bool {
    let pairs = message
        .user_properties
        .iter()
        .flat_map(|(name, value)| [name, value]);
    pairs
        .chain(&message.content_type)
        .chain(&message.response_topic)
        .any(|text| has_discouraged(text))
}

#[cfg(test)]
mod tests {
    use troupemq_mqtt::{Origin, QoS};
    use troupemq_server::consumer::new_message;

    use super::*;

    fn message(topic: &str) -> Message {
        new_message(topic, "\n".into(), QoS::AtLeastOnce, Origin::Broker)
    }

    #[test]
    fn each_error_code_has_its_documented_kind() {
        for code in (0x80..=0xFF).filter_map(ReasonCode::from_byte) {
            let (is_final, cause) = match code {
                ReasonCode::PacketTooLarge
                | ReasonCode::MalformedPacket
                | ReasonCode::TopicNameInvalid
                | ReasonCode::PayloadFormatInvalid => (true, Cause::Refused),
                // It is final in a PUBACK or PUBREC, but not in a DISCONNECT.
                ReasonCode::NotAuthorized => (true, Cause::Unclear),
                ReasonCode::QuotaExceeded
                | ReasonCode::ServerBusy
                | ReasonCode::ServerUnavailable
                | ReasonCode::MessageRateTooHigh => (false, Cause::Busy),
                ReasonCode::ServerShuttingDown | ReasonCode::SessionTakenOver => {
                    (false, Cause::Outage)
                }
                _ => (false, Cause::Unclear),
            };
            assert_eq!(
                (rejection(code).is_some(), cause_of_code(code)),
                (is_final, cause),
                "{code:?}"
            );
        }
    }

    #[test]
    fn a_control_character_counts_in_the_topic_and_in_the_properties_of_mqtt_5() {
        for (message, in_v3, in_v5) in [
            (message("a/é b"), false, false),
            (message("a\nb"), true, true),
            (
                Message {
                    content_type: Some("\u{7F}".into()),
                    ..message("a")
                },
                false,
                true,
            ),
            (
                Message {
                    response_topic: Some("\u{FFFF}".into()),
                    ..message("a")
                },
                false,
                true,
            ),
            (
                Message {
                    user_properties: vec![("\t".into(), "v".into())],
                    ..message("a")
                },
                false,
                true,
            ),
            (
                Message {
                    user_properties: vec![("k".into(), "\t".into())],
                    ..message("a")
                },
                false,
                true,
            ),
        ] {
            let found = [ProtocolVersion::V3_1_1, ProtocolVersion::V5]
                .map(|version| Discouraged::new(version).is_in(&message));
            assert_eq!(found, [in_v3, in_v5], "{message:?}");
        }
    }

    #[test]
    fn an_accepted_control_character_ends_the_check_only_for_its_place() {
        let in_topic = message("a\n");
        let in_property = Message {
            content_type: Some("\n".into()),
            ..message("a")
        };
        for (accepted, expected) in [
            (&message("a"), [true, true]),
            (&in_topic, [false, true]),
            (&in_property, [true, false]),
        ] {
            let mut discouraged = Discouraged::new(ProtocolVersion::V5);
            discouraged.accepted(accepted);
            assert_eq!(
                [
                    discouraged.is_in(&in_topic),
                    discouraged.is_in(&in_property)
                ],
                expected,
                "{accepted:?}"
            );
        }
    }
}
