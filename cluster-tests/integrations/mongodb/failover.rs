//! Kills under load, and backlogs.

use std::collections::BTreeSet;
use std::time::Duration;

use troupemq_mqtt::QoS;

use super::numbered::Numbered;
use super::server::{Mongo, STORED};
use super::{connector, publish_all};
use crate::harness::client::{Client, Options, publish};
use crate::harness::large::MIB;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::{Trio, wait_balanced};
use crate::harness::wait;

#[test]
fn each_acknowledged_message_has_one_document_after_kills_of_runner_server_and_all_nodes() {
    let Some(mut mongo) = Mongo::replica_set() else {
        return;
    };
    let section = mongo.section(&[("n", "c")], "");
    let mut trio = Trio::ready_with(Weight::Cluster, |config| config.more.clone_from(&section));
    let publisher = Numbered::start(trio.all_mqtt(), "n", QoS::AtLeastOnce);
    publisher.wait_for_more(100);

    let runner = connector::runner(&trio);
    trio.nodes[runner].kill();
    publisher.wait_for_more(100);
    trio.nodes[runner].launch();
    trio.wait_ready_one(runner);

    connector::runner(&trio);
    mongo.kill();
    publisher.wait_for_more(100);
    mongo.start();
    connector::runner(&trio);
    publisher.wait_for_more(100);

    trio.nodes.iter_mut().for_each(Node::kill);
    trio.start_all();
    publisher.wait_for_more(100);
    let acknowledged = publisher.finish();
    trio.nodes
        .iter()
        .for_each(|node| connector::wait_for(node, "backlog_messages", 0));

    let count = mongo.count("c");
    let stored: Vec<u64> = mongo
        .payloads("c", count)
        .iter()
        .map(|payload| payload.parse().unwrap())
        .collect();
    let distinct: BTreeSet<u64> = stored.iter().copied().collect();
    assert_eq!(distinct.len(), stored.len(), "duplicates");
    assert_eq!(
        acknowledged
            .iter()
            .find(|number| !distinct.contains(number)),
        None,
        "lost"
    );
    assert!(
        stored
            .iter()
            .filter(|number| acknowledged.binary_search(number).is_ok())
            .is_sorted(),
        "out of order"
    );
}

#[tokio::test]
async fn entries_that_a_rolling_restart_adds_lose_no_message_while_the_sink_has_the_old_file() {
    let Some(mut mongo) = Mongo::any() else {
        return;
    };
    let old = mongo.section(&[("a/#", "a")], "");
    let new = mongo.section(&[("a/#", "a"), ("new", "new"), ("a/both", "new")], "");
    let mut trio = Trio::ready_with(Weight::Cluster, |config| config.more.clone_from(&old));
    let restart = |trio: &mut Trio, index: usize| {
        trio.nodes[index].stop();
        trio.nodes[index].config.more.clone_from(&new);
        trio.nodes[index].launch();
        trio.wait_ready_one(index);
    };
    wait_balanced(&trio);
    let runner = connector::runner(&trio);
    let first = (runner + 1) % 3;
    restart(&mut trio, first);
    for topic in ["new", "a/both", "a/old"] {
        publish_all(&trio.nodes[first], topic, [topic]).await;
    }
    assert_eq!(mongo.payloads("a", 2), ["a/both", "a/old"]);
    // Under load, the sink can move to the restarted node.
    wait::until(
        "the cause is logged, or the messages are stored",
        STORED,
        || {
            let is_logged = trio
                .nodes
                .iter()
                .any(|node| node.stderr().contains("this node lacks another node"));
            (is_logged || mongo.count("new") == 2).then_some(())
        },
    );

    restart(&mut trio, (runner + 2) % 3);
    restart(&mut trio, runner);
    assert_eq!(mongo.payloads("new", 2), ["new", "a/both"]);
    trio.nodes
        .iter()
        .for_each(|node| connector::wait_for(node, "backlog_messages", 0));
    assert_eq!(mongo.count("a"), 2);
}

#[tokio::test]
async fn a_backlog_queues_on_disk_and_drains() {
    backlog_drains(5_000, 300).await;
}

mod slow {
    /// The backlog has 300 MB, which is more than the memory budget.
    #[tokio::test]
    async fn a_backlog_above_the_memory_budget_queues_on_disk_and_drains() {
        super::backlog_drains(150_000, 2_000).await;
    }
}

async fn backlog_drains(messages: u64, bytes: usize) {
    const WINDOW: u64 = 10;
    const PUBLISHERS: u64 = 50;
    const BUDGET: usize = 256 * MIB;
    let Some(mut mongo) = Mongo::own(&[]) else {
        return;
    };
    mongo.kill();
    let section = format!(
        "{}<resources><memory-budget>{BUDGET}</memory-budget></resources>",
        mongo.section(&[("n/+", "c")], "")
    );
    let trio = Trio::ready_with(Weight::Cluster, |config| config.more.clone_from(&section));
    let mut publishers = tokio::task::JoinSet::new();
    for (index, node) in (0..PUBLISHERS).zip(trio.all_mqtt().into_iter().cycle()) {
        publishers.spawn(async move {
            let mut client = Client::connect(node, &Options::v5(&format!("p{index}"))).await;
            let message = publish(&format!("n/{index}"), &vec![b'x'; bytes], QoS::AtLeastOnce);
            for _ in 0..messages / PUBLISHERS / WINDOW {
                for _ in 1..WINDOW {
                    client.start_publish(message.clone()).await.unwrap();
                }
                assert!(
                    !client
                        .try_publish(message.clone())
                        .await
                        .unwrap()
                        .is_error()
                );
            }
        });
    }
    publishers.join_all().await;
    connector::wait_for(&trio.nodes[0], "backlog_messages", messages);
    let mut subscriber = Client::connect(trio.mqtt(0), &Options::v5("subscriber")).await;
    subscriber.subscribe("live", QoS::AtLeastOnce).await;
    Client::connect(trio.mqtt(1), &Options::v5("publisher"))
        .await
        .publish("live", b"unaffected", QoS::AtLeastOnce)
        .await;
    assert_eq!(subscriber.text().await, "unaffected");

    mongo.start();
    wait::until("the backlog drains", Duration::from_secs(300), || {
        (connector::metric(&trio.nodes[0], "backlog_messages") == 0).then_some(())
    });
    assert_eq!(mongo.count("c"), messages);
    for node in &trio.nodes {
        assert!(
            node.memory_bytes().0 < BUDGET,
            "{} peaked at {} MiB",
            node.name,
            node.memory_bytes().0 / MIB
        );
    }
}
