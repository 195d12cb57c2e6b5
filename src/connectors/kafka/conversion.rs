//! Turns a Kafka record into MQTT messages.

use bytes::Bytes;
use bytestring::ByteString;
use troupemq_mqtt::{Message, Origin, QoS, UserProperties, codec, topic_name};

use super::template::{Fields, Template, Unresolved};

/// The longest string or binary property of MQTT.
const STRING_LEN_MAX: usize = 65_535;

/// How the records of one mapping become messages.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Conversion {
    pub topics: Vec<Template>,
    pub payload: Option<Template>,
    pub qos: Option<Template>,
    pub retain: Option<Template>,
    pub payload_format_indicator: Option<Template>,
    pub message_expiry_interval: Option<Template>,
    pub response_topic: Option<Template>,
    pub correlation_data: Option<Template>,
    pub content_type: Option<Template>,
    pub user_properties: Vec<(Template, Template)>,
}

/// Why a record yields no message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Skip {
    #[error(transparent)]
    Unresolved(#[from] Unresolved),
    #[error(
        "the MQTT topic would be empty, begin with $, or contain +, # or a character that MQTT forbids"
    )]
    Topic,
    #[error("<{0}> would have an invalid value")]
    Field(&'static str),
}

impl Skip {
    /// The value of the metric label `reason`.
    pub(crate) fn label(&self) -> &'static str {
        match self {
            Self::Unresolved(_) => "missing_value",
            Self::Topic => "invalid_topic",
            Self::Field(_) => "invalid_field",
        }
    }
}

impl Conversion {
    /// Builds one message for each MQTT topic. An error applies to its topic only.
    pub(crate) fn apply(
        &self,
        fields: &Fields<'_>,
        headers: UserProperties,
        now_ms: u64,
    ) -> Vec<Result<Message, Skip>> {
        match self.without_topic(fields, headers, now_ms) {
            Err(skip) => vec![Err(skip)],
            Ok(message) => {
                let with_topic = |template: &Template| {
                    let topic = string(&template.render(fields)?)
                        .filter(|topic| is_publishable(topic))
                        .ok_or(Skip::Topic)?;
                    Ok(Message {
                        topic,
                        ..message.clone()
                    })
                };
                self.topics.iter().map(with_topic).collect()
            }
        }
    }

    fn without_topic(
        &self,
        fields: &Fields<'_>,
        mut user_properties: UserProperties,
        now_ms: u64,
    ) -> Result<Message, Skip> {
        let text = |template: &Template, element| {
            string(&template.render(fields)?).ok_or(Skip::Field(element))
        };
        for (key, value) in &self.user_properties {
            user_properties.push((text(key, "user-property")?, text(value, "user-property")?));
        }
        let payload = match &self.payload {
            Some(template) => template.render(fields)?.into(),
            None => Bytes::copy_from_slice(fields.value()),
        };
        let is_utf8 = field(
            self.payload_format_indicator.as_ref(),
            fields,
            "payload-format-indicator",
            parse_format,
        )?;
        if is_utf8 == Some(true) && std::str::from_utf8(&payload).is_err() {
            return Err(Skip::Field("payload-format-indicator"));
        }
        let correlation_data = self
            .correlation_data
            .as_ref()
            .map(|template| template.render(fields))
            .transpose()?;
        if correlation_data
            .as_ref()
            .is_some_and(|data| data.len() > STRING_LEN_MAX)
        {
            return Err(Skip::Field("correlation-data"));
        }
        let response_topic =
            |text: &str| topic_name::is_valid(text).then(|| ByteString::from(text));
        Ok(Message {
            topic: ByteString::new(),
            payload,
            qos: field(self.qos.as_ref(), fields, "qos", parse_qos)?.unwrap_or(QoS::AtLeastOnce),
            retain: field(self.retain.as_ref(), fields, "retained-flag", parse_flag)?
                .unwrap_or(false),
            payload_format_indicator: is_utf8,
            content_type: self
                .content_type
                .as_ref()
                .map(|template| text(template, "content-type"))
                .transpose()?,
            response_topic: field(
                self.response_topic.as_ref(),
                fields,
                "response-topic",
                response_topic,
            )?,
            correlation_data: correlation_data.map(Bytes::from),
            user_properties,
            message_expiry_interval: field(
                self.message_expiry_interval.as_ref(),
                fields,
                "message-expiry-interval",
                parse_seconds,
            )?,
            received_at_ms: now_ms,
            origin: Origin::Extension,
        })
    }
}

fn field<T>(
    template: Option<&Template>,
    fields: &Fields<'_>,
    element: &'static str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Option<T>, Skip> {
    let Some(template) = template else {
        return Ok(None);
    };
    string(&template.render(fields)?)
        .and_then(|text| parse(&text))
        .map(Some)
        .ok_or(Skip::Field(element))
}

/// Returns the bytes as an MQTT string. Control characters are refused, because many clients
/// disconnect when they receive one.
pub(crate) fn string(bytes: &[u8]) -> Option<ByteString> {
    let text = std::str::from_utf8(bytes).ok()?;
    (text.len() <= STRING_LEN_MAX && !text.contains('\0') && !codec::has_discouraged(text))
        .then(|| text.into())
}

pub(crate) fn is_publishable(topic: &str) -> bool {
    topic_name::is_valid(topic) && !topic_name::is_reserved(topic)
}

pub(crate) fn parse_qos(text: &str) -> Option<QoS> {
    QoS::from_bits(text.parse().ok()?)
}

pub(crate) fn parse_flag(text: &str) -> Option<bool> {
    match text {
        "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

/// Whether the payload is declared to be UTF-8.
pub(crate) fn parse_format(text: &str) -> Option<bool> {
    match text.to_ascii_uppercase().as_str() {
        "UTF-8" | "UTF_8" => Some(true),
        "UNSPECIFIED" => Some(false),
        _ => None,
    }
}

pub(crate) fn parse_seconds(text: &str) -> Option<u32> {
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn template(text: &str) -> Template {
        Template::parse(text).unwrap()
    }

    fn apply(conversion: &Conversion, key: &[u8], value: &[u8]) -> Vec<Result<Message, Skip>> {
        conversion.apply(
            &Fields::new("orders", Some(key), value),
            vec![("header".into(), "1".into())],
            5,
        )
    }

    #[test]
    fn by_default_a_record_becomes_one_qos_1_message_on_its_topic_name() {
        let conversion = Conversion {
            topics: vec![Template::topic_name()],
            ..Conversion::default()
        };
        let message = apply(&conversion, b"k", b"\xff\0").remove(0).unwrap();
        assert_eq!(
            (&*message.topic, &*message.payload),
            ("orders", &b"\xff\0"[..])
        );
        assert_eq!(
            (message.qos, message.retain, message.origin),
            (QoS::AtLeastOnce, false, Origin::Extension)
        );
    }

    #[test]
    fn an_invalid_topic_does_not_affect_the_other_topics() {
        let conversion = Conversion {
            topics: vec![template("${KAFKA_KEY}"), template("all")],
            ..Conversion::default()
        };
        for key in [
            &b""[..],
            b"a/+",
            b"#",
            b"a\0",
            b"$SYS/x",
            b"\xff",
            b"a\n",
            &[b'a'; 65_536],
        ] {
            let messages = apply(&conversion, key, b"");
            assert_eq!(messages[0], Err(Skip::Topic));
            assert_eq!(messages[1].as_ref().unwrap().topic, "all");
        }
    }

    #[test]
    fn fields_are_read_from_the_value_and_headers_come_first() {
        let conversion = Conversion {
            topics: vec![template("t")],
            qos: Some(template("${//qos}")),
            retain: Some(template("${//keep}")),
            message_expiry_interval: Some(template("${//ttl}")),
            user_properties: vec![(template("key"), template("${KAFKA_KEY}"))],
            ..Conversion::default()
        };
        let message = apply(&conversion, b"k", br#"{"qos":2,"keep":true,"ttl":"60"}"#)
            .remove(0)
            .unwrap();
        assert_eq!(
            (message.qos, message.retain, message.message_expiry_interval),
            (QoS::ExactlyOnce, true, Some(60))
        );
        assert_eq!(
            message.user_properties,
            [("header".into(), "1".into()), ("key".into(), "k".into())]
        );
        assert_eq!(
            apply(&conversion, b"k", br#"{"qos":3,"keep":true,"ttl":1}"#),
            [Err(Skip::Field("qos"))]
        );
    }

    #[test]
    fn a_payload_declared_as_utf_8_must_be_utf_8() {
        let conversion = Conversion {
            topics: vec![template("t")],
            payload_format_indicator: Some(template("UTF-8")),
            ..Conversion::default()
        };
        assert_eq!(
            apply(&conversion, b"k", b"\xff"),
            [Err(Skip::Field("payload-format-indicator"))]
        );
    }
}
