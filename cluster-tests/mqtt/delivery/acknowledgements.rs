//! The broker acknowledges what it has accepted before it disconnects, and a wrong acknowledgement
//! does not block a subscriber.

use bytes::BytesMut;
use troupemq_mqtt::packet::PublishAck;
use troupemq_mqtt::{Packet, ProtocolVersion, QoS, ReasonCode, codec};

use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

/// Leaves an offline session, so that every message on `t` waits for the disk.
async fn leave_subscriber(node: &Node) {
    let mut subscriber = Client::connect(node.mqtt(), &Options::v5("offline").persistent()).await;
    subscriber.subscribe("t", QoS::ExactlyOnce).await;
    subscriber.disconnect().await;
}

/// Sends `count` messages and then `tail` in one write.
async fn burst(client: &mut Client, count: usize, qos: QoS, tail: &[u8]) {
    let mut bytes = BytesMut::new();
    for _ in 0..count {
        let packet = Packet::Publish(Box::new(client.session.start(publish("t", b"x", qos))));
        codec::encode(&packet, client.version, &mut bytes);
    }
    bytes.extend_from_slice(tail);
    client.send_bytes(&bytes).await.expect("sent");
}

/// Reads to the end of the connection. Returns the number of PUBACKs and PUBRECs, and the code of
/// the DISCONNECT.
async fn until_closed(client: &mut Client) -> (usize, Option<ReasonCode>) {
    let mut acknowledged = 0;
    loop {
        match client.next_packet(crate::harness::SOON).await {
            Ok(Packet::Puback(_) | Packet::Pubrec(_)) => acknowledged += 1,
            Ok(Packet::Disconnect(disconnect)) => {
                return (acknowledged, Some(disconnect.reason_code));
            }
            Err(crate::harness::client::Gone::Closed(_)) => return (acknowledged, None),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_hundred_messages_in_flight_are_accepted_by_default() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    leave_subscriber(&node).await;
    for qos in [QoS::AtLeastOnce, QoS::ExactlyOnce] {
        let mut client = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
        burst(&mut client, 100, qos, &[]).await;
        while client.session.unacknowledged() > 0 {
            client
                .step(crate::harness::SOON)
                .await
                .unwrap_or_else(|gone| panic!("{gone:?} after {:?}", client.disconnect));
        }
        assert!(
            client
                .session
                .acknowledged
                .values()
                .all(|code| *code == ReasonCode::Success)
        );
    }
}

#[tokio::test]
async fn accepted_messages_are_acknowledged_before_the_broker_disconnects() {
    const PINGRESP: &[u8] = b"\xD0\0";
    const BAD_LENGTH: &[u8] = b"\x30\x80\x80\x80\x80\x01";
    let _permit = acquire(Weight::Node);
    let mqtt =
        "<receive-maximum><server-receive-maximum>10</server-receive-maximum></receive-maximum>"
            .to_owned();
    let node = Node::ready(Config {
        mqtt,
        ..Config::default()
    });
    leave_subscriber(&node).await;
    let table = [
        (
            ProtocolVersion::V5,
            20,
            &[][..],
            Some(ReasonCode::ReceiveMaximumExceeded),
        ),
        (
            ProtocolVersion::V5,
            10,
            PINGRESP,
            Some(ReasonCode::ProtocolError),
        ),
        (ProtocolVersion::V5, 10, BAD_LENGTH, None),
        (ProtocolVersion::V3_1_1, 10, PINGRESP, None),
    ];
    for (version, count, tail, code) in table {
        for qos in [QoS::AtLeastOnce, QoS::ExactlyOnce] {
            let mut client = Client::connect(node.mqtt(), &Options::of(version, "publisher")).await;
            burst(&mut client, count, qos, tail).await;
            assert_eq!(
                until_closed(&mut client).await,
                (10, code),
                "{version:?} {qos:?} {tail:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_connection_that_is_taken_over_or_shut_down_gets_an_acknowledgement_for_each_stored_message()
 {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    leave_subscriber(&node).await;
    let mut old = Client::connect(node.mqtt(), &Options::v3("publisher")).await;
    burst(&mut old, 400, QoS::AtLeastOnce, &[]).await;
    let mut new = Client::connect(node.mqtt(), &Options::v3("publisher")).await;
    let mut acknowledged = until_closed(&mut old).await.0;
    burst(&mut new, 400, QoS::AtLeastOnce, &[]).await;
    node.terminate();
    acknowledged += until_closed(&mut new).await.0;
    drop(new);
    assert!(node.wait_ended().success());
    node.start();
    let mut subscriber = Client::connect(node.mqtt(), &Options::v5("offline").persistent()).await;
    subscriber.publish("t", b"end", QoS::AtLeastOnce).await;
    let mut stored = 0;
    while subscriber.text().await != "end" {
        stored += 1;
    }
    assert_eq!(stored, acknowledged);
}

#[tokio::test]
async fn an_acknowledgement_of_the_wrong_kind_is_a_protocol_error() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    type Kind = fn(PublishAck) -> Packet;
    let table: [(QoS, Kind); 4] = [
        (QoS::AtLeastOnce, Packet::Pubrec),
        (QoS::AtLeastOnce, Packet::Pubcomp),
        (QoS::ExactlyOnce, Packet::Puback),
        (QoS::ExactlyOnce, Packet::Pubcomp),
    ];
    for version in [ProtocolVersion::V5, ProtocolVersion::V3_1_1] {
        for (qos, kind) in table {
            let mut subscriber = Client::connect(
                node.mqtt(),
                &Options::of(version, "subscriber").manual_ack(),
            )
            .await;
            subscriber.subscribe("t", qos).await;
            publisher.publish("t", b"x", qos).await;
            let id = subscriber.message().await.packet_id.expect("an identifier");
            subscriber
                .send(&kind(PublishAck::new(id, ReasonCode::Success)))
                .await
                .expect("sent");
            assert_eq!(
                subscriber.closed().await,
                version.is_v5().then_some(ReasonCode::ProtocolError),
                "{qos:?}"
            );
        }
    }
}
