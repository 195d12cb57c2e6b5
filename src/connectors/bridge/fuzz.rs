//! Fuzzes the decoder that repairs the packets of a remote broker.

use std::assert_matches;

use bytes::{Bytes, BytesMut};
use troupemq_mqtt::{Packet, ProtocolVersion, QoS, codec};

use super::lenient::{Decoded, decode};

/// # Panics
/// If a repaired message cannot be sent on to a client.
pub fn bridge_packet(data: &[u8]) {
    for version in [ProtocolVersion::V3_1_1, ProtocolVersion::V5] {
        let Some(Decoded::Repaired(mut publish, _)) = first_packet(data, version) else {
            continue;
        };
        // Each delivery has its own header.
        publish.qos = QoS::AtMostOnce;
        publish.packet_id = None;
        publish.dup = false;
        let repaired = Packet::Publish(publish);
        let mut bytes = BytesMut::new();
        codec::encode(&repaired, version, &mut bytes);
        let again = first_packet(&bytes, version);
        assert_matches!(&again, Some(Decoded::Packet(packet)) if *packet == repaired);
    }
}

fn first_packet(data: &[u8], version: ProtocolVersion) -> Option<Decoded> {
    let frame = codec::frame(data, codec::MAX_PACKET_SIZE).ok()??;
    let packet = Bytes::copy_from_slice(data.get(..frame.total_len())?);
    decode(frame, &packet, version).ok()
}
