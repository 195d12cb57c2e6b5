//! The REST API has the limits of an MQTT client.

use serde_json::json;

use super::api::{self, Api, refused};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

fn levels(count: usize) -> String {
    vec!["a"; count].join("/")
}

#[tokio::test]
async fn the_api_refuses_what_a_client_may_not_send() {
    let _permit = acquire(Weight::Node);
    let restrictions = "<restrictions><max-topic-length>5000</max-topic-length>\
        <per-client><max-subscriptions>1</max-subscriptions></per-client></restrictions>";
    let node = Node::ready(Config {
        more: api::xml("") + restrictions,
        ..Config::default()
    });
    let api = Api::of(&node);
    let mut client = Client::connect(node.mqtt(), &Options::v5("c")).await;
    let subscribe = async |filter: String| {
        let body = json!({ "topicFilter": filter });
        api.post("mqtt/clients/c/subscriptions", &body).await
    };
    let publish = async |levels_count, properties| {
        let properties = vec![json!({"name": "", "value": ""}); properties];
        let body = json!({ "topic": levels(levels_count), "userProperties": properties });
        api.post("mqtt/publish", &body).await
    };

    refused(subscribe(levels(1001)).await, 400, "max-topic-levels");
    refused(subscribe("a".repeat(5001)).await, 400, "max-topic-length");
    let stream = format!("mqtt/subscribe?topic={}", levels(1001));
    refused(api.get(&stream).await, 400, "max-topic-levels");
    for _ in 0..2 {
        assert!(subscribe(levels(1000)).await.0 < 300);
    }
    refused(subscribe(levels(1)).await, 409, "max-subscriptions");

    refused(publish(1001, 0).await, 400, "max-topic-levels");
    refused(publish(1000, 80_000).await, 400, "5 MiB");
    assert_eq!(publish(1000, 3).await.0, 200);
    assert_eq!(client.message().await.properties.user_properties.len(), 3);
}
