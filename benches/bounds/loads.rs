//! The traffic of the scenes.

use std::net::SocketAddr;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::common::Failure;
use crate::common::blocking_client::Client;
use crate::common::environment::Program;

pub(crate) const FIRMWARE_BYTES: usize = 1_000_000;
pub(crate) const QUEUED_BYTES: usize = 200_000;
/// The offline sessions that large messages are queued for.
pub(crate) const SESSIONS: usize = 400;
const THREADS: usize = 16;

/// Bytes that do not compress.
pub(crate) fn payload(bytes: usize) -> Vec<u8> {
    (0..bytes).map(|_| rand::random()).collect()
}

/// Calls `visit` with each number below `count` and a node for it, from several threads.
fn each(nodes: &[SocketAddr], count: usize, visit: impl Fn(SocketAddr, usize) + Sync) {
    thread::scope(|scope| {
        for first in 0..THREADS {
            let visit = &visit;
            scope.spawn(move || {
                (first..count)
                    .step_by(THREADS)
                    .for_each(|number| visit(nodes[number % nodes.len()], number))
            });
        }
    });
}

/// Creates offline sessions that subscribe to `<name>/all`, or else each to `<name>/<number>`.
pub(crate) fn sessions(nodes: &[SocketAddr], name: &str, count: usize, common_topic: bool) {
    each(nodes, count, |node, number| {
        let mut client = Client::connect(node, &format!("{name}-{number}"), true);
        client.subscribe(&if common_topic {
            format!("{name}/all")
        } else {
            format!("{name}/{number}")
        });
        client.disconnect();
    });
}

pub(crate) fn publish_firmware(node: SocketAddr, name: &str) -> Vec<u8> {
    let mut publisher = Client::connect(node, &format!("{name}-publisher"), false);
    let firmware = payload(FIRMWARE_BYTES);
    publisher.publish(&format!("{name}/all"), &firmware);
    publisher.await_acknowledgements();
    firmware
}

/// Resumes each session and checks its message.
pub(crate) fn receive_firmware(nodes: &[SocketAddr], name: &str, count: usize, firmware: &[u8]) {
    each(nodes, count, |node, number| {
        let mut client = Client::connect(node, &format!("{name}-{number}"), true);
        client.receive(1, |_, payload| {
            assert!(payload == firmware, "session {number} got another payload")
        });
        client.disconnect();
    });
}

/// Queues large messages for the `SESSIONS`. With a deadline, all expire within a second of it.
pub(crate) fn queue(node: SocketAddr, name: &str, messages: usize, deadline: Option<Instant>) {
    let mut publisher = Client::connect(node, &format!("{name}-publisher"), false);
    let payload = payload(QUEUED_BYTES);
    publisher.window = 16;
    for number in 0..messages {
        let left = deadline.map(|deadline| {
            deadline.saturating_duration_since(Instant::now()) + Duration::from_secs(1)
        });
        publisher.expiry_s = left.map(|left| u32::try_from(left.as_secs()).unwrap_or(u32::MAX));
        publisher.publish(&format!("{name}/{}", number % SESSIONS), &payload);
    }
    publisher.await_acknowledgements();
}

/// Publishes 500 kB messages to ten clean sessions that never read, and returns those.
pub(crate) fn stall(nodes: &[SocketAddr], messages: usize) -> Vec<Client> {
    let subscribe = |number| {
        let mut client = Client::connect(nodes[0], &format!("stalled-{number}"), false);
        client.subscribe(&format!("stalled/{number}"));
        client
    };
    let stalled = (0..10).map(subscribe).collect();
    let payload = payload(500_000);
    each(nodes, 10, |node, number| {
        let mut publisher = Client::connect(node, &format!("stalling-{number}"), false);
        publisher.window = 8;
        (0..messages).for_each(|_| publisher.publish(&format!("stalled/{number}"), &payload));
        publisher.await_acknowledgements();
    });
    stalled
}

/// Runs `troupemq bench` with 100 publishers. Returns the received messages per second, and the
/// lost ones.
pub(crate) fn flood(
    program: &Program,
    nodes: &[SocketAddr],
    arguments: &str,
    seconds: usize,
) -> Result<(f64, f64), Failure> {
    let output = Command::new(&program.path)
        .arg("bench")
        .args(arguments.split_whitespace())
        .args([
            "--publishers",
            "100",
            "--quiet",
            "--json",
            "-",
            "--duration",
            &seconds.to_string(),
        ])
        .args(nodes.iter().map(ToString::to_string))
        .output()?;
    let json: Value = serde_json::from_slice(&output.stdout)?;
    let figure = |key: &str| {
        json["figures"][key]
            .as_f64()
            .ok_or_else(|| format!("{arguments}: {}", json["faults"]))
    };
    Ok((figure("received_per_s")?, figure("lost")?))
}
