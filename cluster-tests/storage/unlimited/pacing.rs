//! Publishers of a connected subscriber wait for commits, and never for the subscriber.

use super::{backend, unlimited};
use crate::harness::client::Client;
use crate::harness::kit::DROPPED;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::mqtt::flow::{acknowledged, burst};

#[tokio::test]
async fn an_only_subscriber_that_hangs_stops_no_publisher() {
    const COUNT: usize = 3_000;
    let _permit = acquire(Weight::Node);
    let node = Node::ready(unlimited(""));
    let mut hung = Client::subscribed(node.mqtt(), &backend().manual_ack(), &["t"]).await;
    acknowledged(&mut burst(node.mqtt(), "t", COUNT).await).await;
    assert_eq!(node.metric("troupemq_backpressure_releases_total"), 0.0);
    for number in 0..COUNT {
        let message = hung.message().await;
        assert_eq!(message.payload, number.to_string());
        hung.puback(&message).await;
    }
    assert_eq!(node.metric(DROPPED), 0.0);
}
