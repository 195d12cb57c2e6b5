//! A client is read while a large message fills its socket.

use std::time::Duration;

use troupemq_mqtt::{Packet, QoS};

use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::large::{self, MIB};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};
use crate::mqtt::transports::pki::Pki;
use crate::mqtt::transports::{self, KINDS};

const NOT_WRITABLE: &str = "com_hivemq_mqtt_connection_not_writable_current";

#[tokio::test]
async fn a_device_is_read_during_its_download_at_each_qos_and_on_each_transport() {
    let _permit = acquire(Weight::Node);
    let pki = Pki::new();
    let mut config = transports::config(&pki, "NONE", SOON);
    config.listeners = config.listeners.replace(">true</proxy", ">false</proxy");
    let node = Node::ready(config);
    let mut backend = Client::subscribed(node.mqtt(), &Options::v5("backend"), &["up"]).await;
    // More than the buffers of the socket and the relay take.
    let file = large::payload(16 * MIB);
    backend
        .publish_retained("file", &file, QoS::ExactlyOnce)
        .await;
    let at_qos_0 = KINDS.map(|kind| (kind, QoS::AtMostOnce));
    let over_tcp = [QoS::AtLeastOnce, QoS::ExactlyOnce].map(|qos| (KINDS[0], qos));
    let mut devices = Vec::new();
    for (kind, qos) in at_qos_0.into_iter().chain(over_tcp) {
        let way = transports::way(kind, &pki, None);
        let address = way.relay(transports::address(&node, kind)).await;
        let mut device = Client::connect(address, &Options::v5("")).await;
        device.subscribe("file", qos).await;
        let full = f64::from(u8::try_from(devices.len() + 1).unwrap());
        let is_full = async || (node.metric(NOT_WRITABLE) == full).then_some(());
        wait::until_async("the socket is full", SOON, is_full).await;
        for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
            let progress = publish("up", kind.as_bytes(), qos);
            device.start_publish(progress).await.unwrap();
            assert_eq!(backend.text().await, kind);
        }
        devices.push(device);
    }
    assert_eq!(node.metric(NOT_WRITABLE), 6.0);
}

#[tokio::test]
async fn pings_keep_a_device_connected_during_a_download_at_qos_0() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut backend = Client::connect(node.mqtt(), &Options::v5("backend")).await;
    let file = large::payload(8 * MIB);
    backend
        .publish_retained("file", &file, QoS::AtLeastOnce)
        .await;
    let [mut pinging, mut silent] = [
        Client::connect(node.mqtt(), &Options::v5("pinging").keep_alive(2)).await,
        Client::connect(node.mqtt(), &Options::v5("silent").keep_alive(4)).await,
    ];
    pinging.subscribe("file", QoS::AtMostOnce).await;
    silent.subscribe("file", QoS::AtMostOnce).await;
    let timed_out = || node.metric("com_hivemq_keep_alive_disconnect_count");
    let deadline = tokio::time::Instant::now() + SOON;
    while timed_out() == 0.0 {
        assert!(tokio::time::Instant::now() < deadline, "nobody times out");
        pinging.send(&Packet::Pingreq).await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(pinging.message().await.payload == file);
    pinging.ping().await;
    assert_eq!(timed_out(), 1.0);
}
