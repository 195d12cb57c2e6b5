//! Devices that each connect with a persistent session and subscribe to a topic of their own.

use std::thread;
use std::time::Duration;

use troupemq_load::{ConnectPace, ConnectPlan, Mark, Observer};

use super::figure::{self, Round};
use super::generator;
use super::loads::value;
use super::watch::Stage;
use crate::Failure;

/// A session expiry longer than any scene.
pub(crate) const SESSION_S: u32 = 3600;
/// A device's client id is this prefix and its number.
pub(crate) const ID_PREFIX: &str = "device-";

/// A device sends a CONNECT and a SUBSCRIBE, and each is one command in a Raft log.
const COMMANDS_EACH: f64 = 2.0;

/// Samples the stage, and then tells the scene of the mark.
struct Sampler<'s, 'a, F>(&'s mut Stage<'a>, F);

impl<F: FnMut(&Stage<'_>, Mark)> Observer for Sampler<'_, '_, F> {
    fn at(&mut self, mark: Mark) -> Result<(), troupemq_load::Failure> {
        self.0.at(mark)?;
        self.1(self.0, mark);
        Ok(())
    }
}

/// Connects `clients` devices to the servers in turn, in a closed loop, and removes their sessions
/// afterwards. They stay connected until `at_mark` has returned for [`Mark::Held`].
pub(crate) fn connect(
    stage: &mut Stage<'_>,
    clients: usize,
    options: &[&str],
    at_mark: impl FnMut(&Stage<'_>, Mark),
) -> Result<Round, Failure> {
    let mut command = stage.load_command(troupemq_load::Scene::Connect(ConnectPlan {
        clients,
        pace: ConnectPace::Handshakes(stage.settings.handshakes),
        session_expiry_s: SESSION_S,
        hold: Duration::ZERO,
        keep: false,
        retry: None,
        steps: troupemq_load::ConnectSteps::default(),
    }));
    command.args(["--subscribe", "--topic=fleet", "--client-id", ID_PREFIX]);
    command.args(options);
    stage.exclude_idle_cpu()?;
    let outcome = generator::run(command, &mut Sampler(stage, at_mark))?;
    let per_device = |us| us / value(&outcome, "connected");
    let times = outcome.times("subscribe").unwrap_or_default();
    let mut values = vec![
        (
            figure::CPU_CONNECT,
            per_device(stage.cpu_us(Mark::Begin, Mark::Held)),
        ),
        (figure::CONNECTS, value(&outcome, "connects_per_s")),
        (figure::P50, times.p50),
        (figure::P99, times.p99),
    ];
    let busiest = stage.busiest_cpu_us(Mark::Begin, Mark::Held);
    values.extend(busiest.map(|us| (figure::CPU_BUSIEST, per_device(us))));
    Ok(Round::checked(outcome, values))
}

/// The scene in which all devices connect and subscribe.
pub(crate) fn storm(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let clients = stage.settings.clients;
    let before = stage.raft_entries();
    let mut after = None;
    let mut round = connect(stage, clients, &[], |stage, mark| {
        if mark == Mark::Held {
            after = stage.raft_entries();
        }
    })?;
    if let Some((before, after)) = before.zip(after) {
        let per_entry = COMMANDS_EACH * clients as f64 / (after - before);
        round.values.push((figure::COMMANDS, per_entry));
    }
    Ok(round)
}

/// The scene in which all devices resume their stored sessions and repeat their subscriptions.
pub(crate) fn reconnect(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    connect(
        stage,
        stage.settings.clients,
        &["--resume"],
        |stage, mark| {
            // The broker is still writing the sessions that the generator has created.
            if mark == Mark::Ready {
                thread::sleep(stage.settings.settle);
            }
        },
    )
}
