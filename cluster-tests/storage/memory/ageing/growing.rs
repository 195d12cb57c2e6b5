//! The state grows until the cluster refuses more. The full cluster goes through failures, the
//! operator makes room, and a fleet runs while the cluster fills again.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use troupemq_mqtt::{QoS, ReasonCode};

use super::Scale;
use super::load::{self, Round};
use super::nodes::{self, WITHIN};
use crate::cluster::upgrade::lasting;
use crate::harness::client::{Client, ConnectError, Options};
use crate::harness::kit::RETAINED;
use crate::harness::memory_limit::MIB;
use crate::harness::node::Node;
use crate::harness::trio::Trio;
use crate::harness::{SOON, large, numbered, wait};
use crate::tools::load::fleet_failover::survives_a_kill_and_a_rolling_restart;

const ROUNDS: usize = 2;
/// More than a limit of 1,000 would keep.
const BROADCASTS: usize = 1_100;
const FIRMWARE: &str = "firmware";

pub(super) async fn is_refused_and_survives(scale: Scale) {
    let Some(mut trio) = nodes::start(scale, "") else {
        return;
    };
    let mut steps = Steps(Instant::now());
    let addresses = trio.all_mqtt();
    let Scale {
        devices,
        sessions,
        deleted,
        ..
    } = scale;
    for number in 0..ROUNDS {
        let round = Round { number, devices };
        round.play(&trio).await;
        round.restart(&mut trio);
    }
    disconnect(known_devices(&addresses, devices, false).await).await;
    steps.done(&trio, "aged");

    load::leave_sessions(&trio, "deleted", deleted, devices).await;
    load::leave_sessions(&trio, "kept", sessions - deleted, devices).await;
    steps.done(&trio, &format!("stored {sessions} offline sessions"));
    let documents = fill(&trio, scale, "archive").await;
    let _connected = known_devices(&addresses, devices, true).await;
    assert_full(&trio).await;
    steps.done(&trio, &format!("full after {} documents", documents.len()));

    trio.nodes[2].kill();
    nodes::wait_serving(&trio, 2);
    let _moved = known_devices(&addresses[..2], devices, true).await;
    steps.done(&trio, "two nodes serve the clients of three");
    replace_until_logs_are_purged(&trio, &documents).await;
    steps.done(&trio, "replaced retained messages");
    trio.nodes[2].launch();
    nodes::wait_serving(&trio, 3);
    let snapshots = trio.nodes[2].stderr().matches("snapshot received").count();
    assert!(snapshots > 0, "the node caught up from the log");
    steps.done(&trio, &format!("a node returned by {snapshots} snapshots"));

    nodes::command(&trio.nodes[2], "backup create");
    steps.done(&trio, "took a backup");

    trio.nodes.iter_mut().for_each(Node::kill);
    trio.nodes.iter_mut().for_each(Node::launch);
    nodes::wait_serving(&trio, 3);
    steps.done(&trio, "restarted all nodes");
    let connected = known_devices(&addresses, devices, true).await;
    assert_full(&trio).await;
    let retained = ROUNDS * (devices + load::DOCUMENTS) + devices + documents.len();
    wait::until("all retained messages are there", SOON, || {
        let parts = trio
            .nodes
            .iter()
            .map(|node| nodes::metrics(node)[RETAINED] as usize);
        (parts.sum::<usize>() == retained).then_some(())
    });
    steps.done(&trio, "the known devices returned");

    let slowest = delete_beside_a_client(&trio, deleted).await;
    steps.done(
        &trio,
        &format!("deleted {deleted} sessions, slowest round trip {slowest:.1?}"),
    );
    disconnect(connected).await;
    Round { number: 0, devices }.delete(&trio).await;
    let connect = async || {
        Client::try_connect(addresses[0], &lasting("new"))
            .await
            .ok()
    };
    let new = wait::until_async("a new session is admitted", SOON, connect).await;
    new.disconnect().await;

    load::retain(&trio, &[FIRMWARE.to_owned()], b"none").await;
    survives_a_kill_and_a_rolling_restart(&mut trio, |trio| {
        let fill_again = async {
            fill(trio, scale, "later").await;
            download_firmware(trio, scale).await;
            steps.done(trio, "devices downloaded firmware at the mark");
            broadcast_at_the_mark(trio).await;
            steps.done(trio, "offline sessions kept all broadcasts");
            assert_full(trio).await;
        };
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(fill_again));
    });
    let kept = nodes::abandoned(&trio.nodes[2], "--client-id kept-*");
    assert_eq!(kept, sessions - deleted);
    steps.done(
        &trio,
        "a fleet passed a kill and a rolling restart at the mark",
    );
}

/// The start of the current step.
struct Steps(Instant);

impl Steps {
    /// Checks that no node was killed, and prints the figures of the step.
    #[track_caller]
    fn done(&mut self, trio: &Trio, what: &str) {
        trio.assert_no_oom_kills();
        let elapsed = self.0.elapsed();
        let used = [0, 1, 2].map(|index| trio.nodes[index].memory_limit().anonymous_bytes() / MIB);
        let counted = nodes::counted_bytes(&trio.nodes[0]) / MIB;
        println!("{what}: {elapsed:.1?}, {counted} MiB counted, {used:?} MiB in use");
        self.0 = Instant::now();
    }
}

/// Each device connects, subscribes, replaces its retained state, publishes and receives.
async fn known_devices(addresses: &[SocketAddr], count: usize, have_sessions: bool) -> Vec<Client> {
    load::each(addresses, count, |address, number| async move {
        let [state, commands] = ["state", "commands"].map(|kind| format!("known/{number}/{kind}"));
        let options = lasting(&format!("known-{number}"))
            .will(&state, "down", 0)
            .retained_will();
        let mut client = load::subscribed(address, &options, &[&commands]).await;
        assert!(client.session_present() || !have_sessions);
        let code = client
            .publish_retained(&state, b"running", QoS::AtLeastOnce)
            .await;
        assert!(!code.is_error(), "{state}: {code:?}");
        round_trip(&mut client, &commands).await;
        client
    })
    .await
}

/// Also checks that each client still has its connection.
async fn disconnect(clients: Vec<Client>) {
    for mut client in clients {
        client.ping().await;
        client.disconnect().await;
    }
}

async fn round_trip(client: &mut Client, topic: &str) {
    let text = format!("{:?}", Instant::now());
    let code = client
        .publish(topic, text.as_bytes(), QoS::AtLeastOnce)
        .await;
    assert_eq!(code, ReasonCode::Success, "{topic}");
    // After a kill, the previous message may come again.
    while client.text().await != text {}
}

/// Retains large messages up to the mark, which takes less CPU than more sessions. Returns their
/// topics.
async fn fill(trio: &Trio, scale: Scale, prefix: &str) -> Vec<String> {
    const BATCH: usize = 30;
    let payload = load::document();
    let mut stored = Vec::new();
    let mut next = 0;
    wait::until_async("the cluster refuses at its mark", WITHIN, async || {
        let topics =
            [0, 1, 2].map(|node| load::topics(&format!("{prefix}/{node}"), next..next + BATCH));
        next += BATCH;
        // Each node has its own share of the room, and slows its publishers down near the mark.
        let through = |node: usize| load::try_retain(trio, node, &topics[node], &payload);
        let (first, second, third) = tokio::join!(through(0), through(1), through(2));
        let accepted = [first, second, third].concat();
        let is_refused = accepted.is_empty();
        stored.extend(accepted);
        // Messages on their way count too, so the first refusal can come early.
        (is_refused && nodes::counted_bytes(&trio.nodes[0]) >= scale.limit_bytes / 2).then_some(())
    })
    .await;
    stored
}

/// Replaces the retained file, which known devices then fetch.
async fn download_firmware(trio: &Trio, scale: Scale) {
    let image = large::payload(scale.firmware_bytes);
    // The documents that were just stored are still charged.
    wait::until_async("the file is retained", WITHIN, async || {
        load::try_retain(trio, 0, &[FIRMWARE.to_owned()], &image)
            .await
            .pop()
    })
    .await;
    load::each(&trio.all_mqtt(), scale.devices / 4, |address, number| {
        let image = image.clone();
        async move {
            let options = lasting(&format!("known-{number}"));
            let mut device = load::subscribed(address, &options, &[FIRMWARE]).await;
            device.patience = large::LONG;
            // After a kill, an earlier command may come again.
            while device.message().await.payload != image {}
            device.disconnect().await;
        }
    })
    .await;
}

/// A connected device gets each broadcast, and so does one that returns. None is dropped.
async fn broadcast_at_the_mark(trio: &Trio) {
    let topic = load::BROADCASTS;
    let mut device = load::subscribed(trio.mqtt(0), &lasting("known-0"), &[topic]).await;
    let mut watcher =
        load::subscribed(trio.mqtt(0), &Options::v5("watcher"), &["$dropped/#"]).await;
    numbered::send(&mut device, topic, 0..BROADCASTS, None).await;
    for number in 0..BROADCASTS {
        // After a kill, an earlier message may come again.
        while device.text().await.parse() != Ok(number) {}
    }
    device.disconnect().await;
    numbered::drain(trio.mqtt(1), "kept-0000001", 0..BROADCASTS).await;
    watcher.nothing().await;
}

async fn assert_full(trio: &Trio) {
    for node in &trio.nodes {
        wait::until("the node reports that it is full", SOON, || {
            (nodes::metrics(node)["troupemq_memory_full"] == 1.0).then_some(())
        });
        match Client::try_connect(node.mqtt(), &lasting("refused"))
            .await
            .err()
        {
            Some(ConnectError::Refused(connack)) => {
                assert_eq!(connack.reason_code, ReasonCode::QuotaExceeded)
            }
            other => panic!("{} does not refuse a new session: {other:?}", node.name),
        }
    }
    assert!(
        load::try_retain(trio, 0, &["new".to_owned()], b"new")
            .await
            .is_empty()
    );
}

/// Writes until both running nodes have taken two snapshots of the shard. The second purges the
/// log up to the first.
async fn replace_until_logs_are_purged(trio: &Trio, documents: &[String]) {
    let payload = load::document();
    let topics = vec![documents[0].clone(); 64];
    let metric = "troupemq_raft_snapshot_index{group=\"0\"}";
    let mut seen = [HashSet::new(), HashSet::new()];
    wait::until_async("two snapshots are taken", WITHIN, async || {
        load::retain(trio, &topics, &payload).await;
        for (node, indexes) in trio.nodes.iter().zip(&mut seen) {
            indexes.insert(nodes::metrics(node)[metric] as u64);
        }
        seen.iter().all(|indexes| indexes.len() > 2).then_some(())
    })
    .await;
}

/// Returns the slowest round trip of a client, which must keep its connection.
async fn delete_beside_a_client(trio: &Trio, count: usize) -> Duration {
    const PAUSE: Duration = Duration::from_millis(20);
    let mut client = load::subscribed(trio.mqtt(0), &lasting("kept-0000000"), &[]).await;
    let (stop, mut stopped) = oneshot::channel::<()>();
    let bystander = tokio::spawn(async move {
        let mut slowest = Duration::ZERO;
        loop {
            let sent = Instant::now();
            round_trip(&mut client, "commands/kept-0000000").await;
            slowest = slowest.max(sent.elapsed());
            if tokio::time::timeout(PAUSE, &mut stopped).await.is_ok() {
                client.disconnect().await;
                return slowest;
            }
        }
    });
    assert_eq!(
        nodes::abandoned(&trio.nodes[0], "--client-id deleted-* --delete"),
        count
    );
    drop(stop);
    let slowest = bystander.await.expect("the client is undisturbed");
    assert!(
        slowest < Duration::from_secs(5),
        "a round trip took {slowest:?}"
    );
    slowest
}
