//! Counts the round trips between the nodes that a client of a follower waits for. Each operation is
//! timed with two delays of the links, so that the time of CPU and disk cancels out.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use tokio::time::{sleep, timeout};
use troupemq_load::{Common, FlowPlan, NoObserver, Plan, Shape, TargetPlan};
use troupemq_mqtt::packet::RetainHandling;
use troupemq_mqtt::{Packet, QoS};

use super::devices::SESSION_S;
use super::figure::{Figure, Round, lower};
use super::watch::Stage;
use super::{generator, loads};
use crate::Failure;
use crate::common::client::{self, Client};
use crate::common::environment::pick;
use crate::common::new_runtime;
use crate::common::report::Times;

const UNIT: &str = "round trips between nodes";
/// In the order of [`medians_ms`].
const FIGURES: [Figure; 4] = [
    lower("PUBACK, idle cluster", UNIT),
    lower("takeover", UNIT),
    lower("SUBSCRIBE with a retained match", UNIT),
    lower("PUBACK, busy cluster", UNIT),
];
/// The first round trip is not zero, so that the lateness of the proxies' timers cancels out too.
const SHORT: Duration = Duration::from_millis(4);
const LONG: Duration = Duration::from_millis(64);
const BUSY_PAIRS: usize = 100;
const BUSY_RATE: f64 = 600.0;
const OPERATIONS_WITHIN: Duration = Duration::from_secs(60);

pub(crate) fn play(stage: &Stage<'_>) -> Result<Round, Failure> {
    let trio = stage.trio().ok_or("the scene needs a cluster")?;
    let links = trio.links.as_ref().ok_or("the scene needs delayed links")?;
    let [near, far, leader] = trio.nodes.as_slice() else {
        return Err("the scene needs three nodes".into());
    };
    trio.move_leaders_to(leader)?;
    let measure = |round_trip| {
        let followers = Followers {
            near: near.mqtt,
            far: far.mqtt,
            round_trip,
        };
        medians_ms(stage, &followers)
    };
    links.lengthen(SHORT)?;
    let short = measure(SHORT)?;
    links.lengthen(LONG - SHORT)?;
    let long = measure(LONG)?;
    if !trio.leads_all(leader) {
        return Err("a leader changed during the measurement".into());
    }
    let added_ms = (LONG - SHORT).as_secs_f64() * 1000.0;
    let counts = long
        .into_iter()
        .zip(short)
        .map(|(long, short)| (long - short) / added_ms);
    Ok(Round::of(FIGURES.into_iter().zip(counts).collect()))
}

fn medians_ms(stage: &Stage<'_>, followers: &Followers) -> Result<[f64; 4], Failure> {
    let operations = async {
        Ok::<_, Failure>([
            followers.pubacks().await?,
            followers.takeovers().await?,
            followers.retained_subscribes().await?,
        ])
    };
    let idle = new_runtime()?
        .block_on(async { timeout(OPERATIONS_WITHIN, Box::pin(operations)).await })
        .map_err(|_| "an operation got no answer")??;
    let [puback, takeover, subscribe] = idle.map(|times| times.at(0.5));
    Ok([
        puback,
        takeover,
        subscribe,
        followers.busy_puback_ms(stage)?,
    ])
}

fn samples() -> usize {
    pick(5, 3)
}

/// The two nodes that lead no group. The measured client is on `near`.
struct Followers {
    near: SocketAddr,
    far: SocketAddr,
    round_trip: Duration,
}

impl Followers {
    /// The subscriber acknowledges nothing, so that each message is the only command in flight.
    async fn pubacks(&self) -> Result<Times, Failure> {
        let topic = self.name("readings");
        let mut subscriber = connect(self.far, &self.name("subscriber")).await?;
        subscriber.subscribe(&topic, QoS::AtLeastOnce).await?;
        let mut publisher = connect(self.near, &self.name("publisher")).await?;
        let mut times = Times::default();
        for _ in 0..samples() {
            let began = self.begin().await;
            publish(&mut publisher, &topic, false).await?;
            times.push(began.elapsed());
        }
        Ok(times)
    }

    /// Each client connects to `near` while its old connection to `far` is open.
    async fn takeovers(&self) -> Result<Times, Failure> {
        let ids = self.ids("device");
        let mut clients = try_join_all(ids.iter().map(|id| connect(self.far, id))).await?;
        let mut times = Times::default();
        for id in &ids {
            let began = self.begin().await;
            let client = connect(self.near, id).await?;
            times.push(began.elapsed());
            if !client.session_present {
                return Err("a takeover lost its session".into());
            }
            clients.push(client);
        }
        Ok(times)
    }

    /// The time runs until the SUBACK. The message must arrive, but is not acknowledged.
    async fn retained_subscribes(&self) -> Result<Times, Failure> {
        let (topic, ids) = (self.name("settings"), self.ids("reader"));
        let mut publisher = connect(self.far, &self.name("writer")).await?;
        publish(&mut publisher, &topic, true).await?;
        let mut clients = try_join_all(ids.iter().map(|id| connect(self.near, id))).await?;
        let mut times = Times::default();
        for client in &mut clients {
            let began = self.begin().await;
            client
                .send(&client::subscribe(&topic, RetainHandling::Send))
                .await?;
            // The SUBACK and the message may come in either order.
            for _ in 0..2 {
                match client.next_packet().await? {
                    Packet::Suback(_) => times.push(began.elapsed()),
                    Packet::Publish(_) => {}
                    other => return Err(format!("a subscriber got {other:?}").into()),
                }
            }
        }
        Ok(times)
    }

    /// The median of persistent pairs at a fixed rate, all on the followers.
    fn busy_puback_ms(&self, stage: &Stage<'_>) -> Result<f64, Failure> {
        let pairs = Shape::Pairs { pairs: BUSY_PAIRS };
        let plan = Plan {
            target: TargetPlan {
                servers: vec![self.near.to_string(), self.far.to_string()],
                ..stage.target()
            },
            common: Common {
                threads: 1,
                handshakes: stage.settings.handshakes,
                ..Common::default()
            },
            scene: troupemq_load::Scene::Flow(FlowPlan {
                rate: Some(BUSY_RATE),
                session_expiry_s: SESSION_S,
                ..loads::flow(stage.settings, pairs, QoS::AtLeastOnce)
            }),
        };
        let command = generator::command(&stage.settings.generator, &plan);
        let outcome = generator::run(command, &mut NoObserver)?;
        match outcome.times("acknowledged") {
            Some(times) if outcome.faults.is_empty() => Ok(times.p50),
            _ => Err(format!("the load failed: {}", outcome.faults.join("; ")).into()),
        }
    }

    /// Waits until all nodes have applied the earlier commands, and returns that time.
    async fn begin(&self) -> Instant {
        sleep(3 * self.round_trip + SHORT).await;
        Instant::now()
    }

    /// A client id or topic that the measurement with the other delay does not use.
    fn name(&self, role: &str) -> String {
        format!("{role}-{}ms", self.round_trip.as_millis())
    }

    fn ids(&self, role: &str) -> Vec<String> {
        (0..samples())
            .map(|number| self.name(&format!("{role}-{number}")))
            .collect()
    }
}

/// Resumes or creates a persistent session.
async fn connect(node: SocketAddr, id: &str) -> Result<Client, Failure> {
    Box::pin(client::connect(node, id, false, SESSION_S)).await
}

/// Sends a QoS 1 message, and waits for its PUBACK.
async fn publish(client: &mut Client, topic: &str, retain: bool) -> Result<(), Failure> {
    let mut packet = client::publish(topic, QoS::AtLeastOnce, NonZeroU16::MIN, b"value");
    if let Packet::Publish(message) = &mut packet {
        message.retain = retain;
    }
    client.send(&packet).await?;
    match client.next_packet().await? {
        Packet::Puback(ack) if !ack.reason_code.is_error() => Ok(()),
        other => Err(format!("a publisher got {other:?}").into()),
    }
}
