//! Each way in which a queue loses acknowledged messages counts them once, by reason.

use std::ops::Range;

use serde_json::Value;
use troupemq_mqtt::QoS::{AtLeastOnce, ExactlyOnce};
use troupemq_mqtt::ReasonCode;

use crate::admin::rest::api::{Api, enable, encoded};
use crate::harness::client::{Client, Options, user_property};
use crate::harness::config::{Config, NO_MEMBER_WAIT};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

pub(crate) const GROUP: &str = "$share/workers/jobs";

fn shape(config: &mut Config) {
    config.mqtt = NO_MEMBER_WAIT.to_owned();
    enable(config);
}

/// Publishes numbers, each of which must have a subscriber.
pub(crate) async fn fill(publisher: &mut Client, topic: &str, numbers: Range<usize>) {
    for number in numbers {
        assert_eq!(
            publisher
                .publish(topic, number.to_string().as_bytes(), AtLeastOnce)
                .await,
            ReasonCode::Success,
            "{number}"
        );
    }
}

pub(crate) fn counted(nodes: &[Node], reason: &str) -> u64 {
    let name = format!("troupemq_messages_removed_total{{reason=\"{reason}\"}}");
    nodes.iter().map(|node| node.metric(&name)).sum::<f64>() as u64
}

/// Waits until the metrics and the list of undelivered messages have exactly this count.
async fn expect_count(nodes: &[Node], (label, reason): (&str, &str), count: u64) {
    let api = Api::of(&nodes[0]);
    let is_wanted = |item: &Value| {
        item["kind"] == "DROPPED" && item["reason"] == reason && item["count"] == count
    };
    wait::until_async(
        &format!("{count} of {reason} are counted"),
        SOON,
        async || {
            let is_listed = api.json("mqtt/undelivered").await["items"]
                .as_array()?
                .iter()
                .any(is_wanted);
            (is_listed && counted(nodes, label) == count).then_some(())
        },
    )
    .await;
}

async fn expect_finding(node: &Node, client: &str, detail: &str) {
    let diagnosis = Api::of(node)
        .json(&format!("mqtt/clients/{client}/diagnosis"))
        .await;
    assert!(
        diagnosis["findings"]
            .as_array()
            .unwrap()
            .iter()
            .any(|finding| finding["detail"] == detail),
        "{diagnosis}"
    );
}

async fn subscriber(node: &Node, options: Options, filter: &str) -> Client {
    let mut client = Client::connect(node.mqtt(), &options.manual_ack().receive_maximum(1)).await;
    client.subscribe(filter, ExactlyOnce).await;
    client
}

async fn each_removal_is_counted(nodes: &[Node]) {
    let first = &nodes[0];
    let last = &nodes[nodes.len() - 1];
    let api = Api::of(last);
    let mut publisher = Client::connect(first.mqtt(), &Options::v5("publisher")).await;
    for id in ["clean", "deleted", "purged"] {
        subscriber(last, Options::v5(id).persistent(), "t")
            .await
            .disconnect()
            .await;
    }
    subscriber(last, Options::v5("member").persistent(), "$share/g/t")
        .await
        .disconnect()
        .await;
    let expiring = subscriber(last, Options::v5("expired").expiry(1), "t").await;
    let mut in_memory = subscriber(last, Options::v5("ended"), "t").await;
    fill(&mut publisher, "t", 0..20).await;

    expiring.disconnect().await;
    // The first message was sent, so it has left the in-memory queue.
    in_memory.message().await;
    in_memory.disconnect().await;
    let _clean = Client::connect(first.mqtt(), &Options::v5("clean")).await;
    api.delete("mqtt/clients/deleted").await;
    api.delete("mqtt/clients/purged/queue").await;
    api.delete(&format!(
        "mqtt/shared-subscriptions/{}/queue",
        encoded("$share/g/t")
    ))
    .await;
    for (client, reason, total, finding) in [
        (
            "expired",
            ("session-expired", "Session Expired"),
            20,
            "20 messages were dropped, because the session expired.",
        ),
        (
            "clean",
            ("clean-start", "Clean Start"),
            20,
            "20 messages were dropped, because the client connected with Clean Start.",
        ),
        (
            "deleted",
            ("session-deleted", "Session Deleted"),
            20,
            "20 messages were dropped, because an operator deleted the session.",
        ),
        (
            "purged",
            ("purged", "Queue Purged"),
            40,
            "20 messages were dropped, because an operator purged the queue.",
        ),
        (
            "ended",
            ("session-ended", "Session Ended"),
            19,
            "19 messages were dropped, because the session ended with its connection.",
        ),
    ] {
        expect_count(nodes, reason, total).await;
        expect_finding(first, client, finding).await;
    }

    // Nobody subscribes to `$dropped` yet, and then somebody does.
    let ended = ("shared-subscription-ended", "Shared Subscription Ended");
    let worker = subscriber(last, Options::v5("worker"), GROUP).await;
    fill(&mut publisher, "jobs", 0..10).await;
    worker.disconnect().await;
    expect_count(nodes, ended, 10).await;
    let mut reports = Client::connect(first.mqtt(), &Options::v5("reports").persistent()).await;
    reports.subscribe("$dropped/#", AtLeastOnce).await;
    let worker = subscriber(last, Options::v5("worker"), GROUP).await;
    fill(&mut publisher, "jobs", 0..300).await;
    worker.disconnect().await;
    for number in 0..300 {
        let report = reports.message().await;
        assert_eq!(
            (&*report.topic, &report.payload[..]),
            ("$dropped/jobs", number.to_string().as_bytes())
        );
        let properties = ["hmq-drop-reason", "hmq-drop-shared-subscription"]
            .map(|name| user_property(&report, name));
        assert_eq!(properties, [Some(ended.1), Some(GROUP)]);
    }
    reports.nothing().await;
    expect_count(nodes, ended, 310).await;
}

#[tokio::test]
async fn each_removal_is_counted_once_on_three_nodes() {
    each_removal_is_counted(&Trio::ready_with(Weight::Cluster, shape).nodes).await;
}

#[tokio::test]
async fn each_removal_is_counted_on_one_node_also_at_its_start() {
    let _permit = acquire(Weight::Node);
    let mut config = Config::default();
    shape(&mut config);
    let mut nodes = [Node::ready(config)];
    each_removal_is_counted(&nodes).await;

    let mut client = subscriber(&nodes[0], Options::v5("away").expiry(1), "u").await;
    fill(&mut client, "u", 0..7).await;
    assert!(nodes[0].stop().success());
    nodes[0].start();
    let api = Api::of(&nodes[0]);
    let is_wanted = |item: &Value| item["reason"] == "Session Expired" && item["count"] == 27;
    let listed = async || {
        api.json("mqtt/undelivered").await["items"]
            .as_array()?
            .iter()
            .any(is_wanted)
            .then_some(())
    };
    wait::until_async("the count goes on", SOON, listed).await;
}
