//! Connections that wait for their turn are served in the order of their arrival.

use troupemq_mqtt::{Packet, ProtocolVersion, QoS};

use super::{connect_rate, encoded};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::kit::texts;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

#[tokio::test]
async fn patient_clients_above_the_connect_rate_are_served_in_order() {
    const CLIENTS: usize = 30;
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        listener_options: connect_rate(10),
        // One thread accepts the connections in their order.
        more: "<resources><threads>1</threads></resources>".into(),
        ..Config::default()
    });
    let mut watcher = Client::subscribed(node.mqtt(), &Options::v5("watcher"), &["served"]).await;
    let mut clients = Vec::new();
    for number in 0..CLIENTS {
        let name = number.to_string();
        let message = publish("served", name.as_bytes(), QoS::AtMostOnce);
        let packets = [Options::v5(&name).packet(), Packet::Publish(message.into())];
        let mut client = Client::raw(node.mqtt(), ProtocolVersion::V5).await.unwrap();
        let bytes = packets.map(|packet| encoded(&packet)).concat();
        client.send_bytes(&bytes).await.unwrap();
        clients.push(client);
    }
    let served = texts(&mut watcher, CLIENTS).await;
    // Neighbours may pass each other after their turn.
    let position = |name: &str| served.iter().position(|it| it == name);
    assert!(position("12") < position("20"), "{served:?}");
    assert!(position("20") < position("29"), "{served:?}");
}
