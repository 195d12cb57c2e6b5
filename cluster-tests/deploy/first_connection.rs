//! A client that waits for the port and connects once gets in.

use std::net::SocketAddr;

use troupemq_mqtt::{Packet, ProtocolVersion, ReasonCode};

use crate::harness::client::{Client, Gone, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{QUIET, SOON, ports};

/// Sends CONNECT as soon as the port is open.
async fn connect_early(address: SocketAddr, options: &Options) -> Client {
    let opening = async {
        loop {
            match Client::raw(address, ProtocolVersion::V5).await {
                Ok(client) => return client,
                Err(_) => tokio::time::sleep(std::time::Duration::from_millis(1)).await,
            }
        }
    };
    let mut client = tokio::time::timeout(3 * SOON, opening)
        .await
        .expect("the port opens");
    client.send(&options.packet()).await.expect("sent");
    client
}

async fn connack(client: &mut Client) -> ReasonCode {
    match client.next_packet(SOON).await {
        Ok(Packet::Connack(connack)) => connack.reason_code,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn the_first_connect_after_the_port_opens_is_accepted() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config {
        mqtt_port: ports::reserve(),
        ..Config::default()
    });
    for start in 0..3 {
        node.launch();
        let mut client = connect_early(node.mqtt(), &Options::v5("early")).await;
        assert_eq!(
            connack(&mut client).await,
            ReasonCode::Success,
            "start {start}"
        );
        node.kill();
    }
}

#[tokio::test]
async fn a_connect_waits_for_the_cluster_to_form_unless_its_client_has_left() {
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    trio.nodes[0].launch();
    let gave_up = connect_early(trio.mqtt(0), &Options::v5("gave up").persistent()).await;
    let mut client = connect_early(trio.mqtt(0), &Options::v5("early")).await;
    assert_eq!(client.next_packet(QUIET).await, Err(Gone::Timeout));
    drop(gave_up);
    trio.nodes[1].launch();
    trio.nodes[2].launch();
    assert_eq!(connack(&mut client).await, ReasonCode::Success);
    assert!(
        !Client::connect(trio.mqtt(0), &Options::v5("gave up").persistent())
            .await
            .session_present()
    );
}

#[tokio::test]
async fn a_waiting_connect_is_refused_after_ten_seconds_or_when_the_node_stops() {
    let mut trio = Trio::new(Weight::Node, |_| {});
    trio.nodes[0].launch();
    let mut client = connect_early(trio.mqtt(0), &Options::v5("early")).await;
    assert_eq!(connack(&mut client).await, ReasonCode::ServerUnavailable);
    let mut client = connect_early(trio.mqtt(0), &Options::v5("early")).await;
    assert_eq!(client.next_packet(QUIET).await, Err(Gone::Timeout));
    trio.nodes[0].terminate();
    let stopped = std::time::Instant::now();
    assert_eq!(connack(&mut client).await, ReasonCode::ServerUnavailable);
    assert!(stopped.elapsed() < SOON / 4, "{:?}", stopped.elapsed());
}
