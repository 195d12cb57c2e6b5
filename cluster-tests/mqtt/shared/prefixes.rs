//! EMQX's `$queue/` and `$stream/`.

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::NoMatchingSubscribers;

use crate::admin::rest::api::{self, Api};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

/// Whether the client's findings say that nothing can arrive on this filter.
async fn is_unreachable(node: &Node, client: &str, filter: &str) -> bool {
    let page = Api::of(node)
        .json(&format!(
            "mqtt/findings?clientId={client}&kind=unreachable-subscription"
        ))
        .await;
    page["items"][0]["findings"].to_string().contains(filter)
}

#[tokio::test]
async fn by_default_nothing_arrives_on_the_queue_prefix_and_a_finding_says_so() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let mut client =
        Client::subscribed(node.mqtt(), &Options::v5("worker"), &["$queue/jobs"]).await;
    assert_eq!(
        client.publish("jobs", b"1", AtLeastOnce).await,
        NoMatchingSubscribers
    );
    assert!(is_unreachable(&node, "worker", "$queue/jobs").await);
}

#[tokio::test]
async fn the_queue_prefix_can_be_a_shared_subscription_and_the_stream_prefix_cannot() {
    let _permit = acquire(Weight::Node);
    let mqtt =
        "<shared-subscriptions><queue-prefix>true</queue-prefix></shared-subscriptions>".to_owned();
    let node = Node::ready(Config {
        mqtt,
        more: api::xml(""),
        ..Config::default()
    });
    let mut short = Client::subscribed(node.mqtt(), &Options::v3("short"), &["$queue/jobs"]).await;
    let mut long =
        Client::subscribed(node.mqtt(), &Options::v5("long"), &["$share/$queue/jobs"]).await;
    let mut stream =
        Client::subscribed(node.mqtt(), &Options::v5("stream"), &["$stream/jobs"]).await;
    for job in [b"1", b"2"] {
        stream.publish("jobs", job, AtLeastOnce).await;
    }
    let mut jobs = [short.line().await, long.line().await];
    jobs.sort();
    assert_eq!(jobs, ["jobs 1", "jobs 2"]);
    assert!(is_unreachable(&node, "stream", "$stream/jobs").await);
    assert!(!is_unreachable(&node, "short", "$queue").await);

    short.unsubscribe("$queue/jobs").await;
    long.unsubscribe("$queue/jobs").await;
    assert_eq!(
        stream.publish("jobs", b"3", AtLeastOnce).await,
        NoMatchingSubscribers
    );
}
