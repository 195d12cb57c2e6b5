//! Topic mapping, protocol versions, transports and loops.

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce, ExactlyOnce};
use troupemq_mqtt::ReasonCode;

use super::mosquitto::{Mosquitto, PASSWORD};
use super::{CONNECTOR, extension, login, start, topic};
use crate::harness::client::{Client, Options, publish, user_property};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::ports;
use crate::integrations::kafka::support::{
    Extension, connect, subscriber, wait_failing, wait_running,
};
use crate::mqtt::transports::pki::Pki;

#[tokio::test]
async fn the_example_maps_topics_in_both_directions() {
    let remote = Mosquitto::new("", "");
    let (node, _extension) =
        Extension::start_example("bridge", "11883", &remote.port().to_string());
    let mut far = subscriber(remote.address, "sites/+/sensors/#").await;
    let mut near = subscriber(node.mqtt(), "commands/#").await;
    wait_running(&node, "bridge/plant-7");
    let mut packet = publish(
        "sensors/boiler",
        &(0..=255).collect::<Vec<u8>>(),
        ExactlyOnce,
    );
    packet.properties.user_properties = vec![
        ("b".into(), "1".into()),
        ("a".into(), "2".into()),
        ("b".into(), "3".into()),
    ];
    packet.properties.response_topic = Some("reply".into());
    packet.properties.correlation_data = Some("42".into());
    packet.properties.content_type = Some("application/octet-stream".into());
    packet.properties.message_expiry_interval = Some(600);

    near.publish("sensors/debug/x", b"excluded", AtLeastOnce)
        .await;
    near.try_publish(packet.clone()).await.unwrap();
    packet.topic = "sites/plant-7/commands/valve".into();
    far.try_publish(packet.clone()).await.unwrap();
    for (mut got, expected) in [
        (far.message().await, "sites/plant-7/sensors/boiler"),
        (near.message().await, "commands/valve"),
    ] {
        assert_eq!(
            (&*got.topic, &got.payload, got.qos),
            (expected, &packet.payload, AtLeastOnce)
        );
        assert_eq!(
            got.properties.user_properties.pop().unwrap().0,
            "troupemq-bridge"
        );
        assert!(
            (590..=600).contains(&got.properties.message_expiry_interval.replace(600).unwrap())
        );
        assert_eq!(got.properties, packet.properties);
    }
}

#[tokio::test]
async fn a_two_way_topic_has_no_echo_and_keeps_retain_in_each_version() {
    for version in ["5", "3.1.1", "3.1"] {
        let remote = Mosquitto::new("", "");
        let prefixes = "<local-prefix>l/</local-prefix><remote-prefix>r/x/</remote-prefix><preserve-retained>true</preserve-retained>";
        let state = "<notification-topic>$SYS/broker/connection/b/state</notification-topic>";
        let (mut node, _extension) = start(
            remote.port(),
            &format!("<mqtt><version>{version}</version></mqtt>"),
            &topic("#", "PUBSUB", prefixes),
            state,
        );
        let mut far = subscriber(remote.address, "r/#").await;
        let mut near = subscriber(node.mqtt(), "l/#").await;
        let mut watcher = subscriber(remote.address, "$SYS/broker/connection/#").await;
        assert_eq!(watcher.text().await, "1", "{version}");
        wait_running(&node, CONNECTOR);

        near.publish_retained("l/out", b"1", AtLeastOnce).await;
        assert_eq!(
            [far.message().await.topic, near.message().await.topic],
            ["r/x/out", "l/out"],
            "{version}"
        );
        far.publish_retained("r/x/in", b"2", AtLeastOnce).await;
        assert_eq!(
            [far.message().await.topic, near.message().await.topic],
            ["r/x/in", "l/in"],
            "{version}"
        );
        near.publish("l/last", b"3", AtMostOnce).await;
        assert_eq!(
            [far.message().await.topic, near.message().await.topic],
            ["r/x/last", "l/last"],
            "{version}"
        );
        assert!(
            subscriber(remote.address, "r/x/out")
                .await
                .message()
                .await
                .retain
        );
        assert!(subscriber(node.mqtt(), "l/in").await.message().await.retain);
        node.kill();
        assert_eq!(watcher.text().await, "0");
    }
}

#[tokio::test]
async fn a_loop_of_two_bridges_ends() {
    // By default a message returns to its first broker once. With a hop limit of 1 it does not.
    for (prevention, copies) in [
        ("", 2),
        (
            "<loop-prevention><hop-count-limit>1</hop-count-limit></loop-prevention>",
            1,
        ),
    ] {
        let ports = [ports::reserve(), ports::reserve()];
        let nodes = [0, 1].map(|own| {
            let extension = extension(ports[1 - own], "", &topic("#", "PUB", ""), prevention);
            (
                extension.start(Config {
                    mqtt_port: ports[own],
                    ..Config::default()
                }),
                extension,
            )
        });
        let mut first = subscriber(nodes[0].0.mqtt(), "t").await;
        let mut second = subscriber(nodes[1].0.mqtt(), "t").await;
        nodes
            .iter()
            .for_each(|(node, _)| wait_running(node, CONNECTOR));
        first.publish("t", b"x", AtLeastOnce).await;
        assert_eq!(
            user_property(&second.message().await, "hmq-bridge-hop-count"),
            (copies == 1).then_some("1")
        );
        for _ in 0..copies {
            first.message().await;
        }
        tokio::join!(first.nothing(), second.nothing());
    }
}

#[tokio::test]
async fn tls_with_a_client_certificate_and_websocket_carry_messages() {
    let pki = Pki::new();
    let stranger = Pki::new();
    let secure = ports::reserve();
    let ca = pki.path().join("ca.pem").display().to_string();
    let server = pki.path().join("server.pem").display().to_string();
    let (chain, key) = pki.node(&["127.0.0.1".to_owned()]);
    std::fs::write(&server, chain + &key).unwrap();
    let listener = format!(
        "listener {secure} 127.0.0.1\ncafile {ca}\ncertfile {server}\nkeyfile {server}\nrequire_certificate true"
    );
    let remote = Mosquitto::new(&format!("password_file passwords\n{listener}"), "");
    let (certificate, key) = pki.client_files("bridge");
    let tls = |trusted: &Pki| {
        format!(
            "{}<tls><enabled>true</enabled><truststore><path>{}</path></truststore><keystore><path>{}</path>\
             <private-key-path>{}</private-key-path></keystore></tls>",
            login(PASSWORD),
            trusted.path().join("ca.pem").display(),
            certificate.display(),
            key.display()
        )
    };
    // A chain: the outer node reaches the inner one over WebSocket, and that reaches Mosquitto over
    // TLS.
    let both = topic("t/#", "PUBSUB", "");
    let (inner, _inner) = start(secure, &tls(&pki), &both, "");
    let (outer, _outer) = start(
        inner.addresses().websocket.port(),
        "<websocket><server-path>mqtt</server-path></websocket>",
        &both,
        "",
    );
    let mut far = subscriber(remote.address, "t/out").await;
    let mut near = subscriber(outer.mqtt(), "t/in").await;
    [&inner, &outer]
        .into_iter()
        .for_each(|node| wait_running(node, CONNECTOR));
    let large = vec![7; 300_000];
    connect(outer.mqtt(), "a")
        .await
        .publish("t/out", &large, AtLeastOnce)
        .await;
    connect(remote.address, "b")
        .await
        .publish("t/in", &large, AtLeastOnce)
        .await;
    assert_eq!(
        [far.message().await.payload, near.message().await.payload],
        [large.clone(), large]
    );

    let (distrustful, _extension) = start(secure, &tls(&stranger), &both, "");
    wait_failing(&distrustful, CONNECTOR, "invalid peer certificate");
}

#[tokio::test]
async fn overlapping_filters_bring_each_message_in_once() {
    let remote = Mosquitto::new("", "");
    let (node, _extension) = start(
        remote.port(),
        "",
        &[topic("a/#", "SUB", ""), topic("a/+/alarm", "SUB", "")].concat(),
        "",
    );
    let mut far = connect(remote.address, "far").await;
    let mut near = subscriber(node.mqtt(), "a/#").await;
    wait_running(&node, CONNECTOR);
    let topics = ["a/1/alarm", "a/1/alarm", "a/1", "a/1", "a/2/alarm", "a/end"];
    for topic in topics {
        far.publish(topic, b"x", AtLeastOnce).await;
    }
    for topic in topics {
        assert_eq!(near.message().await.topic, topic);
    }
}

/// The copy for the QoS 0 filter overtakes the queued one.
#[tokio::test]
async fn overlapping_filters_with_different_qos_bring_each_message_of_troupemq_in_once() {
    let remote = Node::ready(Config::default());
    let topics = [
        topic("a/+/alarm", "SUB", "<max-qos>1</max-qos>"),
        topic("a/#", "SUB", "<max-qos>0</max-qos>"),
    ];
    let (node, _extension) = start(remote.mqtt().port(), "", &topics.concat(), "");
    let mut far = connect(remote.mqtt(), "far").await;
    let mut near = subscriber(node.mqtt(), "a/#").await;
    wait_running(&node, CONNECTOR);
    for (topic, qos) in [("a/1/alarm", AtLeastOnce), ("a/1", AtMostOnce)].repeat(2) {
        far.publish(topic, b"x", AtLeastOnce).await;
        let message = near.message().await;
        assert_eq!((&*message.topic, message.qos), (topic, qos));
    }
}

#[tokio::test]
async fn only_the_dollar_topics_that_a_bridge_names_are_open_to_clients() {
    let remote = Mosquitto::new("", "");
    let (node, _extension) = start(
        remote.port(),
        "",
        &[topic("$aws/+", "PUB", ""), topic("$dead/#", "PUB", "")].concat(),
        "",
    );
    let mut far = subscriber(remote.address, "$aws/#").await;
    Client::connect(
        node.mqtt(),
        &Options::v5("device").will("$aws/will", "gone", 0),
    )
    .await
    .reset();
    assert_eq!(far.text().await, "gone");
    for refused in ["$aws/a/b", "$dead/a"] {
        let mut near = connect(node.mqtt(), "near").await;
        near.start_publish(publish(refused, b"x", AtLeastOnce))
            .await
            .unwrap();
        assert_eq!(
            near.closed().await,
            Some(ReasonCode::ProtocolError),
            "{refused}"
        );
    }
}
