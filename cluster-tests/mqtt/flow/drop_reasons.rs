//! A publisher sets the user property with which the broker marks the cause of a drop.

use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options, publish, user_property};
use crate::harness::kit::{node_with, publisher, queue_full_at};
use crate::harness::permit::{Weight, acquire};

#[tokio::test]
async fn a_publishers_property_does_not_change_the_reason_of_a_drop() {
    let _permit = acquire(Weight::Node);
    let retained = "<retained-messages><max-messages>1</max-messages></retained-messages>";
    let node = node_with(&(queue_full_at(1) + retained));
    let mut watcher =
        Client::subscribed(node.mqtt(), &Options::v5("watcher"), &["$dropped/#"]).await;
    let offline =
        Client::subscribed(node.mqtt(), &Options::v5("offline").persistent(), &["t"]).await;
    offline.disconnect().await;
    let mut publisher = publisher(node.mqtt()).await;
    publisher
        .publish_retained("t", b"first", QoS::AtLeastOnce)
        .await;
    // The shard reports the first drop, and the publisher's node the second.
    for (topic, qos, reason) in [
        ("t", QoS::AtLeastOnce, "Client Message Queue Full"),
        ("other", QoS::AtMostOnce, "Retained Message Limit Reached"),
    ] {
        let mut message = publish(topic, b"second", qos);
        message.retain = true;
        let detail = "a node is at or near its disk reserve";
        let property = ("troupemq-drop-detail".into(), detail.into());
        message.properties.user_properties.push(property);
        publisher.try_publish(message).await.expect("sent");
        let report = watcher.message().await;
        assert_eq!(user_property(&report, "hmq-drop-reason"), Some(reason));
    }
}
