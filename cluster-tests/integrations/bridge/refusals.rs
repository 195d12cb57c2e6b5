//! Single messages that one side does not take.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};

use super::mosquitto::Mosquitto;
use super::{CONNECTOR, extension, start, topic};
use crate::admin::rest::api;
use crate::harness::client::{publish, user_property};
use crate::harness::config::Config;
use crate::harness::{SOON, script, wait};
use crate::integrations::kafka::support::{
    connect, connector_metric, count_in_order, subscriber, wait_drained, wait_left_out,
    wait_running,
};
use crate::integrations::mongodb::connector::replay;

#[tokio::test]
async fn a_line_feed_or_an_unlisted_reason_code_costs_only_its_message() {
    let remote = Mosquitto::new("message_size_limit 1000", "");
    let (node, _extension) = start(remote.port(), "", &topic("t", "PUB", ""), "");
    let mut far = subscriber(remote.address, "t").await;
    let mut dropped = subscriber(node.mqtt(), "$dropped/#").await;
    let mut near = connect(node.mqtt(), "near").await;
    let mut bad = publish("t", b"bad", AtLeastOnce);
    bad.properties.user_properties = vec![("error".into(), "line 1\nline 2".into())];
    near.try_publish(bad.clone()).await.unwrap();
    let report = dropped.message().await;
    assert_eq!(
        (&*report.payload, user_property(&report, "error")),
        (&b"bad"[..], Some("line 1\nline 2"))
    );
    assert!(
        user_property(&report, "troupemq-drop-detail")
            .unwrap()
            .contains("the remote broker closed"),
        "{report:?}"
    );
    for (qos, payload) in [(AtMostOnce, "0"), (AtLeastOnce, "1")] {
        bad.qos = qos;
        for packet in [
            bad.clone(),
            bad.clone(),
            publish("t", &[b'x'; 2_000], AtLeastOnce),
            publish("t", payload.as_bytes(), qos),
        ] {
            near.start_publish(packet).await.unwrap();
        }
        assert_eq!(far.text().await, payload);
    }
    wait_left_out(&node, CONNECTOR, "refused", 5);
    wait_left_out(&node, CONNECTOR, "too_large", 2);
    wait_running(&node, CONNECTOR);
}

#[tokio::test]
async fn a_message_for_which_an_mqtt_3_broker_closes_the_connection_is_dropped_alone() {
    for qos in [AtLeastOnce, AtMostOnce] {
        let remote = Mosquitto::new("max_packet_size 1000", "");
        let (node, _extension) = start(
            remote.port(),
            "<mqtt><version>3.1.1</version></mqtt>",
            &topic("t", "PUB", ""),
            "",
        );
        let mut far = subscriber(remote.address, "t").await;
        let mut near = connect(node.mqtt(), "near").await;
        for number in 0..30 {
            for _ in [5, 15, 15].iter().filter(|before| **before == number) {
                near.publish("t", &[b'x'; 2_000], qos).await;
            }
            near.publish("t", number.to_string().as_bytes(), qos).await;
        }
        let mut received = Vec::new();
        while count_in_order(&received) < 30 {
            // With another QoS, a message can overtake those before it at the remote broker.
            let message = far.message().await;
            assert_eq!(message.qos, qos);
            received.push(message.payload);
        }
        wait_left_out(&node, CONNECTOR, "refused", 3);
        wait_drained(&node, CONNECTOR);
    }
}

#[tokio::test]
async fn an_incoming_message_arrives_without_its_invalid_property() {
    let remote = Mosquitto::new("", "");
    let (node, _extension) = start(remote.port(), "", &topic("in", "SUB", ""), "");
    let mut near = subscriber(node.mqtt(), "in").await;
    wait_running(&node, CONNECTOR);
    let arguments = "-h 127.0.0.1 -V 5 -q 1 -t in -m x -D publish response-topic reply/# -D publish user-property k v -p";
    let sent = script::run(
        Command::new("mosquitto_pub")
            .args(arguments.split(' '))
            .arg(remote.port().to_string()),
        SOON,
    );
    assert_eq!(sent.code, Some(0), "{}", sent.stderr);
    let message = near.message().await;
    assert_eq!(
        (
            user_property(&message, "k"),
            &message.properties.response_topic
        ),
        (Some("v"), &None)
    );
    connect(remote.address, "far")
        .await
        .publish("in", b"next", AtLeastOnce)
        .await;
    assert_eq!(near.text().await, "next");
    wait_left_out(&node, CONNECTOR, "invalid_header", 1);
}

/// In place of the code of a PUBACK: send none.
const NO_ANSWER: u8 = 0xff;

/// A remote broker for short packets, which begins each connection with a message on the topic `#`.
/// `answer` gives the code of a PUBACK, or `None` to close the connection.
fn scripted(answer: impl FnMut(&[u8]) -> Option<u8> + Send + 'static) -> u16 {
    scripted_with(|| None, answer)
}

/// Also closes a connection that is idle for `idle_max`.
fn scripted_with(
    idle_max: impl Fn() -> Option<Duration> + Send + 'static,
    mut answer: impl FnMut(&[u8]) -> Option<u8> + Send + 'static,
) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let mut serve = move |mut stream: TcpStream| -> io::Result<()> {
        stream.set_nodelay(true)?;
        loop {
            let mut header = [0; 2];
            stream.read_exact(&mut header)?;
            let mut body = vec![0; header[1].into()];
            stream.read_exact(&mut body)?;
            stream.set_read_timeout(idle_max())?;
            if header[0] == 0x10 {
                stream.write_all(b"\x20\x03\0\0\0\x32\x06\0\x01#\0\x01\0")?;
            } else if header[0] == 0xc0 {
                stream.write_all(b"\xd0\0")?;
            } else if header[0] == 0x32 {
                match answer(&body) {
                    Some(NO_ANSWER) => {}
                    Some(code) => stream.write_all(&[0x40, 3, body[3], body[4], code])?,
                    None => return Ok(()),
                }
            }
        }
    };
    std::thread::spawn(move || {
        listener
            .incoming()
            .flatten()
            .for_each(|stream| _ = serve(stream))
    });
    port
}

#[tokio::test]
async fn an_unclear_refusal_drops_a_message_only_if_the_others_pass() {
    for refusal in [None, Some(0x80), Some(0xfe)] {
        let mut count = 0;
        // The first answer waits for all messages, so that their order among the retries does not
        // depend on the publisher's pace.
        let (publishing, published) = std::sync::mpsc::sync_channel::<()>(0);
        let flapping = scripted(move |_| {
            _ = published.recv();
            count += 1;
            if count < 30 && count % 7 != 0 {
                refusal
            } else {
                Some(0)
            }
        });
        let selective = scripted(move |body| {
            if body.ends_with(b"bad") {
                refusal
            } else {
                Some(0)
            }
        });
        let nodes = [flapping, selective].map(|port| start(port, "", &topic("t", "PUB", ""), ""));
        for (node, _) in &nodes {
            let mut near = connect(node.mqtt(), "near").await;
            for payload in ["0", "bad", "bad", "1", "bad", "2"] {
                near.publish("t", payload.as_bytes(), AtLeastOnce).await;
            }
        }
        drop(publishing);
        for ((node, _), delivered) in nodes.iter().zip([6.0, 3.0]) {
            wait_drained(node, CONNECTOR);
            assert_eq!(
                connector_metric(node, CONNECTOR, "delivered_total"),
                delivered,
                "{refusal:?}"
            );
            wait::until("the invalid topic is logged", SOON, || {
                node.stderr()
                    .contains("an incoming message is invalid")
                    .then_some(())
            });
        }
    }
}

#[tokio::test]
async fn a_backlog_keeps_its_order_if_several_connections_in_a_row_are_lost() {
    let (accept, accepted) = std::sync::mpsc::channel();
    let (publishing, published) = std::sync::mpsc::sync_channel::<()>(0);
    let mut count = 0;
    let port = scripted(move |body| {
        _ = published.recv();
        count += 1;
        let is_lost = matches!(count, 5..=8 | 30..=34);
        (!is_lost).then(|| {
            _ = accept.send(body[body.len() - 2..].to_vec());
            0
        })
    });
    let (node, _extension) = start(port, "", &topic("t", "PUB", ""), "");
    let mut near = connect(node.mqtt(), "near").await;
    for number in 0..50 {
        near.publish("t", format!("{number:02}").as_bytes(), AtLeastOnce)
            .await;
    }
    drop(publishing);
    wait_drained(&node, CONNECTOR);
    assert_eq!(count_in_order(accepted.try_iter()), 50);
}

#[tokio::test]
async fn a_backlog_keeps_its_order_while_connections_also_end_without_a_message() {
    let (accept, accepted) = std::sync::mpsc::channel();
    let (publishing, published) = std::sync::mpsc::sync_channel::<()>(0);
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    // More than a batch and six attempts of a single message are lost.
    let is_lost = |count| (5..13).contains(&count);
    let port = scripted_with(
        move || is_lost(counted.load(Ordering::Relaxed)).then_some(Duration::from_millis(100)),
        move |body| {
            _ = published.recv();
            (!is_lost(count.fetch_add(1, Ordering::Relaxed))).then(|| {
                _ = accept.send(body[body.len() - 2..].to_vec());
                0
            })
        },
    );
    let (node, _extension) = start(port, "", &topic("t", "PUB", ""), "");
    let mut near = connect(node.mqtt(), "near").await;
    for number in 0..50 {
        near.publish("t", format!("{number:02}").as_bytes(), AtLeastOnce)
            .await;
    }
    drop(publishing);
    wait_drained(&node, CONNECTOR);
    assert_eq!(count_in_order(accepted.try_iter()), 50);
}

#[tokio::test]
async fn a_backlog_keeps_its_order_if_only_the_ping_behind_a_qos_0_message_is_answered() {
    let (accept, accepted) = std::sync::mpsc::channel();
    let (publishing, published) = std::sync::mpsc::sync_channel::<()>(0);
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    // One connection ends after the second batch, and the next one at its first message.
    let port = scripted_with(
        move || (counted.load(Ordering::Relaxed) == 3).then_some(Duration::from_millis(200)),
        move |body| match count.fetch_add(1, Ordering::Relaxed) {
            1 | 2 => Some(NO_ANSWER),
            3 => None,
            _ => {
                _ = accept.send(body[body.len() - 1..].to_vec());
                _ = published.recv();
                Some(0)
            }
        },
    );
    let (node, _extension) = start(port, "", &topic("t", "PUB", ""), "");
    let mut near = connect(node.mqtt(), "near").await;
    near.publish("t", b"0", AtLeastOnce).await;
    let first = accepted.recv_timeout(SOON).unwrap();
    for (payload, qos) in [(b"1", AtLeastOnce), (b"2", AtLeastOnce), (b"x", AtMostOnce)] {
        near.publish("t", payload, qos).await;
    }
    let is_queued = || connector_metric(&node, CONNECTOR, "backlog_messages") == 4.0;
    wait::until("all are queued", SOON, || is_queued().then_some(()));
    drop(publishing);
    wait_drained(&node, CONNECTOR);
    let all = std::iter::once(first).chain(accepted.try_iter());
    assert_eq!(count_in_order(all), 3);
}

#[tokio::test]
async fn a_missing_acknowledgement_makes_a_dead_letter_only_if_a_later_one_comes() {
    let (receive, received) = std::sync::mpsc::channel();
    let mut is_down = true;
    let port = scripted(move |body| {
        let payload = body[body.len() - 1];
        _ = receive.send(payload);
        let is_withheld = std::mem::take(&mut is_down) || payload == b'x';
        Some(if is_withheld { NO_ANSWER } else { 0 })
    });
    let (node, _extension) = start(port, "", &topic("t", "PUB", ""), "");
    let mut near = connect(node.mqtt(), "near").await;
    for (published, expected) in [("0", "0"), ("x1", "0x1"), ("2", "2")] {
        for payload in published.bytes() {
            near.publish("t", &[payload], AtLeastOnce).await;
        }
        for payload in expected.bytes() {
            assert_eq!(received.recv_timeout(SOON), Ok(payload), "{expected}");
        }
    }
    wait_drained(&node, CONNECTOR);
    assert_eq!(connector_metric(&node, CONNECTOR, "delivered_total"), 3.0);
    assert_eq!(connector_metric(&node, CONNECTOR, "dead_letters"), 1.0);
}

#[tokio::test]
async fn a_replay_does_not_replace_a_newer_retained_value() {
    let strict = Mosquitto::new("message_size_limit 10", "");
    let topics = topic("t/#", "PUB", "<preserve-retained>true</preserve-retained>");
    let first = extension(strict.port(), "", &topics, "");
    let mut node = first.start(Config {
        more: api::xml(""),
        ..Config::default()
    });
    let mut near = connect(node.mqtt(), "near").await;
    for (topic, payload) in [("t/a", "long and outdated"), ("t/b", "long and current")] {
        near.publish_retained(topic, payload.as_bytes(), AtLeastOnce)
            .await;
    }
    wait_drained(&node, CONNECTOR);
    let (_, output) = replay(&node, CONNECTOR);
    assert!(output.contains("0 replayed, 2 remain"), "{output}");

    node.kill();
    let remote = Mosquitto::new("", "");
    let second = extension(remote.port(), "", &topics, "");
    second.attach(&mut node);
    node.start();
    let mut near = connect(node.mqtt(), "near").await;
    near.publish_retained("t/a", b"new", AtLeastOnce).await;
    wait_drained(&node, CONNECTOR);
    let mut far = subscriber(remote.address, "t/a").await;
    assert_eq!(far.text().await, "new");
    assert_eq!(
        replay(&node, CONNECTOR),
        (0, "2 replayed, 0 remain\n".to_owned())
    );
    assert_eq!(far.text().await, "long and outdated");
    for (topic, payload) in [("t/a", "new"), ("t/b", "long and current")] {
        assert_eq!(
            subscriber(remote.address, topic).await.text().await,
            payload
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_replay_gives_up_a_hanging_dead_letter_when_other_messages_wait() {
    let (hang, has_hung) = std::sync::mpsc::sync_channel(1);
    let mut codes = [0x87, NO_ANSWER].into_iter();
    let port = scripted(move |_| {
        let code = codes.next().unwrap_or(0);
        if code == NO_ANSWER {
            hang.send(()).unwrap();
        }
        Some(code)
    });
    let extension = extension(port, "", &topic("t", "PUB", ""), "");
    let node = extension.start(Config {
        more: api::xml(""),
        ..Config::default()
    });
    let mut near = connect(node.mqtt(), "near").await;
    near.publish("t", b"bad", AtLeastOnce).await;
    wait_drained(&node, CONNECTOR);
    let runtime = tokio::runtime::Handle::current();
    let publisher = std::thread::spawn(move || {
        has_hung.recv().unwrap();
        runtime.block_on(near.publish("t", b"good", AtLeastOnce));
    });
    let (_, output) = replay(&node, CONNECTOR);
    assert!(
        output.contains("0 replayed, 1 remain") && output.contains("while other messages waited"),
        "{output}"
    );
    publisher.join().unwrap();
    wait_drained(&node, CONNECTOR);
    assert_eq!(connector_metric(&node, CONNECTOR, "delivered_total"), 1.0);
    assert_eq!(
        replay(&node, CONNECTOR),
        (0, "1 replayed, 0 remain\n".to_owned())
    );
}
