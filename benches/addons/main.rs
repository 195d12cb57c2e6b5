//! Benchmarks of the add-on topics:
//!
//! - a connect storm with `$client-events` off and on;
//! - overflowing queues with `$dropped` off and on;
//! - the delay from expiry to `$expired`, with many queued messages;
//! - a snapshot on `$presence/#` against as many retained messages;
//! - a connect storm with and without a subscriber to `$presence/#`.
//!
//! Cargo builds `target/release/troupemq` with the benchmark. `settings.rs` lists the environment
//! variables. The variants alternate within one run. The exit code is 1 if a goal is missed.

// Like a test, a benchmark prints and may panic on a broken assumption.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
// Sleeping is needed: measurements last a fixed time, and other processes must be polled.
#![allow(clippy::disallowed_methods)]

mod analyst;
#[path = "../cluster/client.rs"]
#[allow(dead_code)]
mod client;
#[path = "../common/mod.rs"]
mod common;
mod dropped;
mod expired;
mod presence_snapshot;
mod presence_storm;
mod publishers;
mod settings;
mod storm;

use std::process::ExitCode;
use std::time::Instant;

use common::Failure;
use common::report::Report;
use settings::Settings;

/// Runs a scene with the given number of nodes and reports the result.
type Scene = fn(&Settings, usize, &mut Report) -> Result<(), Failure>;

fn main() -> ExitCode {
    common::exit("addons", || run(&Settings::read()?))
}

/// Returns false if a goal was missed.
fn run(settings: &Settings) -> Result<bool, Failure> {
    let began = Instant::now();
    let mut report = Report::new(&settings.command(), settings.quick);
    let scenes: [(&str, Scene); 5] = [
        ("storm", storm::run),
        ("dropped", dropped::run),
        ("expired", expired::run),
        ("presence-snapshot", presence_snapshot::run),
        ("presence-storm", presence_storm::run),
    ];
    for nodes in settings.nodes.iter().copied() {
        for (name, scene) in scenes.into_iter().filter(|(name, _)| settings.scenes.wants(name)) {
            eprintln!("{name}, {nodes} node(s) ({} s)", began.elapsed().as_secs());
            scene(settings, nodes, &mut report).map_err(|error| format!("{name}: {error}"))?;
        }
    }
    Ok(report.finish(began.elapsed()))
}
