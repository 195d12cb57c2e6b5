//! The answers that a connection caches.

use troupemq_mqtt::QoS::{AtLeastOnce, ExactlyOnce};
use troupemq_mqtt::ReasonCode::{Success, UnspecifiedError};

use super::{Backend, send_numbers, user, watcher};
use crate::harness::client::Client;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_caches_32_answers_by_action_topic_qos_and_retain() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let node = backend.node("<cache-ttl>600</cache-ttl>");
    let mut ann = Client::connect(node.mqtt(), &user("ann")).await;
    send_numbers(&mut ann, &mut watcher(&node).await, "allow/numbers", 10_000).await;
    assert_eq!(backend.requests_about("allow/numbers"), 1);

    for (topic, expected) in [("allow/a", 4), ("deny/a", 4), ("ignore/a", 4), ("500/a", 8)] {
        for _ in 0..2 {
            ann.publish(topic, b"m", AtLeastOnce).await;
            ann.publish(topic, b"m", ExactlyOnce).await;
            ann.publish_retained(topic, b"m", AtLeastOnce).await;
            ann.subscribe(topic, AtLeastOnce).await;
        }
        assert_eq!(backend.requests_about(topic), expected, "{topic}");
    }

    for (topics, expected) in [(32, 32..=32), (33, 34..=66)] {
        let before = backend.topics.requests().len();
        let mut ann = Client::connect(node.mqtt(), &user("ann")).await;
        for number in (0..topics).chain(0..topics) {
            ann.publish(&format!("allow/{number}"), b"m", AtLeastOnce)
                .await;
        }
        let requests = backend.topics.requests().len() - before;
        assert!(
            expected.contains(&requests),
            "{requests} requests for {topics} topics"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_is_renewed_in_the_background_and_expires_if_that_fails() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let node = backend.node("<cache-ttl>4</cache-ttl><timeout-ms>1000</timeout-ms>");
    let _watcher = watcher(&node).await;
    let mut ann = Client::connect(node.mqtt(), &user("ann")).await;
    assert_eq!(ann.publish("allow/a", b"m", AtLeastOnce).await, Success);
    backend.topics.hold(true);
    wait::until_async(
        "a message is accepted during the renewal",
        SOON,
        async || {
            let is_renewing = backend.topics.open() > 0;
            assert_eq!(ann.publish("allow/a", b"m", AtLeastOnce).await, Success);
            is_renewing.then_some(())
        },
    )
    .await;
    let refusal = async || {
        Some(ann.publish("allow/a", b"m", AtLeastOnce).await).filter(|code| code.is_error())
    };
    assert_eq!(
        wait::until_async("the answer expires", SOON, refusal).await,
        UnspecifiedError
    );
}

async fn each_message_costs_a_request(count: usize) {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let node = backend.node("<cache-ttl>0</cache-ttl>");
    let mut ann = Client::connect(node.mqtt(), &user("ann")).await;
    send_numbers(&mut ann, &mut watcher(&node).await, "allow/numbers", count).await;
    assert_eq!(backend.requests_about("allow/numbers"), count);
    assert_eq!(
        node.metric("troupemq_http_authorization_requests_total{result=\"allow\"}") as usize,
        count
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_cache_each_message_costs_a_request_and_arrives_in_order() {
    each_message_costs_a_request(500).await;
}

mod slow {
    #[tokio::test(flavor = "multi_thread")]
    async fn without_a_cache_10_000_messages_cost_10_000_requests() {
        super::each_message_costs_a_request(10_000).await;
    }
}
