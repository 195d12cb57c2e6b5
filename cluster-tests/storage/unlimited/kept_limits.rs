//! A session that is dropping messages when the limits are lifted keeps its limit.

use super::unlimited;
use crate::harness::client::{Client, Options};
use crate::harness::node::Node;
use crate::harness::numbered::{drain, leave, send};
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};
use crate::mqtt::flow::without_grace_period;

#[tokio::test]
async fn the_log_lists_a_dropping_session_which_keeps_its_limit_until_it_connects() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(without_grace_period("<max-queue-size>5</max-queue-size>"));
    let mut source = Client::connect(node.mqtt(), &Options::v5("source")).await;
    for (id, count) in [("abandoned", 8), ("asleep", 2)] {
        leave(node.mqtt(), id, id).await;
        send(&mut source, id, 0..count, None).await;
    }
    source.disconnect().await;
    assert!(node.stop().success());
    node.config.mqtt = unlimited("").mqtt;
    node.log = Some("info");
    node.start();
    let line = wait::until("the log lists the session", SOON, || {
        let log = node.stderr();
        let line = log.lines().find(|it| it.contains("keeps its queue limit"));
        line.map(str::to_owned)
    });
    assert!(line.contains("[\"abandoned\"]"), "{line}");

    let mut source = Client::connect(node.mqtt(), &Options::v5("source")).await;
    send(&mut source, "abandoned", 8..10, None).await;
    send(&mut source, "asleep", 2..20, None).await;
    drain(node.mqtt(), "asleep", 0..20).await;
    drain(node.mqtt(), "abandoned", 0..5).await;
    send(&mut source, "abandoned", 10..30, None).await;
    drain(node.mqtt(), "abandoned", 10..30).await;
}
