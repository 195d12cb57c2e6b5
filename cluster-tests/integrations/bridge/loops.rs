//! Which messages loop prevention stops, and how the bridge reports those that it leaves out.

use std::path::PathBuf;

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::packet::Publish;

use super::mosquitto::Mosquitto;
use super::{CONNECTOR, extension, start, topic};
use crate::harness::client::{Client, publish};
use crate::harness::config::Config;
use crate::harness::ports;
use crate::integrations::kafka::support::{
    connector_metric, left_out, subscriber, wait_drained, wait_left_out, wait_running,
};

/// Publishes the payload and the properties of `request` on `topic`.
async fn reply(client: &mut Client, request: Publish, topic: &str) {
    client
        .try_publish(Publish {
            properties: request.properties,
            ..publish(topic, &request.payload, AtLeastOnce)
        })
        .await
        .unwrap();
}

#[tokio::test]
async fn replies_that_copy_the_payload_and_the_properties_cross_the_bridge() {
    let remote = Mosquitto::new("", "");
    let (node, _extension) = start(
        remote.port(),
        "",
        &[topic("cmd/#", "SUB", ""), topic("state/#", "PUB", "")].concat(),
        "",
    );
    let mut far = subscriber(remote.address, "state/#").await;
    let mut near = subscriber(node.mqtt(), "cmd/#").await;
    wait_running(&node, CONNECTOR);
    far.publish("cmd/lamp", b"on", AtLeastOnce).await;
    let command = near.message().await;
    reply(&mut near, command, "state/lamp").await;
    let state = far.message().await;
    assert_eq!(
        (&*state.topic, &state.payload[..]),
        ("state/lamp", &b"on"[..])
    );
    reply(&mut far, state.clone(), "cmd/fan").await;
    assert_eq!(near.message().await.topic, "cmd/fan");
    assert_eq!(left_out(&node, CONNECTOR, "loop"), 0.0);

    // The first command again, with its own mark.
    reply(&mut far, state, "cmd/lamp").await;
    wait_left_out(&node, CONNECTOR, "loop", 1);
    wait_drained(&node, CONNECTOR);
    assert_eq!(connector_metric(&node, CONNECTOR, "delivered_total"), 3.0);
}

/// With `TROUPEMQ_OLD_BIN`, the second broker is that program.
#[tokio::test]
async fn a_loop_that_changes_the_topic_ends_and_is_not_counted_as_delivered() {
    for (destination, rounds) in [("site/{#}", 1), ("{#}/copy", 4)] {
        let ports = [ports::reserve(), ports::reserve()];
        let old = std::env::var_os("TROUPEMQ_OLD_BIN").map(PathBuf::from);
        if old.is_some() && rounds > 1 {
            continue;
        }
        let [(first, _first), (second, _second)] = [0, 1].map(|own| {
            let extension = extension(
                ports[1 - own],
                "",
                &topic(
                    "#",
                    "PUB",
                    &format!("<destination>{destination}</destination>"),
                ),
                "",
            );
            let mut node = extension.node(Config {
                mqtt_port: ports[own],
                ..Config::default()
            });
            node.program = old.clone().filter(|_| own == 1);
            node.start();
            (node, extension)
        });
        let mut client = subscriber(first.mqtt(), "#").await;
        [&first, &second]
            .into_iter()
            .for_each(|node| wait_running(node, CONNECTOR));
        client.publish("t", b"x", AtLeastOnce).await;
        for _ in 0..=rounds {
            client.message().await;
        }
        wait_left_out(&first, CONNECTOR, "loop", 1);
        client.nothing().await;
        assert_eq!(
            connector_metric(&first, CONNECTOR, "delivered_total"),
            f64::from(rounds)
        );
    }
}

#[tokio::test]
async fn excluded_topics_and_the_hop_limit_are_counted_in_both_directions() {
    let remote = Mosquitto::new("", "");
    let excludes = "<excludes><filter>t/private</filter></excludes>";
    let limit = "<loop-prevention><hop-count-limit>1</hop-count-limit></loop-prevention>";
    let (node, _extension) = start(remote.port(), "", &topic("t/#", "PUBSUB", excludes), limit);
    wait_running(&node, CONNECTOR);
    for address in [remote.address, node.mqtt()] {
        let mut client = subscriber(address, "other").await;
        let mut packet = publish("t/far", b"x", AtLeastOnce);
        packet.properties.user_properties = vec![("hmq-bridge-hop-count".into(), "1".into())];
        client.try_publish(packet).await.unwrap();
        client.publish("t/private", b"x", AtLeastOnce).await;
    }
    wait_left_out(&node, CONNECTOR, "excluded", 2);
    wait_left_out(&node, CONNECTOR, "hop_limit", 2);
    assert_eq!(connector_metric(&node, CONNECTOR, "delivered_total"), 0.0);
}
