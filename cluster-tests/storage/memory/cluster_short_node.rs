//! One node that is short of memory does no more harm than a dead one.

use std::time::Duration;

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::Success;

use super::mark::{TENANT, connect, occupy_reserve, work};
use crate::cluster::faults::disks::Disks;
use crate::harness::client::{Client, Options};
use crate::harness::memory_limit::MIB;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, http, wait};

#[tokio::test]
async fn a_full_node_stops_growth_and_is_unready_only_while_a_majority_has_free_memory() {
    let mut trio = Trio::new(Weight::Cluster, |config| {
        config.listener_options = TENANT.into();
    });
    if !trio.limit_memory(320 * MIB) {
        return;
    }
    let disks = Disks::of(&mut trio);
    trio.start_all();
    (0..3).for_each(|node| disks.delay(node, Duration::from_millis(10)));
    let known = Options::v5("known").persistent();
    work(trio.mqtt(0), &known).await;
    work(trio.mqtt(0), &Options::v5("clean")).await;
    let backend = Options::v5("backend").persistent();
    let away = Client::subscribed(trio.mqtt(0), &backend, &["readings"]).await;
    away.disconnect().await;
    let mut gateway = Client::connect(trio.mqtt(2), &Options::v5("gateway")).await;

    let ballast = occupy_reserve(&trio.nodes[2]);
    let health = |trio: &Trio| http::get(trio.nodes[2].http(), "/api/v1/health/readiness").unwrap();
    wait::until("node3 is not ready", SOON, || {
        let (status, body) = health(&trio);
        (status == 503 && body.contains("free memory")).then_some(())
    });
    assert!(Client::try_connect(trio.mqtt(2), &known).await.is_err());
    for node in &trio.nodes[..2] {
        wait::until("the node has the report of node3", SOON, || {
            (node.status()?["memory"]["node3"]["full"] == true).then_some(())
        });
        assert!(node.is_up());
        work(node.mqtt(), &known).await;
        work(node.mqtt(), &Options::v5("clean")).await;
        let new = Options::v5("new").persistent();
        assert!(connect(node.mqtt(), &new).await.is_none());
    }
    // The clients that the node has go on too.
    assert_eq!(
        gateway.publish("readings", b"42", AtLeastOnce).await,
        Success
    );
    assert_eq!(
        Client::connect(trio.mqtt(1), &backend).await.text().await,
        "42"
    );

    trio.nodes[0].kill();
    wait::until("node3 is ready, because no majority has room", SOON, || {
        (health(&trio).0 == 200).then_some(())
    });
    drop(ballast);
    wait::until_async("node3 takes a new session", SOON, async || {
        let new = Options::v5("new").persistent();
        Client::try_connect(trio.mqtt(2), &new).await.ok()
    })
    .await;
    trio.assert_no_oom_kills();
}
