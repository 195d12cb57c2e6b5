//! Subscriptions to the reports about messages, whose names a backend may not know.

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};
use troupemq_mqtt::ReasonCode::{NotAuthorized, Success, UnspecifiedError};

use super::{Backend, user};
use crate::harness::client::Client;
use crate::harness::permit::{Weight, acquire};
use crate::integrations::sse::Reader;

#[tokio::test(flavor = "multi_thread")]
async fn a_report_needs_the_permission_for_the_filter_inside_it() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let node = backend.node("");
    let options = user("ann").persistent();
    backend.topics.always(204, "");
    Client::subscribed(node.mqtt(), &options, &["$dead/payroll/#"])
        .await
        .disconnect()
        .await;
    backend.topics.respond(|request| {
        let status = match request["topic"].as_str().unwrap().split('/').next() {
            Some("payroll" | "#" | "$expired") => 403,
            Some("failing") => 500,
            _ => 204,
        };
        (status, String::new())
    });
    let mut ann = Client::connect(node.mqtt(), &options).await;
    for (filter, expected) in [
        ("$dead/payroll/#", NotAuthorized),
        ("$dead/#", NotAuthorized),
        ("$share/g/$dropped/$dead/payroll/1", NotAuthorized),
        ("$expired/news/#", NotAuthorized),
        ("$dead/failing", UnspecifiedError),
        ("$dead/news/#", Success),
    ] {
        assert_eq!(
            ann.subscribe(filter, AtMostOnce).await,
            expected,
            "{filter}"
        );
    }
    let mut root = Client::connect(node.mqtt(), &user("root")).await;
    for topic in ["payroll/1", "news/1"] {
        root.publish(topic, b"m", AtLeastOnce).await;
    }
    assert_eq!(ann.line().await, "$dead/news/1 m");
    ann.nothing().await;
    let target = "/mqtt-sse?topic=$dead/payroll/1&username=ann&password=pw";
    assert_eq!(Reader::of(&node).status(target).await, 403);
}
