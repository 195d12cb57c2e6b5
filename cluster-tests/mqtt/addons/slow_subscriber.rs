//! Tests of a slow add-on subscriber. Its queue limit applies, and dropped reports are counted but
//! not reported again.

use troupemq_mqtt::QoS;

use super::counters::{Counters, moves};
use super::{live_subscriber, offline_subscriber};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::events;
use crate::harness::kit::queue_full_at;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

const QUEUE_SIZE: usize = 10;
const DROPS: usize = 150;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_addon_subscriber_gets_its_queued_messages_and_drops_are_counted() {
    let _permit = acquire(Weight::Node);
    let mqtt = queue_full_at(QUEUE_SIZE);
    let node = Node::ready(Config {
        mqtt,
        ..Config::default()
    });
    let _events = live_subscriber(&node, "events", &[events::FILTER]).await;
    let mut never =
        live_subscriber(&node, "never", &["$dropped/$dropped/#", "$dead/$dropped/#"]).await;
    offline_subscriber(&node, "analyst", "$dropped/#").await;
    offline_subscriber(&node, "full", "full").await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let mut counters = Counters::of(&[&node]);
    for n in 0..QUEUE_SIZE + DROPS {
        publisher
            .publish("full", n.to_string().as_bytes(), QoS::AtLeastOnce)
            .await;
    }
    let drops = DROPS as i64;
    let missed = (DROPS - QUEUE_SIZE) as i64;
    counters.moved(
        "all drops, and those of the analyst",
        &moves(&[
            ("dropped.count", drops + missed),
            ("dropped.topic.message-created.client.count", drops),
            ("dropped.topic.enqueued.count", drops),
            ("dropped.topic.dropped.count", missed),
        ]),
    );
    assert_eq!(
        node.metric("com_hivemq_messages_queued_count"),
        (2 * QUEUE_SIZE) as f64,
        "nothing grows"
    );
    assert_eq!(node.metric("troupemq_addon_signals_lost_total"), 0.0);
    assert_eq!(node.metric("troupemq_addon_messages_not_stored_total"), 0.0);
    never.nothing().await;
    let mut analyst = Client::connect(node.mqtt(), &Options::v5("analyst").persistent()).await;
    for n in QUEUE_SIZE..2 * QUEUE_SIZE {
        assert_eq!(analyst.text().await, n.to_string());
    }
    analyst.nothing().await;
}
