//! An edge node that returns with another client id, while the broker still has its old connection.

use rustix::process::Signal;
use troupemq_mqtt::QoS;

use super::{Host, all_get, all_get_nothing, connect_edge, make_aware, topic};
use crate::harness::client::{Client, Options};
use crate::harness::permit::Weight;
use crate::harness::trio::{Trio, alive, leader_of};
use crate::harness::{SOON, wait};

#[tokio::test]
async fn the_old_ndeath_comes_first_whether_the_old_node_runs_is_frozen_or_is_dead() {
    let mut trio = Trio::ready_with(Weight::Cluster, make_aware);
    let mut hosts = Host::of_each_kind(&trio, &[1, 2], "spBv1.0/#").await;
    let mut first = connect_edge(trio.mqtt(1), "first", "line", 0).await;
    all_get(&mut hosts, &["NBIRTH 0", "NDATA 0"]).await;
    wait_for_certificate(&trio, "0").await;

    let _second = connect_edge(trio.mqtt(0), "second", "line", 1).await;
    all_get(&mut hosts, &["NDEATH 0", "NBIRTH 1", "NDATA 1"]).await;
    first.closed().await;
    wait_for_certificate(&trio, "1").await;

    let id = id_led_elsewhere(&trio, "third");
    trio.nodes[0].signal(Signal::STOP);
    let _third = connect_edge(trio.mqtt(1), &id, "line", 2).await;
    all_get(&mut hosts, &["NDEATH 1", "NBIRTH 2", "NDATA 2"]).await;
    trio.nodes[0].signal(Signal::CONT);
    trio.wait_ready_one(0);
    wait_for_certificate(&trio, "2").await;

    let _fourth = connect_edge(trio.mqtt(0), "fourth", "line", 3).await;
    all_get(&mut hosts, &["NDEATH 2", "NBIRTH 3", "NDATA 3"]).await;
    wait_for_certificate(&trio, "3").await;

    let id = id_led_elsewhere(&trio, "fifth");
    trio.nodes[0].kill();
    let mut fifth = connect_edge(trio.mqtt(2), &id, "line", 4).await;
    all_get(&mut hosts, &["NDEATH 3", "NBIRTH 4", "NDATA 4"]).await;
    wait::until("the node is declared dead", SOON, || {
        (alive(&trio.nodes[1]) == 2).then_some(())
    });

    // A client without the NDEATH as its Will ends nobody's connection.
    let mut tool = Client::connect(trio.mqtt(1), &Options::v5("tool")).await;
    tool.publish(&topic("NBIRTH", "line"), b"5", QoS::AtMostOnce)
        .await;
    all_get(&mut hosts, &["NBIRTH 5"]).await;
    all_get_nothing(&mut hosts).await;
    fifth.ping().await;
}

/// A client id whose shard the first node does not lead, so that its CONNECT does not wait for an
/// election.
fn id_led_elsewhere(trio: &Trio, prefix: &str) -> String {
    let is_led_elsewhere =
        |id: &String| leader_of(&trio.nodes[1], id).is_some_and(|leader| leader != 0);
    wait::until("another node leads a shard", SOON, || {
        (0..12)
            .map(|number| format!("{prefix}-{number}"))
            .find(is_led_elsewhere)
    })
}

/// Waits until each node has the certificate with this payload.
async fn wait_for_certificate(trio: &Trio, payload: &str) {
    for node in trio.all_mqtt() {
        wait::until_async("the certificate is retained", SOON, async || {
            let mut client = Client::try_connect(node, &Options::v5("late")).await.ok()?;
            client
                .try_subscribe("$sparkplug/certificates/#", QoS::AtMostOnce)
                .await
                .ok()?;
            client
                .try_message(SOON / 10)
                .await
                .ok()
                .filter(|message| message.retain && message.payload == payload)
        })
        .await;
    }
}
