//! Measures failover after a node is killed or goes silent: the time until a message reaches a
//! persistent subscriber, until the node's clients resume their sessions elsewhere, and until a new
//! subscription is acknowledged. The nodes fail in turn, and the report has the worst node's times.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::{sleep, timeout};
use troupemq_core::replica::ShardId;
use troupemq_mqtt::QoS;

use super::settings::Settings;
use crate::Failure;
use crate::common::client::{self, Client};
use crate::common::new_runtime;
use crate::common::nodes::Trio;
use crate::common::report::{Report, Times};

const NODES: usize = 3;
/// Persistent subscribers on the survivors, for each shard that is measured.
const SUBSCRIBERS: usize = 2;
/// Persistent sessions connected to the lost node.
const SESSIONS: usize = 12;
const SESSION_S: u32 = 600;
const GIVE_UP: Duration = Duration::from_secs(30);
/// The pause between reconnect attempts.
const RETRY: Duration = Duration::from_millis(10);

/// A SUBACK waits until the lost node's serving lease has ended.
const SUBACK_GOAL_MS: f64 = 1500.0;

/// How a node is lost.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    Kill,
    Silence,
}

pub(crate) fn kill(settings: &Settings, report: &mut Report) -> Result<(), Failure> {
    scene(
        settings,
        report,
        Loss::Kill,
        settings.kills,
        "SIGKILL",
        2000.0,
    )
}

pub(crate) fn silence(settings: &Settings, report: &mut Report) -> Result<(), Failure> {
    scene(
        settings,
        report,
        Loss::Silence,
        settings.stops,
        "SIGSTOP",
        1500.0,
    )
}

#[derive(Default)]
struct Readings {
    messages: Times,
    sessions: Times,
    subacks: Times,
}

fn scene(
    settings: &Settings,
    report: &mut Report,
    loss: Loss,
    times: usize,
    name: &str,
    goal_ms: f64,
) -> Result<(), Failure> {
    let runtime = new_runtime()?;
    let mut clusters = Vec::new();
    for program in &settings.programs {
        let by_turn: [Readings; NODES] = Default::default();
        clusters.push((program.name, Trio::start(program, 1000)?, by_turn));
    }
    for round in 0..times.next_multiple_of(NODES) {
        let (turn, name) = (round % NODES, format!("{name}-{round}"));
        for (program, trio, by_turn) in &mut clusters {
            lose(&runtime, trio, loss, turn, &name, &mut by_turn[turn])
                .map_err(|error| format!("{program}, round {round}: {error}"))?;
        }
    }
    for (program, _, by_turn) in clusters {
        report.worst_times(
            &format!("{name}: QoS 1 publish through a survivor to its subscriber"),
            program,
            &by_turn.each_ref().map(|readings| &readings.messages),
            Some(goal_ms),
        );
        report.worst_times(
            &format!("{name}: persistent session resumes on another node"),
            program,
            &by_turn.each_ref().map(|readings| &readings.sessions),
            Some(goal_ms),
        );
        report.worst_times(
            &format!("{name}: SUBACK on a survivor"),
            program,
            &by_turn.each_ref().map(|readings| &readings.subacks),
            Some(SUBACK_GOAL_MS),
        );
    }
    Ok(())
}

/// Loses the node that is `turn` places after the leader of the first shard.
fn lose(
    runtime: &Runtime,
    trio: &mut Trio,
    loss: Loss,
    turn: usize,
    name: &str,
    readings: &mut Readings,
) -> Result<(), Failure> {
    // The previous round may have moved leaders.
    trio.spread_now()?;
    let leaders = trio.wait_leaders()?;
    let victim = (leaders[&0] + turn) % NODES;
    let led: Vec<u16> = (0..trio.shards)
        .filter(|shard| leaders.get(shard) == Some(&victim))
        .collect();
    let measured: &[u16] = if led.is_empty() { &[0] } else { &led };
    let addresses = trio.mqtt();
    let survivors: Vec<SocketAddr> = (0..NODES)
        .filter(|node| *node != victim)
        .map(|node| addresses[node])
        .collect();
    let outcome = LocalSet::new().block_on(runtime, async {
        let scene =
            Scene::prepare(name, measured, trio.shards, addresses[victim], &survivors).await?;
        let lost_at = match loss {
            Loss::Kill => trio.nodes[victim].kill(),
            Loss::Silence => trio.nodes[victim].signal("STOP")?,
        };
        scene.measure(lost_at, &survivors).await
    });
    match loss {
        Loss::Kill => {
            trio.nodes[victim].reap();
            trio.nodes[victim].launch()?;
        }
        Loss::Silence => _ = trio.nodes[victim].signal("CONT")?,
    }
    trio.wait_ready()?;
    runtime.block_on(wait_serving(addresses[victim]))?;
    let Readings {
        messages,
        sessions,
        subacks,
    } = outcome?;
    eprintln!(
        "      {name}: node {} led {led:?}: messages up to {:.0} ms, sessions up to {:.0} ms",
        victim + 1,
        messages.at(1.0),
        sessions.at(1.0)
    );
    readings.messages.extend(messages);
    readings.sessions.extend(sessions);
    readings.subacks.extend(subacks);
    Ok(())
}

/// Waits until a node accepts a client. A resumed node reports ready until it learns that it was
/// declared dead.
async fn wait_serving(node: SocketAddr) -> Result<(), Failure> {
    let began = Instant::now();
    loop {
        match client::connect(node, "probe", true, 0).await {
            Ok(_) => return Ok(()),
            Err(error) if began.elapsed() > GIVE_UP => return Err(error),
            Err(_) => sleep(RETRY).await,
        }
    }
}

/// The clients that are set up before the node is lost.
struct Scene {
    publisher: Client,
    subscribers: Vec<(String, Client)>,
    /// Subscribes after the loss.
    newcomer: Client,
    sessions: Vec<String>,
    /// Connections to the node that will be lost.
    held: Vec<Client>,
}

impl Scene {
    async fn prepare(
        name: &str,
        measured: &[u16],
        shards: u16,
        victim: SocketAddr,
        survivors: &[SocketAddr],
    ) -> Result<Self, Failure> {
        let mut publisher =
            client::connect(survivors[0], &format!("{name}-publisher"), true, 0).await?;
        let mut subscribers = Vec::new();
        for shard in measured {
            let ids = (0..).map(|number| format!("{name}-subscriber-{number}"));
            for (number, id) in ids
                .filter(|id| ShardId::of(id, shards) == ShardId(*shard))
                .take(SUBSCRIBERS)
                .enumerate()
            {
                let mut client =
                    client::connect(survivors[number % survivors.len()], &id, true, SESSION_S)
                        .await?;
                let topic = format!("to/{id}");
                client.subscribe(&topic, QoS::AtLeastOnce).await?;
                publisher
                    .publish(&topic, NonZeroU16::MIN, b"before")
                    .await?;
                timeout(GIVE_UP, client.message())
                    .await
                    .map_err(|_| "no message arrived before the node was lost")??;
                subscribers.push((topic, client));
            }
        }
        let mut sessions = Vec::new();
        let mut held = Vec::new();
        for number in 0..SESSIONS {
            let id = format!("{name}-session-{number}");
            held.push(client::connect(victim, &id, true, SESSION_S).await?);
            sessions.push(id);
        }
        let newcomer = client::connect(survivors[0], &format!("{name}-newcomer"), true, 0).await?;
        Ok(Self {
            publisher,
            subscribers,
            newcomer,
            sessions,
            held,
        })
    }

    async fn measure(
        mut self,
        lost_at: Instant,
        survivors: &[SocketAddr],
    ) -> Result<Readings, Failure> {
        let mut receiving: Vec<JoinHandle<Result<Duration, Failure>>> = Vec::new();
        for (number, (topic, mut client)) in (1..).zip(self.subscribers) {
            let id = NonZeroU16::new(number).ok_or("no identifier")?;
            self.publisher.publish(&topic, id, b"after").await?;
            let published = Instant::now();
            receiving.push(spawn_local(async move {
                loop {
                    let message = timeout(GIVE_UP, client.message())
                        .await
                        .map_err(|_| "a message did not arrive")??;
                    if &*message == b"after" {
                        return Ok(published.elapsed());
                    }
                }
            }));
        }
        let mut resuming: Vec<JoinHandle<Result<Duration, Failure>>> = Vec::new();
        for (number, id) in self.sessions.into_iter().enumerate() {
            let survivor = survivors[number % survivors.len()];
            resuming.push(spawn_local(async move {
                loop {
                    match client::connect(survivor, &id, false, SESSION_S).await {
                        Ok(client) if client.session_present => return Ok(lost_at.elapsed()),
                        Ok(_) => return Err("a session was lost".into()),
                        Err(error) if lost_at.elapsed() > GIVE_UP => return Err(error),
                        Err(_) => sleep(RETRY).await,
                    }
                }
            }));
        }
        let mut readings = Readings::default();
        timeout(GIVE_UP, self.newcomer.subscribe("new", QoS::AtLeastOnce))
            .await
            .map_err(|_| "a SUBACK did not arrive")??;
        readings.subacks.push(lost_at.elapsed());
        for received in receiving {
            readings.messages.push(received.await??);
        }
        for resumed in resuming {
            readings.sessions.push(resumed.await??);
        }
        drop(self.held);
        Ok(readings)
    }
}
