//! The plain MQTT clients of a campaign: sessions, a shared subscription, new subscriptions, wills
//! and lifecycle events.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use tokio::sync::broadcast;
use troupemq_mqtt::ProtocolVersion::{V3_1_1, V5};
use troupemq_mqtt::QoS::{AtLeastOnce, ExactlyOnce};

use super::workload::{WATCHER, Workload};
use crate::cluster::faults::net::NODES;
use crate::cluster::faults::verifier::Receiver;
use crate::harness::client::Options;
use crate::harness::events;

/// The subscriber whose shard leader some faults target.
pub(crate) const ROAMING: &str = "roaming";
const PACE: Duration = Duration::from_millis(80);
/// One client on each node keeps subscribing to new topics.
const SUBSCRIBING: [&str; NODES] = ["subscribing-1", "subscribing-2", "subscribing-3"];

/// The nodes of two clients, which some faults target.
pub(crate) struct Places {
    pub publisher: Arc<AtomicUsize>,
    pub subscriber: Arc<AtomicUsize>,
}

pub(crate) async fn start(workload: &mut Workload, nodes: &[SocketAddr]) -> Places {
    let mut places = Places {
        publisher: Arc::default(),
        subscriber: Arc::default(),
    };
    workload
        .subscribe(
            workload.session(WATCHER, nodes),
            &[events::FILTER, "wills/#"],
            ExactlyOnce,
            None,
        )
        .await;
    for (name, filter, qos, roam_ms, version) in [
        ("staying", "numbers/#", ExactlyOnce, None, V5),
        (ROAMING, "numbers/#", ExactlyOnce, Some(1_500), V5),
        ("roaming-3", "numbers/#", ExactlyOnce, Some(2_500), V3_1_1),
        ("roaming-1", "numbers/#", AtLeastOnce, Some(2_500), V5),
        ("member-1", "$share/group/numbers/#", ExactlyOnce, None, V5),
        (
            "member-2",
            "$share/group/numbers/#",
            ExactlyOnce,
            Some(3_000),
            V5,
        ),
        (
            "member-3",
            "$share/group/numbers/#",
            ExactlyOnce,
            Some(2_000),
            V3_1_1,
        ),
    ] {
        let client = workload.client(Options::of(version, name).persistent(), nodes);
        if name == ROAMING {
            places.subscriber = Arc::clone(&client.place);
        }
        workload.subscribe(client, &[filter], qos, roam_ms).await;
    }
    workload.expect(&[
        Receiver::subscribed(&["staying"]),
        Receiver::subscribed(&[ROAMING]),
        Receiver::subscribed(&["roaming-3"]),
        Receiver::subscribed(&["roaming-1"]),
        Receiver::subscribed(&["member-1", "member-2", "member-3"]),
    ]);
    for (name, qos, version) in [
        ("p1", AtLeastOnce, V5),
        ("p1-3", AtLeastOnce, V3_1_1),
        ("p2", ExactlyOnce, V5),
        ("p2-3", ExactlyOnce, V3_1_1),
    ] {
        let client = workload.client(Options::of(version, name).persistent(), nodes);
        places.publisher = Arc::clone(&client.place);
        workload.publish(client, &format!("numbers/{name}"), qos, PACE);
    }
    for number in 0..8 {
        let options = Options::v5(&format!("restless-{number}"));
        let options = if number % 2 == 0 {
            options.persistent()
        } else {
            options
        };
        let client = workload.client(options, nodes).numbered().with_will();
        workload
            .senders
            .spawn(client.come_and_go(workload.senders.stopped()));
    }
    start_new_topics(workload, nodes);
    places
}

/// Each node has a subscriber and a publisher that never move, so every fault hits one of each.
fn start_new_topics(workload: &mut Workload, nodes: &[SocketAddr]) {
    let (topics, _) = broadcast::channel(NODES);
    for (node, name) in SUBSCRIBING.iter().enumerate() {
        let address = &nodes[node..=node];
        let stopped = workload.senders.stopped();
        let publisher = workload.client(Options::v5(&format!("follow-up-{}", node + 1)), address);
        workload.senders.spawn(publisher.publish_to_new_topics(
            node,
            topics.subscribe(),
            stopped.clone(),
        ));
        let mut subscriber = workload.session(name, address);
        let topics = topics.clone();
        let receive_until = workload.receivers.stopped();
        workload.receivers.spawn(async move {
            subscriber
                .subscribe_to_new_topics(node, topics, stopped)
                .await;
            subscriber.receive(None, receive_until).await;
        });
        workload.expect(&[Receiver::subscribed(&SUBSCRIBING[node..=node])]);
    }
}
