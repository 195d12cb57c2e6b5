//! Fixture contents for cluster version 12: backlogs with their cursors, and the rest of a long
//! queue whose session has ended.

use troupemq_mqtt::QoS::{AtLeastOnce, ExactlyOnce};

use super::{backup, lasting, tool};
use crate::admin::rest::api;
use crate::harness::client::{Client, Options};
use crate::harness::config::{Config, several_shards};
use crate::harness::kit::{before_marker, expiring};
use crate::harness::node::Node;
use crate::harness::numbered::{self, leave, send};
use crate::harness::permit::Weight;
use crate::harness::program;
use crate::harness::trio::Trio;

const DEVICES: usize = 12;
const FILTER: &str = "fleet/#";
/// Only the first device has it, so its messages there go to a backlog of its own.
const OWN: &str = "first-device";
/// The messages of each half.
const HALF: usize = 150;
/// The second device returns once, and acknowledges this many.
const TAKEN: usize = 3;
/// Longer than the fixture is used.
const EXPIRY_S: u32 = 2_000_000_000;
const ENDED: &str = "ended-queue";
/// More than a node deletes in one step.
const ENDED_MESSAGES: usize = 12_000;

fn device(number: usize) -> Options {
    lasting(&format!("fleet-{number}"))
}

fn topic(number: usize) -> &'static str {
    if number % 10 == 9 { OWN } else { "fleet/news" }
}

async fn broadcast(trio: &Trio, first: usize) {
    let mut backend = Client::connect(trio.mqtt(1), &Options::v5("fleet-backend")).await;
    for number in first..first + HALF {
        let qos = [AtLeastOnce, ExactlyOnce][number / HALF];
        let mut packet = expiring(topic(number), number.to_string().as_bytes(), qos, EXPIRY_S);
        if number % 3 != 0 {
            packet.properties.message_expiry_interval = None;
        }
        assert!(!backend.try_publish(packet).await.unwrap().is_error());
    }
    backend.disconnect().await;
}

pub(super) async fn fill_first_half(trio: &Trio) {
    for number in 0..DEVICES {
        let mut client = Client::connect(trio.mqtt(number % 3), &device(number)).await;
        let qos = [ExactlyOnce, AtLeastOnce][number % 2];
        client.subscribe(FILTER, qos).await;
        if number == 0 {
            client.subscribe(OWN, qos).await;
        }
        client.disconnect().await;
    }
    broadcast(trio, 0).await;
    let options = device(1).manual_ack().receive_maximum(1);
    let mut returned = Client::connect(trio.mqtt(0), &options).await;
    for _ in 0..TAKEN {
        let message = returned.message().await;
        returned.puback(&message).await;
    }
    returned.ping().await;
    returned.disconnect().await;
}

/// Uses only the first two nodes, so that the third finds the commands in the log.
pub(super) async fn fill_second_half(trio: &Trio) {
    broadcast(trio, HALF).await;
}

/// Queues the messages that `end_long_queue` removes.
pub(super) async fn fill_long_queue(trio: &Trio) {
    leave(trio.mqtt(0), ENDED, ENDED).await;
    let mut source = Client::connect(trio.mqtt(0), &Options::v3("long-source")).await;
    send(&mut source, ENDED, 0..ENDED_MESSAGES, None).await;
    source.disconnect().await;
}

/// A node that stops right after this has not yet deleted the old queue.
pub(super) async fn end_long_queue(trio: &Trio) {
    let options = numbered::session(ENDED).clean_start(true);
    let mut successor = Client::subscribed(trio.mqtt(2), &options, &[ENDED]).await;
    successor.auto_ack = false;
    send(&mut successor, ENDED, 0..1, None).await;
    successor.disconnect().await;
}

pub(super) async fn served(trio: &Trio) {
    let mut backend = Client::connect(trio.mqtt(0), &Options::v5("fleet-backend")).await;
    for number in 0..DEVICES {
        let mut client = Client::connect(trio.mqtt(number % 3), &device(number)).await;
        // The marker of the first device also ends the others' queues.
        let received = before_marker(&mut backend, &mut client, "fleet/marker").await;
        let first = if number == 1 { TAKEN } else { 0 };
        let expected = (first..2 * HALF).filter(|it| number == 0 || topic(*it) != OWN);
        assert_eq!(
            received,
            Vec::from_iter(expected.map(|it| it.to_string())),
            "device {number}"
        );
        client.disconnect().await;
    }
    numbered::drain(trio.mqtt(2), ENDED, 0..1).await;
}

/// Uses the steps of the fixture.
#[tokio::test]
async fn backlogs_survive_a_kill_and_a_restore_into_several_shards() {
    let file = tempfile::tempdir().unwrap();
    let file = file.path().join("backup");
    let mut trio = Trio::ready_with(Weight::Cluster, api::enable);
    fill_first_half(&trio).await;
    end_long_queue(&trio).await;
    fill_second_half(&trio).await;
    let mut create = backup(&program(), &trio.nodes[0]);
    tool(create.args(["create", "--output"]).arg(&file));
    trio.nodes.iter_mut().for_each(Node::kill);
    trio.start_all();
    served(&trio).await;
    drop(trio);

    let trio = Trio::ready_with(Weight::Cluster, |config: &mut Config| {
        api::enable(config);
        several_shards(config);
    });
    tool(backup(&program(), &trio.nodes[0]).arg("restore").arg(&file));
    served(&trio).await;
}
