//! A 4xx status without an explicit denial, as from a proxy that has no route.

use serde_json::json;
use troupemq_mqtt::QoS::{AtLeastOnce, ExactlyOnce};
use troupemq_mqtt::ReasonCode::NoMatchingSubscribers;

use super::{Backend, mqtt_3_user, user};
use crate::admin::rest::api::Api;
use crate::harness::client::Client;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::integrations::sse::Reader;

fn reject_secret(backend: &Backend) {
    backend.topics.respond(|request| {
        let is_secret = request["topic"]
            .as_str()
            .unwrap()
            .starts_with("allow/secret");
        // The error page is longer than an answer may be.
        if is_secret {
            (404, " ".repeat(1_200_000))
        } else {
            (204, String::new())
        }
    });
}

/// Resumes a session whose queue has `count` messages for `filter`, which the service now rejects,
/// and then one for an allowed filter.
async fn resume_rejected(backend: &Backend, node: &Node, filter: &str, count: usize) -> Client {
    let options = user("ann").persistent().receive_maximum(5);
    let mut ann = Client::subscribed(node.mqtt(), &options, &["allow/kept"]).await;
    assert!(!ann.subscribe(filter, ExactlyOnce).await.is_error());
    ann.disconnect().await;
    let mut root = Client::connect(node.mqtt(), &user("root")).await;
    let qos = if filter.starts_with('$') {
        AtLeastOnce
    } else {
        ExactlyOnce
    };
    for number in 0..count {
        root.publish("allow/secret", number.to_string().as_bytes(), qos)
            .await;
    }
    root.publish("allow/kept", b"m", AtLeastOnce).await;
    reject_secret(backend);
    let mut ann = Client::connect(node.mqtt(), &options).await;
    assert_eq!(ann.line().await, "allow/kept m");
    assert_eq!(
        ann.publish("allow/other", b"m", AtLeastOnce).await,
        NoMatchingSubscribers
    );
    ann.nothing().await;
    let findings = Api::of(node).json("mqtt/clients/ann/diagnosis").await["findings"].to_string();
    assert!(findings.contains("allow/secret"), "{findings}");
    ann
}

#[tokio::test(flavor = "multi_thread")]
async fn the_messages_of_a_rejected_subscription_arrive_in_order_once_it_is_allowed_again() {
    let _permit = acquire(Weight::Node);
    for (filter, reconnects) in [
        ("allow/secret/#", false),
        ("allow/secret/#", true),
        ("$share/pool/allow/secret", true),
    ] {
        let backend = Backend::start().await;
        let node = backend.node("");
        // These are more messages than the send window holds.
        let mut ann = resume_rejected(&backend, &node, filter, 60).await;
        if reconnects {
            ann.disconnect().await;
            backend.deny(&[]);
            ann = Client::connect(node.mqtt(), &user("ann").persistent()).await;
        } else {
            backend.deny(&[]);
        }
        for number in 0..60 {
            assert_eq!(ann.text().await, number.to_string(), "{filter}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_removes_a_rejected_subscription_with_its_messages_and_ends_a_stream() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let node = backend.node("");
    let stream = Reader::of(&node)
        .stream("topic=allow/secret/live&username=ann&password=pw")
        .await;
    let mut ann = resume_rejected(&backend, &node, "allow/secret", 60).await;
    assert_eq!(
        Api::of(&node).delete("access/cache?username=ann").await,
        (200, json!({"connections": 2, "withdrawnSubscriptions": 2}))
    );
    stream.ends().await;
    let mut bob = Client::connect(node.mqtt(), &mqtt_3_user("bob")).await;
    for topic in ["allow/secret", "allow/kept"] {
        bob.publish(topic, b"last", AtLeastOnce).await;
    }
    assert_eq!(ann.line().await, "allow/kept last");
    ann.disconnect().await;
    backend.deny(&[]);
    Client::connect(node.mqtt(), &user("ann").persistent())
        .await
        .nothing()
        .await;
}
