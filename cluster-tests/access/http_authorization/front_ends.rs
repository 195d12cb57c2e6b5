//! SSE asks the service, and KubeMQ's front ends do not start beside it.

use troupemq_mqtt::QoS::AtLeastOnce;

use super::{Backend, user};
use crate::admin::rest::api::Api;
use crate::harness::client::Client;
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::integrations::sse::Reader;

#[tokio::test(flavor = "multi_thread")]
async fn sse_asks_the_service_and_a_withdrawal_ends_the_stream() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let node = backend.node("");
    let reader = Reader::of(&node);
    let mut root = Client::connect(node.mqtt(), &user("root")).await;
    let query = |topic: &str| format!("topic={topic}&username=owner&password=pw");
    for (topic, expected) in [
        ("allow/a", 200),
        ("deny/own", 403),
        ("ignore/own", 200),
        ("ignore/a", 403),
        ("500/own", 503),
    ] {
        root.publish_retained(topic, b"m", AtLeastOnce).await;
        for path in ["/mqtt-sse", "/mqtt"] {
            assert_eq!(
                reader.status(&format!("{path}?{}", query(topic))).await,
                expected,
                "{path}, {topic}"
            );
        }
    }
    let (_, body) = backend.topics.requests().pop().unwrap();
    assert_eq!(
        [&body["action"], &body["username"], &body["listener"]],
        ["subscribe", "owner", "sse"]
    );
    reader.is_told_to_retry(&query("500/own")).await;

    let withdrawn = reader.stream(&query("allow/secret")).await;
    let mut kept = reader.stream(&query("allow/kept")).await;
    backend.deny(&["allow/secret"]);
    assert_eq!(
        Api::of(&node).delete("access/cache?username=owner").await.0,
        200
    );
    for topic in ["allow/secret", "allow/kept"] {
        root.publish(topic, b"after", AtLeastOnce).await;
    }
    withdrawn.ends().await;
    assert_eq!(kept.data().await, "after");
}

#[tokio::test]
async fn kubemq_does_not_start_beside_the_service_or_a_mount_point() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let with_service = Config {
        more: backend.sections("", ""),
        ..Config::default()
    };
    let with_mount_point = Config {
        listener_options: "<mount-point>acme/</mount-point>".to_owned(),
        ..Config::default()
    };
    for (config, element) in [
        (with_service, "authorize"),
        (with_mount_point, "mount-point"),
    ] {
        let mut grammar = config.clone();
        let mut grpc = config;
        grammar.listener_options += "<topic-grammar>kubemq</topic-grammar>";
        grpc.more += "<kubemq><grpc><port>0</port></grpc></kubemq>";
        for config in [grammar, grpc] {
            let refusal = Node::new(config).refused();
            let names_both = refusal.stderr.contains(element)
                && refusal.stderr.contains("KubeMQ's clients would bypass it");
            assert!(
                refusal.status.code() == Some(2) && names_both,
                "{refusal:?}"
            );
        }
    }
}
