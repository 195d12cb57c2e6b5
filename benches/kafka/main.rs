//! The Kafka bridge against a paho subscriber that writes batches with confluent-kafka.
//!
//! Each moves the same backlog of QoS 1 messages to librdkafka's mock cluster, with `acks=all` and
//! idempotence, and releases a message only after Kafka has acknowledged it. The backlog is built
//! first, so the publisher does not limit the rate.
//!
//! `common/environment.rs` lists the environment variables. `TROUPEMQ_BENCH_MESSAGES` sets the size
//! of the backlog, and `TROUPEMQ_BENCH_NODES=1` or `3` selects one cluster size.

// Like a test, a benchmark prints and may panic on a broken assumption.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
// Sleeping is needed: other processes must be polled.
#![allow(clippy::disallowed_methods)]

#[path = "../stored_queues/client.rs"]
#[allow(dead_code, reason = "shared with another benchmark")]
mod client;
#[path = "../common/mod.rs"]
mod common;

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use client::Client;
use common::Failure;
use common::environment::{self, Program};
use common::nodes::{Shape, Trio};
use common::report::Report;

const PAYLOAD: [u8; 200] = [b'x'; 200];
const TOPICS: usize = 1_000;
const GOAL: f64 = 2.0;
const PATIENCE: Duration = Duration::from_secs(600);

fn main() -> ExitCode {
    common::exit("kafka", run)
}

/// Returns false if a goal was missed.
fn run() -> Result<bool, Failure> {
    let (began, quick, program) = (Instant::now(), environment::is_quick(), Program::under_test()?);
    let command = environment::variables(&[]).concat() + "make bench-kafka";
    let mut report = Report::new(&command, quick);
    let count = environment::number("TROUPEMQ_BENCH_MESSAGES", if quick { 20_000 } else { 300_000 })?;
    let only = environment::number("TROUPEMQ_BENCH_NODES", 0)?;
    for nodes in [1, 3].into_iter().filter(|nodes| only == 0 || only == *nodes) {
        let size = if nodes == 1 { "one node" } else { "three nodes" };
        let start = || {
            let trio = Trio::start_as(&program, &Shape { nodes, queue_max: count, ..Shape::default() })?;
            trio.wait_spread().map(|()| trio)
        };
        let bridge = bridge_rate(&start()?, count)?;
        let paho = paho_rate(&start()?, count)?;
        report.add(&format!("bridge, {size}"), program.name, format!("{bridge:.0} messages/s"), None);
        report.add(&format!("paho with confluent-kafka, {size}"), program.name, format!("{paho:.0} messages/s"), None);
        let goal = (format!("at least {GOAL}"), bridge >= GOAL * paho);
        report.add(&format!("ratio, {size}"), program.name, format!("{:.1}", bridge / paho), Some(goal));
    }
    Ok(report.finish(began.elapsed()))
}

fn bridge_rate(trio: &Trio, count: usize) -> Result<f64, Failure> {
    let kafka = Kafka::start()?;
    let folder = trio.nodes[0].data().with_file_name("..").join("extensions/hivemq-kafka-extension/conf");
    std::fs::create_dir_all(&folder)?;
    let file = format!(
        "<kafka-configuration><kafka-clusters><kafka-cluster><id>mock</id><bootstrap-servers>{}</bootstrap-servers></kafka-cluster>\
         </kafka-clusters><mqtt-to-kafka-mappings><mqtt-to-kafka-mapping><id>readings</id><cluster-id>mock</cluster-id>\
         <mqtt-topic-filters><mqtt-topic-filter>readings/#</mqtt-topic-filter></mqtt-topic-filters><kafka-topic>readings</kafka-topic>\
         </mqtt-to-kafka-mapping></mqtt-to-kafka-mappings></kafka-configuration>",
        kafka.servers
    );
    std::fs::write(folder.join("config.xml"), file)?;
    trio.nodes.iter().try_for_each(|node| node.signal("HUP").map(drop))?;
    let connected = || trio.sum("troupemq_kafka_connected") >= 1.0;
    wait("the bridge connects", connected)?;
    kafka.signal("STOP")?;
    fill(trio, count);
    kafka.signal("CONT")?;
    // As for paho, the time starts with the first message.
    let written = || trio.sum("kafka_extension_total_success_count");
    wait("the bridge writes", || written() > 0.0)?;
    let (began, before) = (Instant::now(), written());
    wait("the backlog drains", || written() >= count as f64)?;
    Ok((count as f64 - before) / began.elapsed().as_secs_f64())
}

fn paho_rate(trio: &Trio, count: usize) -> Result<f64, Failure> {
    let (kafka, address) = (Kafka::start()?, trio.nodes[0].mqtt);
    let mut subscriber = Client::connect(address, "forwarder", true);
    subscriber.subscribe("readings/#");
    subscriber.disconnect();
    fill(trio, count);
    let output = peer().args(["forward", &address.port().to_string(), &kafka.servers, &count.to_string()]).output()?;
    let seconds = String::from_utf8_lossy(&output.stdout).trim().parse::<f64>();
    Ok(count as f64 / seconds.map_err(|_| format!("the paho subscriber failed: {}", String::from_utf8_lossy(&output.stderr)))?)
}

fn fill(trio: &Trio, count: usize) {
    let mut publisher = Client::connect(trio.nodes[0].mqtt, "publisher", false);
    (0..count).for_each(|number| publisher.publish(&format!("readings/{}", number % TOPICS), &PAYLOAD));
    publisher.await_acknowledgements();
}

fn wait(what: &str, is_true: impl Fn() -> bool) -> Result<(), Failure> {
    let began = Instant::now();
    while !is_true() {
        if began.elapsed() > PATIENCE {
            return Err(format!("not within {PATIENCE:?}: {what}").into());
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

fn peer() -> Command {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut command =
        Command::new(environment::text("TROUPEMQ_PYTHON").map_or_else(|| repository.join(".venv/bin/python"), PathBuf::from));
    command.arg(repository.join("benches/kafka/peer.py"));
    command
}

/// A mock cluster in a process of its own.
struct Kafka {
    process: Child,
    servers: String,
}

impl Kafka {
    fn start() -> Result<Self, Failure> {
        let process = peer().arg("kafka").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut kafka = Self { process, servers: String::new() };
        let line = BufReader::new(kafka.process.stdout.take().unwrap()).lines().next();
        kafka.servers = line.ok_or("the mock cluster did not start; run `make test-needs`")??;
        Ok(kafka)
    }

    fn signal(&self, name: &str) -> Result<(), Failure> {
        Ok(Command::new("kill").args(["-s", name, &self.process.id().to_string()]).status().map(drop)?)
    }
}

impl Drop for Kafka {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}
