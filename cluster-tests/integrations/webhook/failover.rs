//! Kills under load.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use troupemq_mqtt::QoS;

use super::receiver::{HANG, Receiver};
use super::section;
use crate::admin::rest::api;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};
use crate::integrations::mongodb::connector;
use crate::integrations::mongodb::numbered::Numbered;

#[test]
fn nothing_acknowledged_is_lost_through_kills_of_runner_receiver_and_all_nodes() {
    let mut receiver = Receiver::start(|_| (200, ""));
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        config.more = section(&receiver, "")
    });
    let publisher = Numbered::start(trio.all_mqtt(), "t", QoS::AtLeastOnce);
    publisher.wait_for_more(100);

    let runner = connector::runner(&trio);
    trio.nodes[runner].kill();
    publisher.wait_for_more(100);
    trio.nodes[runner].launch();
    trio.wait_ready_one(runner);

    receiver.stop();
    publisher.wait_for_more(100);
    receiver.listen();
    publisher.wait_for_more(100);

    trio.nodes.iter_mut().for_each(Node::kill);
    trio.start_all();
    publisher.wait_for_more(100);
    let acknowledged = publisher.finish();
    trio.nodes
        .iter()
        .for_each(|node| connector::wait_for(node, "backlog_messages", 0));

    let mut ids = BTreeMap::new();
    let mut first_occurrences = Vec::new();
    for message in receiver.accepted() {
        let number: u64 = message["payload"].as_str().unwrap().parse().unwrap();
        match ids.insert(number, message["id"].clone()) {
            Some(id) => assert_eq!(id, message["id"], "a repeated message keeps its id"),
            None => first_occurrences.push(number),
        }
    }
    first_occurrences.retain(|number| acknowledged.binary_search(number).is_ok());
    assert_eq!(first_occurrences, acknowledged);
}

/// The index of the node that runs the connector, which may be failing.
fn active(trio: &Trio) -> usize {
    let is_active =
        |node| connector::metric(node, "running") + connector::metric(node, "failing") > 0;
    wait::until("a node runs the connector", SOON * 6, || {
        trio.nodes.iter().position(is_active)
    })
}

#[test]
fn no_dead_letter_is_lost_through_kills_during_the_move_and_the_replay() {
    let is_repaired = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_repaired);
    let mut statuses = [200, 200, HANG].into_iter();
    let receiver = Receiver::start(move |_| {
        let is_repaired = flag.load(Ordering::Relaxed);
        (
            if is_repaired {
                statuses.next().unwrap_or(200)
            } else {
                413
            },
            "",
        )
    });
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        config.more = section(&receiver, "") + &api::xml("")
    });
    let publisher = Numbered::start(trio.all_mqtt(), "t", QoS::AtLeastOnce);
    publisher.wait_for_more(50);
    let runner = active(&trio);
    trio.nodes[runner].kill();
    publisher.wait_for_more(50);
    let acknowledged = publisher.finish();
    trio.nodes[runner].launch();
    trio.wait_ready_one(runner);
    for node in &trio.nodes {
        connector::wait_for(node, "backlog_messages", 0);
    }

    is_repaired.store(true, Ordering::Relaxed);
    let runner = active(&trio);
    let [killed, asked] = trio
        .nodes
        .get_disjoint_mut([runner, (runner + 1) % 3])
        .unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            wait::until("the replay is under way", SOON * 6, || {
                receiver
                    .requests()
                    .iter()
                    .any(|it| it.status == HANG)
                    .then_some(())
            });
            killed.kill();
        });
        wait::until("a replay ends without a failover", SOON * 9, || {
            (connector::replay(asked, "webhook-hook").0 == 0).then_some(())
        });
    });
    connector::wait_for(asked, "dead_letters", 0);
    let arrived: BTreeSet<u64> = receiver
        .payloads(1)
        .iter()
        .map(|it| it.parse().unwrap())
        .collect();
    assert!(acknowledged.iter().all(|number| arrived.contains(number)));
}
