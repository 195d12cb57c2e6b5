//! With default settings, a long queue keeps all its messages, and each takes a few bytes of memory.

use super::{allocated_bytes, counted_bytes, default_trio, restart_last};
use crate::harness::client::{Client, Options};
use crate::harness::kit::{DROPPED, QUEUED};
use crate::harness::large::{self, Bystander, LONG};
use crate::harness::numbered::{self, drain, leave, send};
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::wait;

const DAY_S: u32 = 86_400;
/// What a node may use however short its queues are.
const FIXED_BYTES: f64 = 16_384.0;

/// 30 MiB for 5,000,000 messages, or 50 MiB with expiry.
fn allowed_bytes(count: usize, expiry_s: Option<u32>) -> f64 {
    let mib = if expiry_s.is_some() { 50 } else { 30 };
    (mib * large::MIB) as f64 / 5e6 * count as f64
}

/// Queues messages for the offline session `backend`, and checks what the nodes count for them.
async fn fill(trio: &Trio, count: usize, expiry_s: Option<u32>) {
    leave(trio.mqtt(0), "backend", "readings").await;
    let mut publisher = large::connect(trio.mqtt(1), &Options::v5("devices")).await;
    send(&mut publisher, "readings", 0..count, expiry_s).await;
    wait_queued(trio, count);
    let allowed = allowed_bytes(count, expiry_s) + FIXED_BYTES;
    for node in &trio.nodes {
        wait::until("the queue counts a few bytes for a message", LONG, || {
            let bytes = counted_bytes(node, "queues");
            (bytes > 0.0 && bytes <= allowed).then_some(())
        });
    }
}

fn sum(trio: &Trio, name: &str) -> f64 {
    trio.nodes.iter().map(|node| node.metric(name)).sum()
}

fn wait_queued(trio: &Trio, count: usize) {
    wait::until(&format!("{count} messages are queued"), LONG, || {
        (sum(trio, QUEUED) == count as f64).then_some(())
    });
}

/// Ends the session `backend` beside another client. Its successor gets only later messages, also
/// after all nodes were killed while they deleted the old ones.
async fn end_session(trio: &mut Trio) {
    let bystander = Bystander::start(trio.mqtt(1), "bystander").await;
    let options = numbered::session("backend").clean_start(true);
    let successor = Client::subscribed(trio.mqtt(0), &options, &["later"]).await;
    successor.disconnect().await;
    let mut publisher = Client::connect(trio.mqtt(1), &Options::v5("devices")).await;
    send(&mut publisher, "later", 0..10, None).await;
    bystander.was_served().await;
    for node in &mut trio.nodes {
        node.kill();
    }
    trio.start_all();
    drain(trio.mqtt(2), "backend", 0..10).await;
    for node in &trio.nodes {
        wait::until("the old queue is not counted", LONG, || {
            (counted_bytes(node, "queues") <= FIXED_BYTES / 4.0).then_some(())
        });
    }
}

#[tokio::test]
async fn a_backend_that_was_away_gets_12_000_of_12_000_readings() {
    let mut trio = default_trio(Weight::Cluster);
    trio.start_all();
    fill(&trio, 12_000, None).await;
    restart_last(&mut trio);
    drain(trio.mqtt(2), "backend", 0..12_000).await;
    assert_eq!(sum(&trio, DROPPED), 0.0);
}

/// A week of commands, one every five minutes.
#[tokio::test]
async fn a_sleeping_device_gets_all_2_016_commands() {
    let mut trio = default_trio(Weight::Cluster);
    trio.start_all();
    let device = Options::v3("device").persistent();
    let client = Client::subscribed(trio.mqtt(0), &device, &["commands"]).await;
    client.disconnect().await;
    let mut backend = Client::connect(trio.mqtt(1), &Options::v3("backend")).await;
    send(&mut backend, "commands", 0..2_016, None).await;
    let mut client = Client::connect(trio.mqtt(2), &device).await;
    for number in 0..2_016 {
        assert_eq!(client.text().await.parse(), Ok(number));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_queue_with_expiry_is_small_and_ends_with_its_session() {
    let mut trio = default_trio(Weight::Cluster);
    trio.start_all();
    fill(&trio, 6_000, Some(DAY_S)).await;
    end_session(&mut trio).await;
}

mod slow {
    mod alone {
        use super::super::*;

        const COUNT: usize = 5_000_000;

        /// Compares the memory of a restarted node, whose caches are empty, with and without the
        /// queue.
        async fn filled(expiry_s: Option<u32>) -> Trio {
            let mut trio = default_trio(Weight::Whole);
            trio.start_all();
            let idle_bytes = allocated_bytes(&trio.nodes[2]);
            fill(&trio, COUNT, expiry_s).await;
            restart_last(&mut trio);
            wait::until("the queue takes little memory", LONG, || {
                let bytes = allocated_bytes(&trio.nodes[2]) - idle_bytes;
                println!("{:.1} MiB", bytes / large::MIB as f64);
                (bytes <= allowed_bytes(COUNT, expiry_s)).then_some(())
            });
            trio
        }

        #[tokio::test]
        async fn five_million_messages_take_30_mib_and_arrive_in_order() {
            let trio = filled(None).await;
            drain(trio.mqtt(2), "backend", 0..COUNT).await;
        }

        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn five_million_messages_with_expiry_take_50_mib_and_end_with_their_session() {
            end_session(&mut filled(Some(DAY_S)).await).await;
        }
    }
}
