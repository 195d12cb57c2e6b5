//! Clients with ever new names pass through three nodes, whose live state stays the same. A node
//! that keeps anything for each name allocates more and more.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use troupemq_mqtt::QoS::{self, AtLeastOnce, AtMostOnce, ExactlyOnce};
use troupemq_mqtt::packet::Publish;

use crate::harness::client::{Client, Gone, Options, publish};
use crate::harness::config::Config;
use crate::harness::kit::expiring;
use crate::harness::large::{LONG, MIB};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};
use crate::tools::load::fleet_failover::shipped_cluster;

const ALLOCATED: &str = "troupemq_memory_allocated_bytes";
/// So many clients at a time share their log entries.
const CONCURRENT_CLIENTS: usize = 200;
/// The nodes are measured after each round.
const ROUND_CLIENTS: usize = 2_000;
/// Each client retains a value. The other kinds of churn are dearer, so one in this many has each.
const KINDS: usize = 20;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The names are long, so that a leak of one shows, and the bounded tables are full before 200,000
/// clients.
fn name_of(number: usize) -> String {
    format!("{number:x>128}")
}

async fn connect(address: SocketAddr, options: &Options) -> Option<Client> {
    let mut client = Client::try_connect(address, options).await.ok()?;
    client.patience = LONG;
    Some(client)
}

async fn send(client: &mut Client, packet: Publish) -> Option<()> {
    let id = client.start_publish(packet).await.ok()??;
    (!client.acknowledgement(id).await.ok()?.is_error()).then_some(())
}

async fn subscribe(client: &mut Client, filter: &str) -> Option<()> {
    (!client
        .try_subscribe(filter, ExactlyOnce)
        .await
        .ok()?
        .is_error())
    .then_some(())
}

/// One client, whose session, messages and shared subscription all end within two seconds.
/// Returns `None` if a node refuses or disconnects it.
async fn device(addresses: &[SocketAddr], number: usize) -> Option<()> {
    let name = name_of(number);
    let kind = number % KINDS;
    let address = |offset: usize| addresses[(number + offset) % addresses.len()];
    let [state, own] = ["state", "own"].map(|prefix| format!("{prefix}/{name}"));
    let message = |topic: &str, qos| expiring(topic, b"42", qos, 1);
    let mut options = Options::v5(&name).username(&name).connack_within(LONG);
    if kind < 5 {
        options = options.persistent().expiry(2);
    }
    if matches!(kind, 0 | 5) {
        let delay_s = u32::from(kind == 0);
        options = options.will(&state, "gone", delay_s).retained_will();
        options = options.with(|connect| {
            let will = connect.will.as_mut().unwrap();
            will.properties.message_expiry_interval = Some(1);
        });
    }
    let mut client = connect(address(0), &options).await?;
    let retained = |packet| Publish {
        retain: true,
        ..packet
    };
    let qos = if kind == 1 { ExactlyOnce } else { AtLeastOnce };
    send(&mut client, retained(message(&state, qos))).await?;
    match kind {
        // A takeover through another node.
        2 => client = connect(address(1), &options).await?,
        // A message expires in the session's queue, or in that of its shared subscription.
        3 | 4 => {
            let shared = format!("$share/{name}/{own}");
            subscribe(&mut client, if kind == 3 { &own } else { &shared }).await?;
            client.auto_ack = false;
            send(&mut client, message(&own, AtLeastOnce)).await?;
        }
        // A request and its reply.
        6 => {
            subscribe(&mut client, &format!("{own}/+")).await?;
            send(&mut client, message(&format!("{own}/reply"), ExactlyOnce)).await?;
        }
        // A job for the backend's shared subscription.
        7 => send(&mut client, message(&format!("jobs/{name}"), AtLeastOnce)).await?,
        // The deletion of a retained message.
        8 => send(&mut client, retained(publish(&state, b"", AtLeastOnce))).await?,
        // A dead message.
        9 => send(&mut client, message(&own, AtLeastOnce)).await?,
        10 => {
            client.disconnect().await;
            return Some(());
        }
        _ => {}
    }
    // A reset frees the port at once.
    client.reset();
    Some(())
}

/// Returns the number of failed attempts. Nodes that are short of CPU refuse clients, which try
/// again.
async fn play(addresses: Vec<SocketAddr>, numbers: Range<usize>) -> usize {
    let next = Arc::new(AtomicUsize::new(numbers.start));
    let worker = |_| {
        let (addresses, next) = (addresses.clone(), Arc::clone(&next));
        let end = numbers.end;
        async move {
            let mut failures = 0;
            while let number = next.fetch_add(1, Ordering::Relaxed)
                && number < end
            {
                let deadline = Instant::now() + LONG;
                while device(&addresses, number).await.is_none() {
                    assert!(Instant::now() < deadline, "client {number} is not served");
                    failures += 1;
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
            failures
        }
    };
    let workers: JoinSet<usize> = (0..CONCURRENT_CLIENTS).map(worker).collect();
    workers.join_all().await.into_iter().sum()
}

/// Takes the messages of its filters for ever, and connects again if it must.
async fn read(address: SocketAddr, options: Options, filters: &[&str], qos: QoS) {
    loop {
        if let Some(mut client) = connect(address, &options).await {
            for filter in filters {
                // A failure shows at the next read.
                _ = client.try_subscribe(filter, qos).await;
            }
            while !matches!(client.try_message(LONG).await, Err(Gone::Closed(_))) {}
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Returns each node's allocated bytes after each round.
async fn soak(mut trio: Trio, clients: usize) -> [Vec<f64>; 3] {
    let wait = "<shared-subscriptions><member-wait>1</member-wait></shared-subscriptions></mqtt>";
    for node in &mut trio.nodes {
        let files = node.config.files.as_mut().expect("the node's files");
        files.config = files.config.replace("</mqtt>", wait);
    }
    trio.start_all();
    let mut readers = JoinSet::new();
    let backend = Options::v5("backend").persistent();
    let filters = &["$share/backend/jobs/#", "$dead/own/#", "$expired/own/#"];
    readers.spawn(read(trio.mqtt(0), backend, filters, AtLeastOnce));
    let filters = &["state/#", "$client-events/#"];
    readers.spawn(read(
        trio.mqtt(1),
        Options::v5("watcher"),
        filters,
        AtMostOnce,
    ));
    let began = Instant::now();
    let mut series: [Vec<f64>; 3] = Default::default();
    for first in (0..clients).step_by(ROUND_CLIENTS) {
        let end = first + ROUND_CLIENTS;
        let failures = play(trio.all_mqtt(), first..end).await;
        let allocated = [0, 1, 2].map(|node| trio.nodes[node].metric(ALLOCATED));
        for (series, bytes) in series.iter_mut().zip(allocated) {
            series.push(bytes);
        }
        let mib = allocated.map(|bytes| bytes / MIB as f64);
        let seconds = began.elapsed().as_secs();
        println!("{end:>7} clients, {seconds:>4} s: {mib:6.2?} MiB allocated, {failures} retries");
    }
    wait::until("only the subscribers' sessions are left", SOON, || {
        let sum = |name| trio.nodes.iter().map(|it| it.metric(name)).sum::<f64>();
        let sessions = sum("com_hivemq_sessions_overall_current");
        let retained = sum("com_hivemq_messages_retained_current");
        ((sessions, retained) == (2.0, 0.0)).then_some(())
    });
    series
}

#[tokio::test]
async fn the_allocated_bytes_follow_the_stored_state() {
    const PAYLOAD_BYTES: usize = 500_000;
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut client = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let before = node.metric(ALLOCATED);
    for number in 0..20 {
        let topic = format!("state/{number}");
        let payload = vec![number; PAYLOAD_BYTES];
        client.publish_retained(&topic, &payload, AtLeastOnce).await;
    }
    let grown = node.metric(ALLOCATED) - before;
    let payloads = grown / PAYLOAD_BYTES as f64;
    assert!((15.0..200.0).contains(&payloads), "{grown} bytes");
}

mod slow {
    mod alone {
        use super::super::*;

        /// Caches and memtables fill and empty in turn, by several MiB. So the allocated bytes at a
        /// number of clients are their mean over the 100,000 clients up to that number.
        fn allocated_at(series: &[f64], clients: usize) -> f64 {
            let samples = &series[(clients - 100_000) / ROUND_CLIENTS..clients / ROUND_CLIENTS];
            samples.iter().sum::<f64>() / samples.len() as f64
        }

        #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
        async fn the_last_200_000_of_500_000_clients_add_at_most_2_mib() {
            let series = soak(shipped_cluster(Weight::Whole), 500_000).await;
            let added_mib = series.map(|series| {
                (allocated_at(&series, 500_000) - allocated_at(&series, 300_000)) / MIB as f64
            });
            println!("the last 200,000 clients added {added_mib:.2?} MiB");
            assert!(added_mib.iter().all(|mib| *mib <= 2.0));
        }
    }
}
