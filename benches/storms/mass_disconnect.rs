//! The scene `ebb`: measures how a mass disconnect affects the clients that stay.

use std::net::SocketAddr;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use troupemq::load::{self, ConnectPace, Mark, Observer, Outcome, Scene};

use crate::Failure;
use crate::common::nodes::{Shape, Trio};
use crate::common::report::Report;
use crate::load::{connects, figure, pairs, play, target};
use crate::settings::Settings;

/// Total messages per second of the remaining publishers.
const RATE: f64 = 1_000.0;
const HANDSHAKES: usize = 96;
const WARM_UP: Duration = Duration::from_millis(500);
/// The fleet disconnects one second into this period.
const MEASURED: Duration = Duration::from_secs(3);
const HOLD: Duration = Duration::from_millis(1_500);

pub fn run(settings: &Settings, report: &mut Report) -> Result<(), Failure> {
    let trio = Trio::start_as(&settings.program, &Shape { nodes: 1, queue_max: 1_000, ..Shape::default() })?;
    let mut others = Others { server: trio.mqtt()[0], pairs: settings.pairs, flowing: None };
    let fleet = connects(settings.storm, ConnectPace::Handshakes(HANDSHAKES), HOLD);
    play(target(others.server), Scene::Connect(fleet), &mut others)?;
    let flow =
        others.flowing.ok_or("the fleet did not finish connecting")?.join().map_err(|_| "the publishers' thread failed")??;
    let times = flow.times("latency").unwrap_or_default();
    report.add(
        &format!("{} clients disconnect at once: remaining publishers, {RATE} messages/s QoS 1", settings.storm),
        settings.program.name,
        format!("latency p50 {:.2}, p99 {:.1}, max {:.0} ms; {:.0} lost", times.p50, times.p99, times.max, figure(&flow, "lost")),
        None,
    );
    Ok(())
}

/// The remaining clients, which start publishing once the fleet is connected.
struct Others {
    server: SocketAddr,
    pairs: usize,
    flowing: Option<JoinHandle<Result<Outcome, Failure>>>,
}

impl Observer for Others {
    fn at(&mut self, mark: Mark) -> Result<(), load::Failure> {
        if mark == Mark::Connected {
            let (target, flow) = (target(self.server), pairs(self.pairs, Some(RATE), WARM_UP, MEASURED));
            self.flowing = Some(thread::spawn(move || play(target, Scene::Flow(flow), &mut load::NoObserver)));
        }
        Ok(())
    }
}
