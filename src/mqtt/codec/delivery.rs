//! Encodes a delivery as PUBLISH without building a `Packet`.

use bytes::BytesMut;

use super::fixed_header::publish_first_byte_of;
use super::v5::DeliveryProperties;
use super::writer::{Counter, Sink, var_int_len};
use super::{checked_len, put_fixed_header};
use crate::packet::PacketId;
use crate::{Delivery, ProtocolVersion, QoS};

/// Appends the PUBLISH of a delivery on `topic`, without a Topic Alias. `now_ms` is the wall clock,
/// for the remaining Message Expiry Interval. Returns false, appending nothing, if the packet is
/// larger than `max_bytes`.
pub fn encode_delivery(
    delivery: &Delivery,
    topic: &str,
    packet_id: Option<PacketId>,
    version: ProtocolVersion,
    now_ms: u64,
    max_bytes: usize,
    out: &mut BytesMut,
) -> bool {
    let payload = &delivery.message.payload;
    if payload.len() > max_bytes {
        return false;
    }
    let packet_id = packet_id.filter(|_| delivery.qos != QoS::AtMostOnce);
    let properties = version
        .is_v5()
        .then(|| DeliveryProperties::new(delivery, now_ms));
    let mut counter = Counter::default();
    write_header(topic, packet_id, properties.as_ref(), &mut counter);
    let len = counter.len().saturating_add(payload.len());
    let Some(body_len) =
        checked_len(len).filter(|body_len| 1 + var_int_len(*body_len) + len <= max_bytes)
    else {
        return false;
    };
    put_fixed_header(
        publish_first_byte_of(delivery.qos, packet_id, delivery.dup, delivery.retain),
        body_len,
        out,
    );
    write_header(topic, packet_id, properties.as_ref(), out);
    out.extend_from_slice(payload);
    true
}

/// Variable header of a PUBLISH [MQTT 5 section 3.3.2].
fn write_header<S: Sink>(
    topic: &str,
    id: Option<PacketId>,
    properties: Option<&DeliveryProperties<'_>>,
    out: &mut S,
) {
    out.string(topic);
    if let Some(id) = id {
        out.u16(id.get());
    }
    if let Some(properties) = properties {
        properties.write(out);
    }
}
