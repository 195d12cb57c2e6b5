//! Tests that each subscriber's last message for a topic is the retained one.

use std::collections::{BTreeMap, BTreeSet};

use tokio::task::JoinSet;
use troupemq_mqtt::QoS::{self, AtLeastOnce, AtMostOnce, ExactlyOnce};
use troupemq_mqtt::packet::Publish;

use crate::cluster::node_loss::connect_soon;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::NO_GRACE_PERIOD;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{QUIET, SOON};

const LEVELS: [QoS; 3] = [AtMostOnce, AtLeastOnce, ExactlyOnce];

/// The last payload of each topic that is not deleted.
type Values = BTreeMap<String, String>;

fn apply(values: &mut Values, message: &Publish) {
    if message.payload.is_empty() {
        values.remove(&*message.topic);
    } else {
        values.insert(
            message.topic.to_string(),
            String::from_utf8_lossy(&message.payload).into_owned(),
        );
    }
}

/// Reads until the client has these values and nothing follows. Returns all messages.
async fn ends_with(mut client: Client, expected: Values) -> Vec<Publish> {
    let mut values = Values::new();
    let mut messages = Vec::new();
    while let Ok(message) = client
        .try_message(if values == expected { QUIET } else { 2 * SOON })
        .await
    {
        apply(&mut values, &message);
        messages.push(message);
    }
    assert_eq!(values, expected);
    messages
}

/// Alternates between clean and persistent sessions, and between MQTT 5 and 3.
fn watcher(number: usize) -> Options {
    let id = format!("watcher-{number}");
    let options = if number % 4 < 2 {
        Options::v5(&id)
    } else {
        Options::v3(&id)
    };
    if number.is_multiple_of(2) {
        options
    } else {
        options.persistent()
    }
}

#[tokio::test]
async fn a_subscription_that_begins_during_a_publish_ends_with_the_new_value() {
    let trio = Trio::ready_with(Weight::Cluster, |_| {});
    let mut device = Client::connect(trio.mqtt(0), &Options::v5("device")).await;
    let mut checks = JoinSet::new();
    for number in 0..72 {
        let topic = format!("state/{number}");
        let payload = if number < 36 { "online" } else { "" };
        device
            .publish_retained(&topic, b"offline", AtLeastOnce)
            .await;
        let mut client = Client::connect(trio.mqtt(number % 3), &watcher(number)).await;
        tokio::join!(
            client.subscribe(&topic, ExactlyOnce),
            device.publish_retained(&topic, payload.as_bytes(), LEVELS[number / 3 % 3]),
        );
        let expected = (!payload.is_empty()).then(|| (topic, payload.to_owned()));
        checks.spawn(ends_with(client, Values::from_iter(expected)));
    }
    checks.join_all().await;
}

#[tokio::test]
async fn racing_publishers_leave_all_subscribers_with_the_retained_value() {
    const TOPICS: usize = 36;
    let trio = Trio::ready_with(Weight::Cluster, |_| {});
    let mut watchers = Vec::new();
    for number in 0..6 {
        let mut client = Client::connect(trio.mqtt(number % 3), &watcher(number)).await;
        client.subscribe("race/+", ExactlyOnce).await;
        watchers.push(client);
    }
    let mut first = Client::connect(trio.mqtt(0), &Options::v5("first").persistent()).await;
    let mut second = Client::connect(trio.mqtt(1), &Options::v5("second")).await;
    for number in 0..TOPICS {
        let topic = format!("race/{number}");
        let payload: &[u8] = if number < TOPICS / 2 { b"second" } else { b"" };
        tokio::join!(
            first.publish_retained(&topic, b"first", LEVELS[number % 3]),
            second.publish_retained(&topic, payload, LEVELS[number / 3 % 3]),
        );
    }
    let mut reader = Client::subscribed(trio.mqtt(2), &Options::v5("reader"), &["race/+"]).await;
    let mut retained = Values::new();
    apply(&mut retained, &reader.message().await);
    while let Ok(message) = reader.try_message(4 * QUIET).await {
        apply(&mut retained, &message);
    }
    let checks: JoinSet<_> = watchers
        .into_iter()
        .map(|client| ends_with(client, retained.clone()))
        .collect();
    for messages in checks.join_all().await {
        let (corrections, live): (Vec<_>, Vec<_>) = messages.iter().partition(|it| it.retain);
        let distinct: BTreeSet<_> = live.iter().map(|it| (&*it.topic, &*it.payload)).collect();
        assert_eq!([live.len(), distinct.len()], [2 * TOPICS; 2]);
        assert!(corrections.iter().all(|it| it.qos != ExactlyOnce));
    }
}

#[tokio::test]
async fn only_a_value_that_was_overtaken_is_sent_again() {
    let trio = Trio::ready_with(Weight::Cluster, |_| {});
    let options = watcher(1).receive_maximum(1).manual_ack();
    let mut slow = Client::subscribed(trio.mqtt(1), &options, &["state/+"]).await;
    let mut device = Client::connect(trio.mqtt(0), &Options::v5("device").persistent()).await;
    for (topic, payload, qos) in [
        ("state/a", "1", AtLeastOnce),
        ("state/b", "2", ExactlyOnce),
        ("state/c", "old", AtLeastOnce),
        ("state/c", "new", AtMostOnce),
    ] {
        device
            .publish_retained(topic, payload.as_bytes(), qos)
            .await;
    }
    let mut messages = vec![slow.message().await, slow.message().await];
    for acknowledged in [0, 2, 3] {
        slow.puback(&messages[acknowledged]).await;
        messages.push(slow.message().await);
    }
    let of_c = messages.iter().filter(|it| it.topic == "state/c");
    assert!(
        of_c.map(|it| (&*it.payload, it.retain)).eq([
            (&b"new"[..], false),
            (&b"old"[..], false),
            (&b"new"[..], true)
        ]),
        "{messages:?}"
    );
    slow.nothing().await;
}

#[tokio::test]
async fn a_session_that_leaves_before_it_has_a_correction_gets_it_on_its_return() {
    let queue = format!(
        "<queued-messages><max-queue-size>2</max-queue-size>{NO_GRACE_PERIOD}\
         <backpressure>off</backpressure></queued-messages>"
    );
    let trio = Trio::ready_with(Weight::Cluster, |config| config.mqtt.clone_from(&queue));
    let mut device = Client::connect(trio.mqtt(0), &Options::v5("device")).await;
    for (number, was_sent) in [(1, false), (5, true)] {
        let topic = format!("state/{number}");
        let options = watcher(number).receive_maximum(1).manual_ack();
        let mut slow = Client::subscribed(trio.mqtt(1), &options, &[&topic]).await;
        device.publish(&topic, b"first", AtLeastOnce).await;
        let first = slow.message().await;
        device.publish_retained(&topic, b"old", AtLeastOnce).await;
        // The full queue drops this one.
        device.publish_retained(&topic, b"new", AtLeastOnce).await;
        slow.puback(&first).await;
        let old = slow.message().await;
        assert_eq!(old.payload, "old");
        slow.puback(&old).await;
        if was_sent {
            assert_eq!(slow.text().await, "new");
        } else {
            slow.disconnect().await;
        }
        let mut back = Client::connect(trio.mqtt(2), &watcher(number)).await;
        assert_eq!(back.text().await, "new");
        back.disconnect().await;
        Client::connect(trio.mqtt(0), &watcher(number))
            .await
            .nothing()
            .await;
    }
}

#[tokio::test]
async fn dashboards_end_with_the_state_of_each_device_after_a_failover() {
    const DEVICES: usize = 60;
    let mut trio = Trio::ready_with(Weight::Cluster, |_| {});
    let topic = |number| format!("state/{number}");
    let options = |number| {
        Options::v5(&format!("device-{number}"))
            .persistent()
            .will(&topic(number), "offline", 0)
            .retained_will()
    };
    let birth = |number| Publish {
        retain: true,
        ..publish(&topic(number), b"online", LEVELS[number % 3])
    };
    let mut devices = Vec::new();
    for number in 0..DEVICES {
        devices.push(Client::connect(trio.mqtt(0), &options(number)).await);
    }
    let mut dashboards =
        vec![Client::subscribed(trio.mqtt(1), &watcher(DEVICES), &["state/+"]).await];
    for (number, device) in devices.iter_mut().enumerate().skip(DEVICES / 2) {
        device.start_publish(birth(number)).await.unwrap();
    }
    trio.nodes[0].kill();
    for number in 0..DEVICES / 2 {
        let mut device = connect_soon(&trio, 1, &options(number)).await;
        let mut dashboard = connect_soon(&trio, 1 + number / 4 % 2, &watcher(number)).await;
        let (_, born) = tokio::join!(
            dashboard.subscribe("state/+", AtLeastOnce),
            device.try_publish(birth(number))
        );
        assert!(!born.unwrap().is_error());
        devices.push(device);
        dashboards.push(dashboard);
    }
    let state = |number| {
        if number < DEVICES / 2 {
            "online"
        } else {
            "offline"
        }
    };
    let expected: Values = (0..DEVICES)
        .map(|number| (topic(number), state(number).to_owned()))
        .collect();
    let checks: JoinSet<_> = dashboards
        .into_iter()
        .map(|client| ends_with(client, expected.clone()))
        .collect();
    checks.join_all().await;
}
