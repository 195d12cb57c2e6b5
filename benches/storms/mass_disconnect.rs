//! The scene `ebb`: measures how a mass disconnect affects the clients that stay.

use std::net::SocketAddr;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use troupemq_load::{ConnectPace, Mark, Observer, Outcome, Scene};

use super::load::{connects, pairs, play, target};
use super::settings::Settings;
use crate::Failure;
use crate::common::environment::Program;
use crate::common::nodes::{Shape, Trio};
use crate::common::report::{Report, Times};

/// Total messages per second of the remaining publishers.
const RATE: f64 = 1_000.0;
const ROUNDS: usize = 7;
const HANDSHAKES: usize = 96;
const WARM_UP: Duration = Duration::from_millis(500);
/// The fleet disconnects one second into this period.
const MEASURED: Duration = Duration::from_secs(3);
const HOLD: Duration = Duration::from_millis(1_500);

pub(crate) fn run(settings: &Settings, report: &mut Report) -> Result<(), Failure> {
    let mut results: Vec<_> = settings
        .base
        .iter()
        .chain([&settings.program])
        .map(|program| (program, Times::default()))
        .collect();
    for _ in 0..if settings.quick { 1 } else { ROUNDS } {
        for (program, times) in &mut results {
            times.push(p99(settings, program)?);
        }
    }
    let what = format!(
        "{} clients disconnect at once: p99 of the others, {RATE} messages/s QoS 1",
        settings.storm
    );
    let mut base_ms = None;
    for (program, times) in results {
        let [min, median, max] = [0.0, 0.5, 1.0].map(|part| times.at(part));
        let goal = base_ms
            .replace(median)
            .map(|base_ms| ("a fifth of f9ac5ac6".to_owned(), median <= base_ms / 5.0));
        report.add(
            &what,
            program.name,
            format!("median {median:.1} ms, from {min:.1} to {max:.1}"),
            goal,
        );
    }
    Ok(())
}

/// Runs one round on a new node. A lost message is an error.
fn p99(settings: &Settings, program: &Program) -> Result<Duration, Failure> {
    let trio = Trio::start_as(
        program,
        &Shape {
            nodes: 1,
            queue_max: 1_000,
            ..Shape::default()
        },
    )?;
    let mut others = Others {
        server: trio.mqtt()[0],
        pairs: settings.pairs,
        flowing: None,
    };
    let fleet = connects(settings.storm, ConnectPace::Handshakes(HANDSHAKES), HOLD);
    play(target(others.server), Scene::Connect(fleet), &mut others)?;
    let flow = others
        .flowing
        .ok_or("the fleet did not finish connecting")?
        .join()
        .map_err(|_| "the publishers' thread failed")??;
    Ok(Duration::from_secs_f64(
        flow.times("latency").ok_or("no message arrived")?.p99 / 1_000.0,
    ))
}

/// The remaining clients, which start publishing once the fleet is connected.
struct Others {
    server: SocketAddr,
    pairs: usize,
    flowing: Option<JoinHandle<Result<Outcome, Failure>>>,
}

impl Observer for Others {
    fn at(&mut self, mark: Mark) -> Result<(), troupemq_load::Failure> {
        if mark == Mark::Connected {
            let target = target(self.server);
            let flow = pairs(self.pairs, Some(RATE), WARM_UP, MEASURED);
            self.flowing = Some(thread::spawn(move || {
                play(target, Scene::Flow(flow), &mut troupemq_load::NoObserver)
            }));
        }
        Ok(())
    }
}
