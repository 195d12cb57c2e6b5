//! A cluster that is busy but healthy must not take any of its nodes for a lagging one.

use std::time::Duration;

use rustix::process::Signal;
use tokio::task::block_in_place;
use tokio::time::Instant;
use troupemq_mqtt::QoS;

use crate::cluster::faults::disks::Disks;
use crate::cluster::faults::net::NODES;
use crate::cluster::faults::probes::{Probes, load};
use crate::cluster::faults::shape;
use crate::harness::client::{Client, Gone, Options};
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{QUIET, http};

const LOAD: Duration = Duration::from_secs(12);
const FLUSH: Duration = Duration::from_millis(30);
const PAUSE: Duration = Duration::from_millis(300);
const PUBLISHERS: usize = 18;

/// Pauses the nodes in turn until `until`. Returns each answer that says that a node is not ready.
fn pause_in_turn(trio: &mut Trio, until: Instant) -> Vec<String> {
    let mut not_ready = Vec::new();
    for paused in (0..NODES).cycle().take_while(|_| Instant::now() < until) {
        trio.nodes[paused].signal(Signal::STOP);
        std::thread::sleep(PAUSE);
        trio.nodes[paused].signal(Signal::CONT);
        for _ in 0..7 {
            std::thread::sleep(Duration::from_millis(100));
            let answers = trio.nodes.iter().filter_map(|node| {
                Some((node, http::get(node.http(), "/api/v1/health/readiness")?))
            });
            let refusals = answers.filter(|(_, (status, _))| *status == 503);
            not_ready.extend(refusals.map(|(node, (_, body))| format!("{}: {body}", node.name)));
        }
    }
    not_ready
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn load_short_pauses_and_slow_flushes_close_no_client_and_leave_all_nodes_ready() {
    let mut trio = block_in_place(|| Trio::new(Weight::Whole, shape));
    let disks = Disks::of(&mut trio);
    block_in_place(|| trio.start_all());
    let mut pairs = Vec::new();
    for number in 0..PUBLISHERS {
        let key = format!("load-{number}");
        let mut subscriber =
            Client::connect(trio.mqtt(number % NODES), &Options::v5(&key).persistent()).await;
        subscriber.subscribe(&key, QoS::AtLeastOnce).await;
        let publisher = Client::connect(
            trio.mqtt((number + 1) % NODES),
            &Options::v5(&format!("for-{key}")),
        )
        .await;
        pairs.push((key, publisher, subscriber));
    }
    let probes = Probes::start(&trio.all_mqtt()).await;

    (0..NODES).for_each(|node| disks.delay(node, FLUSH));
    let until = Instant::now() + LOAD;
    let pairs: Vec<_> = pairs
        .into_iter()
        .map(|(key, publisher, subscriber)| tokio::spawn(flood(key, publisher, subscriber, until)))
        .collect();
    let not_ready = block_in_place(|| pause_in_turn(&mut trio, until));
    probes.finish("overload").await;
    let mut messages = 0;
    for pair in pairs {
        messages += pair.await.expect("each message arrives once and in order");
    }
    println!("overload: {messages} messages in {LOAD:?}");
    assert!(not_ready.is_empty(), "{not_ready:#?}");
    assert!(
        (0..NODES).all(|node| disks.delayed_flushes(node) > 0),
        "the flushes were not delayed"
    );
}

/// Publishes at full speed until `until`, and checks what arrives. Returns the number of messages.
async fn flood(topic: String, publisher: Client, mut subscriber: Client, until: Instant) -> usize {
    let publishing = tokio::spawn(load(publisher, topic, 1_000, Duration::ZERO, until));
    let mut received = 0;
    while !publishing.is_finished() {
        match subscriber.try_message(QUIET).await {
            Ok(message) => {
                assert_eq!(
                    String::from_utf8_lossy(&message.payload).trim_end(),
                    received.to_string()
                );
                received += 1;
            }
            Err(gone) => assert_eq!(gone, Gone::Timeout, "{:?}", subscriber.disconnect),
        }
    }
    let published = publishing.await.unwrap().expect("the publisher is served");
    for number in received..published {
        assert_eq!(subscriber.text().await.trim_end(), number.to_string());
    }
    published
}
