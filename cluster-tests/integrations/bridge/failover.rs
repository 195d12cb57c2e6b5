//! Failovers on three nodes.

use std::collections::HashSet;

use rustix::process::Signal;
use troupemq_mqtt::QoS::AtLeastOnce;

use super::mosquitto::Mosquitto;
use super::{CONNECTOR, extension, topic};
use crate::harness::client::Options;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::roamer::Roamer;
use crate::harness::trio::Trio;
use crate::integrations::kafka::support::{
    Counter, RECOVERY, connector_metric, count_in_order, runner, wait_drained,
};

/// Receives until the numbers below `count` have arrived, with their first occurrences in order.
async fn expect(receiver: &mut Roamer, count: usize) {
    let mut payloads = Vec::new();
    while count_in_order(&payloads) < count {
        payloads.push(
            receiver
                .message(RECOVERY)
                .await
                .expect("an acknowledged message is missing")
                .payload,
        );
    }
}

async fn receiver(addresses: Vec<std::net::SocketAddr>, filter: &str) -> Roamer {
    let mut receiver = Roamer::connect(addresses, 0, Options::v5("receiver").persistent()).await;
    receiver.client().await.subscribe(filter, AtLeastOnce).await;
    receiver.lost();
    receiver
}

#[tokio::test]
async fn nothing_acknowledged_is_lost_when_the_runner_mosquitto_and_all_nodes_are_killed() {
    let mut remote = Mosquitto::new("", "");
    let extension = extension(
        remote.port(),
        "",
        &[topic("out", "PUB", ""), topic("in", "SUB", "")].concat(),
        "",
    );
    let mut trio = Trio::new(Weight::Cluster, |config| {
        config.mqtt = "<queued-messages><max-queue-size>1000000</max-queue-size></queued-messages>"
            .to_owned();
    });
    trio.nodes
        .iter_mut()
        .for_each(|node| extension.attach(node));
    trio.start_all();
    let mut far = receiver(vec![remote.address], "out").await;
    let mut near = receiver(trio.all_mqtt(), "in").await;
    let victim = runner(&trio, CONNECTOR);
    let counters = [
        Counter::start(trio.all_mqtt(), "out"),
        Counter::start(vec![remote.address], "in"),
    ];
    let advance = || counters.iter().for_each(|counter| counter.advance(100));
    advance();
    assert_eq!(
        trio.nodes
            .iter()
            .map(|node| connector_metric(node, CONNECTOR, "running"))
            .sum::<f64>(),
        1.0
    );
    trio.nodes[victim].kill();
    advance();
    trio.nodes[victim].launch();
    trio.wait_ready_one(victim);
    advance();
    trio.nodes.iter_mut().for_each(Node::kill);
    trio.start_all();
    advance();
    let log = remote.log();
    let ids: HashSet<_> = log
        .lines()
        .filter_map(|line| line.split(" as b-").nth(1)?.split(' ').next())
        .collect();
    assert_eq!(ids.len(), 1, "all nodes use one client id");

    // Mosquitto holds acknowledged messages in memory, so it is killed only once they are
    // delivered.
    let [outgoing, incoming] = counters;
    expect(&mut near, incoming.finish()).await;
    let count = outgoing.finish();
    expect(&mut far, count).await;
    wait_drained(&trio.nodes[0], CONNECTOR);
    remote.kill();
    let outgoing = Counter::start(trio.all_mqtt(), "out");
    outgoing.advance(200);
    // The subscriber must be there before the bridge, so the nodes are paused meanwhile.
    trio.nodes
        .iter_mut()
        .for_each(|node| node.signal(Signal::STOP));
    remote.start();
    let mut far = receiver(vec![remote.address], "out").await;
    trio.nodes
        .iter_mut()
        .for_each(|node| node.signal(Signal::CONT));
    outgoing.advance(100);
    expect(&mut far, outgoing.finish()).await;
}
