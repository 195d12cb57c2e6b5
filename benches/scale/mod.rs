//! Benchmarks three nodes with 100,000 and then 1,000,000 stored sessions: memory, disk, failover,
//! restart, and filling an emptied node by snapshot. Then it adds as many connections as the file
//! limit allows.
//!
//! Every goal is a ratio within the run. `settings.rs` lists the environment variables.

mod connections;
mod footprint;
mod probe;
mod recovery;
mod sessions;
mod settings;

use std::thread;
use std::time::Instant;

use tokio::runtime::Runtime;

use self::footprint::Footprint;
use self::settings::Settings;
use crate::common::Failure;
use crate::common::new_runtime;
use crate::common::nodes::Trio;
use crate::common::report::Report;
use crate::common::sessions::store;
use crate::common::suite::{Scene, Suite};

/// A figure may exceed linear growth by this factor, for noise and for tables that grow in steps.
const SCATTER: f64 = 1.25;
const QUEUE_MAX: usize = 1_000;

/// What all steps of a run share.
pub(crate) struct Bench<'a> {
    settings: Settings,
    runtime: Runtime,
    trio: Trio,
    report: &'a mut Report,
}

impl Bench<'_> {
    fn add(&mut self, what: &str, value: String, goal: Option<(String, bool)>) {
        self.report
            .add(what, self.settings.program.name, value, goal);
    }
}

/// The figures at one size that may grow at most linearly, by name.
struct Reading {
    sessions: usize,
    figures: [(&'static str, f64); 5],
}

pub(crate) const SUITE: Suite = Suite {
    scenes: &[Scene::new(
        "sessions",
        "memory, disk, failover, restart, snapshot and connections",
        |run| grow(Settings::read()?, run.report),
    )],
    prepare: || footprint::check_memory(Settings::read()?.sizes.last().copied().unwrap_or(0)),
    variables: &["SESSIONS", "CONNECTIONS"],
    ..Suite::new("scale", "three nodes with a million stored sessions")
};

fn grow(settings: Settings, report: &mut Report) -> Result<(), Failure> {
    let began = Instant::now();
    let trio = Trio::start(&settings.program, QUEUE_MAX)?;
    let mut bench = Bench {
        settings,
        runtime: new_runtime()?,
        trio,
        report,
    };
    let empty = Footprint::read(&bench.trio)?;
    let mut readings: Vec<Reading> = Vec::new();
    for size in bench.settings.sizes.clone() {
        eprintln!("{size} sessions ({} s)", began.elapsed().as_secs());
        let stored = readings.last().map_or(0, |reading| reading.sessions);
        let reading = measure(&mut bench, stored, size, empty)
            .map_err(|error| format!("{size} sessions: {error}"))?;
        if let Some(first) = readings.first() {
            report_growth(&mut bench, first, &reading);
        }
        readings.push(reading);
    }
    if bench.settings.connections > 0 {
        eprintln!("connections ({} s)", began.elapsed().as_secs());
        connections::run(&mut bench).map_err(|error| format!("connections: {error}"))?;
    }
    Ok(())
}

/// Grows the cluster from `stored` to `size` sessions, and measures it.
fn measure(
    bench: &mut Bench<'_>,
    stored: usize,
    size: usize,
    empty: Footprint,
) -> Result<Reading, Failure> {
    let label = |what: &str| format!("{size} sessions: {what}");
    let began = Instant::now();
    bench
        .runtime
        .block_on(store(&bench.trio.mqtt(), stored..size))?;
    let took_s = began.elapsed().as_secs_f64();
    bench.add(
        &label("storing"),
        format!(
            "{:.0} sessions/s for {took_s:.0} s",
            (size - stored) as f64 / took_s
        ),
        None,
    );

    thread::sleep(bench.settings.settle);
    let used = Footprint::read(&bench.trio)?.above(empty);
    let per_session = |bytes: f64| {
        format!(
            "{:.0} bytes per session, {:.0} MB per node",
            bytes / size as f64,
            bytes / 1e6
        )
    };
    bench.add(&label("memory"), per_session(used.memory_bytes), None);
    bench.add(&label("disk"), per_session(used.disk_bytes), None);

    let (victim, failover) = recovery::kill_leader(bench)?;
    bench.add(
        &label("failover after SIGKILL of a leader"),
        format!("{} ms", failover.as_millis()),
        None,
    );
    let restart = recovery::restart(bench, victim)?;
    bench.add(
        &label("restart of that node, until it is ready"),
        format!("{:.1} s", restart.as_secs_f64()),
        None,
    );
    sessions::check(bench, victim, size, &label("present after the restart"))?;
    let refill = recovery::refill(bench, victim, &label)?;
    sessions::check(bench, victim, size, &label("present on the filled node"))?;

    let figures = [
        ("memory", used.memory_bytes),
        ("disk", used.disk_bytes),
        ("failover", failover.as_secs_f64()),
        ("restart", restart.as_secs_f64()),
        ("filling an emptied node", refill.as_secs_f64()),
    ];
    Ok(Reading {
        sessions: size,
        figures,
    })
}

fn report_growth(bench: &mut Bench<'_>, small: &Reading, large: &Reading) {
    let factor_max = large.sessions as f64 / small.sessions as f64 * SCATTER;
    for ((name, before), (_, after)) in small.figures.into_iter().zip(large.figures) {
        let factor = after / before;
        let goal = bench
            .settings
            .goal(format!("<= {factor_max:.1} times"), factor <= factor_max);
        bench.add(
            &format!(
                "From {} to {} sessions: {name}",
                small.sessions, large.sessions
            ),
            format!("{factor:.1} times"),
            goal,
        );
    }
}
