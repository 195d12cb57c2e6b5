//! Outages and refusals of the remote broker.

use troupemq_mqtt::QoS::AtLeastOnce;

use super::mosquitto::{Mosquitto, PASSWORD};
use super::{CONNECTOR, login, start, topic};
use crate::harness::client::{Client, Options, publish, user_property};
use crate::harness::{SOON, wait};
use crate::integrations::kafka::support::{
    connect, connector_metric, failures_logged, subscriber, wait_failing, wait_left_out,
    wait_running,
};

#[tokio::test]
async fn each_side_stores_messages_while_the_other_is_killed() {
    let mut remote = Mosquitto::new("", "");
    let (mut node, _extension) = start(
        remote.port(),
        "",
        &[topic("out", "PUB", ""), topic("in", "SUB", "")].concat(),
        "",
    );
    let mut near = Client::connect(node.mqtt(), &Options::v5("near").persistent()).await;
    near.subscribe("in", AtLeastOnce).await;
    wait_running(&node, CONNECTOR);
    remote.kill();
    for number in 0..100 {
        near.publish("out", number.to_string().as_bytes(), AtLeastOnce)
            .await;
    }
    wait_failing(&node, CONNECTOR, "Connection refused");
    node.kill();
    remote.start();
    let mut far = subscriber(remote.address, "out").await;
    node.start();
    for number in 0..100 {
        assert_eq!(far.text().await, number.to_string());
    }

    node.kill();
    for number in 0..100 {
        far.publish("in", number.to_string().as_bytes(), AtLeastOnce)
            .await;
    }
    node.start();
    let mut near = Client::connect(node.mqtt(), &Options::v5("near").persistent()).await;
    for number in 0..100 {
        assert_eq!(near.text().await, number.to_string());
    }
}

#[tokio::test]
async fn a_message_that_the_remote_broker_refuses_is_dropped_alone() {
    let remote = Mosquitto::new(
        "password_file passwords\nacl_file acl\nmax_packet_size 1000",
        "topic t/allowed",
    );
    let (node, _extension) = start(
        remote.port(),
        &login(PASSWORD),
        &topic("t/#", "PUB", ""),
        "",
    );
    let mut far = subscriber(remote.address, "t/#").await;
    let mut near = subscriber(node.mqtt(), "$dropped/#").await;
    for (topic, payload) in [
        ("t/allowed", &b"0"[..]),
        ("t/allowed", &[b'x'; 2_000]),
        ("t/denied", b"x"),
        ("t/allowed", b"1"),
    ] {
        near.start_publish(publish(topic, payload, AtLeastOnce))
            .await
            .unwrap();
    }
    assert_eq!([far.text().await, far.text().await], ["0", "1"]);
    for topic in ["$dropped/t/allowed", "$dropped/t/denied"] {
        let report = near.message().await;
        assert_eq!(
            (&*report.topic, user_property(&report, "hmq-drop-consumer")),
            (topic, Some(CONNECTOR))
        );
    }
    wait_left_out(&node, CONNECTOR, "too_large", 1);
    wait_left_out(&node, CONNECTOR, "refused", 1);
}

#[tokio::test]
async fn a_wrong_password_is_one_log_line_and_a_reload_fixes_it() {
    let remote = Mosquitto::new("password_file passwords", "");
    let (node, extension) = start(
        remote.port(),
        &login("not-the-password"),
        &topic("t", "PUB", ""),
        "",
    );
    let mut far = subscriber(remote.address, "t").await;
    connect(node.mqtt(), "near")
        .await
        .publish("t", b"kept", AtLeastOnce)
        .await;
    wait_failing(&node, CONNECTOR, "check the user name and password");
    wait::until("the bridge has retried", SOON, || {
        (connector_metric(&node, CONNECTOR, "failures_total") > 2.0).then_some(())
    });
    assert_eq!(failures_logged(&node, CONNECTOR), 1);
    assert!(!format!("{}{:?}", node.stderr(), node.config_check()).contains("not-the-password"));
    let text = std::fs::read_to_string(extension.folder.join("conf/config.xml")).unwrap();
    extension.write(&text.replace("not-the-password", PASSWORD));
    assert_eq!(far.text().await, "kept");
}

#[tokio::test]
async fn retained_messages_are_sent_again_except_one_that_ends_the_connection() {
    const COUNT: usize = 600;
    let mut remote = Mosquitto::new("log_type all\nmax_packet_size 1000", "");
    let topics = topic("t/#", "PUB", "<preserve-retained>true</preserve-retained>");
    let (node, extension) = start(
        remote.port(),
        "<mqtt><version>3.1.1</version></mqtt>",
        &topics.replace("t/#", "other"),
        "<resend-retained>true</resend-retained>",
    );
    let mut near = connect(node.mqtt(), "near").await;
    near.publish_retained("t/large", &[b'x'; 2_000], AtLeastOnce)
        .await;
    for number in 0..COUNT {
        near.publish_retained(&format!("t/{number}"), b"x", AtLeastOnce)
            .await;
    }
    let text = std::fs::read_to_string(extension.folder.join("conf/config.xml")).unwrap();
    extension.write(&text.replace("<filter>other<", "<filter>t/#<"));
    for round in 1..=2 {
        wait_left_out(&node, CONNECTOR, "refused", round);
        wait::until("all other messages have arrived", SOON * 2, || {
            let log = remote.log();
            let topics: std::collections::HashSet<_> = log
                .split('\'')
                .filter(|part| part.starts_with("t/"))
                .collect();
            // A restart before the bridge has replaced the connection would look like the message's
            // fault.
            let is_connected = log.rfind("Sending CONNACK") > log.rfind("oversize packet");
            (topics.len() == COUNT && is_connected).then_some(())
        });
        remote.kill();
        remote.start();
    }
}

#[tokio::test]
async fn an_mqtt_3_bridge_subscribes_only_to_filters_missing_from_its_session() {
    let mut remote = Mosquitto::new("log_type all", "");
    let topics = [topic("cmd/#", "SUB", ""), topic("old/#", "SUB", "")].concat();
    let (mut node, extension) = start(
        remote.port(),
        "<mqtt><version>3.1.1</version></mqtt>",
        &topics,
        "",
    );
    let count = |remote: &Mosquitto, packet: &str| {
        remote
            .log()
            .matches(&format!("Received {packet} from b-"))
            .count()
    };
    wait_running(&node, CONNECTOR);
    for _ in 0..2 {
        node.kill();
        node.start();
        wait_running(&node, CONNECTOR);
    }
    assert_eq!(count(&remote, "SUBSCRIBE"), 2);

    let text = std::fs::read_to_string(extension.folder.join("conf/config.xml")).unwrap();
    extension.write(&text.replace("old/#", "new/#"));
    wait::until("the removed filter is unsubscribed", SOON, || {
        (count(&remote, "UNSUBSCRIBE") == 1).then_some(())
    });
    assert_eq!(count(&remote, "SUBSCRIBE"), 3);

    remote.kill();
    remote.start();
    wait::until("the new session has both filters", SOON, || {
        (count(&remote, "SUBSCRIBE") == 2).then_some(())
    });
    let mut near = subscriber(node.mqtt(), "cmd/#").await;
    connect(remote.address, "far")
        .await
        .publish("cmd/door", b"open", AtLeastOnce)
        .await;
    assert_eq!(near.text().await, "open");
}
