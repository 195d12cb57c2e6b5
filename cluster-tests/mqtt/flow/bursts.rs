//! The Wills and events of many clients reach subscribers with short queues.

use std::collections::BTreeSet;

use tokio::task::JoinSet;

use super::{acknowledged, burst, without_grace_period};
use crate::harness::client::{Client, Options};
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

const DEVICES: usize = 150;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_of_wills_and_events_reaches_every_kind_of_subscriber_beside_a_stalled_one() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        config.mqtt = without_grace_period("<max-queue-size>10</max-queue-size>").mqtt;
    });
    let mut devices = Vec::new();
    for number in 0..DEVICES {
        let id = format!("device-{number}");
        let options = Options::v5(&id).will(&format!("state/{id}"), "offline", 0);
        devices.push(Client::connect(trio.mqtt(2), &options).await);
    }
    let own = ["state/#", "$client-events/#"];
    let shared = ["$share/g/state/#", "$share/g/$client-events/#"];
    let _stalled =
        Client::subscribed(trio.mqtt(0), &Options::v5("stalled").persistent(), &own).await;
    let mut watchers = JoinSet::new();
    for (options, filters) in [
        (Options::v3("persistent").persistent(), own),
        (Options::v3("clean"), own),
        (Options::v5("member"), shared),
    ] {
        let mut watcher = Client::subscribed(trio.mqtt(1), &options, &filters).await;
        watchers.spawn(async move {
            let mut topics = BTreeSet::new();
            while topics.len() < 2 * DEVICES {
                let topic = watcher.message().await.topic;
                if topic.contains("device-") {
                    topics.insert(topic);
                }
            }
            topics
                .iter()
                .filter(|topic| topic.starts_with("state/"))
                .count()
        });
    }
    trio.nodes[2].kill();
    assert_eq!(watchers.join_all().await, [DEVICES; 3]);
}

#[tokio::test]
async fn discard_oldest_keeps_a_burst_and_the_newest_message() {
    const WILLS: usize = 30;
    let node = Node::ready(without_grace_period(
        "<max-queue-size>10</max-queue-size><strategy>discard-oldest</strategy><backpressure>off</backpressure>",
    ));
    let mut waiting = Vec::new();
    for (options, filter) in [
        (Options::v5("clean"), "#"),
        (Options::v5("persistent").persistent(), "#"),
        (Options::v5("member"), "$share/g/#"),
    ] {
        waiting.push(Client::subscribed(node.mqtt(), &options.receive_maximum(1), &[filter]).await);
    }
    for number in 0..WILLS {
        let options = Options::v5(&format!("device-{number}")).will("state", "offline", 0);
        Client::connect(node.mqtt(), &options).await.reset();
    }
    wait::until("the stored queues have the Wills", SOON, || {
        (node.metric("com_hivemq_messages_queued_count") >= (2 * WILLS) as f64).then_some(())
    });
    acknowledged(&mut burst(node.mqtt(), "readings", 50).await).await;
    for client in &mut waiting {
        for _ in 0..WILLS {
            assert_eq!(client.text().await, "offline");
        }
        let mut older = 0;
        while client.text().await != "49" {
            older += 1;
        }
        assert!(older < 15, "{older}");
    }
}
