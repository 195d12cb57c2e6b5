//! A node's settings, the traffic sample and the status page.

use std::time::Duration;

use serde_json::Value;
use troupemq_mqtt::QoS;

use super::{OPERATOR_TOKEN, VIEWER_TOKEN, accounts, add_api};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, http, wait};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reports_its_settings_its_busiest_topic_and_only_the_dead_messages_of_clients() {
    let _permit = acquire(Weight::Node);
    let mut config = Config::default();
    let api = add_api(&mut config, &accounts());
    let node = Node::ready(config);
    let client = crate::admin::rest::api::Api::of(&node);
    let operator = client.with_token(OPERATOR_TOKEN);
    let details: Value = operator.json("management/node").await;
    assert_eq!(
        details["settings"]["mqtt/keep-alive/max-keep-alive"],
        "65535 s"
    );
    assert!(
        [OPERATOR_TOKEN, "ann's password"]
            .iter()
            .all(|secret| !details.to_string().contains(secret)),
        "{details}"
    );
    let viewed = client
        .with_token(VIEWER_TOKEN)
        .json("management/node")
        .await;
    assert_eq!(viewed["settings"].to_string(), "{}");
    assert_eq!(viewed["listeners"][0]["port"], node.mqtt().port());

    let aliased = |topic: &str| {
        let mut message = publish(topic, b"21", QoS::AtLeastOnce);
        message.properties.topic_alias = Some(1);
        message
    };
    let mut meter = Client::connect(node.mqtt(), &Options::v5("meter")).await;
    assert!(meter.try_publish(aliased("power")).await.is_ok());
    let mut reader = Client::connect(node.mqtt(), &Options::v5("reader")).await;
    reader.subscribe("power", QoS::AtMostOnce).await;
    let publishing = tokio::spawn(async move {
        while meter.try_publish(aliased("")).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    let busiest = operator.json("mqtt/busiest").await;
    publishing.abort();
    let first =
        ["topics", "publishers", "subscribers"].map(|list| busiest[list][0]["name"].clone());
    assert_eq!(first, ["power", "meter", "reader"], "{busiest}");
    assert!(operator.json("management/overview").await["cpuPercent"]["node1"].is_u64());
    wait::until("the status page counts one dead message", SOON, || {
        http::get(api, "/status").filter(|(_, page)| page.contains("<b>1</b><span>Dead</span>"))
    });
}
