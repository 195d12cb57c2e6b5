//! The clients that age a cluster.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use troupemq_mqtt::packet::Publish;
use troupemq_mqtt::{QoS, ReasonCode};

use super::nodes;
use crate::cluster::upgrade::lasting;
use crate::harness::SOON;
use crate::harness::client::{Client, ConnectError, Options, publish};
use crate::harness::trio::Trio;

const BUSY: [ReasonCode; 2] = [ReasonCode::ServerUnavailable, ReasonCode::ServerBusy];
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
pub(crate) const BROADCASTS: &str = "news";
pub(crate) const BROADCAST_SESSIONS_MAX: usize = 10_000;
const IN_FLIGHT: usize = 16;
const DOCUMENT_BYTES: usize = 60_000;
/// The large retained messages of one round. Four rounds fill a journal of the storage engine.
pub(crate) const DOCUMENTS: usize = 300;

/// A payload that compression does not shrink.
pub(crate) fn document() -> Vec<u8> {
    let mut bytes = vec![0; DOCUMENT_BYTES];
    aws_lc_rs::rand::fill(&mut bytes).expect("random bytes");
    bytes
}

pub(crate) fn topics(prefix: &str, numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("{prefix}/{number}")).collect()
}

/// Waits, as a device does, while the node is too short of CPU to serve. Any other refusal fails.
pub(crate) async fn subscribed(address: SocketAddr, options: &Options, filters: &[&str]) -> Client {
    let id = options.client_id();
    let deadline = Instant::now() + 3 * SOON;
    let mut client = loop {
        match Client::try_connect(address, options).await {
            Ok(client) => break client,
            Err(ConnectError::Refused(connack))
                if BUSY.contains(&connack.reason_code) && Instant::now() < deadline =>
            {
                tokio::time::sleep(RECONNECT_PAUSE).await;
            }
            Err(error) => panic!("{id} is not connected: {error:?}"),
        }
    };
    for filter in filters {
        let code = client.subscribe(filter, QoS::AtLeastOnce).await;
        assert!(!code.is_error(), "{id}, {filter}: {code:?}");
    }
    client
}

/// Runs `count` clients at once, on the addresses in turn. Returns their results in any order.
pub(crate) async fn each<F>(
    addresses: &[SocketAddr],
    count: usize,
    client: impl Fn(SocketAddr, usize) -> F,
) -> Vec<F::Output>
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    let mut running = JoinSet::new();
    for number in 0..count {
        running.spawn(client(addresses[number % addresses.len()], number));
    }
    running.join_all().await
}

/// Retains the payload on each topic. Returns the topics that were not refused.
pub(crate) async fn try_retain(
    trio: &Trio,
    node: usize,
    topics: &[String],
    payload: &[u8],
) -> Vec<String> {
    let options = Options::v5(&format!("documents-{node}"));
    let mut client = subscribed(trio.mqtt(node), &options, &[]).await;
    let mut accepted = Vec::new();
    let connack = client.connack.as_ref().expect("a CONNACK");
    let window = connack
        .properties
        .receive_maximum
        .map_or(IN_FLIGHT, usize::from);
    for batch in topics.chunks(window.min(IN_FLIGHT)) {
        let mut ids = Vec::new();
        for topic in batch {
            let packet = Publish {
                retain: true,
                ..publish(topic, payload, QoS::AtLeastOnce)
            };
            ids.extend(client.start_publish(packet).await.expect("sent"));
        }
        for (topic, id) in batch.iter().zip(ids) {
            match client.acknowledgement(id).await {
                Ok(ReasonCode::QuotaExceeded) => {}
                Ok(code) if !code.is_error() => accepted.push(topic.clone()),
                other => panic!("{topic}: {other:?}, {:?}", client.disconnect),
            }
        }
        trio.assert_no_oom_kills();
    }
    client.disconnect().await;
    accepted
}

pub(crate) async fn retain(trio: &Trio, topics: &[String], payload: &[u8]) {
    let accepted = try_retain(trio, 0, topics, payload).await;
    assert_eq!(
        accepted.len(),
        topics.len(),
        "refusals from {} on",
        topics[0]
    );
}

/// Leaves offline sessions with one subscription each. The first also get the broadcasts.
pub(crate) async fn leave_sessions(
    trio: &Trio,
    prefix: &'static str,
    count: usize,
    at_once: usize,
) {
    each(&trio.all_mqtt(), at_once, |address, first| async move {
        for number in (first..count).step_by(at_once) {
            let id = format!("{prefix}-{number:07}");
            let filters = [&format!("commands/{id}"), BROADCASTS];
            let filters = &filters[..=usize::from(number < BROADCAST_SESSIONS_MAX)];
            let client = subscribed(address, &lasting(&id), filters).await;
            // A reset frees the port at once.
            client.reset();
        }
    })
    .await;
}

/// One generation of clients, whose names no other generation has.
#[derive(Clone, Copy)]
pub(crate) struct Round {
    pub number: usize,
    pub devices: usize,
}

impl Round {
    fn name(self) -> String {
        format!("round{:03}", self.number)
    }

    /// Leaves the sessions, groups and retained messages of the devices, and a backend's session
    /// with their readings.
    pub(crate) async fn play(self, trio: &Trio) {
        let name = self.name();
        let backend = lasting(&format!("{name}-backend"));
        let backend = subscribed(trio.mqtt(0), &backend, &[&format!("{name}/readings")]).await;
        backend.disconnect().await;
        each(&trio.all_mqtt(), self.devices, |address, number| {
            self.device(address, number)
        })
        .await;
        let documents = topics(&format!("{name}/documents"), 0..DOCUMENTS);
        retain(trio, &documents, &document()).await;
    }

    async fn device(self, address: SocketAddr, number: usize) {
        let name = self.name();
        let [state, reply] = ["state", "reply"].map(|kind| format!("{name}/{kind}/{number}"));
        let group = format!("$share/{name}-{}/{name}/jobs/+", number / 10);
        let options = lasting(&format!("{name}-{number}")).will(&state, "lost", 0);
        let mut client = subscribed(address, &options, &[&reply, &group]).await;
        for topic in [reply, format!("{name}/readings")] {
            let code = client.publish(&topic, b"42", QoS::AtLeastOnce).await;
            assert_eq!(code, ReasonCode::Success, "{topic}");
        }
        assert_eq!(client.text().await, "42");
        let code = client
            .publish_retained(&state, b"on", QoS::AtLeastOnce)
            .await;
        assert!(!code.is_error(), "{state}: {code:?}");
        client.disconnect().await;
    }

    /// Deletes all that `play` has left.
    pub(crate) async fn delete(self, trio: &Trio) {
        let name = self.name();
        let deleted = nodes::abandoned(&trio.nodes[0], &format!("--client-id {name}-* --delete"));
        assert_eq!(deleted, self.devices + 1);
        for (kind, count) in [("state", self.devices), ("documents", DOCUMENTS)] {
            retain(trio, &topics(&format!("{name}/{kind}"), 0..count), b"").await;
        }
    }

    /// Restarts the last node, after a kill in every second round.
    pub(crate) fn restart(self, trio: &mut Trio) {
        let node = &mut trio.nodes[2];
        if self.number.is_multiple_of(2) {
            node.kill();
        } else {
            assert!(node.stop().success());
        }
        node.launch();
        nodes::wait_serving(trio, 3);
    }
}
