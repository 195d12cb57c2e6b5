//! Helpers for large payloads, and a bystander client that they must not stall.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use troupemq_mqtt::packet::Publish;
use troupemq_mqtt::{QoS, ReasonCode};

use super::client::{Client, Options, publish};
use super::hashes::shard_of;
use super::node::Node;

pub(crate) const MIB: usize = 1024 * 1024;
/// Timeout for a message of hundreds of megabytes, with a dev build on a busy machine.
pub(crate) const LONG: Duration = Duration::from_secs(120);
/// The longest round trip allowed for the bystander: 100 times its usual time on an idle machine.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(10);

/// The most copies of a message that a node may hold at once, such as the incoming packet, the
/// stored payload and an outgoing packet.
const COPIES_MAX: usize = 4;
/// Additional memory allowed, mostly for the storage engine's write buffers.
const BESIDES_BYTES: usize = 256 * MIB;

/// Asserts that the node's peak memory stayed within a few times the payload size.
pub(crate) fn assert_bounded(node: &mut Node, payload: &Bytes) {
    let (peak, now) = node.memory_bytes();
    eprintln!(
        "memory: {} MiB at most, {} MiB now, for a payload of {} MiB",
        peak / MIB,
        now / MIB,
        payload.len() / MIB
    );
    assert!(
        peak < payload.len() * COPIES_MAX + BESIDES_BYTES,
        "{peak} bytes for a payload of {}",
        payload.len()
    );
}

/// A payload in which every 8-byte word is its own index, in little-endian order.
///
/// Encoding each word takes seconds in an unoptimised build. This repeats one block, and rewrites
/// only the bytes that change.
pub(crate) fn payload(bytes: usize) -> Bytes {
    let mut block: Vec<u8> = (0..256).flat_map(u64::to_le_bytes).collect();
    let block = block.as_mut_slice();
    let mut payload = Vec::with_capacity(bytes + block.len());
    while payload.len() < bytes {
        let first_word = (payload.len() as u64 / 8).to_le_bytes();
        for (mut at, byte) in first_word.into_iter().enumerate() {
            while at < block.len() && block[at] != byte {
                block[at] = byte;
                at += 8;
            }
        }
        payload.extend_from_slice(block);
    }
    payload.truncate(bytes);
    payload.into()
}

#[test]
fn each_word_of_a_payload_is_its_index() {
    let words: Vec<u8> = (0..70_000).flat_map(u64::to_le_bytes).collect();
    for bytes in [0, 11, 2_048, words.len() - 1] {
        assert!(payload(bytes) == words[..bytes], "{bytes} bytes");
    }
}

/// The payload of the largest legal packet: a Remaining Length of 268,435,455 bytes, minus the
/// topic, the Packet Identifier (if any) and the property length.
pub(crate) fn largest(topic: &str, qos: QoS) -> Bytes {
    let packet_id = if qos == QoS::AtMostOnce { 0 } else { 2 };
    payload(268_435_455 - 2 - topic.len() - packet_id - 1)
}

/// Connects a client with timeouts long enough for large messages.
pub(crate) async fn connect(address: SocketAddr, options: &Options) -> Client {
    let mut client = Client::connect(address, options).await;
    client.patience = LONG;
    client
}

/// Publishes without copying the payload, and pings until it is acknowledged.
pub(crate) async fn publish_large(
    client: &mut Client,
    topic: &str,
    payload: &Bytes,
    qos: QoS,
    retain: bool,
) -> ReasonCode {
    let packet = Publish {
        payload: payload.clone(),
        retain,
        ..publish(topic, b"", qos)
    };
    let deadline = Instant::now() + LONG;
    let Some(id) = client
        .start_publish(packet)
        .await
        .expect("the broker takes it")
    else {
        return ReasonCode::Success;
    };
    loop {
        if let Some(reason_code) = client.session.acknowledged.remove(&id) {
            return reason_code;
        }
        assert!(Instant::now() < deadline, "{topic} is not acknowledged");
        client.ping().await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Receives the next message and compares it.
#[track_caller]
pub(crate) fn expect(
    client: &mut Client,
    topic: &str,
    payload: &Bytes,
) -> impl Future<Output = ()> {
    let message = client.message();
    async move {
        let message = message.await;
        assert_eq!(
            (&*message.topic, message.payload.len()),
            (topic, payload.len())
        );
        assert!(
            message.payload == *payload,
            "the bytes of {topic} are not those that were sent"
        );
    }
}

/// A client with a short Keep Alive that keeps publishing to itself, both live and through a
/// replicated queue.
pub(crate) struct Bystander {
    stop: oneshot::Sender<()>,
    task: JoinHandle<(Client, Duration, u32)>,
}

impl Bystander {
    /// Starts a bystander whose session is in the same shard as that of `other`.
    pub(crate) async fn beside(address: SocketAddr, other: &str) -> Self {
        let shard = |name: &str| shard_of(name);
        let mut names = (0..).map(|number| format!("bystander-{number}"));
        let name = names
            .find(|name| shard(name) == shard(other))
            .expect("endless");
        Self::start(address, &name).await
    }

    pub(crate) async fn start(address: SocketAddr, name: &str) -> Self {
        // After a kill, an earlier bystander's session may hold a message whose PUBACK was not
        // stored yet.
        let mut client = Client::connect(
            address,
            &Options::v5(name)
                .persistent()
                .clean_start(true)
                .keep_alive(5),
        )
        .await;
        client
            .subscribe(&format!("{name}/#"), QoS::AtLeastOnce)
            .await;
        let (stop, mut stopped) = oneshot::channel();
        let topics = [
            (format!("{name}/queued"), QoS::AtLeastOnce),
            (format!("{name}/live"), QoS::AtMostOnce),
        ];
        let task = tokio::spawn(async move {
            let mut longest = Duration::ZERO;
            let mut trips = 0;
            while stopped.try_recv().is_err() {
                for (topic, qos) in &topics {
                    let begun = Instant::now();
                    client.publish(topic, b"small", *qos).await;
                    assert_eq!(&*client.message().await.topic, topic);
                    longest = longest.max(begun.elapsed());
                    trips += 1;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            (client, longest, trips)
        });
        Self { stop, task }
    }

    /// Stops the bystander and asserts that it was never stalled.
    pub(crate) async fn was_served(self) {
        _ = self.stop.send(());
        let (mut client, longest, trips) = self.task.await.expect("a bystander that is served");
        eprintln!("a bystander made {trips} round trips, the longest of {longest:?}");
        assert!(longest < STALL_MAX, "a small client waited {longest:?}");
        client.ping().await;
    }
}
