//! Tests of nested add-on topics, such as `$dropped/$expired/..`: every allowed pair occurs, and no
//! other.

use std::collections::BTreeMap;

use troupemq_mqtt::QoS;

use super::{live_subscriber, offline_subscriber};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::{Config, NO_GRACE_PERIOD};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{QUIET, SOON};

/// The queue size of the add-on subscribers. Their messages expire after four seconds, which leaves
/// time for the earlier steps.
const QUEUE_SIZE: usize = 2;
const VISITOR: &str = "$client-events/all/client-id/visitor";

#[tokio::test]
async fn each_namespace_is_reported_in_the_others_and_never_in_itself() {
    let _permit = acquire(Weight::Node);
    let mqtt = format!(
        "<message-expiry><max-interval>4</max-interval></message-expiry>\
         <queued-messages><max-queue-size>{QUEUE_SIZE}</max-queue-size>{NO_GRACE_PERIOD}</queued-messages>"
    );
    let node = Node::ready(Config {
        mqtt,
        ..Config::default()
    });
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for n in 0..=QUEUE_SIZE {
        offline_subscriber(&node, &format!("brief-{n}"), "brief").await;
    }
    for topic in ["full", "unheard"] {
        offline_subscriber(&node, topic, topic).await;
    }
    for filter in ["$expired/brief", "$dropped/full", "$dead/nobody", VISITOR] {
        offline_subscriber(&node, &format!("keeper of {filter}"), filter).await;
    }
    let pairs = [
        "$dropped/$expired/#",
        "$expired/$dropped/#",
        "$dropped/$dead/#",
        "$expired/$dead/#",
    ];
    let of_clients = ["$dropped/$client-events/#", "$expired/$client-events/#"];
    let never = [
        "$expired/$expired/#",
        "$dropped/$dropped/#",
        "$dead/$dead/#",
        "$dead/$expired/$dead/#",
        "$dead/$dropped/$dead/#",
    ];
    let of_dead = [
        "$dead/$expired/unheard",
        "$dead/$dropped/unheard",
        "$dead/$client-events/all/client-id/other",
    ];
    let mut told = live_subscriber(
        &node,
        "told",
        &[&pairs[..], &of_clients, &never, &of_dead].concat(),
    )
    .await;
    // Neither a first-level wildcard nor the topic without its namespace matches.
    let mut outside = live_subscriber(
        &node,
        "outside",
        &[
            "+/brief",
            "+/full",
            "+/nobody",
            "+/$client-events/#",
            "$client-events/brief",
        ],
    )
    .await;

    // Three messages expire at once. The third report is dropped from $expired/brief, and the other
    // two expire there.
    let mut packet = publish("brief", b"", QoS::AtLeastOnce);
    packet.properties.message_expiry_interval = Some(1);
    publisher.try_publish(packet).await.expect("acknowledged");
    // The first two messages fill the queues of `full` and `unheard`, and expire there. Of the
    // reports for the others, $dropped/full keeps two until they expire.
    for n in 0..2 * QUEUE_SIZE {
        publisher.publish("full", b"", QoS::AtLeastOnce).await;
        if n <= QUEUE_SIZE {
            publisher.publish("unheard", b"", QoS::AtLeastOnce).await;
            publisher.publish("nobody", b"", QoS::AtLeastOnce).await;
        }
    }
    // Three events, of which the third is dropped.
    let visitor = Options::v5("visitor");
    Client::connect(node.mqtt(), &visitor)
        .await
        .disconnect()
        .await;
    let _visitor = Client::connect(node.mqtt(), &visitor).await;
    let _other = Client::connect(node.mqtt(), &Options::v5("other")).await;

    let visitor = |namespace: &str| format!("{namespace}/{VISITOR}");
    let expected: BTreeMap<String, usize> = [
        ("$dropped/$expired/brief".to_owned(), 1),
        ("$dropped/$dead/nobody".to_owned(), 1),
        ("$expired/$dead/nobody".to_owned(), 2),
        ("$expired/$dropped/full".to_owned(), 2),
        ("$dead/$dropped/unheard".to_owned(), 1),
        ("$dead/$expired/unheard".to_owned(), 2),
        (visitor("$dropped"), 1),
        (visitor("$expired"), 2),
        ("$dead/$client-events/all/client-id/other".to_owned(), 1),
    ]
    .into();
    let mut came: BTreeMap<String, usize> = BTreeMap::new();
    while came.values().sum::<usize>() < expected.values().sum::<usize>() {
        let message = told
            .try_message(SOON)
            .await
            .unwrap_or_else(|gone| panic!("{gone:?} after {came:?}"));
        *came.entry(message.topic.to_string()).or_default() += 1;
    }
    while let Ok(message) = told.try_message(QUIET).await {
        *came.entry(message.topic.to_string()).or_default() += 1;
    }
    assert_eq!(came, expected);
    outside.nothing().await;
}
