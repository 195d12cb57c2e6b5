//! Common steps of tests, and the names of common metrics.

use std::net::SocketAddr;
use std::time::Duration;

use troupemq_mqtt::packet::{
    Publish, PublishAck, RetainHandling, Subscribe, SubscriptionOptions, SubscriptionRequest,
};
use troupemq_mqtt::{Packet, ProtocolVersion, QoS, ReasonCode};

use crate::harness::client::{Client, Options, publish};
use crate::harness::config::{Config, NO_GRACE_PERIOD};
use crate::harness::node::Node;
use crate::harness::{SOON, wait};

/// The protocol versions that most cases run with.
pub(crate) const BOTH: [ProtocolVersion; 2] = [ProtocolVersion::V5, ProtocolVersion::V3_1_1];

/// A node with these elements inside `<mqtt>`.
pub(crate) fn node_with(mqtt: &str) -> Node {
    Node::ready(Config {
        mqtt: mqtt.to_owned(),
        ..Config::default()
    })
}

/// `<queued-messages>` with the given queue size.
pub(crate) fn queue_of(size: usize) -> String {
    format!("<queued-messages><max-queue-size>{size}</max-queue-size></queued-messages>")
}

/// Like [`queue_of`], but a stored queue is full at that size.
pub(crate) fn queue_full_at(size: usize) -> String {
    format!(
        "<queued-messages><max-queue-size>{size}</max-queue-size>{NO_GRACE_PERIOD}</queued-messages>"
    )
}

/// A client id that includes the protocol version.
pub(crate) fn id(prefix: &str, version: ProtocolVersion) -> String {
    format!("{prefix}-{version:?}")
}

/// A session that outlives its connection, in either version.
pub(crate) fn persistent(prefix: &str, version: ProtocolVersion) -> Options {
    Options::of(version, &id(prefix, version)).persistent()
}

pub(crate) async fn publisher(address: SocketAddr) -> Client {
    Client::connect(address, &Options::v5("publisher")).await
}

/// A client that has subscribed to a filter with QoS 2.
pub(crate) async fn subscriber(address: SocketAddr, options: &Options, filter: &str) -> Client {
    let mut client = Client::connect(address, options).await;
    client.subscribe(filter, QoS::ExactlyOnce).await;
    client
}

/// A PUBLISH that expires.
pub(crate) fn expiring(topic: &str, payload: &[u8], qos: QoS, seconds: u32) -> Publish {
    let mut packet = publish(topic, payload, qos);
    packet.properties.message_expiry_interval = Some(seconds);
    packet
}

/// Subscribes with an optional Subscription Identifier, and returns the Reason Code.
pub(crate) async fn subscribe_as(
    client: &mut Client,
    filter: &str,
    qos: QoS,
    identifier: Option<u32>,
) -> ReasonCode {
    let options = SubscriptionOptions {
        qos,
        no_local: false,
        retain_as_published: false,
        retain_handling: RetainHandling::Send,
    };
    let packet_id = client.session.next_id();
    let filters = vec![SubscriptionRequest {
        filter: filter.into(),
        options,
    }];
    let packet = Subscribe {
        packet_id,
        subscription_identifier: identifier,
        user_properties: Vec::new(),
        filters,
    };
    client
        .send(&Packet::Subscribe(Box::new(packet)))
        .await
        .expect("sent");
    match client.answer(packet_id).await.expect("SUBACK") {
        Packet::Suback(suback) => suback.reason_codes[0],
        other => panic!("the answer to SUBSCRIBE is {other:?}"),
    }
}

/// The next messages as text.
pub(crate) async fn texts(client: &mut Client, count: usize) -> Vec<String> {
    let mut texts = Vec::new();
    for _ in 0..count {
        texts.push(client.text().await);
    }
    texts
}

/// Publishes a marker and returns the messages received before it. Messages on one topic keep their
/// order, so no earlier one can follow.
pub(crate) async fn before_marker(
    publisher: &mut Client,
    subscriber: &mut Client,
    topic: &str,
) -> Vec<String> {
    const MARKER: &str = "marker";
    publisher
        .publish(topic, MARKER.as_bytes(), QoS::ExactlyOnce)
        .await;
    let mut before = Vec::new();
    loop {
        match subscriber.text().await {
            text if text == MARKER => return before,
            text => before.push(text),
        }
    }
}

/// Sends a PUBREC, PUBREL or PUBCOMP.
pub(crate) async fn send_ack(client: &mut Client, packet: fn(PublishAck) -> Packet, id: u16) {
    let id = std::num::NonZeroU16::new(id).expect("a Packet Identifier");
    client
        .send(&packet(PublishAck::new(id, ReasonCode::Success)))
        .await
        .expect("sent");
}

/// Uses message expiry to detect when the broker's clock has passed a given time.
pub(crate) struct BrokerClock {
    publisher: Client,
    watcher: Client,
}

impl BrokerClock {
    pub(crate) async fn new(address: SocketAddr) -> Self {
        let mut sleeper =
            Client::connect(address, &Options::v5("clock sleeper").persistent()).await;
        sleeper.subscribe("clock", QoS::AtLeastOnce).await;
        sleeper.disconnect().await;
        let mut watcher = Client::connect(address, &Options::v5("clock watcher")).await;
        watcher.subscribe("$expired/clock", QoS::AtLeastOnce).await;
        Self {
            publisher: Client::connect(address, &Options::v5("clock publisher")).await,
            watcher,
        }
    }

    /// Returns once a message published now with this Message Expiry Interval has expired.
    pub(crate) async fn pass(&mut self, seconds: u32) {
        let packet = expiring("clock", b"", QoS::AtLeastOnce, seconds);
        self.publisher
            .try_publish(packet)
            .await
            .expect("acknowledged");
        self.watcher.message().await;
    }
}

/// Waits until a metric satisfies a condition.
#[track_caller]
pub(crate) fn wait_metric(node: &Node, name: &str, what: impl Fn(f64) -> bool) {
    let mut last = 0.0;
    let deadline = std::time::Instant::now() + SOON;
    while std::time::Instant::now() < deadline {
        last = node.metric(name);
        if what(last) {
            return;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    panic!("{name} stays at {last}");
}

pub(crate) const BYTES_READ: &str = "com_hivemq_networking_bytes_read_total";
pub(crate) const CONNECTIONS: &str = "com_hivemq_networking_connections_current";
pub(crate) const SESSIONS: &str = "com_hivemq_sessions_overall_current";
pub(crate) const SUBSCRIPTIONS: &str = "com_hivemq_subscriptions_overall_current";
pub(crate) const QUEUED: &str = "com_hivemq_messages_queued_count";
pub(crate) const RETAINED: &str = "com_hivemq_messages_retained_current";
pub(crate) const DROPPED: &str = "com_hivemq_messages_dropped_count";
pub(crate) const MEMORY: &str = "process_resident_memory_bytes";

/// Resident memory of a node, MiB.
pub(crate) fn memory_mib(node: &Node) -> u64 {
    wait::until("the node tells its memory", SOON, || {
        let bytes = node.metric(MEMORY);
        (bytes > 0.0).then_some(bytes as u64 / (1024 * 1024))
    })
}

/// Waits until the line `ready` of `cluster status` names a refused link, with this reason.
pub(crate) fn wait_refusal(node: &Node, reason: &str) {
    wait::until(
        &format!("{} is not ready: {reason}", node.name),
        SOON,
        || {
            let status = node.admin(&["status"]).stdout;
            let line = status.lines().find(|line| line.starts_with("ready "))?;
            (line.contains("waiting for a link to ") && line.contains(reason)).then_some(())
        },
    );
}
