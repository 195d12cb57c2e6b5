//! Benchmarks of a node under stress: connects at ten times the allowed rate, a mass disconnect,
//! publishers that outrun a subscriber, TLS handshakes, the reconnects after the loss of one node
//! of three, and half an hour of churn. Also measures how the cost of connections, subscriptions
//! and queued messages scales.
//!
//! Cargo builds `target/release/troupemq` with the benchmark. `settings.rs` lists the environment
//! variables.

// Like a test, a benchmark prints and may panic on a broken assumption.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
// Sleeping is needed: measurements last a fixed time, and other processes must be polled.
#![allow(clippy::disallowed_methods)]

mod churn;
#[path = "../common/mod.rs"]
mod common;
mod device;
mod fast_publishers;
mod fleet;
mod growth;
mod load;
mod mass_disconnect;
mod node_loss;
mod overload;
mod settings;
mod tls;

use std::process::ExitCode;
use std::time::Instant;

use common::Failure;
use common::report::Report;
use settings::Settings;

type Scene = fn(&Settings, &mut Report) -> Result<(), Failure>;

fn main() -> ExitCode {
    common::exit("storms", || run(&Settings::read()?))
}

/// Returns false if a goal was missed.
fn run(settings: &Settings) -> Result<bool, Failure> {
    let began = Instant::now();
    let mut report = Report::new(&settings.command(), settings.quick);
    let scenes: [(&str, Scene); 7] = [
        ("overload", overload::run),
        ("ebb", mass_disconnect::run),
        ("outrun", fast_publishers::run),
        ("tls", tls::run),
        ("node-loss", node_loss::run),
        ("growth", growth::run),
        ("churn", churn::run),
    ];
    for (name, scene) in scenes.into_iter().filter(|(name, _)| settings.scenes.wants(name)) {
        eprintln!("{name} ({} s)", began.elapsed().as_secs());
        scene(settings, &mut report).map_err(|error| format!("{name}: {error}"))?;
    }
    Ok(report.finish(began.elapsed()))
}
