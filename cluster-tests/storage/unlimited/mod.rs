//! With default settings, a stored queue keeps every acknowledged message, and a full one makes its
//! own publishers wait or refuses them.
//!
//! Most of these tests make a queue full with `queue-max-bytes`. `room` fills a real volume.

mod clean_sessions;
mod cluster;
mod kept_limits;
mod outcomes;
mod pacing;
mod room;
mod waiting;

use std::net::SocketAddr;
use std::ops::Range;

use troupemq_mqtt::{QoS, ReasonCode};

use crate::admin::rest::api;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::{Config, NO_GRACE_PERIOD};
use crate::harness::kit::wait_metric;
use crate::harness::node::Node;
use crate::mqtt::flow::{expect, queues};

/// The connections that have messages waiting.
pub(super) const WAITING: &str = "com_hivemq_overload_protection_clients_backpressure_active";
/// A queue of `small_queues` is full with this many messages of `payload`.
const FULL_AT: usize = 8;

/// Unlimited queues, without the grace period that would hide a limit.
fn unlimited(resources: &str) -> Config {
    Config {
        more: format!("<resources>{resources}</resources>{}", api::xml("")),
        ..queues(NO_GRACE_PERIOD)
    }
}

fn small_queues() -> Config {
    unlimited("<queue-max-bytes>75kB</queue-max-bytes>")
}

fn payload(number: usize) -> Vec<u8> {
    format!("{number:<10000}").into_bytes()
}

fn backend() -> Options {
    Options::v5("backend").persistent()
}

async fn leave_subscribed(address: SocketAddr, options: &Options, filter: &str) {
    let mut client = Client::connect(address, options).await;
    client.subscribe(filter, QoS::ExactlyOnce).await;
    client.disconnect().await;
}

/// Fills the queues that get this topic.
async fn fill(address: SocketAddr, topic: &str) {
    let mut filler = Client::connect(address, &Options::v5("filler")).await;
    for number in 0..FULL_AT {
        let code = filler
            .publish(topic, &payload(number), QoS::AtLeastOnce)
            .await;
        assert_eq!(code, ReasonCode::Success, "message {number}");
    }
    filler.disconnect().await;
}

/// Sends messages without waiting, and returns when the broker has read them.
async fn send(publisher: &mut Client, topic: &str, numbers: Range<usize>, qos: QoS) {
    for number in numbers {
        let packet = publish(topic, &payload(number), qos);
        publisher.start_publish(packet).await.unwrap();
    }
    publisher.ping().await;
}

/// Connects an MQTT 3 client, whose messages must be the only ones that wait on this node.
async fn waiting_publisher(node: &Node, options: &Options, topic: &str, count: usize) -> Client {
    let mut publisher = Client::connect(node.mqtt(), options).await;
    let numbers = FULL_AT..FULL_AT + count;
    send(&mut publisher, topic, numbers, QoS::AtLeastOnce).await;
    wait_metric(node, WAITING, |it| it == 1.0);
    assert_eq!(publisher.session.unacknowledged(), count);
    publisher
}

/// Asserts that the backend gets exactly these messages.
async fn drain(address: SocketAddr, numbers: Range<usize>) {
    let mut backend = Client::connect(address, &backend()).await;
    expect(&mut backend, numbers).await;
    backend.nothing().await;
    backend.disconnect().await;
}
