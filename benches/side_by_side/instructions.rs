//! Counts the instructions of a connect and of a message with callgrind.
//! The total of the process depends on timers, so only some methods count.

use std::num::NonZeroU16;
use std::thread;
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::runtime::Runtime;
use tokio::time::timeout;
use troupemq_load::{Client, Session, Target, TargetPlan, encode, publish};
use troupemq_mqtt::{Packet, QoS};

use super::allow_all::AllowAll;
use super::broker::Broker;
use super::broker::callgrind::{Counters, Method, Profile};
use super::broker::config::Feature;
use super::devices::{ID_PREFIX, SESSION_S};
use super::figure::{Figure, Round, lower};
use super::watch::Stage;
use crate::Failure;
use crate::common::new_runtime;

pub(crate) const SCENE: &str = "instructions";

/// The sizes are the same in every run, because the limits depend on them.
const CLIENTS: usize = 1_000;
const PAIRS: usize = 50;
const BURSTS: usize = 10;
const BURST_MESSAGES: u16 = 16;
const MESSAGES: usize = PAIRS * BURSTS * BURST_MESSAGES as usize;
pub(crate) const CONNECTIONS: usize = 2 * CLIENTS + 5 * PAIRS;
/// The pause in which the broker writes its state. The counted methods do not run in an idle
/// broker.
const SETTLE: Duration = Duration::from_secs(3);
/// The time limit for all messages. Callgrind slows the broker down many times.
const MESSAGES_WITHIN: Duration = Duration::from_secs(300);

const ARBITER: &[Method] = &[Method {
    of_type: "IoLoop",
    name: "poll",
}];
const APPLY: &[Method] = &[Method {
    of_type: "Shard",
    name: "apply",
}];
const STATE: &[Method] = &[
    Method {
        of_type: "Shard",
        name: "take_changes_and_new",
    },
    Method {
        of_type: "FileState",
        name: "write_with_new",
    },
];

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

/// A message of pairs that have exchanged one burst before: without a feature, and with each of
/// them.
pub(crate) const WARM_MESSAGE: Figure = lower("warm-message/arbiter", UNIT);
pub(crate) const AUTHORIZED_MESSAGE: Figure = lower("authorized-message/arbiter", UNIT);
pub(crate) const MOUNTED_MESSAGE: Figure = lower("mounted-message/arbiter", UNIT);

const NOT_COUNTED: &str = "instructions are counted on one node only";

/// Every client stays connected to the end, so that no disconnect is counted.
pub(crate) fn play(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let counters = stage
        .broker()
        .and_then(Broker::counters)
        .ok_or(NOT_COUNTED)?;
    let target = &Target::find(&stage.target())?;
    let runtime = new_runtime()?;
    let mut values = Vec::new();

    let handshakes = stage.settings.handshakes;
    let connect = |prefix: &str, session: &Session| {
        let open = |number: usize| async move {
            Client::open(target, number, &format!("{prefix}{number}"), session).await
        };
        let connects = stream::iter(0..CLIENTS)
            .map(open)
            .buffer_unordered(handshakes);
        runtime.block_on(connects.try_collect::<Vec<_>>())
    };
    let (_clients, profile) = count(&counters, || Ok(connect("clean-", &Session::CLEAN)?))?;
    values.extend(per_operation(&profile, CLEAN_CONNECT, CLIENTS)?);

    let (_devices, profile) = count(&counters, || {
        let mut devices = connect(ID_PREFIX, &Session::kept(SESSION_S))?;
        // Without this pause, timing would decide whether a session is written once or twice.
        thread::sleep(SETTLE);
        let subscribes = stream::iter(devices.iter_mut().enumerate())
            .map(|(number, device)| async move {
                let topic = format!("fleet/{number}/commands");
                device.subscribe(&topic, QoS::AtLeastOnce).await.map(drop)
            })
            .buffer_unordered(handshakes);
        runtime.block_on(subscribes.try_collect::<()>())?;
        Ok(devices)
    })?;
    values.extend(per_operation(&profile, CONNECT_AND_SUBSCRIBE, CLIENTS)?);

    let mut pairs = runtime.block_on(try_join_all(
        (0..PAIRS).map(|number| Pair::open(target, number)),
    ))?;
    let ((), profile) = count(&counters, || exchange(stage, &runtime, &mut pairs, BURSTS))?;
    values.extend(per_operation(&profile, CLEAN_MESSAGE, MESSAGES)?);
    values.extend(features(stage, &runtime)?);
    Ok(Round::of(values))
}

/// Counts the messages of each feature on a broker of its own.
fn features(stage: &Stage<'_>, runtime: &Runtime) -> Result<Vec<(Figure, f64)>, Failure> {
    let service = runtime.block_on(AllowAll::start())?;
    // Under callgrind, the first requests can take longer than the default timeout.
    let authorize = format!(
        "<authorize><url>{}</url><cache-ttl>3600</cache-ttl><timeout-ms>25000</timeout-ms></authorize>",
        service.url
    );
    let security =
        format!("<security><authentication><http>{authorize}</http></authentication></security>");
    let mut values = Vec::new();
    for (figure, feature) in [
        (WARM_MESSAGE, Feature::default()),
        (
            AUTHORIZED_MESSAGE,
            Feature {
                sections: &security,
                ..Feature::default()
            },
        ),
        (
            MOUNTED_MESSAGE,
            Feature {
                listener: "<mount-point>tenants/first/</mount-point>",
                ..Feature::default()
            },
        ),
    ] {
        let Some(broker) = stage.broker().ok_or(NOT_COUNTED)?.start_another(&feature)? else {
            eprintln!(
                "{} is skipped: this build does not have the feature",
                figure.name
            );
            continue;
        };
        let target = &Target::find(&TargetPlan {
            servers: vec![broker.address.to_string()],
            ..stage.target()
        })?;
        let mut pairs = runtime.block_on(try_join_all(
            (0..PAIRS).map(|number| Pair::open(target, number)),
        ))?;
        exchange(stage, runtime, &mut pairs, 1)?;
        let before = service.requests();
        let ((), profile) = count(&broker.counters().ok_or(NOT_COUNTED)?, || {
            exchange(stage, runtime, &mut pairs, BURSTS)
        })?;
        let during = service.requests() - before;
        if figure == AUTHORIZED_MESSAGE && (before < 2 * PAIRS || during > 0) {
            return Err(
                format!(
                    "the cache was not warm: {before} requests came before the count, and {during} during it"
                ).into(),
            );
        }
        values.extend(per_operation(&profile, &[(figure, ARBITER)], MESSAGES)?);
    }
    Ok(values)
}

fn exchange(
    stage: &Stage<'_>,
    runtime: &Runtime,
    pairs: &mut [Pair],
    bursts: usize,
) -> Result<(), Failure> {
    let exchanges = try_join_all(
        pairs
            .iter_mut()
            .map(|pair| pair.exchange(stage.settings.payload_bytes, bursts)),
    );
    runtime
        .block_on(async { timeout(MESSAGES_WITHIN, exchanges).await })
        .map_err(|_| "not all messages arrived")??;
    Ok(())
}

/// Returns the result of `load`, and the instructions that it caused.
fn count<T>(
    counters: &Counters<'_>,
    load: impl FnOnce() -> Result<T, Failure>,
) -> Result<(T, Profile), Failure> {
    counters.reset()?;
    let result = load()?;
    thread::sleep(SETTLE);
    Ok((result, counters.take()?))
}

fn per_operation(
    profile: &Profile,
    counts: &[Count],
    operations: usize,
) -> Result<Vec<(Figure, f64)>, Failure> {
    let mut values = Vec::new();
    for &(figure, methods) in counts {
        let sum = methods
            .iter()
            .map(|method| profile.inclusive(method))
            .sum::<Result<f64, Failure>>()?;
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
        let mut subscriber = Client::open(
            target,
            number,
            &format!("subscriber-{number}"),
            &Session::CLEAN,
        )
        .await?;
        subscriber.subscribe(&topic, QoS::AtLeastOnce).await?;
        let publisher = Client::open(
            target,
            number,
            &format!("publisher-{number}"),
            &Session::CLEAN,
        )
        .await?;
        Ok(Self {
            topic,
            publisher,
            subscriber,
        })
    }

    /// Each burst and its PUBACKs are one write, so that the size of the broker's reads does not
    /// depend on its speed.
    async fn exchange(&mut self, payload_bytes: usize, bursts: usize) -> Result<(), Failure> {
        let payload = vec![0_u8; payload_bytes];
        let mut burst = Vec::<u8>::new();
        for id in (1..=BURST_MESSAGES).filter_map(NonZeroU16::new) {
            burst.extend_from_slice(&encode(
                &publish(&self.topic, QoS::AtLeastOnce, id, &payload),
                self.publisher.version,
            ));
        }
        for _ in 0..bursts {
            self.publisher.stream.write_all(&burst).await?;
            let mut acknowledgements = Vec::<u8>::new();
            for _ in 0..BURST_MESSAGES {
                let id = match self.subscriber.next_packet().await? {
                    Packet::Publish(message) => {
                        message.packet_id.ok_or("a message arrived with QoS 0")?
                    }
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
