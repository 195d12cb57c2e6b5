//! Counts the instructions of a connect and of a message with callgrind, and compares them with the
//! limits in `instructions.txt`. The total of the process depends on timers, so only some methods count.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::fs;
use std::num::NonZeroU16;
use std::path::Path;
use std::thread;
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::timeout;
use troupemq::load::{Client, Session, Target, encode, publish};
use troupemq::mqtt::{Packet, QoS};

use super::broker::callgrind::{Counters, Method, Profile};
use super::devices::Devices;
use super::figure::{Figure, Round, lower};
use super::results::Results;
use super::watch::Stage;
use crate::Failure;
use crate::common::new_runtime;

pub const SCENE: &str = "instructions";
pub const LIMITS_FILE: &str = "instructions.txt";
const LIMITS_HEAD: &str =
    "# The most instructions that one operation may cost. docs/internals/benchmarks.md describes the counts.\n";
/// A count may exceed its limit by this share.
const TOLERANCE: f64 = 0.05;
/// A count that is this share below its limit fails too, so that gains are recorded.
const GAIN_MAX: f64 = 0.1;

/// The sizes are the same in every run, because the limits depend on them.
const CLIENTS: usize = 1_000;
const PAIRS: usize = 50;
const BURSTS: usize = 10;
const BURST_MESSAGES: u16 = 16;
pub const CONNECTIONS: usize = 2 * (CLIENTS + PAIRS);
/// The pause in which the broker writes its state. The counted methods do not run in an idle broker.
const SETTLE: Duration = Duration::from_secs(3);
/// The time limit for all messages. Callgrind slows the broker down many times.
const MESSAGES_WITHIN: Duration = Duration::from_secs(300);

const ARBITER: &[Method] = &[Method { of_type: "IoLoop", name: "poll" }];
const APPLY: &[Method] = &[Method { of_type: "Shard", name: "apply" }];
const STATE: &[Method] =
    &[Method { of_type: "Shard", name: "take_changes_and_new" }, Method { of_type: "FileState", name: "write_with_new" }];

/// A figure, and the methods whose inclusive counts add up to it.
type Count = (Figure, &'static [Method]);

const UNIT: &str = "instructions";
const CLEAN_CONNECT: &[Count] = &[
    (lower("clean-connect/arbiter", UNIT), ARBITER),
    (lower("clean-connect/apply", UNIT), APPLY),
    (lower("clean-connect/state", UNIT), STATE),
];
const CONNECT_AND_SUBSCRIBE: &[Count] = &[
    (lower("connect-and-subscribe/arbiter", UNIT), ARBITER),
    (lower("connect-and-subscribe/apply", UNIT), APPLY),
    (lower("connect-and-subscribe/state", UNIT), STATE),
];
const CLEAN_MESSAGE: &[Count] = &[(lower("clean-message/arbiter", UNIT), ARBITER)];

/// Every client stays connected to the end, so that no disconnect is counted.
pub fn play(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let counters = stage.counters().ok_or("instructions are counted on one node only")?;
    let (target, runtime) = (&Target::find(&stage.target())?, new_runtime()?);
    let mut values = Vec::new();

    let open = |number: usize| async move { Client::open(target, number, &format!("clean-{number}"), &Session::CLEAN).await };
    let connects = stream::iter(0..CLIENTS).map(open).buffer_unordered(stage.settings.handshakes);
    let (_clients, profile) = count(&counters, || Ok(runtime.block_on(connects.try_collect::<Vec<_>>())?))?;
    values.extend(per_operation(&profile, CLEAN_CONNECT, CLIENTS)?);

    let (_devices, profile) = count(&counters, || Devices::connect(stage, CLIENTS))?;
    values.extend(per_operation(&profile, CONNECT_AND_SUBSCRIBE, CLIENTS)?);

    let mut pairs = runtime.block_on(try_join_all((0..PAIRS).map(|number| Pair::open(target, number))))?;
    let exchanges = try_join_all(pairs.iter_mut().map(|pair| pair.exchange(stage.settings.payload_bytes)));
    let (_, profile) = count(&counters, || {
        runtime.block_on(async { timeout(MESSAGES_WITHIN, exchanges).await }).map_err(|_| "not all messages arrived")?
    })?;
    values.extend(per_operation(&profile, CLEAN_MESSAGE, PAIRS * BURSTS * usize::from(BURST_MESSAGES))?);
    Ok(Round::of(values))
}

/// Returns the result of `load`, and the instructions that it caused.
fn count<T>(counters: &Counters<'_>, load: impl FnOnce() -> Result<T, Failure>) -> Result<(T, Profile), Failure> {
    counters.reset()?;
    let result = load()?;
    thread::sleep(SETTLE);
    Ok((result, counters.take()?))
}

fn per_operation(profile: &Profile, counts: &[Count], operations: usize) -> Result<Vec<(Figure, f64)>, Failure> {
    let mut values = Vec::new();
    for &(figure, methods) in counts {
        let sum = methods.iter().map(|method| profile.inclusive(method)).sum::<Result<f64, Failure>>()?;
        values.push((figure, sum / operations as f64));
    }
    Ok(values)
}

struct Pair {
    topic: String,
    publisher: Client,
    subscriber: Client,
}

impl Pair {
    async fn open(target: &Target, number: usize) -> Result<Self, Failure> {
        let topic = format!("pairs/{number}");
        let mut subscriber = Client::open(target, number, &format!("subscriber-{number}"), &Session::CLEAN).await?;
        subscriber.subscribe(&topic, QoS::AtLeastOnce).await?;
        let publisher = Client::open(target, number, &format!("publisher-{number}"), &Session::CLEAN).await?;
        Ok(Self { topic, publisher, subscriber })
    }

    /// Each burst and its PUBACKs are one write, so that the size of the broker's reads does not depend on its speed.
    async fn exchange(&mut self, payload_bytes: usize) -> Result<(), Failure> {
        let (payload, mut burst) = (vec![0_u8; payload_bytes], Vec::<u8>::new());
        for id in (1..=BURST_MESSAGES).filter_map(NonZeroU16::new) {
            burst.extend_from_slice(&encode(&publish(&self.topic, QoS::AtLeastOnce, id, &payload), self.publisher.version));
        }
        for _ in 0..BURSTS {
            self.publisher.stream.write_all(&burst).await?;
            let mut acknowledgements = Vec::<u8>::new();
            for _ in 0..BURST_MESSAGES {
                let id = match self.subscriber.next_packet().await? {
                    Packet::Publish(message) => message.packet_id.ok_or("a message arrived with QoS 0")?,
                    other => return Err(format!("a subscriber got {other:?}").into()),
                };
                let [high, low] = id.get().to_be_bytes();
                acknowledgements.extend([0x40, 2, high, low]);
            }
            self.subscriber.stream.write_all(&acknowledgements).await?;
            for _ in 0..BURST_MESSAGES {
                match self.publisher.next_packet().await? {
                    Packet::Puback(ack) if (ack.reason_code as u8) < 0x80 => {}
                    other => return Err(format!("a publisher got {other:?}").into()),
                }
            }
        }
        Ok(())
    }
}

/// The checked-in limits, by the name of the figure.
pub struct Limits(HashMap<String, f64>);

/// A measured count and its limit.
pub struct Check {
    pub name: &'static str,
    pub count: f64,
    pub limit: Option<f64>,
}

impl Limits {
    /// The file is read at run time, so that new limits need no new build.
    pub fn read() -> Result<Self, Failure> {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/side_by_side").join(LIMITS_FILE);
        let text = fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        let mut limits = HashMap::new();
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let parsed = line.split_once(' ').and_then(|(name, limit)| Some((name, limit.trim().parse::<f64>().ok()?)));
            let (name, limit) = parsed.ok_or_else(|| format!("{}: {line:?} is not a name and a number", path.display()))?;
            limits.insert(name.to_owned(), limit);
        }
        Ok(Self(limits))
    }

    /// One check for each count that was measured.
    pub fn check(&self, results: &Results<'_>) -> Vec<Check> {
        let rows = results.rows.iter().filter(|row| row.scene.name == SCENE);
        let counts = rows.filter_map(|row| Some((row.figure.name, row.ours()?)));
        counts.map(|(name, count)| Check { name, count, limit: self.0.get(name).copied() }).collect()
    }
}

impl Check {
    /// Why the count does not match its limit.
    pub fn fault(&self) -> Option<&'static str> {
        match self.limit {
            None => Some("no limit is recorded"),
            Some(limit) if self.count > limit * (1.0 + TOLERANCE) => Some("above the limit"),
            Some(limit) if self.count < limit * (1.0 - GAIN_MAX) => Some("record the lower count"),
            Some(_) => None,
        }
    }
}

/// The measured counts in the format of the limits.
pub fn as_limits(checks: &[Check]) -> String {
    let mut text = LIMITS_HEAD.to_owned();
    for Check { name, count, .. } in checks {
        _ = writeln!(text, "{name:<30} {count:>7.0}");
    }
    text
}
