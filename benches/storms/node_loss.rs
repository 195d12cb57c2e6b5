//! The scene `node-loss`: one node of three is killed, and all its clients resume their persistent
//! sessions on the other two at once and subscribe again. Measures the time until the last SUBACK,
//! and the message latency of the bystanders, which are clients of the surviving nodes. The storm
//! over TLS also runs without connect overload protection, and the goals are ratios to that round.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::Path;
use std::sync::OnceLock;
use std::thread;
use std::time::Duration;

use futures_util::future::{join, join_all, try_join, try_join_all};
use futures_util::{StreamExt, TryStreamExt, stream};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use troupemq::load::{Client, Common, Session, Target, TargetPlan, raise_file_limit};
use troupemq::mqtt::{Packet, QoS};

use super::load::{PAYLOAD_BYTES, over_tls, target};
use super::settings::Settings;
use crate::Failure;
use crate::common::keystore;
use crate::common::new_runtime;
use crate::common::nodes::{Shape, Trio};
use crate::common::report::{Report, Times};

const SESSION_S: u32 = 3_600;
/// Concurrent handshakes of a load thread before the kill. After it there is no limit.
const HANDSHAKES: usize = 48;
/// File descriptors that a node needs in addition to its connections.
const NODE_FILES: usize = 800;
/// The bystanders exchange messages for this long before the kill.
const WARM_UP: Duration = Duration::from_secs(1);
/// The time between two messages of one bystander.
const INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a failed attempt to reconnect.
const RETRY: Duration = Duration::from_millis(100);
const GIVE_UP: Duration = Duration::from_secs(60);
/// Further clients of the surviving nodes, which only ping.
const PINGING_CLIENTS: usize = 20;
const KEEP_ALIVE_S: u16 = 1;
const DEFAULT_PROTECTION: &str = "<connect-overload-protection/>";

pub fn run(settings: &Settings, report: &mut Report) -> Result<(), Failure> {
    // The nodes inherit the limit.
    raise_file_limit(settings.node_loss + 2 * settings.pairs + NODE_FILES)?;
    let directory = TempDir::new()?;
    let keystore = keystore::ecdsa(directory.path())?;
    let mut round = |name: &str, keystore: Option<&Path>, protection: &str| {
        let shape = Shape {
            nodes: 3,
            queue_max: 1_000,
            keystore,
            protection,
            ..Shape::default()
        };
        let readings = measure(settings, &shape).map_err(|error| format!("{name}: {error}"))?;
        report_round(settings, &format!("Node loss, {name}"), &readings, report);
        Ok::<_, Failure>(readings)
    };
    let plain = round("TCP", None, DEFAULT_PROTECTION)?;
    let protected = round("TLS", Some(&keystore), DEFAULT_PROTECTION)?;
    let unprotected = round("TLS without protection", Some(&keystore), "")?;

    let program = settings.program.name;
    // The storm of a quick run is too small to delay anyone.
    let goal =
        |value: f64, max: f64| (!settings.quick).then(|| (format!("<= {max}"), value <= max));
    let ratios = [
        (
            "time until all are served",
            protected.served.at(1.0) / unprotected.served.at(1.0),
            1.5,
        ),
        (
            "p99 of bystanders, clean sessions",
            protected.clean.at(0.99) / unprotected.clean.at(0.99),
            0.2,
        ),
    ];
    for (what, ratio, max) in ratios {
        report.add(
            &format!("Node loss, TLS, ratio to no protection: {what}"),
            program,
            format!("{ratio:.2}"),
            goal(ratio, max),
        );
    }
    let missed = plain.missed_keep_alives + protected.missed_keep_alives;
    let what =
        format!("Node loss, TCP and TLS: clients that missed a Keep Alive of {KEEP_ALIVE_S} s");
    report.add(&what, program, missed.to_string(), goal(missed as f64, 0.0));
    Ok(())
}

fn report_round(settings: &Settings, what: &str, readings: &Readings, report: &mut Report) {
    let program = settings.program.name;
    let value = format!(
        "all after {:.0} ms, half after {:.0} ms; {} failed attempts",
        readings.served.at(1.0),
        readings.served.at(0.5),
        readings.failed_attempts
    );
    report.add(
        &format!(
            "{what}: {} clients resume and subscribe again",
            settings.node_loss
        ),
        program,
        value,
        None,
    );
    report.times(
        &format!("{what}: message latency of bystanders, clean sessions"),
        program,
        &readings.clean,
        None,
    );
    report.times(
        &format!("{what}: message latency of bystanders, persistent sessions"),
        program,
        &readings.persistent,
        None,
    );
}

#[derive(Default)]
struct Readings {
    /// From the kill to each client's SUBACK.
    served: Times,
    failed_attempts: usize,
    missed_keep_alives: usize,
    clean: Times,
    persistent: Times,
}

/// The period in which the bystanders' messages count.
#[derive(Default)]
struct Period {
    killed: OnceLock<Instant>,
    all_served: OnceLock<Instant>,
}

impl Period {
    fn contains(&self, time: Instant) -> bool {
        self.killed.get().is_some_and(|killed| *killed <= time)
            && self.all_served.get().is_none_or(|served| time <= *served)
    }
}

/// Runs one round on a new cluster. A lost session or message is an error.
fn measure(settings: &Settings, shape: &Shape<'_>) -> Result<Readings, Failure> {
    let mut trio = Trio::start_as(&settings.program, shape)?;
    trio.spread_now()?;
    // The node leads a shard, so the time includes an election.
    let victim = *trio
        .wait_leaders()?
        .get(&0)
        .ok_or("shard 0 has no leader")?;
    let mut addresses = trio.mqtt();
    let is_tls = shape.keystore.is_some();
    let victim_target = Target::find(&plan(&[addresses.remove(victim)], is_tls))?;
    let survivors = &Target::find(&plan(&addresses, is_tls))?;
    let with_keep_alive = &Target::find(&TargetPlan {
        keep_alive: KEEP_ALIVE_S,
        ..plan(&addresses, is_tls)
    })?;

    let threads = Common::default().threads;
    let connect =
        |first: usize| Group::connect(&victim_target, (first..settings.node_loss).step_by(threads));
    let mut groups = (0..threads).map(connect).collect::<Result<Vec<_>, _>>()?;
    let runtime = new_runtime()?;
    let open = |number: usize| Pair::open(survivors, number, number >= settings.pairs / 2);
    let mut pairs = runtime.block_on(try_join_all((0..settings.pairs).map(open)))?;

    let period = &Period::default();
    let (resumed, exchanged) = thread::scope(|scope| {
        let exchanging = scope.spawn(|| {
            let pinging =
                join_all((0..PINGING_CLIENTS).map(|number| ping(with_keep_alive, number, period)));
            runtime.block_on(join(exchange_all(&mut pairs, period), pinging))
        });
        let resuming: Vec<_> = groups
            .iter_mut()
            .map(|group| scope.spawn(move || group.resume(survivors, period)))
            .collect();
        thread::sleep(WARM_UP);
        period.killed.get_or_init(Instant::now);
        trio.nodes[victim].kill();
        let resumed: Vec<_> = resuming
            .into_iter()
            .map(thread::ScopedJoinHandle::join)
            .collect();
        period.all_served.get_or_init(Instant::now);
        (resumed, exchanging.join())
    });

    let mut readings = Readings::default();
    for group in resumed {
        for (took, failed_attempts) in group.map_err(|_| "a load thread panicked")?? {
            readings.served.push(took);
            readings.failed_attempts += failed_attempts;
        }
    }
    let (latencies, pinged) = exchanged.map_err(|_| "the bystanders' thread panicked")?;
    readings.missed_keep_alives = pinged.iter().filter(|outcome| outcome.is_err()).count();
    for (pair, times) in pairs.iter().zip(latencies?) {
        let all = if pair.is_persistent {
            &mut readings.persistent
        } else {
            &mut readings.clean
        };
        all.extend(times);
    }
    Ok(readings)
}

fn plan(servers: &[SocketAddr], is_tls: bool) -> TargetPlan {
    let plan = if is_tls {
        over_tls(servers[0], false)
    } else {
        target(servers[0])
    };
    TargetPlan {
        servers: servers.iter().map(ToString::to_string).collect(),
        ..plan
    }
}

/// Pings until all devices are served. Fails if the connection ends, or an answer takes longer than
/// the Keep Alive.
async fn ping(survivors: &Target, number: usize, period: &Period) -> Result<(), Failure> {
    let keep_alive = Duration::from_secs(KEEP_ALIVE_S.into());
    let mut client = Client::open(
        survivors,
        number,
        &format!("pinging-{number}"),
        &Session::CLEAN,
    )
    .await?;
    while period.all_served.get().is_none() {
        sleep(keep_alive / 2).await;
        client.send(&Packet::Pingreq).await?;
        timeout(keep_alive, client.next_packet())
            .await
            .map_err(|_| "no PINGRESP")??;
    }
    Ok(())
}

/// The devices of one load thread. A connection works only in the runtime that opened it.
struct Group {
    devices: Vec<(usize, Client)>,
    runtime: Runtime,
}

impl Group {
    fn connect(target: &Target, numbers: impl Iterator<Item = usize>) -> Result<Self, Failure> {
        let open = |number: usize| async move {
            Ok::<_, Failure>((number, open_device(target, number).await?))
        };
        let runtime = new_runtime()?;
        let devices: Vec<_> = runtime.block_on(
            stream::iter(numbers)
                .map(open)
                .buffer_unordered(HANDSHAKES)
                .try_collect(),
        )?;
        Ok(Self { devices, runtime })
    }

    /// Returns each device's time from the kill to its SUBACK, and its failed attempts. The devices
    /// stay connected.
    fn resume(
        &mut self,
        survivors: &Target,
        period: &Period,
    ) -> Result<Vec<(Duration, usize)>, Failure> {
        let devices = self
            .devices
            .drain(..)
            .map(|(number, client)| resume_device(client, number, survivors, period));
        let resumed = self.runtime.block_on(try_join_all(devices))?;
        let mut readings = Vec::new();
        for Resumed {
            number,
            client,
            took,
            failed_attempts,
        } in resumed
        {
            self.devices.push((number, client));
            readings.push((took, failed_attempts));
        }
        Ok(readings)
    }
}

struct Resumed {
    number: usize,
    client: Client,
    took: Duration,
    failed_attempts: usize,
}

async fn open_device(target: &Target, number: usize) -> Result<Client, Failure> {
    let mut client = Client::open(
        target,
        number,
        &format!("device-{number}"),
        &Session::kept(SESSION_S),
    )
    .await?;
    client
        .subscribe(&format!("fleet/{number}/commands"), QoS::AtLeastOnce)
        .await?;
    Ok(client)
}

/// Waits until the connection ends, and reconnects without a pause.
async fn resume_device(
    mut old: Client,
    number: usize,
    survivors: &Target,
    period: &Period,
) -> Result<Resumed, Failure> {
    let ended = timeout(GIVE_UP, old.next_packet())
        .await
        .map_err(|_| format!("device {number} did not notice the kill"))?;
    if let Ok(packet) = ended {
        return Err(format!("device {number} got {packet:?}").into());
    }
    drop(old);
    let killed = *period
        .killed
        .get()
        .ok_or_else(|| format!("device {number} lost its connection before the kill"))?;
    let mut failed_attempts = 0;
    loop {
        match open_device(survivors, number).await {
            Ok(client) if client.session_present => {
                return Ok(Resumed {
                    number,
                    client,
                    took: killed.elapsed(),
                    failed_attempts,
                });
            }
            Ok(_) => return Err(format!("the session of device {number} was lost").into()),
            Err(error) if killed.elapsed() > GIVE_UP => {
                return Err(
                    format!("device {number} is not served after {GIVE_UP:?}: {error}").into(),
                );
            }
            Err(_) => failed_attempts += 1,
        }
        sleep(RETRY).await;
    }
}

/// Two bystanders.
struct Pair {
    topic: String,
    publisher: Client,
    subscriber: Client,
    is_persistent: bool,
}

impl Pair {
    /// In half of the pairs, the two clients are on different nodes.
    async fn open(survivors: &Target, number: usize, is_persistent: bool) -> Result<Self, Failure> {
        let topic = format!("bystanders/{number}");
        let session = if is_persistent {
            Session::kept(SESSION_S)
        } else {
            Session::CLEAN
        };
        let mut subscriber =
            Client::open(survivors, number, &format!("subscriber-{number}"), &session).await?;
        subscriber.subscribe(&topic, QoS::AtLeastOnce).await?;
        let publisher = Client::open(
            survivors,
            number / 2,
            &format!("publisher-{number}"),
            &Session::CLEAN,
        )
        .await?;
        Ok(Self {
            topic,
            publisher,
            subscriber,
            is_persistent,
        })
    }
}

/// Runs the pairs, each with a random phase, and returns the latencies of each.
async fn exchange_all(pairs: &mut [Pair], period: &Period) -> Result<Vec<Times>, Failure> {
    let now = Instant::now();
    let start = || now + INTERVAL.mul_f64(rand::random());
    try_join_all(pairs.iter_mut().map(|pair| exchange(pair, start(), period))).await
}

/// Publishes in an open loop until all devices are served. Latency counts from a message's
/// scheduled time. A payload begins with the message's number, and a byte that is 1 in the last
/// message.
async fn exchange(pair: &mut Pair, start: Instant, period: &Period) -> Result<Times, Failure> {
    let Pair {
        topic,
        publisher,
        subscriber,
        ..
    } = pair;
    let topic = topic.as_str();
    let due = |number: u16| start + INTERVAL * u32::from(number - 1);
    // The PUBACKs of a round fit into the socket's buffer, so the publisher does not read them.
    let send = async {
        for id in (1..=u16::MAX).filter_map(NonZeroU16::new) {
            sleep_until(due(id.get())).await;
            let is_last = period
                .all_served
                .get()
                .is_some_and(|served| *served < due(id.get()));
            let mut payload = [0; PAYLOAD_BYTES];
            payload[..2].copy_from_slice(&id.get().to_be_bytes());
            payload[2] = u8::from(is_last);
            publisher.publish(topic, id, &payload).await?;
            if is_last {
                break;
            }
        }
        Ok::<_, Failure>(())
    };
    let receive = async {
        let mut latencies = Times::default();
        let mut expected = 1_u16;
        loop {
            let payload = timeout(GIVE_UP, subscriber.message())
                .await
                .map_err(|_| "no message arrived")??;
            let [high, low, last] = *payload
                .first_chunk::<3>()
                .ok_or("a message arrived without its number")?;
            let number = u16::from_be_bytes([high, low]);
            // QoS 1 allows a message to arrive again.
            if number < expected {
                continue;
            }
            if number > expected {
                return Err(Failure::from(format!(
                    "got message {number} instead of {expected}"
                )));
            }
            if last == 1 {
                return Ok(latencies);
            }
            if period.contains(due(number)) {
                latencies.push(due(number).elapsed());
            }
            expected += 1;
        }
    };
    let ((), latencies) = try_join(send, receive)
        .await
        .map_err(|error| format!("the bystanders of {topic}: {error}"))?;
    Ok(latencies)
}
