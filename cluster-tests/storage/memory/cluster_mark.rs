//! The node with the least memory decides for the cluster.

use troupemq_mqtt::QoS;

use super::mark::{FULL, connect, fill, mark, work};
use crate::harness::client::{Client, Options};
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

#[tokio::test]
async fn all_nodes_refuse_at_the_lowest_mark_and_resume_after_deletions() {
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    trio.nodes[2].config.more += &mark("1MiB");
    trio.start_all();
    let known = Options::v5("known").persistent();
    work(trio.mqtt(0), &known).await;
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    let count = fill(&trio.nodes[2], &mut publisher, 16_000).await;
    assert_eq!(trio.nodes[0].metric(FULL), 0.0);
    // Growth takes the cluster well beyond the mark, whatever its connections do.
    let code = publisher
        .publish_retained("fill/0", &vec![7; 150_000], QoS::AtLeastOnce)
        .await;
    assert!(!code.is_error());

    let new = Options::v5("new").persistent();
    for node in &trio.nodes {
        wait::until("the node has the report of node3", SOON, || {
            (node.status()?["memory"]["node3"]["percent"].as_u64()? > 105).then_some(())
        });
        work(node.mqtt(), &known).await;
        assert!(connect(node.mqtt(), &new).await.is_none());
    }
    for number in 0..count / 2 {
        let topic = format!("fill/{number}");
        assert!(
            !publisher
                .publish_retained(&topic, b"", QoS::AtLeastOnce)
                .await
                .is_error()
        );
    }
    wait::until_async("a new session is accepted", SOON, async || {
        connect(trio.mqtt(1), &new).await
    })
    .await;
}
