//! Checks that memory does not grow while clients connect, subscribe, publish and disconnect for
//! half an hour.
//!
//! Clients arrive at a fixed rate. A node's short-lived memory follows the rate, so a closed loop
//! would mostly measure how busy the machine is.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Interval, MissedTickBehavior, interval_at, sleep, timeout};
use troupemq_load::{Client, Session, Target};
use troupemq_mqtt::QoS;

use super::load::{target, user_bytes};
use super::settings::Settings;
use crate::Failure;
use crate::common::new_runtime;
use crate::common::nodes::{Shape, Trio};
use crate::common::report::Report;

/// The client ids that each worker cycles through, so that persistent sessions are resumed.
const NAMES: usize = 50;
/// One visit in this many uses a client id that never returns. It is odd, so that both kinds of
/// session get such ids.
const STRANGERS: usize = 5;
const MESSAGES: u16 = 5;
/// The expiry interval of the persistent sessions.
const EXPIRY_S: u32 = 60;
const SAMPLE: Duration = Duration::from_millis(500);
/// The fraction of the run in which sessions, caches and tables reach their steady size.
const WARM_UP: f64 = 1.0 / 3.0;
/// The growth that is tolerated: about the effect of one more table in the storage engine.
const GROWN_MAX_PARTS: f64 = 0.05;
const GROWN_MAX_BYTES: f64 = 6.0 * 1024.0 * 1024.0;
/// The number of time blocks that the line is fitted to.
const BLOCKS: usize = 20;
const VISIT_WITHIN: Duration = Duration::from_secs(30);

pub(crate) fn run(settings: &Settings, report: &mut Report) -> Result<(), Failure> {
    let trio = Trio::start_as(
        &settings.program,
        &Shape {
            nodes: 1,
            queue_max: 1_000,
            ..Shape::default()
        },
    )?;
    let runtime = new_runtime()?;
    let (visits, samples) = LocalSet::new().block_on(&runtime, churn(settings, &trio))?;
    let warm = settings.churn.as_secs_f64() * WARM_UP;
    let measured: Vec<(f64, f64)> = samples.into_iter().filter(|(at, _)| *at >= warm).collect();
    let seconds = settings.churn.as_secs_f64() - warm;
    let Line { mean, slope, error } = line(&blocks(&measured));
    let grown = slope * seconds;
    let unsure = 2.0 * error * seconds;
    let verdict = if grown.abs() <= unsure {
        "none measurable"
    } else {
        "measurable"
    };
    let bound = (mean * GROWN_MAX_PARTS).max(GROWN_MAX_BYTES);
    let mib = |bytes: f64| bytes / 1_048_576.0;
    report.add(
        &format!(
            "Churn of {} visits per second, {:.0} s, the last {seconds:.0} measured",
            settings.churn_rate,
            settings.churn.as_secs_f64()
        ),
        settings.program.name,
        format!(
            "{visits} visits of {MESSAGES} messages; user memory {:.1} MiB, growth {verdict}: {:+.1} MiB over that time, +/- {:.1}",
            mib(mean),
            mib(grown),
            mib(unsure)
        ),
        // A quick run is all warm-up, so it gets no verdict.
        (!settings.quick).then(|| (format!("<= {:.1} MiB more", mib(bound)), grown <= bound)),
    );
    Ok(())
}

/// Returns the number of visits, and the memory samples as seconds and bytes.
async fn churn(settings: &Settings, trio: &Trio) -> Result<(usize, Vec<(f64, f64)>), Failure> {
    let server = trio.mqtt()[0];
    let began = Instant::now();
    let visits = Rc::new(Cell::new(0));
    let gap = Duration::from_secs(1) / settings.churn_rate;
    let client = |number: u32| {
        let mut beat = interval_at((began + gap * number).into(), gap * settings.churners);
        beat.set_missed_tick_behavior(MissedTickBehavior::Skip);
        spawn_local(come_and_go(
            server,
            number as usize,
            beat,
            began + settings.churn,
            Rc::clone(&visits),
        ))
    };
    let clients: Vec<_> = (0..settings.churners).map(client).collect();
    let mut samples = Vec::new();
    while began.elapsed() < settings.churn {
        sleep(SAMPLE).await;
        samples.push((began.elapsed().as_secs_f64(), user_bytes(trio) as f64));
    }
    for client in clients {
        client.await??;
    }
    Ok((visits.get(), samples))
}

/// Every second visit uses a persistent session.
async fn come_and_go(
    server: SocketAddr,
    number: usize,
    mut beat: Interval,
    until: Instant,
    visits: Rc<Cell<usize>>,
) -> Result<(), Failure> {
    let target = Target::find(&target(server))?;
    let mut turn = number;
    while Instant::now() < until {
        beat.tick().await;
        turn += 1;
        let name = if turn.is_multiple_of(STRANGERS) {
            NAMES + turn
        } else {
            turn % NAMES
        };
        let id = format!("churn-{number}-{name}");
        let session = if turn.is_multiple_of(2) {
            Session::kept(EXPIRY_S)
        } else {
            Session::CLEAN
        };
        let visited = timeout(VISIT_WITHIN, visit(&target, number, &id, &session)).await;
        visited.map_err(|_| {
            format!(
                "a visit of {id} took more than {} s",
                VISIT_WITHIN.as_secs()
            )
        })??;
        visits.set(visits.get() + 1);
    }
    Ok(())
}

/// Subscribes to its own topic, publishes, and disconnects once all its messages have arrived.
async fn visit(target: &Target, number: usize, id: &str, session: &Session) -> Result<(), Failure> {
    let mut client = Client::open(target, number, id, session).await?;
    let topic = format!("churn/{id}");
    client.subscribe(&topic, QoS::AtLeastOnce).await?;
    for packet_id in 1..=MESSAGES {
        client
            .publish(&topic, packet_id.try_into()?, b"a message of the churn")
            .await?;
    }
    for _ in 0..MESSAGES {
        client.message().await?;
    }
    client.disconnect().await?;
    Ok(())
}

/// Averages the samples in blocks. Consecutive samples are correlated, which would understate the
/// error.
fn blocks(points: &[(f64, f64)]) -> Vec<(f64, f64)> {
    let mean = |block: &[(f64, f64)], of: fn(&(f64, f64)) -> f64| {
        block.iter().map(of).sum::<f64>() / block.len() as f64
    };
    points
        .chunks(points.len().div_ceil(BLOCKS).max(1))
        .map(|block| (mean(block, |(at, _)| *at), mean(block, |(_, y)| *y)))
        .collect()
}

/// A least-squares line.
struct Line {
    mean: f64,
    /// Per second.
    slope: f64,
    /// The standard error of the slope, or infinity if there are too few points.
    error: f64,
}

fn line(points: &[(f64, f64)]) -> Line {
    let count = points.len().max(1) as f64;
    let mean = |of: fn(&(f64, f64)) -> f64| points.iter().map(of).sum::<f64>() / count;
    let at = mean(|(at, _)| *at);
    let bytes = mean(|(_, bytes)| *bytes);
    let (above, below) = points.iter().fold((0.0, 0.0), |(above, below), (x, y)| {
        (above + (x - at) * (y - bytes), below + (x - at) * (x - at))
    });
    if points.len() < 3 || below <= 0.0 {
        return Line {
            mean: bytes,
            slope: 0.0,
            error: f64::INFINITY,
        };
    }
    let slope = above / below;
    let left = points
        .iter()
        .map(|(x, y)| (y - bytes - slope * (x - at)).powi(2))
        .sum::<f64>();
    Line {
        mean: bytes,
        slope,
        error: (left / (count - 2.0) / below).sqrt(),
    }
}
