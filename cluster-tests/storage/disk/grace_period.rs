//! A lack of disk space removes nothing that is in its grace period.

use troupemq_mqtt::{QoS, ReasonCode};

use super::volume::Volume;
use super::{MIB, create_session};
use crate::harness::client::{Client, Options, user_property};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};
use crate::mqtt::flow::{DROPPED, acknowledged, burst, expect, queues, subscriber};

const ROOM: &str = "troupemq_grace_room_bytes{resource=\"disk\"}";

#[tokio::test]
async fn a_volume_that_touches_its_reserve_keeps_the_backlog() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(queues(
        "<max-queue-size>20</max-queue-size><grace-period>300</grace-period>",
    ));
    let Some(volume) = Volume::mount(&node, 96) else {
        return;
    };
    node.start();
    create_session(node.mqtt(), "backend").await;
    let mut reports = subscriber(node.mqtt(), &Options::v5("reports"), "$dropped/#").await;
    acknowledged(&mut burst(node.mqtt(), "backend", 1_000).await).await;
    assert!(node.metric(ROOM) > 0.0);

    volume.fill_except(10 * MIB);
    wait::until("the reserve is reached", SOON, || {
        (node.metric("troupemq_disk_full") == 1.0 && node.metric(ROOM) == 0.0).then_some(())
    });
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let code = publisher.publish("backend", b"", QoS::AtLeastOnce).await;
    assert_eq!(code, ReasonCode::QuotaExceeded);
    assert_eq!(node.metric(DROPPED), 0.0);
    publisher
        .publish_retained("t", b"on", QoS::AtMostOnce)
        .await;
    let report = reports.message().await;
    assert_eq!(user_property(&report, "hmq-drop-reason"), Some("Disk Full"));

    volume.remove_filler();
    wait::until("the room is back", SOON, || {
        (node.metric(ROOM) > 0.0).then_some(())
    });
    let mut backend = Client::connect(node.mqtt(), &super::consumer("backend")).await;
    expect(&mut backend, 0..1_000).await;
}
