//! The brokers, scenes and size of a run.
//!
//! `PEERS="/path/flashmq /path/rabbitmq-server"` names the programs to compare with. An installed
//! RabbitMQ, NATS or rmqtt is used unless another is named, and mosquitto unless a FlashMQ or
//! mosquitto is. The other environment variables have the prefix `TROUPEMQ_BENCH`:
//!
//! - `_QUICK=1`: small numbers
//! - `_BROKER`: the TroupeMQ program
//! - `_COMMIT`: its commit for the report, if it was not built in this checkout
//! - `_BASE`: another TroupeMQ program, which alternates with it
//! - `_GENERATOR`: the program whose `bench` command makes the load, in place of this checkout's
//! - `_FLUSH_MS`: delay the flushes of every cluster by this much, not only in the `slow-` scenes
//! - `_MOSQUITTO`: the peer to use without `PEERS`
//! - `_ONLY=troupemq|mosquitto|flashmq|rabbitmq|nats|nats-sync|rmqtt`: run only one kind of broker
//! - `_PARTS=clusters,defaults,one-node,alone`: the parts to run
//! - `_SCENES=connect,pairs-1`: the scenes to run (names in `scene.rs`)
//! - `_MQTT=3|5`: the protocol version, except in the parts `clusters` and `defaults`
//! - `_KEEP=1`: keep each broker's configuration, data and log in `target/bench`
//! - `_ROUNDS`, `_MEASURE_S`: the number of measurements, and the length of the timed ones
//! - `_SETTLE_MS`: the pause after a storm, fill or drain, before CPU time and memory are read
//! - `_CLIENTS`, `_HANDSHAKES`: clients and concurrent handshakes in the storms
//! - `_TLS_CLIENTS`: clients in the storms over TLS
//! - `_SERIAL`: clients that connect one at a time
//! - `_ORDINARY_S`: the seconds measured at ordinary load, in an idle cluster, and in the part
//!   `clusters`
//! - `_DEVICES`: devices in the fleet and the persistent storm of the part `clusters`
//! - `_LARGE_DEVICES`: devices in the large fleet
//! - `_FLEET_RATE`, `_FLEET_S`: a fleet's readings per second, and the seconds measured, which are
//!   doubled for the large fleet
//! - `_PAIRS`, `_WINDOW`, `_RATE`: pairs, their messages in flight, and the fixed rate
//! - `_FAN`: subscribers in the fan-out, and publishers in the fan-in
//! - `_SHARED`: publishers to a shared subscription with ten members
//! - `_RETAINED`: retained messages
//! - `_SESSIONS`, `_MESSAGES`: offline sessions, and messages for each
//! - `_LONG_QUEUE`: messages in the long queue
//! - `_BROADCASTS`: messages in the scene with many broadcasts
//! - `_RECIPIENTS`: offline sessions of the large broadcast
//! - `_REST_S`: the pause before the memory and disk of long queues and broadcasts are read
//! - `_LOAD_THREADS`: threads of the load generator

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use troupemq_load::{parse_sources, raise_file_limit};
use troupemq_mqtt::ProtocolVersion;

use super::broker::program::Kind;
use super::instructions;
use super::part::Part;
use crate::Failure;
use crate::common::environment::{self, Program, is_quick, pick, text};

/// File descriptors that a broker needs in addition to its connections.
const BROKER_FILES: usize = 800;

pub(crate) struct Settings {
    pub quick: bool,
    pub only: Option<Kind>,
    pub parts: Vec<Part>,
    /// The commit of the program under test, if it is known.
    pub commit: Option<String>,
    pub version: ProtocolVersion,
    pub rounds: usize,
    pub generator: PathBuf,
    /// The delay of flushes in all clusters.
    pub flush_ms: Option<usize>,
    pub tls_clients: usize,
    /// Connections of the connect scenes.
    pub clients: usize,
    /// Concurrent handshakes, over all load threads.
    pub handshakes: usize,
    /// Clients that connect one at a time.
    pub serial: usize,
    /// The time measured at ordinary load.
    pub ordinary: Duration,
    /// Persistent subscribers in the comparison of clusters.
    pub devices: usize,
    pub large_devices: usize,
    /// Readings per second of the whole fleet.
    pub fleet_rate: usize,
    pub fleet_s: usize,
    /// Loopback addresses that the clients connect from.
    pub sources: Vec<IpAddr>,
    pub pairs: usize,
    /// Messages in flight per publisher.
    pub window: u16,
    /// Messages per second in the fixed-rate scene.
    pub rate: f64,
    /// Subscribers of the fan-out, publishers of the fan-in.
    pub fan: usize,
    pub shared_publishers: usize,
    pub retained: usize,
    /// Offline sessions, and messages for each.
    pub sessions: usize,
    pub messages: usize,
    pub long_queue: usize,
    pub broadcasts: usize,
    pub recipients: usize,
    /// The pause in which the nodes purge their logs, compact their state and return freed memory.
    pub rest: Duration,
    pub payload_bytes: usize,
    pub warm_up: Duration,
    pub measure: Duration,
    /// The pause before CPU time and memory are read, so that deferred work counts.
    pub settle: Duration,
    pub load_threads: usize,
}

impl Settings {
    pub(crate) fn read() -> Result<Self, Failure> {
        let quick = is_quick();
        let cores = std::thread::available_parallelism().map_or(2, usize::from);
        let settings = Self {
            quick,
            only: setting("ONLY").map(|name| kind_named(&name)).transpose()?,
            parts: setting("PARTS").map_or(Ok(Part::ALL.to_vec()), |names| {
                names.split(',').map(part_named).collect()
            })?,
            commit: setting("COMMIT").or_else(checked_out_commit),
            version: match setting("MQTT").as_deref() {
                None | Some("5") => ProtocolVersion::V5,
                Some("3") => ProtocolVersion::V3_1_1,
                Some(other) => {
                    return Err(format!("TROUPEMQ_BENCH_MQTT is {other:?}; allowed: 3, 5").into());
                }
            },
            rounds: number("ROUNDS", pick(3, 1))?,
            generator: setting("GENERATOR")
                .as_deref()
                .unwrap_or(environment::BUILT_PROGRAM)
                .into(),
            flush_ms: setting("FLUSH_MS")
                .map(|_| number("FLUSH_MS", 0))
                .transpose()?,
            tls_clients: number("TLS_CLIENTS", pick(2_000, 60))?,
            clients: number("CLIENTS", pick(15_000, 300))?,
            handshakes: number("HANDSHAKES", 96)?,
            serial: number("SERIAL", pick(1_000, 100))?,
            ordinary: Duration::from_secs(u64::try_from(number("ORDINARY_S", pick(5, 1))?)?),
            devices: number("DEVICES", pick(300, 30))?,
            large_devices: number("LARGE_DEVICES", pick(24_000, 120))?,
            fleet_rate: number("FLEET_RATE", pick(500, 30))?,
            fleet_s: number("FLEET_S", pick(30, 3))?,
            sources: parse_sources("127.0.0.1..127.0.0.8")?,
            pairs: number("PAIRS", pick(500, 20))?,
            window: u16::try_from(number("WINDOW", 16)?)
                .map_err(|_| "TROUPEMQ_BENCH_WINDOW must be at most 65,535")?,
            rate: number("RATE", pick(5_000, 500))? as f64,
            fan: number("FAN", pick(1_000, 50))?,
            shared_publishers: number("SHARED", pick(100, 10))?,
            retained: number("RETAINED", pick(100_000, 2_000))?,
            sessions: number("SESSIONS", pick(100, 10))?,
            messages: number("MESSAGES", pick(1_000, 200))?,
            long_queue: number("LONG_QUEUE", pick(5_000_000, 5_000))?,
            broadcasts: number("BROADCASTS", pick(1_000, 50))?,
            recipients: number("RECIPIENTS", pick(100_000, 200))?,
            rest: Duration::from_secs(u64::try_from(number("REST_S", pick(30, 1))?)?),
            payload_bytes: 64,
            warm_up: Duration::from_millis(pick(500, 300)),
            measure: Duration::from_secs(u64::try_from(number("MEASURE_S", pick(2, 1))?)?),
            settle: Duration::from_millis(u64::try_from(number("SETTLE_MS", pick(1_000, 100))?)?),
            load_threads: number("LOAD_THREADS", cores.min(4))?,
        };
        // Raise the limit before starting a broker, which needs as many files as this process.
        let clients = settings
            .clients
            .max(settings.tls_clients)
            .max(settings.large_devices / 2)
            .max(settings.serial);
        raise_file_limit(
            clients
                .max(2 * settings.pairs.max(settings.devices))
                .max(instructions::CONNECTIONS)
                + BROKER_FILES,
        )?;
        Ok(settings)
    }

    /// NATS has no MQTT 5, so all clusters are compared with 3.1.1.
    pub(crate) fn version_in(&self, part: Part) -> ProtocolVersion {
        if matches!(part, Part::Clusters | Part::Defaults) {
            ProtocolVersion::V3_1_1
        } else {
            self.version
        }
    }

    /// Whether the default scenes run at full size, so that the table may replace the one in the
    /// repository.
    pub(crate) fn is_whole(&self) -> bool {
        let is_changed =
            |name: &str| name.starts_with("TROUPEMQ_BENCH_") && !KEEP_RUN_WHOLE.contains(&name);
        !self.quick
            && !std::env::vars_os()
                .any(|(name, value)| !value.is_empty() && name.to_str().is_some_and(is_changed))
    }
}

/// The variables that change neither the scenes of a part nor their size.
const KEEP_RUN_WHOLE: [&str; 5] = [
    "TROUPEMQ_BENCH_BROKER",
    "TROUPEMQ_BENCH_COMMIT",
    "TROUPEMQ_BENCH_GENERATOR",
    "TROUPEMQ_BENCH_KEEP",
    "TROUPEMQ_BENCH_PARTS",
];

fn setting(name: &str) -> Option<String> {
    text(&format!("TROUPEMQ_BENCH_{name}"))
}

fn number(name: &str, default: usize) -> Result<usize, Failure> {
    match environment::number(&format!("TROUPEMQ_BENCH_{name}"), default)? {
        0 => Err(format!("TROUPEMQ_BENCH_{name} must be at least 1").into()),
        number => Ok(number),
    }
}

fn kind_named(name: &str) -> Result<Kind, Failure> {
    let kind = Kind::ALL
        .into_iter()
        .find(|kind| kind.name().eq_ignore_ascii_case(name));
    Ok(kind.ok_or_else(|| {
        format!(
            "TROUPEMQ_BENCH_ONLY is {name:?}; allowed: troupemq, mosquitto, flashmq, rabbitmq, nats, nats-sync, rmqtt"
        )
    })?)
}

fn part_named(name: &str) -> Result<Part, Failure> {
    let part = Part::ALL
        .into_iter()
        .find(|part| part.name() == name.trim());
    Ok(part.ok_or_else(|| {
        format!(
            "TROUPEMQ_BENCH_PARTS names {name:?}; allowed: {}",
            Part::ALL.map(Part::name).join(", ")
        )
    })?)
}

/// The commit of this checkout, if the program under test is in its `target`.
fn checked_out_commit() -> Option<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    if !Program::under_test()
        .ok()?
        .path
        .starts_with(root.join("target"))
    {
        return None;
    }
    let output = Command::new("git")
        .args(["describe", "--always", "--dirty", "--exclude=*"])
        .current_dir(root)
        .output()
        .ok()?;
    output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
