//! The Kafka bridge against a paho subscriber that writes batches with confluent-kafka.
//!
//! Each moves the same backlog of QoS 1 messages to librdkafka's mock cluster, with `acks=all` and
//! idempotence, and releases a message only after Kafka has acknowledged it. The backlog is built
//! first, so the publisher does not limit the rate.
//!
//! `common/environment.rs` lists the environment variables. `TROUPEMQ_BENCH_MESSAGES` sets the size
//! of the backlog.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::common::Failure;
use crate::common::blocking_client::Client;
use crate::common::environment::{self, number, pick};
use crate::common::measure::poll;
use crate::common::nodes::Trio;
use crate::common::process::Process;
use crate::common::suite::{Order, Run, Scene, Suite};

const PAYLOAD: [u8; 200] = [b'x'; 200];
const TOPICS: usize = 1_000;
const GOAL: f64 = 2.0;
const PATIENCE: Duration = Duration::from_secs(600);

pub(crate) const SUITE: Suite = Suite {
    scenes: &[Scene::new(
        "bridge",
        "its rate against paho with confluent-kafka",
        compare,
    )],
    feature: Some("kafka"),
    order: Order::ByScene,
    ..Suite::new("kafka", "the Kafka bridge")
};

fn compare(run: &mut Run<'_>) -> Result<(), Failure> {
    let count = number("TROUPEMQ_BENCH_MESSAGES", pick(300_000, 20_000))?;
    let bridge = bridge_rate(&run.start(count, "")?, count)?;
    let paho = paho_rate(&run.start(count, "")?, count)?;
    run.add("bridge", format!("{bridge:.0} messages/s"), None);
    run.add(
        "paho with confluent-kafka",
        format!("{paho:.0} messages/s"),
        None,
    );
    run.add_goal(
        "ratio",
        format!("{:.1}", bridge / paho),
        &format!("at least {GOAL}"),
        bridge >= GOAL * paho,
    );
    Ok(())
}

fn bridge_rate(trio: &Trio, count: usize) -> Result<f64, Failure> {
    let kafka = Kafka::start()?;
    let folder = trio.nodes[0]
        .data()
        .with_file_name("..")
        .join("extensions/hivemq-kafka-extension/conf");
    std::fs::create_dir_all(&folder)?;
    let file = format!(
        "<kafka-configuration><kafka-clusters><kafka-cluster><id>mock</id><bootstrap-servers>{}</bootstrap-servers></kafka-cluster>\
         </kafka-clusters><mqtt-to-kafka-mappings><mqtt-to-kafka-mapping><id>readings</id><cluster-id>mock</cluster-id>\
         <mqtt-topic-filters><mqtt-topic-filter>readings/#</mqtt-topic-filter></mqtt-topic-filters><kafka-topic>readings</kafka-topic>\
         </mqtt-to-kafka-mapping></mqtt-to-kafka-mappings></kafka-configuration>",
        kafka.servers
    );
    std::fs::write(folder.join("config.xml"), file)?;
    trio.nodes
        .iter()
        .try_for_each(|node| node.signal("HUP").map(drop))?;
    let connected = || trio.sum("troupemq_kafka_connected") >= 1.0;
    wait("the bridge connects", connected)?;
    kafka.process.signal("STOP")?;
    fill(trio, count);
    kafka.process.signal("CONT")?;
    // As for paho, the time starts with the first message.
    let written = || trio.sum("kafka_extension_total_success_count");
    wait("the bridge writes", || written() > 0.0)?;
    let began = Instant::now();
    let before = written();
    wait("the backlog drains", || written() >= count as f64)?;
    Ok((count as f64 - before) / began.elapsed().as_secs_f64())
}

fn paho_rate(trio: &Trio, count: usize) -> Result<f64, Failure> {
    let kafka = Kafka::start()?;
    let address = trio.nodes[0].mqtt;
    let mut subscriber = Client::connect(address, "forwarder", true);
    subscriber.subscribe("readings/#");
    subscriber.disconnect();
    fill(trio, count);
    let output = peer()
        .args([
            "forward",
            &address.port().to_string(),
            &kafka.servers,
            &count.to_string(),
        ])
        .output()?;
    let seconds = String::from_utf8_lossy(&output.stdout)
        .trim()
        .parse::<f64>();
    Ok(count as f64
        / seconds.map_err(|_| {
            format!(
                "the paho subscriber failed: {}",
                String::from_utf8_lossy(&output.stderr)
            )
        })?)
}

fn fill(trio: &Trio, count: usize) {
    let mut publisher = Client::connect(trio.nodes[0].mqtt, "publisher", false);
    (0..count)
        .for_each(|number| publisher.publish(&format!("readings/{}", number % TOPICS), &PAYLOAD));
    publisher.await_acknowledgements();
}

fn wait(what: &str, is_true: impl Fn() -> bool) -> Result<(), Failure> {
    poll(what, PATIENCE, Duration::from_millis(50), is_true)
}

fn peer() -> Command {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new(
        environment::text("TROUPEMQ_PYTHON")
            .map_or_else(|| repository.join(".venv/bin/python"), PathBuf::from),
    );
    command.arg(repository.join("benches/kafka/peer.py"));
    command
}

/// A mock cluster in a process of its own.
struct Kafka {
    process: Process,
    servers: String,
}

impl Kafka {
    fn start() -> Result<Self, Failure> {
        let process = Process::start(
            peer()
                .arg("kafka")
                .stdin(Stdio::piped())
                .stdout(Stdio::piped()),
        )?;
        let stdout = process.child().stdout.take().unwrap();
        let line = BufReader::new(stdout).lines().next();
        Ok(Self {
            process,
            servers: line.ok_or("the mock cluster did not start; run `make test-needs`")??,
        })
    }
}
