//! Measures what a million queued messages of 300 bytes cost one node.
//!
//! Each scene fills a fresh node while its sessions are offline, kills and restarts
//! it, and drains it, checking order and count. A quick run divides all numbers by 20.
//! `TROUPEMQ_BENCH_SEED` seeds the payloads, and `common/environment.rs` lists the other variables.

// Truncation to one byte is intended.
#![allow(clippy::cast_possible_truncation)]

mod node;

use std::thread;
use std::time::{Duration, Instant};

use self::node::Node;
use crate::common::Failure;
use crate::common::blocking_client::Client;
use crate::common::environment::{self, Program, pick};
use crate::common::suite::{Scene, Suite};

const PAYLOAD_BYTES: usize = 300;
const THREADS: usize = 4;
/// The pause before memory is read, so that the engine can flush and the allocator release memory.
const SETTLE: Duration = Duration::from_secs(5);
const MIB: f64 = 1024.0 * 1024.0;

struct Queues {
    sessions: usize,
    /// Messages per session.
    messages: usize,
    /// All sessions get the same messages.
    fan_out: bool,
}

pub(crate) const SUITE: Suite = Suite {
    scenes: &[
        Scene::new("many", "1,000 sessions with 1,000 messages each", |run| {
            fill_and_drain(run.program, "many", 1000, 1000, false)
        }),
        Scene::new("one", "one session with a million messages", |run| {
            fill_and_drain(run.program, "one", 1, 1_000_000, false)
        }),
        Scene::new(
            "fan-out",
            "20 sessions with the same 50,000 messages",
            |run| fill_and_drain(run.program, "fan-out", 20, 50_000, true),
        ),
        Scene::new(
            "ten-million",
            "1,000 sessions with 10,000 messages each; runs only if it is selected",
            |run| fill_and_drain(run.program, "ten-million", 1000, 10_000, false),
        )
        .optional(),
    ],
    prepare: print_head,
    ..Suite::new(
        "stored-queues",
        "memory, restart and rates with a million queued messages",
    )
};

fn read_seed() -> Result<u64, Failure> {
    environment::number("TROUPEMQ_BENCH_SEED", 1)
}

fn print_head() -> Result<(), Failure> {
    println!(
        "stored_queues: seed {}, payloads of {PAYLOAD_BYTES} bytes, {}",
        read_seed()?,
        Program::under_test()?.path.display()
    );
    Ok(())
}

fn fill_and_drain(
    program: &Program,
    name: &str,
    sessions: usize,
    messages: usize,
    fan_out: bool,
) -> Result<(), Failure> {
    let seed = read_seed()?;
    let scale = pick(1_usize, 20);
    let (sessions, messages) = if messages > sessions {
        (sessions, messages / scale)
    } else {
        (sessions / scale, messages)
    };
    let scene = &Queues {
        sessions,
        messages,
        fan_out,
    };
    let total = scene.sessions * scene.messages;
    println!("\n{name}: {sessions} sessions x {messages} messages");
    let mut node = Node::start(program);
    let idle = node.resident();
    (0..scene.sessions).for_each(|number| {
        let mut client = Client::connect(node.address, &session(number), true);
        client.subscribe(&topic(scene, number));
        client.disconnect();
    });

    let began = Instant::now();
    let topics: Vec<usize> = if scene.fan_out {
        vec![0]
    } else {
        (0..scene.sessions).collect()
    };
    thread::scope(|scope| {
        for part in topics.chunks(topics.len().div_ceil(THREADS)) {
            let node = &node;
            scope.spawn(move || {
                let mut client =
                    Client::connect(node.address, &format!("publisher{}", part[0]), false);
                for sequence in 0..scene.messages {
                    for number in part {
                        client.publish(&topic(scene, *number), &payload(seed, *number, sequence));
                    }
                }
                client.await_acknowledgements();
            });
        }
    });
    let filled = began.elapsed();
    let at_once = node.resident();
    thread::sleep(SETTLE);
    println!(
        "  filled       {:>9.0} queued/s",
        total as f64 / filled.as_secs_f64()
    );
    println!(
        "  memory       {:>9.1} MiB idle, {:.1} filled, {:.1} settled, {:.1} peak",
        mib(idle),
        mib(at_once),
        mib(node.resident()),
        mib(node.peak())
    );
    println!(
        "  per message  {:>9.0} bytes of memory",
        node.resident().saturating_sub(idle) as f64 / total as f64
    );

    node.kill();
    let began = Instant::now();
    node.start_again();
    let connected = began.elapsed();
    Client::connect(node.address, &session(0), true)
        .glance(|topic_bytes, bytes| check(scene, seed, 0, 0, topic_bytes, bytes));
    let served = began.elapsed();
    println!(
        "  restart      {:>9.2} s to the first CONNACK, {:.2} s to the first message",
        connected.as_secs_f64(),
        served.as_secs_f64()
    );
    thread::sleep(SETTLE);
    println!(
        "  memory       {:>9.1} MiB after the restart, {:.1} peak",
        mib(node.resident()),
        mib(node.peak())
    );

    let began = Instant::now();
    let numbers: Vec<usize> = (0..scene.sessions).collect();
    thread::scope(|scope| {
        for part in numbers.chunks(scene.sessions.div_ceil(THREADS)) {
            let node = &node;
            scope.spawn(move || {
                for number in part {
                    let mut client = Client::connect(node.address, &session(*number), true);
                    let mut sequence = 0;
                    client.receive(scene.messages, |topic_bytes, bytes| {
                        check(scene, seed, *number, sequence, topic_bytes, bytes);
                        sequence += 1;
                    });
                    client.disconnect();
                }
            });
        }
    });
    let drained = began.elapsed();
    thread::sleep(SETTLE);
    println!(
        "  drained      {:>9.0} messages/s, all in order, none missing, no duplicates",
        total as f64 / drained.as_secs_f64()
    );
    println!(
        "  memory       {:>9.1} MiB drained, {:.1} peak",
        mib(node.resident()),
        mib(node.peak())
    );
    Ok(())
}

fn session(number: usize) -> String {
    format!("session{number}")
}

fn topic(scene: &Queues, number: usize) -> String {
    if scene.fan_out {
        "all".to_owned()
    } else {
        format!("s/{number}")
    }
}

/// The topic number, the message number, and bytes derived from both and the seed.
fn payload(seed: u64, number: usize, sequence: usize) -> Vec<u8> {
    let mut bytes = [number as u64, sequence as u64]
        .map(u64::to_be_bytes)
        .as_flattened()
        .to_vec();
    let mut state = seed ^ (number as u64) << 32 ^ sequence as u64;
    while bytes.len() < PAYLOAD_BYTES {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        bytes.push((state >> 56) as u8);
    }
    bytes
}

fn check(
    scene: &Queues,
    seed: u64,
    number: usize,
    sequence: usize,
    topic_bytes: &[u8],
    bytes: &[u8],
) {
    assert_eq!(topic_bytes, topic(scene, number).as_bytes());
    let number = if scene.fan_out { 0 } else { number };
    assert!(
        bytes == payload(seed, number, sequence),
        "expected message number {sequence}: {:?}",
        bytes.get(..16)
    );
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / MIB
}
