//! KubeMQ's patterns against plain MQTT on the same nodes, and against NATS JetStream. Each scene runs
//! on one node and on three.
//!
//! `common/environment.rs` lists the environment variables. `TROUPEMQ_BENCH_NODES=1` or `3` selects
//! one size. The scene `nats` needs `nats-server`.

// Like a test, a benchmark prints and may panic on a broken assumption.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
// Sleeping is needed: other processes must be polled.
#![allow(clippy::disallowed_methods)]

#[path = "../stored_queues/client.rs"]
#[allow(dead_code, reason = "shared with another benchmark")]
mod client;
#[path = "../common/mod.rs"]
mod common;
#[path = "../bounds/measure.rs"]
#[allow(dead_code, reason = "shared with another benchmark")]
mod measure;
mod nats;
mod scenes;

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use common::Failure;
use common::environment::{self, Program, Scenes};
use common::nodes::{Shape, Trio};
use common::report::Report;

/// The clients of the queue scenes, and of the scenes with pairs.
const PUBLISHERS: usize = 100;
const MEMBERS: usize = 10;
const PAIRS: usize = 20;
const IN_FLIGHT: u16 = 16;
const PAIR_IN_FLIGHT: u16 = 64;
const PAYLOAD_BYTES: usize = 64;

/// One scene on one cluster size.
pub struct Run<'a> {
    program: &'a Program,
    nodes: usize,
    is_quick: bool,
    report: &'a mut Report,
}

/// Nodes with a second listener that has KubeMQ's grammar, and a gRPC port.
pub struct Servers {
    trio: Trio,
    kubemq: Vec<SocketAddr>,
    grpc: Vec<SocketAddr>,
}

fn free_addresses(count: usize) -> Result<Vec<SocketAddr>, Failure> {
    let listeners = (0..count).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).collect::<Result<Vec<_>, _>>()?;
    Ok(listeners.iter().map(TcpListener::local_addr).collect::<Result<_, _>>()?)
}

impl Run<'_> {
    /// A `Shape` is the same for all nodes, so they are restarted with ports of their own.
    fn start(&self) -> Result<Servers, Failure> {
        let mut trio = Trio::start_as(self.program, &Shape { nodes: self.nodes, queue_max: 100_000, ..Shape::default() })?;
        let mut kubemq = free_addresses(2 * self.nodes)?;
        let grpc = kubemq.split_off(self.nodes);
        for (node, (mqtt, grpc)) in trio.nodes.iter_mut().zip(kubemq.iter().zip(&grpc)) {
            node.reap();
            let file = node.data().with_file_name("config.xml");
            let added = format!(
                "<tcp-listener><port>{}</port><bind-address>127.0.0.1</bind-address><topic-grammar>kubemq</topic-grammar>
                </tcp-listener></listeners><kubemq><grpc><port>{}</port></grpc></kubemq>",
                mqtt.port(),
                grpc.port()
            );
            fs::write(&file, fs::read_to_string(&file)?.replace("</listeners>", &added))?;
        }
        trio.start_all()?;
        trio.wait_ready()?;
        trio.wait_spread()?;
        Ok(Servers { trio, kubemq, grpc })
    }

    /// The warm-up and the measured time of a flow.
    fn times(&self) -> (Duration, Duration) {
        if self.is_quick {
            (Duration::from_millis(500), Duration::from_secs(1))
        } else {
            (Duration::from_secs(2), Duration::from_secs(8))
        }
    }

    fn add_for(&mut self, program: &'static str, what: &str, value: String, goal: Option<(&str, bool)>) {
        let what = format!("{what}, {}", if self.nodes == 1 { "one node" } else { "three nodes" });
        self.report.add(&what, program, value, goal.map(|(goal, is_met)| (goal.to_owned(), is_met)));
    }

    fn add(&mut self, what: &str, value: String, goal: Option<(&str, bool)>) {
        self.add_for(self.program.name, what, value, goal);
    }
}

type Scene = fn(&mut Run<'_>) -> Result<(), Failure>;

fn main() -> ExitCode {
    common::exit("kubemq", run)
}

/// Returns false if a goal was missed.
fn run() -> Result<bool, Failure> {
    let (began, is_quick, program, wanted) = (Instant::now(), environment::is_quick(), Program::under_test()?, Scenes::read());
    let mut report = Report::new(&(environment::variables(&[]).concat() + "make bench-kubemq"), is_quick);
    let only = environment::number("TROUPEMQ_BENCH_NODES", 0)?;
    let scenes: [(&str, Scene); 7] = [
        ("queue", scenes::queue),
        ("events", scenes::events),
        ("store", scenes::store),
        ("rpc", scenes::rpc),
        ("replay", scenes::replay),
        ("channels", scenes::channels),
        ("nats", nats::run),
    ];
    for (name, scene) in scenes.into_iter().filter(|(name, _)| wanted.wants(name)) {
        for nodes in [1, 3].into_iter().filter(|nodes| only == 0 || only == *nodes) {
            eprintln!("{name}, {nodes} ({} s)", began.elapsed().as_secs());
            let mut run = Run { program: &program, nodes, is_quick, report: &mut report };
            if let Err(error) = scene(&mut run) {
                run.add(name, format!("not run to its end: {error}"), Some(("", false)));
            }
        }
    }
    let is_reached = report.finish(began.elapsed());
    println!("TroupeMQ acknowledges a queue message or stored event after fsync on a majority of the nodes.");
    println!(
        "JetStream with file storage acknowledges it after a write on a majority, and by default calls fsync every two minutes."
    );
    Ok(is_reached)
}
