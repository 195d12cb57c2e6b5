//! Listeners with `mount_point`, on Mosquitto and on a node with the imported configuration.

use std::net::SocketAddr;

use troupemq_mqtt::QoS::AtLeastOnce;

use super::site::{Site, local};
use crate::harness::client::{Client, Options};
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports::reserve;
use crate::harness::script::interop_skipped;

/// Mosquitto's rules name topics with the mount point.
const ACL: &str = "topic acme/#\ntopic deny acme/secret\ntopic bolt/#\n";

/// Returns the messages of a subscriber to `#` on each listener, and then the retained message of
/// the first.
async fn observe([acme, bolt, backend]: [SocketAddr; 3]) -> Vec<String> {
    let mut readers = Vec::new();
    for (address, options) in [
        (acme, Options::v3("acme")),
        (bolt, Options::v5("bolt")),
        (backend, Options::v5("backend")),
    ] {
        readers.push(Client::subscribed(address, &options.keep_alive(60), &["#"]).await);
    }
    let device = Options::v3("device").keep_alive(60);
    let mut first = Client::connect(acme, &device).await;
    first.publish_retained("door", b"1", AtLeastOnce).await;
    first.publish("secret", b"2", AtLeastOnce).await;
    // All listeners share the client ids.
    let mut second = Client::connect(bolt, &device.clone().will("will", "5", 0)).await;
    first.closed().await;
    second.publish("secret", b"3", AtLeastOnce).await;
    readers[2].publish("acme/order", b"4", AtLeastOnce).await;
    second.reset();

    readers.push(Client::subscribed(acme, &device.named("late"), &["+"]).await);
    let mut observed = Vec::new();
    for (reader, last) in readers.iter_mut().zip(['4', '5', '5', '1']) {
        let mut lines = reader.line().await;
        while !lines.ends_with(last) {
            lines = format!("{lines}, {}", reader.line().await);
        }
        observed.push(lines);
    }
    observed
}

#[tokio::test]
async fn clients_of_listeners_with_mount_points_see_the_same_on_both_brokers() {
    if interop_skipped("mosquitto") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let ports = [reserve(), reserve(), reserve()];
    let [acme, bolt, backend] = ports.map(|port| format!("listener {port} 127.0.0.1"));
    let listeners = format!("{acme}\nmount_point acme/\n{bolt}\nmount_point bolt/\n{backend}\n");
    site.put(
        "mosquitto.conf",
        format!("user root\nallow_anonymous true\nacl_file acl\n{listeners}"),
    );
    site.put("acl", ACL);
    let expected = [
        "door 1, order 4",
        "secret 3, will 5",
        "acme/door 1, bolt/secret 3, acme/order 4, bolt/will 5",
        "door 1",
    ];

    let mosquitto = site.start_until_logged("mosquitto", "mosquitto -c mosquitto.conf", " running");
    // Mosquitto 2.0.11 does not remove the prefix on delivery. Version 2.0.12 corrected that.
    let with_prefix = [
        "acme/door 1, acme/order 4",
        "bolt/secret 3, bolt/will 5",
        expected[2],
        "acme/door 1",
    ];
    let on_mosquitto = if mosquitto.log().contains("version 2.0.11 ") {
        with_prefix
    } else {
        expected
    };
    assert_eq!(
        observe(ports.map(local)).await,
        on_mosquitto,
        "on Mosquitto"
    );
    drop(mosquitto);
    site.shell("troupemq config import mosquitto.conf");
    let _node = site.start_node("troupemq-config/conf/config.xml");
    assert_eq!(observe(ports.map(local)).await, expected, "on the node");
}
