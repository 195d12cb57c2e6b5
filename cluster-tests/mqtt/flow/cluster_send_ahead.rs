//! A fast subscriber does not wait for the commit of its acknowledgements.

use rustix::process::Signal;
use troupemq_mqtt::QoS::AtLeastOnce;

use crate::cluster::node_loss::connect_soon;
use crate::harness::client::{Client, Options, publish};
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{QUIET, SOON};

const MESSAGES: usize = 1000;
const WINDOW: u16 = 20;
/// Half of the default queue.
const REPEATED_MAX: usize = 500;

#[tokio::test]
async fn delivery_continues_without_commits_and_a_crash_repeats_at_most_half_a_queue() {
    let mut trio = Trio::ready(Weight::Cluster);
    let options = Options::v5("backend").persistent().receive_maximum(WINDOW);
    Client::subscribed(trio.mqtt(0), &options, &["t"])
        .await
        .disconnect()
        .await;
    let mut source = Client::connect(trio.mqtt(0), &Options::v3("source")).await;
    for number in 0..MESSAGES {
        let packet = publish("t", number.to_string().as_bytes(), AtLeastOnce);
        source.start_publish(packet).await.unwrap();
    }
    while source.session.unacknowledged() > 0 {
        source.step(SOON).await.unwrap();
    }

    let mut backend = Client::connect(trio.mqtt(0), &options).await;
    for number in 0..400 {
        assert_eq!(backend.text().await, number.to_string());
    }
    trio.nodes[1].signal(Signal::STOP);
    trio.nodes[2].signal(Signal::STOP);
    for number in 400..500 {
        assert_eq!(backend.text().await, number.to_string());
    }
    let mut received = 500;
    while backend.try_message(QUIET).await.is_ok() {
        received += 1;
    }
    trio.nodes[0].kill();
    trio.nodes[1].signal(Signal::CONT);
    trio.nodes[2].signal(Signal::CONT);

    let mut backend = connect_soon(&trio, 1, &options).await;
    let first: usize = backend.text().await.parse().unwrap();
    assert!(
        (received - REPEATED_MAX..=received).contains(&first),
        "{first} after {received}"
    );
    for number in first + 1..MESSAGES {
        let message = backend.message().await;
        assert_eq!(message.payload, number.to_string());
        assert!(message.dup || number >= received, "{number}");
    }
}
