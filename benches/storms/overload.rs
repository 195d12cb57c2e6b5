//! Measures how connects at ten times the listener's rate limit affect the clients that are already
//! connected.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use tokio::task::LocalSet;
use troupemq_load::{ConnectPace, ConnectPlan, Mark, Observer, Outcome, Scene};

use super::device::{self, Seen};
use super::load::{connects, figure, pairs, play, target, user_bytes};
use super::settings::Settings;
use crate::Failure;
use crate::common::new_runtime;
use crate::common::nodes::{Shape, Trio};
use crate::common::report::Report;

/// The storm's rate, as a multiple of the limit.
const TIMES: u32 = 10;
/// A refused client retries after this long.
const RETRY: Duration = Duration::from_millis(500);
/// Total messages per second of the existing publishers.
const RATE: f64 = 1_000.0;
const CALM: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);

const P99_MS: f64 = 100.0;
/// The fraction by which admitting all clients may take longer than the limit implies.
const LONGER: f64 = 0.25;
/// The most user memory allowed per storm client, in KiB, for its connection and its handshake.
const KIB_EACH: f64 = 8.0;

pub(crate) fn run(settings: &Settings, report: &mut Report) -> Result<(), Failure> {
    let Settings { limit, storm, .. } = *settings;
    let protection = format!(
        "<connect-overload-protection><connect-rate>{limit}</connect-rate><connect-burst-size>{limit}</connect-burst-size>\
         </connect-overload-protection>"
    );
    let shape = Shape {
        nodes: 1,
        queue_max: 1_000,
        protection: &protection,
        ..Shape::default()
    };
    let trio = Trio::start_as(&settings.program, &shape)?;
    let server = trio.mqtt()[0];
    // The token bucket starts full. The remaining clients are admitted at the limit.
    let expected =
        Duration::from_secs_f64(storm.saturating_sub(limit as usize) as f64 / f64::from(limit));
    let seen = Rc::new(Seen::default());
    let runtime = new_runtime()?;
    let ((flow, connected, peak), lost, wills, shown) =
        LocalSet::new().block_on(&runtime, async {
            let devices = device::start(server, settings.devices, &seen).await?;
            let played = storm_beside(settings, &trio, server, expected).await?;
            // Read these before the control, which adds one will.
            let lost = seen.lost.get();
            let wills = seen.wills.get();
            let shown = device::shows_wills(server, &seen).await?;
            seen.end();
            for device in devices {
                device.await?;
            }
            Ok::<_, Failure>((played, lost, wills, shown))
        })?;
    let times = flow.times("latency").unwrap_or_default();
    let name = settings.program.name;
    let what = format!(
        "{storm} clients at {} connects/s, {limit} allowed",
        limit * TIMES
    );
    report.add(
        &format!("{what}: existing publishers, {RATE} messages/s QoS 1"),
        name,
        format!(
            "latency p50 {:.2}, p99 {:.1}, max {:.0} ms; {:.0} lost",
            times.p50,
            times.p99,
            times.max,
            figure(&flow, "lost")
        ),
        Some((
            format!("p99 < {P99_MS} ms, 0 lost"),
            times.p99 < P99_MS && figure(&flow, "lost") == 0.0,
        )),
    );
    if !shown {
        return Err(
            "the watcher missed the control will, so its count of false wills is meaningless"
                .into(),
        );
    }
    report.add(
        &format!(
            "{what}: {} devices, Keep Alive {} s",
            settings.devices,
            device::KEEP_ALIVE_S
        ),
        name,
        format!(
            "{lost} lost, {wills} false Wills; slowest ping {} ms",
            seen.slowest_ping.get().as_millis()
        ),
        Some(("0 lost, 0 Wills".to_owned(), lost == 0 && wills == 0)),
    );
    let took = figure(&connected, "elapsed_s");
    let bound = expected.as_secs_f64() * (1.0 + LONGER);
    report.add(
        &format!("{what}: until all are connected"),
        name,
        format!(
            "{took:.1} s; {:.0} attempts refused; {:.0} clients never connected",
            figure(&connected, "turned_away"),
            figure(&connected, "not_connected")
        ),
        Some((
            format!("<= {bound:.1} s, all"),
            took <= bound && figure(&connected, "not_connected") == 0.0,
        )),
    );
    let each = peak as f64 / 1024.0 / storm as f64;
    report.add(
        &format!("{what}: peak growth of user memory"),
        name,
        format!(
            "{:.1} MiB, {each:.1} KiB per client",
            peak as f64 / 1_048_576.0
        ),
        Some((format!("<= {KIB_EACH} KiB each"), each <= KIB_EACH)),
    );
    Ok(())
}

/// Returns the publishers' outcome, the storm's outcome, and the node's peak memory in bytes.
async fn storm_beside(
    settings: &Settings,
    trio: &Trio,
    server: SocketAddr,
    expected: Duration,
) -> Result<(Outcome, Outcome, u64), Failure> {
    let begun = Arc::new(AtomicBool::new(false));
    let flow = pairs(settings.pairs, Some(RATE), CALM, expected + CALM / 2);
    let mut start_signal = StartSignal(Arc::clone(&begun));
    let flowing = thread::spawn(move || play(target(server), Scene::Flow(flow), &mut start_signal));
    while !begun.load(Ordering::Acquire) && !flowing.is_finished() {
        tokio::time::sleep(POLL).await;
    }
    let before = user_bytes(trio);
    let plan = ConnectPlan {
        retry: Some(RETRY),
        // They stay until the publishers finish, since a mass disconnect is a separate scene.
        ..connects(
            settings.storm,
            ConnectPace::Rate(f64::from(settings.limit * TIMES)),
            CALM * 2,
        )
    };
    let storming = thread::spawn(move || {
        play(
            target(server),
            Scene::Connect(plan),
            &mut troupemq_load::NoObserver,
        )
    });
    let mut peak = 0;
    while !storming.is_finished() {
        peak = peak.max(user_bytes(trio));
        tokio::time::sleep(POLL).await;
    }
    let connected = storming.join().map_err(|_| "the storm's thread failed")??;
    while !flowing.is_finished() {
        tokio::time::sleep(POLL).await;
    }
    let flow = flowing
        .join()
        .map_err(|_| "the publishers' thread failed")??;
    Ok((flow, connected, peak.saturating_sub(before)))
}

/// Signals when the existing clients are connected and the storm may begin.
struct StartSignal(Arc<AtomicBool>);

impl Observer for StartSignal {
    fn at(&mut self, mark: Mark) -> Result<(), troupemq_load::Failure> {
        if mark == Mark::Begin {
            self.0.store(true, Ordering::Release);
        }
        Ok(())
    }
}
