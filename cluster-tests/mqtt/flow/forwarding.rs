//! QoS 1 messages for a clean session on another node. `cluster::faults::forwarding` cuts the network.

use std::time::Duration;

use rustix::process::Signal;
use troupemq_mqtt::QoS;

use crate::harness::SOON;
use crate::harness::client::{Client, Gone, Options, publish, user_property};
use crate::harness::config::Config;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;

#[tokio::test]
async fn a_puback_waits_for_the_subscribers_node_and_a_loss_with_that_node_is_reported() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config: &mut Config| config.addons = true);
    let mut subscriber = Client::connect(trio.mqtt(2), &Options::v5("subscriber")).await;
    subscriber.subscribe("t", QoS::AtLeastOnce).await;
    let mut watcher = Client::connect(trio.mqtt(0), &Options::v5("watcher")).await;
    watcher.subscribe("$dropped/#", QoS::AtLeastOnce).await;
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;

    trio.nodes[2].signal(Signal::STOP);
    publisher
        .start_publish(publish("t", b"lost", QoS::AtLeastOnce))
        .await
        .unwrap();
    assert_eq!(
        publisher.step(Duration::from_millis(300)).await,
        Err(Gone::Timeout)
    );

    trio.nodes[2].kill();
    publisher.step(SOON).await.unwrap();
    assert_eq!(publisher.session.unacknowledged(), 0);
    let report = watcher.message().await;
    assert_eq!(
        (&*report.topic, &report.payload[..]),
        ("$dropped/t", &b"lost"[..])
    );
    assert_eq!(
        user_property(&report, "hmq-drop-client"),
        Some("subscriber")
    );
}
