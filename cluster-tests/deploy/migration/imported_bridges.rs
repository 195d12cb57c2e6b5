//! The same bridge and clients, on Mosquitto and on a node with the imported configuration.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep};
use troupemq_mqtt::QoS::{AtLeastOnce, ExactlyOnce};
use troupemq_mqtt::codec;

use super::site::{Daemon, Site, assert_says, local};
use crate::harness::client::{Client, Options, publish};
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports::reserve;
use crate::harness::script::interop_skipped;
use crate::harness::{QUIET, SOON, wait};
use crate::integrations::bridge::mosquitto::Mosquitto;

const IMPORT: &str = "troupemq config import mosquitto.conf --force";
const STATE: &str = "$SYS/broker/connection/edge/state";

#[derive(Debug, Clone, Copy)]
enum Broker {
    Mosquitto,
    Imported,
}

fn brokers() -> impl Iterator<Item = Broker> {
    [Broker::Mosquitto, Broker::Imported]
        .into_iter()
        .filter(|_| !interop_skipped("mosquitto"))
}

fn configure(site: &Site, port: u16, remote: u16, bridge: &str) {
    let head = format!(
        "user root\nlistener {port} 127.0.0.1\nallow_anonymous true\nconnection up\naddress 127.0.0.1:{remote}"
    );
    site.put(
        "mosquitto.conf",
        format!("{head}\nremote_clientid edge\nrestart_timeout 1\n{bridge}\n"),
    );
}

/// Starts the broker with a bridge to `remote`, and connects a client to it.
async fn start(broker: Broker, remote: &Mosquitto, bridge: &str) -> (Client, Daemon, Site) {
    start_at(broker, remote.port(), bridge).await
}

async fn start_at(broker: Broker, remote: u16, bridge: &str) -> (Client, Daemon, Site) {
    let site = Site::new();
    let port = reserve();
    configure(&site, port, remote, bridge);
    let daemon = match broker {
        Broker::Mosquitto => site.start_server("mosquitto", "mosquitto -c mosquitto.conf", port),
        Broker::Imported => {
            site.shell(IMPORT);
            site.start_node("troupemq-config/conf/config.xml")
        }
    };
    (
        Client::connect(local(port), &Options::v3("near")).await,
        daemon,
        site,
    )
}

/// Waits until the bridge's local state is `wanted`. The client must have no other subscription.
async fn wait_state(near: &mut Client, wanted: &str) {
    while near.text().await != wanted {}
}

#[tokio::test]
async fn the_state_of_a_bridge_is_retained_locally() {
    let _permit = acquire(Weight::Node);
    let custom = (
        "notification_topic links/up\nnotifications_local_only true",
        "links/up",
    );
    for (broker, (options, topic)) in
        brokers().flat_map(|broker| [(broker, ("", STATE)), (broker, custom)])
    {
        let mut remote = Mosquitto::new("", "");
        let (mut near, _daemon, _site) =
            start(broker, &remote, &format!("topic a out 1\n{options}")).await;
        near.subscribe(topic, AtLeastOnce).await;
        wait_state(&mut near, "1").await;
        // The live message can arrive before it is stored.
        wait::until_async(
            &format!("{broker:?} retains the state 1"),
            SOON,
            async || {
                near.subscribe(topic, AtLeastOnce).await;
                while let Ok(message) = near.try_message(QUIET).await {
                    if message.retain && message.payload == "1" {
                        return Some(());
                    }
                }
                None
            },
        )
        .await;
        remote.kill();
        wait_state(&mut near, "0").await;
    }
}

#[tokio::test]
async fn a_share_name_in_the_remote_prefix_joins_a_shared_subscription() {
    let _permit = acquire(Weight::Node);
    for broker in brokers() {
        let remote = Mosquitto::new("log_type all", "");
        let topics =
            "topic jobs/# in 1 \"\" $share/sites/\ntopic tasks/# in 1 local/ $share/sites/plant/";
        let (mut near, _daemon, _site) = start(broker, &remote, topics).await;
        near.subscribe("#", AtLeastOnce).await;
        wait::until("the bridge has subscribed", SOON, || {
            (remote.log().matches("Sending SUBACK").count() >= 2).then_some(())
        });
        let mut far = Client::connect(remote.address, &Options::v3("far")).await;
        for topic in ["jobs/1", "plant/tasks/2"] {
            far.publish(topic, b"x", AtLeastOnce).await;
            assert_eq!(near.message().await.topic, topic, "{broker:?}");
        }
    }
}

#[tokio::test]
async fn a_bridge_queues_messages_during_an_outage_according_to_its_session_options() {
    let _permit = acquire(Weight::Node);
    let cases = [
        ("cleansession true", &["end"][..]),
        ("", &["door/1", "end"]),
        ("queue_qos0_messages true", &["door/0", "door/1", "end"]),
    ];
    for (broker, (option, expected)) in
        brokers().flat_map(|broker| cases.map(|case| (broker, case)))
    {
        // Its log lists the messages, also those that arrive before a client could subscribe.
        let mut remote = Mosquitto::new("log_type all", "");
        let topics = format!(
            "topic door/0 out 0\ntopic door/1 out 1\ntopic end out 1\nnotifications_local_only true\n{option}"
        );
        let (mut near, _daemon, _site) = start(broker, &remote, &topics).await;
        near.subscribe(STATE, AtLeastOnce).await;
        wait_state(&mut near, "1").await;
        remote.kill();
        wait_state(&mut near, "0").await;
        for topic in ["door/0", "door/1"] {
            near.publish(topic, b"open", AtLeastOnce).await;
        }
        remote.start();
        wait_state(&mut near, "1").await;
        near.publish("end", b"x", AtLeastOnce).await;
        let log = wait::until("the last message has arrived", SOON, || {
            Some(remote.log()).filter(|log| log.contains("'end'"))
        });
        let received: Vec<_> = log
            .lines()
            .filter(|line| line.contains("Received PUBLISH"))
            .filter_map(|line| line.split('\'').nth(1))
            .collect();
        assert_eq!(received, expected, "{broker:?} {option}");
    }
}

/// Publishes `(topic, payload, retain)` during an outage, and returns the remote broker's log when
/// it has `last`.
async fn log_after_outage(
    broker: Broker,
    lines: &str,
    messages: &[(&str, &str, bool)],
    last: &str,
) -> String {
    let mut remote = Mosquitto::new("log_type all", "");
    let (mut near, _daemon, _site) = start(
        broker,
        &remote,
        &format!("notifications_local_only true\n{lines}"),
    )
    .await;
    near.subscribe(STATE, AtLeastOnce).await;
    wait_state(&mut near, "1").await;
    remote.kill();
    wait_state(&mut near, "0").await;
    for &(topic, payload, retain) in messages {
        if retain {
            near.publish_retained(topic, payload.as_bytes(), AtLeastOnce)
                .await;
        } else {
            near.publish(topic, payload.as_bytes(), AtLeastOnce).await;
        }
    }
    remote.start();
    wait::until("the last message has arrived", SOON * 2, || {
        Some(remote.log()).filter(|log| log.contains(last))
    })
}

#[tokio::test]
async fn only_the_present_retained_value_follows_an_outage_that_discards() {
    let _permit = acquire(Weight::Node);
    for lines in ["cleansession true\ntopic d/# out 1", "topic d/# out 0"] {
        for broker in brokers() {
            let messages = [
                ("d/r", "a", true),
                ("d/gone", "a", true),
                ("d/gone", "", true),
                ("d/r", "present", true),
            ];
            let log = log_after_outage(broker, lines, &messages, "(7 bytes)").await;
            assert_eq!(log.matches("'d/").count(), 1, "{broker:?} {lines}");
        }
    }
}

#[tokio::test]
async fn max_queued_messages_limits_the_messages_of_an_outage() {
    if interop_skipped("mosquitto") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let messages = [
        ("d/1", "x", false),
        ("d/2", "x", false),
        ("d/3", "x", false),
        ("d/end", "x", true),
    ];
    let log = log_after_outage(
        Broker::Imported,
        "topic d/# out 1\nmax_queued_messages 2",
        &messages,
        "'d/end'",
    )
    .await;
    assert_eq!(
        ["'d/1'", "'d/2'", "'d/3'"].map(|topic| log.contains(topic)),
        [true, true, false]
    );
}

#[tokio::test]
async fn clients_use_the_dollar_topics_that_a_bridge_names() {
    let _permit = acquire(Weight::Node);
    for broker in brokers() {
        let remote = Mosquitto::new("log_type all", "");
        let topics = "topic $aws/+/update out 1\ntopic $aws/+/delta in 1\ntopic $iot/# both 1";
        let (mut near, _daemon, _site) = start(broker, &remote, topics).await;
        wait::until("the bridge has subscribed", SOON, || {
            (remote.log().matches("Sending SUBACK").count() >= 2).then_some(())
        });
        let mut far = Client::connect(remote.address, &Options::v3("far")).await;
        for filter in ["$aws/+/update", "$iot/up"] {
            far.subscribe(filter, AtLeastOnce).await;
        }
        for filter in ["#", "+/+/update", "$aws/+/delta", "$iot/down"] {
            near.subscribe(filter, AtLeastOnce).await;
        }
        for (up, down) in [("$aws/a/update", "$aws/a/delta"), ("$iot/up", "$iot/down")] {
            near.publish(up, b"x", AtLeastOnce).await;
            assert_eq!(far.message().await.topic, up, "{broker:?}");
            far.publish(down, b"x", AtLeastOnce).await;
            assert_eq!(near.message().await.topic, down, "{broker:?}");
        }
        tokio::join!(near.nothing(), far.nothing());
    }
}

#[tokio::test]
async fn a_remote_broker_that_has_lost_its_retained_messages_gets_them_again() {
    let _permit = acquire(Weight::Node);
    for broker in brokers() {
        let mut remote = Mosquitto::new("log_type all", "");
        let topics = "topic config/# out 1\ntopic # both 0 here/ there/\ntopic end out 1";
        let (mut near, _daemon, _site) = start(broker, &remote, topics).await;
        near.subscribe(STATE, AtLeastOnce).await;
        wait_state(&mut near, "1").await;
        let mut far = Client::connect(remote.address, &Options::v3("far")).await;
        far.subscribe("end", AtLeastOnce).await;
        for topic in ["config/kept", "config/changed", "here/a", "local"] {
            near.publish_retained(topic, b"old", AtLeastOnce).await;
        }
        near.publish("end", b"x", AtLeastOnce).await;
        far.message().await;
        remote.kill();
        wait_state(&mut near, "0").await;
        near.publish_retained("config/changed", b"new", AtLeastOnce)
            .await;
        remote.start();
        wait::until("the retained messages have arrived", SOON * 2, || {
            let log = remote.log();
            (log.contains("'config/kept'")
                && log.contains("'there/a'")
                && log.contains("'config/changed'"))
            .then_some(())
        });
        let mut far = Client::connect(remote.address, &Options::v3("far")).await;
        far.subscribe("#", AtLeastOnce).await;
        let mut retained = std::collections::BTreeSet::new();
        while retained.len() < 3 {
            let message = far.message().await;
            retained.insert(format!(
                "{} {}",
                message.topic,
                String::from_utf8_lossy(&message.payload)
            ));
        }
        assert_eq!(
            Vec::from_iter(retained),
            ["config/changed new", "config/kept old", "there/a old"],
            "{broker:?}"
        );
    }
}

#[tokio::test]
async fn a_remote_retained_message_comes_in_once_while_the_session_lasts() {
    let _permit = acquire(Weight::Node);
    for broker in brokers() {
        let remote = Mosquitto::new("log_type all", "");
        let mut far = Client::connect(remote.address, &Options::v3("far")).await;
        let (mut near, _daemon, _site) = start(broker, &remote, "topic cmd/# in 1").await;
        near.subscribe("cmd/#", AtLeastOnce).await;
        wait::until("the bridge has subscribed", SOON, || {
            remote.log().contains("Sending SUBACK").then_some(())
        });
        far.publish_retained("cmd/door", b"open", AtLeastOnce).await;
        assert_eq!(near.text().await, "open", "{broker:?}");
        wait::until("the bridge has acknowledged", SOON, || {
            remote
                .log()
                .contains("Received PUBACK from edge")
                .then_some(())
        });

        // A takeover of the session ends the bridge's connection.
        Client::connect(remote.address, &Options::v3("edge").clean_start(false))
            .await
            .closed()
            .await;
        // Mosquitto's own bridge subscribes at each connect, and so repeats the command.
        if matches!(broker, Broker::Mosquitto) {
            assert_eq!(near.text().await, "open");
        }
        far.publish("cmd/end", b"end", AtLeastOnce).await;
        assert_eq!(near.text().await, "end", "{broker:?}");
    }
}

#[tokio::test]
async fn a_node_without_persistence_gets_the_remote_retained_messages_after_a_restart() {
    if interop_skipped("mosquitto") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let remote = Mosquitto::new("log_type all", "");
    let mut far = Client::connect(remote.address, &Options::v3("far")).await;
    far.publish_retained("cfg/door", b"open", AtLeastOnce).await;
    for starts in 1..=2 {
        let lines = "topic cfg/# in 1\nbridge_protocol_version mqttv50\nbridge_session_expiry_interval 3600";
        let (mut near, _daemon, _site) = start(Broker::Imported, &remote, lines).await;
        // Only an acknowledged message is sure to be retained, and does not come again from the
        // remote session.
        let acknowledged = || remote.log().matches("Received PUBACK from edge").count();
        wait::until("the bridge has acknowledged", SOON, || {
            (acknowledged() >= starts).then_some(())
        });
        near.subscribe("cfg/#", AtLeastOnce).await;
        assert_eq!(near.text().await, "open");
    }
}

#[tokio::test]
async fn qos_2_messages_cross_with_qos_2_and_in_order() {
    let _permit = acquire(Weight::Node);
    for (broker, version) in
        brokers().flat_map(|broker| [(broker, "mqttv311"), (broker, "mqttv50")])
    {
        let remote = Mosquitto::new("log_type all", "");
        let topics = format!("topic up out 2\ntopic down in 2\nbridge_protocol_version {version}");
        let (mut near, _daemon, _site) = start(broker, &remote, &topics).await;
        wait::until("the bridge has subscribed", SOON, || {
            remote.log().contains("Sending SUBACK").then_some(())
        });
        let mut far = Client::connect(remote.address, &Options::v3("far")).await;
        far.subscribe("up", ExactlyOnce).await;
        near.subscribe("down", ExactlyOnce).await;
        // More messages than the bridge has Packet Identifiers for QoS 2.
        for number in 0..25 {
            let payload = number.to_string();
            near.publish("up", payload.as_bytes(), ExactlyOnce).await;
            far.publish("down", payload.as_bytes(), ExactlyOnce).await;
            for got in [far.message().await, near.message().await] {
                assert_eq!(
                    (got.qos, &got.payload[..]),
                    (ExactlyOnce, payload.as_bytes()),
                    "{broker:?} {version}"
                );
            }
        }
    }
}

/// A proxy that closes the connection instead of passing on the first packet that begins with
/// `first_byte`, in either direction.
async fn proxy_that_loses(first_byte: u8, remote: u16) -> u16 {
    let listener = TcpListener::bind(local(0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        let mut lost = Some(first_byte);
        while let Ok((mut near, _)) = listener.accept().await {
            let mut far = TcpStream::connect(local(remote)).await.unwrap();
            let mut up = Vec::new();
            let mut down = Vec::new();
            'connection: loop {
                let (read, is_up) = tokio::select! {
                    read = near.read_buf(&mut up) => (read, true),
                    read = far.read_buf(&mut down) => (read, false),
                };
                if !read.is_ok_and(|count| count > 0) {
                    break;
                }
                let (input, to) = if is_up {
                    (&mut up, &mut far)
                } else {
                    (&mut down, &mut near)
                };
                while let Some(frame) = codec::frame(input, codec::MAX_PACKET_SIZE)
                    .unwrap()
                    .filter(|frame| frame.total_len() <= input.len())
                {
                    let packet: Vec<u8> = input.drain(..frame.total_len()).collect();
                    if lost.take_if(|byte| *byte == frame.first_byte).is_some()
                        || to.write_all(&packet).await.is_err()
                    {
                        break 'connection;
                    }
                }
            }
        }
    });
    port
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_connection_repeats_no_qos_2_message() {
    if interop_skipped("mosquitto") {
        return;
    }
    let _permit = acquire(Weight::Node);
    // PUBREC, PUBREL and PUBCOMP.
    for (direction, lost) in ["out", "in"]
        .into_iter()
        .flat_map(|direction| [0x50, 0x62, 0x70].map(|lost| (direction, lost)))
    {
        let remote = Mosquitto::new("log_type all", "");
        let port = proxy_that_loses(lost, remote.port()).await;
        let (near, _daemon, _site) = start_at(
            Broker::Imported,
            port,
            &format!("topic t {direction} 2\ntopic other in 0"),
        )
        .await;
        wait::until("the bridge has subscribed", SOON, || {
            remote.log().contains("Sending SUBACK").then_some(())
        });
        let far = Client::connect(remote.address, &Options::v3("far")).await;
        let (mut from, mut to) = if direction == "out" {
            (near, far)
        } else {
            (far, near)
        };
        to.subscribe("t", ExactlyOnce).await;
        for payload in ["1", "2", "3"] {
            from.try_publish(publish("t", payload.as_bytes(), ExactlyOnce))
                .await
                .unwrap();
        }
        wait::until("the bridge has reconnected", SOON * 2, || {
            (remote.log().matches(" as edge ").count() > 1).then_some(())
        });
        from.publish("t", b"end", ExactlyOnce).await;
        for payload in ["1", "2", "3", "end"] {
            assert_eq!(to.text().await, payload, "{direction} {lost:#x}");
        }
    }
}

#[tokio::test]
async fn an_orderly_restart_repeats_no_qos_2_message() {
    const MESSAGES: usize = 100;
    if interop_skipped("mosquitto") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let mut remote = Mosquitto::new("log_type all", "");
    remote.kill();
    let listener = TcpListener::bind(local(0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let lines = "topic t out 2\ntopic end out 2\nnotifications false\npersistence true";
    let (mut near, daemon, site) = start_at(Broker::Imported, address.port(), lines).await;
    for _ in 0..MESSAGES {
        near.publish("t", b"x", ExactlyOnce).await;
    }
    near.publish("end", b"x", ExactlyOnce).await;
    drop(near);
    remote.start();
    // The proxy delays the packets, so that the batch is unfinished when the node stops.
    let port = remote.port();
    let is_slow = Arc::new(AtomicBool::new(true));
    let delays = Arc::clone(&is_slow);
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let mut far = TcpStream::connect(local(port)).await.unwrap();
            let mut up = Vec::new();
            let mut down = Vec::new();
            loop {
                let read = tokio::select! {
                    read = near.read_buf(&mut up) => read,
                    read = far.read_buf(&mut down) => read,
                };
                if delays.load(Ordering::Relaxed) {
                    sleep(Duration::from_millis(10)).await;
                }
                let is_open = read.is_ok_and(|count| count > 0);
                if !is_open
                    || far.write_all(&up).await.is_err()
                    || near.write_all(&down).await.is_err()
                {
                    break;
                }
                up.clear();
                down.clear();
            }
        }
    });
    let sent = || remote.log().matches("'t'").count();
    until("some messages have crossed", || sent() >= 5).await;
    site.shell(&format!("kill -TERM {}", daemon.pid()));
    let stat = format!("/proc/{}/stat", daemon.pid());
    until("the node has exited", || {
        std::fs::read_to_string(&stat).is_ok_and(|text| text.contains(") Z "))
    })
    .await;
    drop(daemon);
    is_slow.store(false, Ordering::Relaxed);
    let _daemon = site.start_node("troupemq-config/conf/config.xml");
    until("the last message has crossed", || {
        remote.log().contains("'end'")
    })
    .await;
    assert_eq!(sent(), MESSAGES);
}

/// Waits without blocking the test's other tasks.
async fn until(what: &str, is_done: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_done() {
        assert!(began.elapsed() < SOON * 6, "timed out until {what}");
        sleep(Duration::from_millis(10)).await;
    }
}

#[test]
fn the_import_names_a_topic_line_that_behaves_differently() {
    let site = Site::new();
    for (line, code, text) in [
        ("topic $dropped/# out 1", 2, "is disconnected"),
        ("topic a both 1", 0, "is not sent back"),
        ("topic a out 2", 0, "can arrive twice"),
        ("topic a in 2", 0, "repeats them at each connect"),
        ("topic $SYS/# in", 0, "incoming messages are dropped"),
        (
            "topic $share/g/k/# out 1",
            2,
            "cannot join a local shared subscription",
        ),
        ("topic # out 1 up/ site/", 0, "Mosquitto appends the topic"),
        (
            "topic st/# out 1\nnotification_topic st/up",
            0,
            "local state topic",
        ),
    ] {
        configure(&site, 1883, 1884, line);
        assert_says(
            &site.try_shell(IMPORT),
            code,
            &["mosquitto.conf:8: topic: ", text],
        );
    }
    for lines in [
        "topic a out 1",
        "topic a in 2\ncleansession true",
        "topic a in 2\nbridge_protocol_version mqttv31",
    ] {
        configure(&site, 1883, 1884, lines);
        let finished = site.try_shell(IMPORT);
        assert!(
            finished.code == Some(0) && !finished.stderr.contains(": topic: "),
            "{lines}: {finished:?}"
        );
    }
}

#[test]
fn the_import_carries_the_options_of_a_bridge_over() {
    let site = Site::new();
    for (lines, element) in [
        ("bridge_protocol_version mqttv50", "<session-expiry>0<"),
        (
            "bridge_protocol_version mqttv50\nbridge_session_expiry_interval 60",
            "<session-expiry>60<",
        ),
        ("", "<max-offline-messages>1000<"),
        ("", "<highest-qos>true<"),
        ("bridge_max_packet_size 100", "<max-packet-size>100<"),
    ] {
        configure(&site, 1883, 1884, &format!("topic a out 1\n{lines}"));
        site.shell(IMPORT);
        assert!(
            site.read("troupemq-config/extensions/hivemq-bridge-extension/conf/config.xml")
                .contains(element),
            "{element}"
        );
    }
}

#[test]
fn the_import_names_the_differences_that_come_from_defaults() {
    let site = Site::new();
    configure(
        &site,
        1883,
        1884,
        "topic a out 1\naddresses 127.0.0.1:1884 127.0.0.1:1885\nbridge_protocol_version mqttv50",
    );
    let texts = [
        ":4: connection: max_queued_messages (1000)",
        ":4: connection: the local state",
        ":9: addresses: the bridge stays on a later address",
        ":10: bridge_protocol_version: the bridge adds the user property",
    ];
    assert_says(&site.try_shell(IMPORT), 0, &texts);
}
