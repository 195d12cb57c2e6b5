//! The count of filters and shared subscriptions, against the memory that a node really uses.

use std::net::SocketAddr;

use tokio::task::JoinSet;
use troupemq_mqtt::Packet;
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::packet::{
    PacketId, RetainHandling, Subscribe, SubscriptionOptions, SubscriptionRequest,
};

use super::mark::{connect, mark};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::memory_limit::MIB;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

/// Returns `None` if this machine cannot limit a node's memory.
fn limited_node(config: Config) -> Option<Node> {
    let mut node = Node::new(config);
    node.limit_memory(256 * MIB).then(|| {
        node.start();
        node
    })
}

fn counted(node: &Node) -> f64 {
    node.metrics()
        .iter()
        .filter(|(name, _)| name.starts_with("troupemq_memory_counted_bytes"))
        .map(|(_, bytes)| bytes)
        .sum()
}

/// Subscribes to all filters in one packet.
async fn subscribe(client: &mut Client, filters: impl Iterator<Item = String>) {
    let options = SubscriptionOptions {
        qos: AtLeastOnce,
        no_local: false,
        retain_as_published: false,
        retain_handling: RetainHandling::Send,
    };
    let request = |filter: String| SubscriptionRequest {
        filter: filter.into(),
        options,
    };
    let packet_id = PacketId::new(1).unwrap();
    let packet = Packet::Subscribe(Box::new(Subscribe {
        packet_id,
        subscription_identifier: None,
        user_properties: Vec::new(),
        filters: filters.map(request).collect(),
    }));
    client.send(&packet).await.unwrap();
    let Ok(Packet::Suback(suback)) = client.answer(packet_id).await else {
        panic!("there is no SUBACK");
    };
    let refusal = suback.reason_codes.iter().find(|code| code.is_error());
    assert_eq!(refusal, None);
}

/// Leaves sessions that all have the same `count` filters. They take a third of the mark, and would
/// exceed it if each counted its own copy of the filters.
async fn sessions_with_common_filters_fit(count: usize, filter: fn(usize) -> String) {
    const SESSIONS: usize = 1_200;
    const AT_ONCE: usize = 100;
    let _permit = acquire(Weight::Node);
    let Some(node) = limited_node(Config {
        more: mark("16MiB"),
        ..Config::default()
    }) else {
        return;
    };
    let leave = |address: SocketAddr, number| async move {
        let options = Options::v5(&format!("device-{number}")).persistent();
        let Some(mut client) = connect(address, &options).await else {
            panic!("session {number} is refused");
        };
        subscribe(&mut client, (0..count).map(filter)).await;
        client.disconnect().await;
    };
    for first in (0..SESSIONS).step_by(AT_ONCE) {
        let clients = (first..first + AT_ONCE).map(|number| leave(node.mqtt(), number));
        clients.collect::<JoinSet<()>>().join_all().await;
    }
    assert_eq!(node.metric("troupemq_memory_refusals_total"), 0.0);
}

#[tokio::test]
async fn sessions_with_the_same_wildcard_filters_are_not_refused_early() {
    sessions_with_common_filters_fit(20, |number| format!("fleet/+/config/{number}/+/#")).await;
}

#[tokio::test]
async fn sessions_with_the_same_shared_subscriptions_are_not_refused_early() {
    sessions_with_common_filters_fit(10, |number| format!("$share/workers/jobs/{number}/+")).await;
}

/// One message starts all the dispatchers, so it must find them counted.
#[tokio::test]
async fn the_count_of_shared_subscriptions_includes_their_dispatchers() {
    const GROUPS: usize = 4_000;
    let _permit = acquire(Weight::Node);
    let Some(node) = limited_node(Config::default()) else {
        return;
    };
    let mut backend = Client::connect(node.mqtt(), &Options::v5("backend").persistent()).await;
    let mut sender = Client::connect(node.mqtt(), &Options::v5("sender")).await;
    let used = || node.memory_limit().anonymous_bytes() as f64;
    let idle = used();
    for first in (0..GROUPS).step_by(500) {
        let filters = (first..first + 500).map(|number| format!("$share/g{number}/jobs"));
        subscribe(&mut backend, filters).await;
    }
    wait::until("each group counts 6 KB", SOON, || {
        (counted(&node) > 6_000.0 * GROUPS as f64).then_some(())
    });
    assert!(!sender.publish("jobs", b"1", AtLeastOnce).await.is_error());
    for _ in 0..GROUPS {
        assert_eq!(backend.text().await, "1");
    }
    // The allocator needs a few seconds to return the memory of the deliveries.
    wait::until("the count is near the memory", 3 * SOON, || {
        let ratio = counted(&node) / (used() - idle);
        (0.8..=1.5).contains(&ratio).then_some(())
    });
}
