//! The Wills and events of a lost node's clients reach subscribers with short queues.

use std::collections::BTreeSet;

use tokio::task::JoinSet;

use super::queues;
use crate::harness::client::{Client, Options};
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;

const DEVICES: usize = 150;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_of_wills_and_events_reaches_every_kind_of_subscriber_beside_a_stalled_one() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        config.mqtt = queues("<max-queue-size>10</max-queue-size>").mqtt;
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
