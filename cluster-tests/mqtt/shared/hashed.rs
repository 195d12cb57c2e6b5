//! Shared subscriptions with the strategies `hash_topic` and `hash_clientid`.

use troupemq_mqtt::QoS::{self, AtLeastOnce, AtMostOnce, ExactlyOnce};

use super::workers::{KEYS, Workers, client_id, member, publish_rounds, topic};
use crate::harness::client::{Client, Options, publish, user_property};
use crate::harness::config::{Config, NO_GRACE_PERIOD};
use crate::harness::hashes::member_score;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::{Trio, leader_of, wait_balanced};
use crate::harness::{SOON, wait};

const STRATEGIES: &str = "<shared-subscriptions><strategy>hash_topic</strategy>\
                          <group><name>devices</name><strategy>hash_clientid</strategy></group></shared-subscriptions>";

/// A node with these settings for its queues, and a publisher.
async fn start(queues: &str) -> (Node, Client) {
    let mqtt = format!("{STRATEGIES}<queued-messages>{queues}</queued-messages>");
    let node = Node::ready(Config {
        mqtt,
        ..Config::default()
    });
    let publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    (node, publisher)
}

fn filter(qos: QoS) -> String {
    format!("$share/g/qos{}/#", qos as u8)
}

/// The keys that `name` has in a group of `a` and `b`.
fn keys_of(name: &str, qos: QoS) -> Vec<usize> {
    keys_among(KEYS, name, qos)
}

fn keys_among(count: usize, name: &str, qos: QoS) -> Vec<usize> {
    let is_own = |key: &usize| {
        let score = |member: &&str| member_score(&topic(*key, qos), &client_id(member, qos));
        ["a", "b"].into_iter().max_by_key(score) == Some(name)
    };
    let keys: Vec<usize> = (0..count).filter(is_own).collect();
    assert!((1..count).contains(&keys.len()), "both members have keys");
    keys
}

#[tokio::test]
async fn each_topic_stays_with_one_member_and_moves_only_to_one_that_joins() {
    let _permit = acquire(Weight::Node);
    let (node, mut publisher) = start("").await;
    for qos in [AtMostOnce, AtLeastOnce, ExactlyOnce] {
        let workers = Workers::default();
        for name in ["a", "b"] {
            workers.join(node.mqtt(), name, &filter(qos), qos).await;
        }
        publish_rounds(&mut publisher, 0..5, qos, 0).await;
        let before = workers.owners(0..5).await;
        workers.join(node.mqtt(), "c", &filter(qos), qos).await;
        publish_rounds(&mut publisher, 5..10, qos, 0).await;
        let after = workers.owners(5..10).await;
        assert!(
            ["a", "b", "c"].iter().all(|name| after.contains(name)),
            "{qos:?}: {after:?}"
        );
        assert!(
            before
                .iter()
                .zip(&after)
                .all(|(before, after)| before == after || *after == "c"),
            "{before:?} {after:?}"
        );
        assert_eq!(workers.received(), 10 * KEYS);
    }
}

#[tokio::test]
async fn each_publisher_stays_with_one_member_across_topics_and_qos_1_and_2() {
    let _permit = acquire(Weight::Node);
    let (node, _) = start("").await;
    let workers = Workers::default();
    for name in ["a", "b"] {
        workers
            .join(node.mqtt(), name, "$share/devices/t/#", ExactlyOnce)
            .await;
    }
    for key in 0..KEYS {
        let mut device = Client::connect(node.mqtt(), &Options::v5(&format!("device-{key}"))).await;
        for (number, qos) in [ExactlyOnce, AtLeastOnce, ExactlyOnce, AtLeastOnce]
            .into_iter()
            .enumerate()
        {
            device
                .publish(
                    &format!("t/{number}"),
                    format!("{key} {number}").as_bytes(),
                    qos,
                )
                .await;
        }
    }
    let owners = workers.owners(0..4).await;
    assert!(owners.contains(&"a") && owners.contains(&"b"), "{owners:?}");
}

#[tokio::test]
async fn the_backlog_of_a_member_delays_no_other_and_moves_in_order_when_it_leaves() {
    let _permit = acquire(Weight::Node);
    let (node, mut publisher) = start("<strategy>discard-oldest</strategy>").await;
    // The backlog at QoS 1 is larger than what the dispatcher keeps in memory.
    for (qos, padding) in [(AtLeastOnce, 300_000), (ExactlyOnce, 0)] {
        let workers = Workers::default();
        workers.join(node.mqtt(), "a", &filter(qos), qos).await;
        let mut full = member(node.mqtt(), "b", &filter(qos), qos).await;
        // Another group fills the member's window, so its QoS 2 messages stay unsent and return.
        let other = format!("other{}", qos as u8);
        full.auto_ack = false;
        full.subscribe(&format!("$share/g/{other}"), AtLeastOnce)
            .await;
        for _ in 0..5 {
            publisher.publish(&other, b"", AtLeastOnce).await;
            full.message().await;
        }
        publish_rounds(&mut publisher, 0..10, qos, padding).await;
        for key in keys_of("a", qos) {
            workers.expect_key(key, 10).await;
        }
        assert_eq!(
            workers.received(),
            10 * keys_of("a", qos).len(),
            "a connected member keeps its keys"
        );
        full.disconnect().await;
        assert_eq!(workers.owners(0..10).await, ["a"; KEYS]);
        assert_eq!(workers.received(), 10 * KEYS);
    }
}

#[tokio::test]
async fn only_the_messages_of_a_member_that_hangs_overflow() {
    const ROUNDS: usize = 100;
    let _permit = acquire(Weight::Node);
    let (node, mut publisher) = start(&format!(
        "<max-queue-size>100</max-queue-size>{NO_GRACE_PERIOD}"
    ))
    .await;
    let mut reports = Client::connect(node.mqtt(), &Options::v5("reports")).await;
    reports.subscribe("$dropped/#", AtMostOnce).await;
    let workers = Workers::default();
    let qos = AtLeastOnce;
    workers.join(node.mqtt(), "a", &filter(qos), qos).await;
    let hanging = member(node.mqtt(), "b", &filter(qos), qos).await;
    publish_rounds(&mut publisher, 0..ROUNDS, qos, 0).await;
    for key in keys_of("a", qos) {
        workers.expect_key(key, ROUNDS).await;
    }
    assert_eq!(
        user_property(&reports.message().await, "hmq-drop-reason"),
        Some("Client Message Queue Full")
    );

    workers.run("b", hanging);
    let keys = keys_of("b", qos);
    for key in &keys {
        workers.expect_key(*key, 100 / keys.len()).await;
    }
}

#[tokio::test]
async fn a_member_that_hangs_with_a_long_backlog_does_not_stop_the_others() {
    let _permit = acquire(Weight::Node);
    let mqtt = format!(
        "{STRATEGIES}<queued-messages><max-queue-size>100000</max-queue-size></queued-messages>"
    );
    // With this budget, the dispatcher reads 16,384 entries ahead.
    let more = "<resources><memory-budget>128MiB</memory-budget></resources>".to_owned();
    let node = Node::ready(Config {
        mqtt,
        more,
        ..Config::default()
    });
    let qos = AtLeastOnce;
    let mut working = member(node.mqtt(), "a", &filter(qos), qos).await;
    let _hanging = member(node.mqtt(), "b", &filter(qos), qos).await;
    let [free, held] = ["a", "b"].map(|name| topic(keys_of(name, qos)[0], qos));
    // MQTT 3 has no Receive Maximum.
    let mut publisher = Client::connect(node.mqtt(), &Options::v3("publisher")).await;
    for _ in 0..34 {
        let mut ids = Vec::new();
        for _ in 0..500 {
            ids.extend(
                publisher
                    .start_publish(publish(&held, b"", qos))
                    .await
                    .unwrap(),
            );
        }
        for id in ids {
            publisher.acknowledgement(id).await.unwrap();
        }
    }
    publisher.publish(&free, b"last", qos).await;
    assert_eq!(working.text().await, "last");
}

#[tokio::test]
async fn a_new_dispatcher_delays_only_the_keys_with_unreceived_qos_2_messages() {
    let _permit = acquire(Weight::Node);
    let (mut node, mut publisher) = start("").await;
    let qos = ExactlyOnce;
    let keys = keys_among(100, "b", qos);
    let held = topic(keys[0], qos);
    let free = topic(keys[1], qos);
    let options = Options::v5(&client_id("a", qos)).persistent();
    let mut previous = Client::connect(node.mqtt(), &options).await;
    previous.subscribe(&filter(qos), qos).await;
    publisher.publish(&held, b"first", qos).await;
    previous.next_packet(SOON).await.unwrap(); // sends no PUBREC
    node.kill();
    node.start();

    let mut previous = Client::connect(node.mqtt(), &options).await;
    let mut joined = member(node.mqtt(), "b", &filter(qos), qos).await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    publisher.publish(&held, b"second", qos).await;
    publisher.publish(&free, b"other key", qos).await;
    assert_eq!(joined.text().await, "other key");
    assert_eq!(previous.text().await, "first");
    assert_eq!(joined.text().await, "second");
}

#[tokio::test]
async fn keys_keep_their_members_and_their_order_when_the_leader_fails() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        config.mqtt = STRATEGIES.to_owned()
    });
    wait_balanced(&trio);
    let leader_of = |filter: &str| {
        wait::until("the shard has a leader", SOON, || {
            leader_of(&trio.nodes[0], filter)
        })
    };
    let leader = leader_of(&filter(AtLeastOnce));
    let others = [1, 2].map(|step| trio.mqtt((leader + step) % 3));
    let mut publisher = Client::connect(others[0], &Options::v5("publisher")).await;
    // This member fails with the leader, and leaves unacknowledged messages.
    let _lost = member(trio.mqtt(leader), "c", &filter(AtLeastOnce), AtLeastOnce).await;
    let mut second = Client::connect(others[1], &Options::v5("second")).await;
    let mut groups = Vec::new();
    for qos in [AtMostOnce, AtLeastOnce, ExactlyOnce] {
        let mut filters = (0..100)
            .map(|number| filter(qos).replace("/g/", &format!("/g{}/", "g".repeat(number))));
        let filter = filters
            .find(|filter| qos == AtLeastOnce || leader_of(filter) == leader)
            .unwrap();
        let workers = Workers::default();
        workers.join(others[0], "a", &filter, qos).await;
        let late = member(others[1], "b", &filter, qos).await;
        publish_rounds(&mut publisher, 0..5, qos, 0).await;
        groups.push((qos, workers, late));
    }
    trio.nodes[leader].kill();
    for (qos, workers, late) in groups {
        publish_rounds(&mut second, 5..10, qos, 0).await;
        workers.run("b", late);
        let owners = workers.owners(0..10).await;
        assert_eq!(
            (0..KEYS)
                .filter(|key| owners[*key] == "a")
                .collect::<Vec<_>>(),
            keys_of("a", qos)
        );
        assert!(
            qos == AtLeastOnce || workers.received() == 10 * KEYS,
            "only QoS 1 has duplicates"
        );
    }
}
