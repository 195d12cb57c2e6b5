//! Devices that each connect with a persistent session and subscribe to a topic of their own.

use std::sync::Arc;
use std::thread;
use std::time::Instant;

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::runtime::Runtime;
use troupemq::load::{Client, Mark, Session, Target};
use troupemq::mqtt::QoS;

use super::figure::{self, Figure, Round};
use super::watch::Stage;
use crate::Failure;
use crate::common::new_runtime;
use crate::common::report::Times;

/// A session expiry longer than any scene.
pub const SESSION_S: u32 = 3600;
/// A device's client id is this prefix and its number.
pub const ID_PREFIX: &str = "device-";

/// A device sends a CONNECT and a SUBSCRIBE, and each is one command in a Raft log.
const COMMANDS_EACH: f64 = 2.0;

fn topic(number: usize) -> String {
    format!("fleet/{number}/commands")
}

/// The devices of one load thread. A connection works only in the runtime that opened it.
struct Group {
    clients: Vec<(usize, Client)>,
    runtime: Runtime,
}

/// Connected and subscribed devices.
pub struct Devices {
    groups: Vec<Group>,
    per_second: f64,
    /// From each device's SYN to its SUBACK.
    times: Times,
}

impl Devices {
    /// Connects `count` devices to the servers in turn, in a closed loop. Fails unless each gets
    /// its CONNACK and SUBACK.
    pub fn connect(stage: &Stage<'_>, count: usize) -> Result<Self, Failure> {
        let target = Arc::new(Target::find(&stage.target())?);
        let threads = stage.settings.load_threads;
        let handshakes = stage.settings.handshakes.div_ceil(threads);
        let began = Instant::now();
        let spawn = |first| {
            let target = Arc::clone(&target);
            thread::spawn(move || {
                connect_group(&target, (first..count).step_by(threads), handshakes)
            })
        };
        let running: Vec<_> = (0..threads).map(spawn).collect();
        let finished: Vec<_> = running.into_iter().map(thread::JoinHandle::join).collect();
        let per_second = count as f64 / began.elapsed().as_secs_f64();
        let mut devices = Self {
            groups: Vec::new(),
            per_second,
            times: Times::default(),
        };
        for result in finished {
            let (group, times) = result.map_err(|_| "a load thread panicked")??;
            devices.groups.push(group);
            devices.times.extend(times);
        }
        Ok(devices)
    }

    /// The figures of the storm, which ran between [`Mark::Ready`] and [`Mark::Held`].
    pub fn storm_values(&self, stage: &Stage<'_>) -> Vec<(Figure, f64)> {
        let count = self.times.len() as f64;
        let mut values = vec![
            (
                figure::CPU_CONNECT,
                stage.cpu_us(Mark::Ready, Mark::Held) / count,
            ),
            (figure::CONNECTS, self.per_second),
            (figure::P50, self.times.at(0.5)),
            (figure::P99, self.times.at(0.99)),
        ];
        values.extend(
            stage
                .busiest_cpu_us(Mark::Ready, Mark::Held)
                .map(|us| (figure::CPU_BUSIEST, us / count)),
        );
        values
    }

    /// Disconnects the devices, and ends each session by connecting with a clean start.
    pub fn remove_sessions(self, stage: &Stage<'_>) -> Result<(), Failure> {
        let count = self.times.len();
        let handshakes = stage.settings.handshakes;
        self.disconnect(handshakes)?;
        let target = &Target::find(&stage.target())?;
        let remove = |number| async move {
            Client::open(
                target,
                number,
                &format!("{ID_PREFIX}{number}"),
                &Session::CLEAN,
            )
            .await?
            .disconnect()
            .await
        };
        Ok(new_runtime()?.block_on(
            stream::iter(0..count)
                .map(remove)
                .buffer_unordered(handshakes)
                .try_collect::<()>(),
        )?)
    }

    /// Each device sends DISCONNECT, and waits until the server closes its connection.
    fn disconnect(self, handshakes: usize) -> Result<(), Failure> {
        for Group { clients, runtime } in self.groups {
            let disconnects = stream::iter(clients).map(|(_, client)| client.disconnect());
            runtime.block_on(disconnects.buffer_unordered(handshakes).try_collect::<()>())?;
        }
        Ok(())
    }
}

/// The scene in which all devices connect and subscribe.
pub fn storm(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let entries_before = stage.raft_entries();
    stage.sample(Mark::Ready)?;
    let devices = Devices::connect(stage, stage.settings.clients)?;
    stage.sample(Mark::Held)?;
    let mut values = devices.storm_values(stage);
    if let Some((before, after)) = entries_before.zip(stage.raft_entries()) {
        values.push((
            figure::COMMANDS,
            COMMANDS_EACH * stage.settings.clients as f64 / (after - before),
        ));
    }
    Ok(Round::of(values))
}

/// The scene in which all devices resume their stored sessions and repeat their subscriptions.
pub fn reconnect(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let settings = stage.settings;
    Devices::connect(stage, settings.clients)?.disconnect(settings.handshakes)?;
    thread::sleep(settings.settle);
    stage.sample(Mark::Ready)?;
    let devices = Devices::connect(stage, settings.clients)?;
    stage.sample(Mark::Held)?;
    let lost = devices
        .groups
        .iter()
        .flat_map(|group| &group.clients)
        .filter(|(_, client)| !client.session_present)
        .count();
    if lost > 0 {
        return Err(format!("{lost} of {} sessions were not resumed", settings.clients).into());
    }
    Ok(Round::of(devices.storm_values(stage)))
}

fn connect_group(
    target: &Target,
    numbers: impl Iterator<Item = usize>,
    handshakes: usize,
) -> Result<(Group, Times), Failure> {
    let open = |number: usize| async move {
        let began = Instant::now();
        let mut client = Client::open(
            target,
            number,
            &format!("{ID_PREFIX}{number}"),
            &Session::kept(SESSION_S),
        )
        .await?;
        client.subscribe(&topic(number), QoS::AtLeastOnce).await?;
        Ok::<_, Failure>((number, client, began.elapsed()))
    };
    let runtime = new_runtime()?;
    let opened: Vec<_> = runtime.block_on(
        stream::iter(numbers)
            .map(open)
            .buffer_unordered(handshakes)
            .try_collect(),
    )?;
    let mut clients = Vec::new();
    let mut times = Times::default();
    for (number, client, took) in opened {
        clients.push((number, client));
        times.push(took);
    }
    Ok((Group { clients, runtime }, times))
}
