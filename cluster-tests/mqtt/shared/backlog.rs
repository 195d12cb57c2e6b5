//! The metric of a declared shared subscription's backlog, and the end of an undeclared one.

use troupemq_mqtt::QoS::{AtLeastOnce, ExactlyOnce};

use crate::harness::client::Options;
use crate::harness::config::{Config, NO_MEMBER_WAIT};
use crate::harness::jobs::{backlog, refuse};
use crate::harness::kit::{publisher, subscriber};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

#[tokio::test]
async fn the_backlog_includes_the_messages_in_flight_and_an_ending_group_is_advised_to_declare() {
    const DECLARED: &str = "$share/declared/jobs";
    const OTHER: &str = "$share/other/jobs";
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        declared: vec![("declared", "jobs")],
        mqtt: NO_MEMBER_WAIT.to_owned(),
        ..Config::default()
    });
    let expect = |messages: u64| {
        wait::until(&format!("a backlog of {messages}"), SOON, || {
            (backlog(&node, DECLARED) == Some(messages)).then_some(())
        });
    };
    let options = |id| Options::v5(id).manual_ack().receive_maximum(1);
    let mut source = publisher(node.mqtt()).await;
    let mut other = subscriber(node.mqtt(), &options("other"), OTHER).await;
    expect(0);
    for qos in [AtLeastOnce, ExactlyOnce] {
        source.publish("jobs", b"job", qos).await;
    }
    expect(2);
    let mut worker = subscriber(node.mqtt(), &options("worker"), DECLARED).await;
    for left in [2, 1] {
        let job = worker.message().await;
        assert_eq!(backlog(&node, DECLARED), Some(left));
        refuse(&mut worker, &job, None).await;
        expect(left - 1);
    }

    assert_eq!(backlog(&node, OTHER), None);
    other.unsubscribe(OTHER).await;
    other.disconnect().await;
    wait::until("the warning has the remedy", SOON, || {
        let is_warning = |line: &str| line.contains(OTHER) && line.contains("declare it in");
        node.stderr().lines().any(is_warning).then_some(())
    });
}
