//! A cluster of the previous release with long queues is upgraded, rolled back and upgraded again.

use std::path::PathBuf;

use super::{VERSION_RAISED, old_program};
use crate::harness::client::{Client, Options};
use crate::harness::node::Node;
use crate::harness::numbered::{device_id, drain, leave, leave_devices, send};
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::wait;
use crate::mqtt::flow::queues;
use crate::storage::queues::of_all_shards;

const DEVICES: usize = 20;
const VERSION: &str = "troupemq_cluster_version";

/// The messages that were sent to the backend and to the fleet.
#[derive(Default)]
struct Sent(usize, usize);

impl Sent {
    async fn more(&mut self, node: &Node, readings: usize, broadcasts: usize) {
        let mut source = Client::connect(node.mqtt(), &Options::v3("source")).await;
        send(&mut source, "readings", self.0..self.0 + readings, None).await;
        send(&mut source, "all", self.1..self.1 + broadcasts, None).await;
        *self = Self(self.0 + readings, self.1 + broadcasts);
    }
}

fn replace(trio: &mut Trio, index: usize, program: Option<PathBuf>) {
    let node = &mut trio.nodes[index];
    assert!(node.stop().success());
    node.program = program;
    node.launch();
    trio.wait_ready_one(index);
}

#[tokio::test]
#[ignore = "needs the program of the release before in TROUPEMQ_OLD_BIN"]
async fn long_queues_survive_an_upgrade_a_rollback_and_the_raise_of_the_version() {
    // The previous release keeps more than 1,000 messages only in a grace period.
    let mut trio = Trio::new(Weight::Cluster, |config| {
        config.mqtt = queues("<grace-period>3600</grace-period>").mqtt;
    });
    for node in &mut trio.nodes {
        node.program = Some(old_program());
    }
    trio.start_all();
    let old_version = trio.nodes[0].metric(VERSION);
    leave(trio.mqtt(0), "backend", "readings").await;
    leave_devices(&trio.all_mqtt(), DEVICES, |_| "all".to_owned()).await;
    let mut sent = Sent::default();
    sent.more(&trio.nodes[0], 20_000, 1_200).await;

    for program in [None, Some(old_program()), None] {
        for index in 0..3 {
            replace(&mut trio, index, program.clone());
            assert_eq!(trio.nodes[index].metric(VERSION), old_version);
            sent.more(&trio.nodes[index], 300, 30).await;
        }
        if program.is_some() {
            drain(trio.mqtt(0), &device_id(0), 0..sent.1).await;
        }
    }
    assert_eq!(of_all_shards(&trio.nodes[0], "backlogs"), 0);

    wait::until("the cluster version is raised", VERSION_RAISED, || {
        let is_raised = |node: &Node| node.metric(VERSION) > old_version;
        trio.nodes.iter().all(is_raised).then_some(())
    });
    wait::until_async("the fleet shares a backlog", VERSION_RAISED, async || {
        sent.more(&trio.nodes[1], 300, 30).await;
        (of_all_shards(&trio.nodes[1], "backlogs") > 0).then_some(())
    })
    .await;
    trio.nodes.iter_mut().for_each(Node::kill);
    trio.start_all();
    sent.more(&trio.nodes[2], 300, 30).await;
    drain(trio.mqtt(2), "backend", 0..sent.0).await;
    for number in 1..DEVICES {
        drain(trio.mqtt(number % 3), &device_id(number), 0..sent.1).await;
    }
}
