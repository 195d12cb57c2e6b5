//! A message on its way to streams, and its forms as an SSE event and as a JSON envelope.

use std::io::Write;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Once, OnceLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Serialize;
use time::OffsetDateTime;
use time::macros::format_description;
use troupemq_mqtt::{Message, QoS};
use troupemq_server::consumer::Properties;
use troupemq_session::mount::MountPoint;

/// A payload of this size is encoded once, and all streams share the result.
const SHARED_BYTES_MIN: usize = 4096;

/// One message, shared by the cache and the queues of all streams.
pub(super) struct Event {
    pub(super) message: Arc<Message>,
    /// The lower of the published QoS and the highest QoS that was subscribed.
    pub(super) qos: QoS,
    /// The message came from the retained store.
    pub(super) retain: bool,
    encoded: OnceLock<Bytes>,
    /// The event with the full topic. It holds the encoded payload for the streams of all mount
    /// points.
    original: Option<Arc<Self>>,
    /// The bytes of all events that are alive.
    total_bytes: Option<Arc<AtomicUsize>>,
}

impl Event {
    pub(super) fn new(message: Arc<Message>, qos: QoS, retain: bool) -> Self {
        Self {
            qos: qos.min(message.qos),
            message,
            retain,
            encoded: OnceLock::new(),
            original: None,
            total_bytes: None,
        }
    }

    /// The event as a caller with this mount point sees it. `None` if the caller must not see it.
    pub(super) fn seen_under(
        self: Arc<Self>,
        mount_point: Option<&MountPoint>,
    ) -> Option<Arc<Self>> {
        let Some(mount_point) = mount_point else {
            return Some(self);
        };
        let mut own = Self::new(
            Arc::new(mount_point.strip_message(&self.message)?),
            self.qos,
            self.retain,
        );
        own.original = Some(self);
        Some(Arc::new(own))
    }

    /// Adds the event's size to `total_bytes` until it is dropped.
    pub(super) fn counted_in(mut self, total_bytes: &Arc<AtomicUsize>) -> Self {
        total_bytes.fetch_add(self.size_bytes(), Ordering::Relaxed);
        self.total_bytes = Some(Arc::clone(total_bytes));
        self
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.message.memory_bytes()
    }
}

impl Drop for Event {
    fn drop(&mut self) {
        if let Some(total_bytes) = &self.total_bytes {
            total_bytes.fetch_sub(self.size_bytes(), Ordering::Relaxed);
        }
    }
}

/// Bytes to write: shared parts, followed by `tail`.
#[derive(Default)]
pub(super) struct Output {
    pub(super) parts: Vec<Bytes>,
    pub(super) tail: Vec<u8>,
}

impl Output {
    pub(super) fn len(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum::<usize>() + self.tail.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.tail.is_empty()
    }

    /// Adds a comment, which clients ignore. `text` has no line break.
    pub(super) fn comment(&mut self, text: &str) {
        // Writing to a vector cannot fail.
        _ = write!(self.tail, ":{text}\n\n");
    }

    /// Adds the event that ends the first part of a stream of presence. `json` has no line break.
    pub(super) fn presence_sync(&mut self, json: &[u8]) {
        self.tail
            .extend([b"event:presence-sync\ndata:", json, b"\n\n"].concat());
    }

    fn payload(&mut self, event: &Event, encode: fn(&mut Vec<u8>, &[u8])) {
        let payload = &event.message.payload;
        if payload.len() < SHARED_BYTES_MIN {
            return encode(&mut self.tail, payload);
        }
        let shared = event
            .original
            .as_deref()
            .unwrap_or(event)
            .encoded
            .get_or_init(|| {
                let mut encoded = Vec::with_capacity(payload.len());
                encode(&mut encoded, payload);
                encoded.into()
            });
        self.parts
            .extend([std::mem::take(&mut self.tail).into(), shared.clone()]);
    }
}

/// Formats the events of one stream. All encoders of a node have the same `is_envelope`, because
/// they share encoded payloads.
pub(super) struct Encoder {
    is_envelope: bool,
    qos: QoS,
    next_number: u64,
}

impl Encoder {
    pub(super) fn new(is_envelope: bool, qos: QoS) -> Self {
        Self {
            is_envelope,
            qos,
            next_number: 0,
        }
    }

    pub(super) fn push(&mut self, out: &mut Output, event: &Event, replay: bool, wall_ms: u64) {
        let message = &event.message;
        field_name(&mut out.tail, "id", &message.topic);
        // A line break would end the field, and browsers ignore an id that contains NUL.
        out.tail.extend(message.topic.bytes().map(|byte| {
            if matches!(byte, b'\r' | b'\n' | 0) {
                b'_'
            } else {
                byte
            }
        }));
        _ = write!(
            out.tail,
            "-{}-{}\nevent:mqtt-message\n",
            message.received_at_ms, self.next_number
        );
        self.next_number += 1;
        if self.is_envelope {
            out.tail.extend(b"data:");
            envelope_start(&mut out.tail, message);
            out.payload(event, envelope_payload);
            envelope_end(&mut out.tail, event, self.qos, Some(replay), wall_ms);
            out.tail.push(b'\n');
        } else {
            out.payload(event, data_lines);
        }
        out.tail.push(b'\n');
    }
}

/// The body of a last-value response: the envelope without `replay`.
pub(super) fn last_value(event: &Event, wall_ms: u64) -> Vec<u8> {
    let mut out = Vec::new();
    envelope_start(&mut out, &event.message);
    envelope_payload(&mut out, &event.message.payload);
    envelope_end(&mut out, event, event.qos, None, wall_ms);
    out
}

/// A client removes one space after the colon, so a value that starts with a space gets another.
fn field_name(out: &mut Vec<u8>, name: &str, value: &str) {
    out.extend(name.as_bytes());
    out.extend(if value.starts_with(' ') {
        &b": "[..]
    } else {
        &b":"[..]
    });
}

/// One `data` field for each line of the payload, so that no payload can end or forge an event.
fn data_lines(out: &mut Vec<u8>, payload: &[u8]) {
    static WARNED: Once = Once::new();
    let Ok(text) = str::from_utf8(payload) else {
        WARNED.call_once(|| {
            tracing::warn!(
                "an SSE payload is not UTF-8 and is sent as base64 without a label; set <sse><payload-envelope> to label it"
            );
        });
        _ = writeln!(out, "data:{}", STANDARD.encode(payload));
        return;
    };
    for line in text.split("\r\n").flat_map(|part| part.split(['\r', '\n'])) {
        field_name(out, "data", line);
        out.extend(line.as_bytes());
        out.push(b'\n');
    }
}

fn json(out: &mut Vec<u8>, value: &(impl Serialize + ?Sized)) {
    // Strings, numbers and structs of them always serialize.
    _ = serde_json::to_writer(out, value);
}

fn envelope_start(out: &mut Vec<u8>, message: &Message) {
    out.extend(b"{\"topic\":");
    json(out, &*message.topic);
}

fn envelope_payload(out: &mut Vec<u8>, payload: &[u8]) {
    out.extend(b",\"payload\":");
    match str::from_utf8(payload) {
        Ok(text) => {
            json(out, text);
            out.extend(b",\"payloadEncoding\":\"text\"");
        }
        Err(_) => {
            _ = write!(
                out,
                "\"{}\",\"payloadEncoding\":\"base64\"",
                STANDARD.encode(payload)
            )
        }
    }
}

fn envelope_end(out: &mut Vec<u8>, event: &Event, qos: QoS, replay: Option<bool>, wall_ms: u64) {
    let format =
        format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");
    let received_at = OffsetDateTime::from_unix_timestamp_nanos(
        i128::from(event.message.received_at_ms) * 1_000_000,
    );
    out.extend(b",\"receivedAt\":\"");
    _ = received_at
        .unwrap_or(OffsetDateTime::UNIX_EPOCH)
        .format_into(out, format);
    _ = write!(out, "\",\"qos\":{}", qos.min(event.qos) as u8);
    if let Some(replay) = replay {
        _ = write!(out, ",\"replay\":{replay}");
    }
    _ = write!(out, ",\"retain\":{}", event.retain);
    if let Some(properties) =
        Properties::with_expiry(&event.message, event.message.remaining_expiry_s(wall_ms))
    {
        out.extend(b",\"mqtt5\":");
        json(out, &properties);
    }
    out.push(b'}');
}

/// A QoS 1 message without properties.
#[cfg(test)]
pub(super) fn test_message(topic: &str, payload: impl AsRef<[u8]>, received_at_ms: u64) -> Message {
    Message {
        topic: topic.into(),
        payload: Bytes::copy_from_slice(payload.as_ref()),
        qos: QoS::AtLeastOnce,
        retain: false,
        payload_format_indicator: None,
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: Vec::new(),
        message_expiry_interval: None,
        received_at_ms,
        origin: troupemq_mqtt::Origin::Client("publisher".into()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn frame(message: Message, is_envelope: bool, wall_ms: u64) -> String {
        let mut out = Output::default();
        let event = Event::new(Arc::new(message), QoS::ExactlyOnce, false);
        Encoder::new(is_envelope, QoS::ExactlyOnce).push(&mut out, &event, false, wall_ms);
        String::from_utf8([out.parts.concat(), out.tail].concat()).unwrap()
    }

    #[test]
    fn raw_frames_are_exact() {
        let raw = |topic: &str, payload: &[u8]| frame(test_message(topic, payload, 7), false, 7);
        assert_eq!(
            raw("a/b", b"21.5"),
            "id:a/b-7-0\nevent:mqtt-message\ndata:21.5\n\n"
        );
        assert_eq!(raw("a", b""), "id:a-7-0\nevent:mqtt-message\ndata:\n\n");
        assert_eq!(
            raw("a", b"\xff\x00"),
            "id:a-7-0\nevent:mqtt-message\ndata:/wA=\n\n"
        );
        assert_eq!(
            raw(" a\nb", b" x\r\n\ry"),
            "id:  a_b-7-0\nevent:mqtt-message\ndata:  x\ndata:\ndata:y\n\n"
        );
    }

    #[test]
    fn an_envelope_has_only_the_properties_that_were_set() {
        let data = |message| {
            frame(message, true, 21_500)
                .lines()
                .nth(2)
                .unwrap()
                .to_owned()
        };
        let start = r#"data:{"topic":"a","payload":"/w==","payloadEncoding":"base64","receivedAt":"1970-01-01T00:00:01.050Z","qos":1,"replay":false,"retain":false"#;
        let plain = test_message("a", b"\xff", 1_050);
        assert_eq!(data(plain.clone()), format!("{start}}}"));
        let partial = Message {
            payload_format_indicator: Some(false),
            message_expiry_interval: Some(120),
            ..plain
        };
        assert_eq!(
            data(partial),
            format!(
                r#"{start},"mqtt5":{{"payloadFormatIndicator":0,"messageExpiryInterval":100}}}}"#
            )
        );
    }

    #[test]
    fn a_tenant_sees_only_its_topics_and_shares_a_large_payload() {
        let tenant = MountPoint::new("a/");
        let event = |topic| {
            Arc::new(Event::new(
                Arc::new(test_message(topic, [b'x'; SHARED_BYTES_MIN], 7)),
                QoS::AtLeastOnce,
                false,
            ))
        };
        for hidden in ["b/t", "a", "a/", "a/$x"] {
            assert!(
                event(hidden).seen_under(tenant.as_ref()).is_none(),
                "{hidden}"
            );
        }
        let full = event("a/t");
        let mut out = Output::default();
        Encoder::new(false, QoS::AtLeastOnce).push(
            &mut out,
            &Arc::clone(&full).seen_under(tenant.as_ref()).unwrap(),
            false,
            7,
        );
        assert!(out.parts[0].starts_with(b"id:t-7-0") && full.encoded.get().is_some());
    }

    proptest! {
        /// Parses as the HTML standard says. Some payloads are large enough to be shared.
        #[test]
        fn any_text_arrives_as_one_event(text in "(data:|id:|event:|[\r\n :a\u{2028}]){0,12}", repeat in prop_oneof![Just(1), Just(2000)]) {
            let text = text.repeat(repeat);
            let frame = frame(test_message("a", &text, 7), false, 7);
            let body = frame
                .strip_prefix("id:a-7-0\nevent:mqtt-message\n")
                .unwrap()
                .strip_suffix("\n\n")
                .unwrap();
            let lines = body
                .split(['\r', '\n'])
                .map(|line| line.strip_prefix("data:").unwrap());
            let data: Vec<_> = lines
                .map(|value| value.strip_prefix(' ').unwrap_or(value))
                .collect();
            prop_assert_eq!(
                data.join("\n"),
                text.replace("\r\n", "\n").replace('\r', "\n")
            );
        }
    }
}
