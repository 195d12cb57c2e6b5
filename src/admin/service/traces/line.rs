//! The line of a packet in a trace recording. It is bounded in size, text from clients is quoted
//! and escaped, and credentials are masked.

use std::borrow::Cow;
use std::fmt::{Display, Write};
use std::sync::LazyLock;

use bytestring::ByteString;
use regex::bytes::Regex;
use troupemq_mqtt::packet::{Connect, Publish, PublishAck};
use troupemq_mqtt::{Packet, ReasonCode, UserProperties};
use troupemq_server::actor::context::packet_tap::TappedPacket;

use crate::rest::model::Timestamp;

const MASK: &str = "***";
/// Longer texts and payloads are cut.
const TEXT_BYTES_MAX: usize = 256;
/// Longer lists are cut.
const ITEMS_MAX: usize = 16;

/// Parts of the names of user properties and payload fields that hold credentials.
const SECRET_NAMES: &str = "pass(?:w|ph|$|\\b)|pwd|secret|token|authorization|credential|cookie|(?:api|access|private)[-_]?key";

static SECRET_NAME: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(&format!("(?i){SECRET_NAMES}")).ok());
/// JWTs, and the values of `"password": ".."` or `token=..`. A value may be cut off.
static SECRET_TEXT: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let field = format!(r#"(?i:(?:{SECRET_NAMES})[a-z0-9_-]*)["']?\s*[:=]\s*"#);
    Regex::new(&format!(
        r#"(?-u)eyJ[A-Za-z0-9_.-]{{12,}}|({field})(?:"(?:[^"\\]|\\.)*"?|'[^']*'?|[^&,;}}\n]+)"#
    ))
    .ok()
});

/// `topic` is that of a PUBLISH, with its Topic Alias resolved.
pub(super) fn of(
    now: Timestamp,
    tapped: &TappedPacket<'_>,
    client_id: &str,
    topic: &str,
    hides_user_names: bool,
) -> String {
    let mut line = Line(format!(
        "{now} {} {}",
        if tapped.received { "received" } else { "sent" },
        name(tapped.packet)
    ));
    line.text("clientId", client_id);
    line.optional("address", tapped.peer);
    match tapped.packet {
        Packet::Connect(connect) => line.connect(connect, hides_user_names),
        Packet::Connack(connack) => {
            let properties = &connack.properties;
            line.value("sessionPresent", connack.session_present);
            line.optional("serverKeepAlive", properties.server_keep_alive);
            line.optional("sessionExpiryInterval", properties.session_expiry_interval);
            line.authentication(
                properties.authentication_method.as_ref(),
                properties.authentication_data.is_some(),
            );
            line.result(
                &[connack.reason_code],
                properties.reason_string.as_ref(),
                &properties.user_properties,
            );
        }
        Packet::Publish(publish) => line.publish(publish, topic),
        Packet::Puback(ack) | Packet::Pubrec(ack) | Packet::Pubrel(ack) | Packet::Pubcomp(ack) => {
            let PublishAck {
                packet_id,
                reason_code,
                reason_string,
                user_properties,
            } = ack;
            line.value("packetId", packet_id);
            line.result(&[*reason_code], reason_string.as_ref(), user_properties);
        }
        Packet::Subscribe(subscribe) => {
            line.value("packetId", subscribe.packet_id);
            line.optional("subscriptionIdentifier", subscribe.subscription_identifier);
            line.list(&subscribe.filters, |line, request| {
                line.text("topicFilter", &request.filter);
                line.value("qos", request.options.qos as u8);
            });
            line.user_properties(&subscribe.user_properties);
        }
        Packet::Suback(suback) => {
            line.value("packetId", suback.packet_id);
            line.result(
                &suback.reason_codes,
                suback.reason_string.as_ref(),
                &suback.user_properties,
            );
        }
        Packet::Unsubscribe(unsubscribe) => {
            line.value("packetId", unsubscribe.packet_id);
            line.list(&unsubscribe.filters, |line, filter| {
                line.text("topicFilter", filter)
            });
            line.user_properties(&unsubscribe.user_properties);
        }
        Packet::Unsuback(unsuback) => {
            line.value("packetId", unsuback.packet_id);
            line.result(
                &unsuback.reason_codes,
                unsuback.reason_string.as_ref(),
                &unsuback.user_properties,
            );
        }
        Packet::Pingreq | Packet::Pingresp => {}
        Packet::Disconnect(disconnect) => {
            let properties = &disconnect.properties;
            line.optional("sessionExpiryInterval", properties.session_expiry_interval);
            line.result(
                &[disconnect.reason_code],
                properties.reason_string.as_ref(),
                &properties.user_properties,
            );
        }
        Packet::Auth(auth) => {
            let properties = &auth.properties;
            line.authentication(
                properties.authentication_method.as_ref(),
                properties.authentication_data.is_some(),
            );
            line.result(
                &[auth.reason_code],
                properties.reason_string.as_ref(),
                &properties.user_properties,
            );
        }
    }
    line.0 + "\n"
}

fn name(packet: &Packet) -> &'static str {
    match packet {
        Packet::Connect(_) => "CONNECT",
        Packet::Connack(_) => "CONNACK",
        Packet::Publish(_) => "PUBLISH",
        Packet::Puback(_) => "PUBACK",
        Packet::Pubrec(_) => "PUBREC",
        Packet::Pubrel(_) => "PUBREL",
        Packet::Pubcomp(_) => "PUBCOMP",
        Packet::Subscribe(_) => "SUBSCRIBE",
        Packet::Suback(_) => "SUBACK",
        Packet::Unsubscribe(_) => "UNSUBSCRIBE",
        Packet::Unsuback(_) => "UNSUBACK",
        Packet::Pingreq => "PINGREQ",
        Packet::Pingresp => "PINGRESP",
        Packet::Disconnect(_) => "DISCONNECT",
        Packet::Auth(_) => "AUTH",
    }
}

fn masked(text: &[u8]) -> Cow<'_, [u8]> {
    SECRET_TEXT
        .as_ref()
        .map_or(Cow::Borrowed(MASK.as_bytes()), |secrets| {
            secrets.replace_all(text, &b"${1}***"[..])
        })
}

/// Writing to a string cannot fail, so the results are ignored.
struct Line(String);

impl Line {
    fn value(&mut self, name: &str, value: impl Display) {
        _ = write!(self.0, " {name}={value}");
    }

    fn optional(&mut self, name: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.value(name, value);
        }
    }

    fn text(&mut self, name: &str, text: &str) {
        _ = write!(self.0, " {name}=");
        self.quote(text.as_bytes());
    }

    /// A byte that is not part of UTF-8 text is written as `\xNN`.
    fn quote(&mut self, bytes: &[u8]) {
        // The cut does not split a character.
        let is_boundary = |at: &usize| bytes.get(*at).is_none_or(|byte| byte & 0xC0 != 0x80);
        let end = (TEXT_BYTES_MAX - 3..=TEXT_BYTES_MAX)
            .rev()
            .find(is_boundary);
        let start = bytes.get(..end.unwrap_or(TEXT_BYTES_MAX)).unwrap_or(bytes);
        self.0.push('"');
        for chunk in masked(start).utf8_chunks() {
            let quoted = format!("{:?}", chunk.valid());
            self.0.push_str(&quoted[1..quoted.len() - 1]);
            for byte in chunk.invalid() {
                _ = write!(self.0, "\\x{byte:02x}");
            }
        }
        self.0.push('"');
        if start.len() < bytes.len() {
            self.0.push_str("...");
        }
    }

    fn optional_text(&mut self, name: &str, text: Option<&ByteString>) {
        if let Some(text) = text {
            self.text(name, text);
        }
    }

    fn list<T>(&mut self, items: &[T], write: impl Fn(&mut Self, &T)) {
        items
            .iter()
            .take(ITEMS_MAX)
            .for_each(|item| write(self, item));
        self.optional(
            "more",
            items.len().checked_sub(ITEMS_MAX).filter(|more| *more > 0),
        );
    }

    fn payload(&mut self, name: &str, payload: &[u8]) {
        self.value(&format!("{name}Bytes"), payload.len());
        _ = write!(self.0, " {name}=");
        self.quote(payload);
    }

    fn user_properties(&mut self, properties: &UserProperties) {
        self.list(properties, |line, (name, value)| {
            line.text("userProperty", name);
            line.0.push(':');
            let is_secret = (SECRET_NAME.as_ref()).is_none_or(|it| it.is_match(name.as_bytes()));
            let shown: &str = if is_secret { MASK } else { value };
            line.quote(shown.as_bytes());
        });
    }

    fn result(
        &mut self,
        codes: &[ReasonCode],
        reason: Option<&ByteString>,
        properties: &UserProperties,
    ) {
        self.list(codes, |line, code| {
            line.value("reasonCode", format_args!("0x{:02X}", *code as u8))
        });
        self.optional_text("reasonString", reason);
        self.user_properties(properties);
    }

    fn authentication(&mut self, method: Option<&ByteString>, has_data: bool) {
        self.optional_text("authenticationMethod", method);
        self.optional("authenticationData", has_data.then_some(MASK));
    }

    fn connect(&mut self, connect: &Connect, hides_user_name: bool) {
        let properties = &connect.properties;
        self.value("version", connect.protocol.name());
        self.value("cleanStart", connect.clean_start);
        self.value("keepAlive", connect.keep_alive);
        self.optional("sessionExpiryInterval", connect.session_expiry_interval());
        self.optional("receiveMaximum", properties.receive_maximum);
        self.optional("maximumPacketSize", properties.maximum_packet_size);
        if let Some(username) = &connect.username {
            self.text("username", if hides_user_name { MASK } else { username });
        }
        self.optional("password", connect.password.as_ref().map(|_| MASK));
        self.authentication(
            properties.authentication_method.as_ref(),
            properties.authentication_data.is_some(),
        );
        if let Some(will) = &connect.will {
            self.text("willTopic", &will.topic);
            self.value("willQos", will.qos as u8);
            self.value("willRetain", will.retain);
            self.optional("willDelayInterval", will.properties.will_delay_interval);
            self.payload("willPayload", &will.payload);
        }
        self.user_properties(&properties.user_properties);
    }

    fn publish(&mut self, publish: &Publish, topic: &str) {
        let properties = &publish.properties;
        self.text("topic", topic);
        self.optional("topicAlias", properties.topic_alias);
        self.value("qos", publish.qos as u8);
        self.value("retain", publish.retain);
        self.value("dup", publish.dup);
        self.optional("packetId", publish.packet_id);
        self.optional("messageExpiryInterval", properties.message_expiry_interval);
        self.optional_text("contentType", properties.content_type.as_ref());
        self.optional_text("responseTopic", properties.response_topic.as_ref());
        self.user_properties(&properties.user_properties);
        self.payload("payload", &publish.payload);
    }
}

#[cfg(test)]
mod tests {
    use troupemq_mqtt::ProtocolVersion;
    use troupemq_mqtt::packet::ConnectProperties;

    use super::*;

    #[test]
    fn credentials_in_text_are_masked_even_if_they_are_cut_off() {
        for (text, expected) in [
            (
                r#"{"user":"ann","Password": "a\"b","n":1}"#,
                r#"{"user":"ann","Password": ***,"n":1}"#,
            ),
            (r#"{"api_key":"abc"#, r#"{"api_key":***"#),
            ("a=1&access_token=abc&b=2", "a=1&access_token=***&b=2"),
            ("Bearer eyJhbGciOiJIUzI1NiJ9.e30.c2ln end", "Bearer *** end"),
            (
                r#"{"passengers":3} tokens/1"#,
                r#"{"passengers":3} tokens/1"#,
            ),
        ] {
            assert_eq!(masked(text.as_bytes()), expected.as_bytes());
        }
    }

    #[test]
    fn bytes_that_are_not_text_are_escaped_and_masked() {
        let mut line = Line(String::new());
        line.payload("p", b"\xFF\"\\x\xC3\xA9&token=a\xFEb&\x80");
        assert_eq!(line.0, r#" pBytes=18 p="\xff\"\\xé&token=***&\x80""#);
    }

    #[test]
    fn the_connect_of_a_bridge_has_no_session_expiry_interval() {
        let mut connect = Connect {
            protocol: ProtocolVersion::V3_1_1,
            clean_start: false,
            keep_alive: 60,
            client_id: "bridge".into(),
            will: None,
            username: None,
            password: None,
            properties: ConnectProperties::default(),
        };
        connect.mark_as_bridge();
        let mut line = Line(String::new());
        line.connect(&connect, false);
        assert!(line.0.ends_with(" keepAlive=60"), "{}", line.0);
    }

    #[test]
    fn text_stays_on_one_short_line() {
        let mut line = Line(String::new());
        line.payload("payload", "a\n\u{1b}é".repeat(10_000).as_bytes());
        assert!(
            line.0
                .starts_with(r#" payloadBytes=50000 payload="a\n\u{1b}é"#)
                && line.0.ends_with("\"..."),
            "{}",
            line.0
        );
        assert!(line.0.len() < 1000 && !line.0.contains(char::is_control));
    }
}
