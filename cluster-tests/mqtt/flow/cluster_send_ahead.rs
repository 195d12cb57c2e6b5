//! A fast subscriber does not wait for the commit of its acknowledgements.

use rustix::process::Signal;
use troupemq_mqtt::{Packet, QoS};

use crate::cluster::faults::kit::resume;
use crate::cluster::node_loss::connect_soon;
use crate::harness::client::{Client, Options, publish};
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{QUIET, SOON};

const MESSAGES: usize = 1000;
const WINDOW: u16 = 20;
/// Half of the length that sizes the windows of an unlimited queue.
const REPEATED_MAX: usize = 500;

/// Fills an offline subscriber's queue with numbered messages, and returns its options.
async fn backend_with_backlog(trio: &Trio, qos: QoS) -> Options {
    let options = Options::v5("backend").persistent().receive_maximum(WINDOW);
    let mut backend = Client::connect(trio.mqtt(0), &options).await;
    backend.subscribe("t", qos).await;
    backend.disconnect().await;
    let mut source = Client::connect(trio.mqtt(0), &Options::v3("source")).await;
    for number in 0..MESSAGES {
        let packet = publish("t", number.to_string().as_bytes(), qos);
        source.start_publish(packet).await.unwrap();
    }
    while source.session.unacknowledged() > 0 {
        source.step(SOON).await.unwrap();
    }
    options
}

#[tokio::test]
async fn delivery_continues_without_commits_and_a_crash_repeats_at_most_half_a_queue() {
    let mut trio = Trio::ready(Weight::Cluster);
    let options = backend_with_backlog(&trio, QoS::AtLeastOnce).await;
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

#[tokio::test]
async fn a_pubcomp_frees_its_slot_without_a_commit_and_a_crash_repeats_nothing() {
    let mut trio = Trio::ready(Weight::Cluster);
    let options = backend_with_backlog(&trio, QoS::ExactlyOnce).await;
    let mut backend = Client::connect(trio.mqtt(0), &options).await;
    while backend.session.inbox.len() < 600 {
        backend.step(SOON).await.unwrap();
    }
    let mut pubcomps = Vec::new();
    while pubcomps.len() < WINDOW.into() {
        let packet = backend.next_packet(SOON).await.unwrap();
        match backend.session.handle(packet, true).unwrap() {
            pubcomp @ Packet::Pubcomp(_) => pubcomps.push(pubcomp),
            pubrec => backend.send(&pubrec).await.unwrap(),
        }
    }

    trio.nodes[1].signal(Signal::STOP);
    trio.nodes[2].signal(Signal::STOP);
    let expected = backend.session.inbox.len() + pubcomps.len();
    for pubcomp in &pubcomps {
        backend.send(pubcomp).await.unwrap();
    }
    while backend.session.inbox.len() < expected {
        backend.step(SOON).await.unwrap();
    }
    trio.nodes[0].kill();
    trio.nodes[1].signal(Signal::CONT);
    trio.nodes[2].signal(Signal::CONT);

    let mut backend = resume(&trio, &[1], &options, backend.into_session()).await;
    for number in 0..MESSAGES {
        assert_eq!(backend.text().await, number.to_string());
    }
    backend.nothing().await;
}
