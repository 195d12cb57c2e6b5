//! Benchmarks of a local three-node cluster: failover after a kill and after silence, a restart of
//! all nodes, replicated acknowledgements, and leadership stability under load.
//!
//! Cargo builds `target/release/troupemq` with the benchmark. `settings.rs` lists the environment
//! variables. `TROUPEMQ_BENCH_BASE` names a second binary, which alternates with the one under
//! test. The report starts with the seed and the command that repeats the run.

// Like a test, a benchmark prints and may panic on a broken assumption.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
// Sleeping is needed: measurements last a fixed time, and other processes must be polled.
#![allow(clippy::disallowed_methods)]

mod client;
#[path = "../common/mod.rs"]
mod common;
mod elections;
mod failover;
mod replicated;
mod restart;
mod settings;

use std::process::ExitCode;
use std::time::Instant;

use common::Failure;
use common::report::Report;
use settings::Settings;

/// Runs a scene with each program and reports the result.
type Scene = fn(&Settings, &mut Report) -> Result<(), Failure>;

fn main() -> ExitCode {
    common::exit("cluster", || run(&Settings::read()?))
}

/// Returns false if a goal was missed.
fn run(settings: &Settings) -> Result<bool, Failure> {
    let began = Instant::now();
    let mut report = Report::new(&settings.command(), settings.quick);
    let scenes: [(&str, Scene); 5] = [
        ("kill", failover::kill),
        ("silence", failover::silence),
        ("restart", restart::run),
        ("replicated", replicated::run),
        ("calm", elections::run),
    ];
    for (name, scene) in scenes.into_iter().filter(|(name, _)| settings.scenes.wants(name)) {
        eprintln!("{name} ({} s)", began.elapsed().as_secs());
        scene(settings, &mut report).map_err(|error| format!("{name}: {error}"))?;
    }
    Ok(report.finish(began.elapsed()))
}
