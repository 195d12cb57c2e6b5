//! Queues that outgrow the room on a small volume.

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode;

use super::{backend, leave_subscribed, unlimited, waiting_publisher};
use crate::harness::client::{Client, Options, user_property};
use crate::harness::kit::{DROPPED, wait_metric};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::mqtt::flow::{acknowledged, burst, expect};
use crate::storage::disk::volume::Volume;

const MIB: usize = 1024 * 1024;
const ROOM: &str = "troupemq_grace_room_bytes{resource=\"disk\"}";

/// Gives the backend a queue of 24 MiB, and then leaves less room than that on the volume.
async fn outgrow_the_room(node: &Node, volume: &Volume) -> Client {
    leave_subscribed(node.mqtt(), &backend(), "t").await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for _ in 0..48 {
        let code = publisher.publish("t", &vec![0; MIB / 2], AtLeastOnce).await;
        assert_eq!(code, ReasonCode::Success);
    }
    volume.fill_except(40 * MIB);
    wait_metric(node, ROOM, |it| it < (20 * MIB) as f64);
    publisher
}

#[tokio::test]
async fn a_full_queue_leaves_room_for_another_backend() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(unlimited("<disk-reserve>20MiB</disk-reserve>"));
    let Some(volume) = Volume::mount(&node, 256) else {
        return;
    };
    node.start();
    let mut publisher = outgrow_the_room(&node, &volume).await;
    let code = publisher.publish("t", b"", AtLeastOnce).await;
    assert_eq!(code, ReasonCode::QuotaExceeded);
    let mut device = waiting_publisher(&node, &Options::v3("device"), "t", 1).await;

    let other = Options::v5("other").persistent();
    leave_subscribed(node.mqtt(), &other, "readings").await;
    acknowledged(&mut burst(node.mqtt(), "readings", 3_000).await).await;
    expect(&mut Client::connect(node.mqtt(), &other).await, 0..3_000).await;

    device.ping().await;
    assert_eq!(device.session.unacknowledged(), 1);
    volume.remove_filler();
    acknowledged(&mut device).await;
    assert_eq!(node.metric(DROPPED), 0.0);
}

#[tokio::test]
async fn a_queue_beyond_its_limit_drops_what_exceeds_the_room() {
    let _permit = acquire(Weight::Node);
    let mut config = unlimited("<disk-reserve>20MiB</disk-reserve>");
    config.mqtt = crate::mqtt::flow::queues("<max-queue-size>5</max-queue-size>").mqtt;
    let mut node = Node::new(config);
    let Some(volume) = Volume::mount(&node, 256) else {
        return;
    };
    node.start();
    let mut watcher = Client::subscribed(node.mqtt(), &Options::v5("w"), &["$dropped/#"]).await;
    let mut publisher = outgrow_the_room(&node, &volume).await;
    let code = publisher.publish("t", b"late", AtLeastOnce).await;
    assert_eq!(code, ReasonCode::Success);
    let report = watcher.message().await;
    assert_eq!(report.payload, "late");
    assert_eq!(user_property(&report, "hmq-drop-reason"), Some("Disk Full"));
}
