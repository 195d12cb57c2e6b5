//! Compares TroupeMQ with Debian's mosquitto, using the load generator of `troupemq bench`. The
//! scenes are connects, pairs, fan-out, fan-in, a shared subscription, retained messages, and
//! offline sessions with and without kill -9. Some also run on three TroupeMQ nodes.
//!
//! `target/release/troupemq` must exist (`cargo build --release`). Each scene gets a fresh broker,
//! the brokers alternate, and the table shows the median of the rounds. A full run writes
//! `benches/RESULTS.md` and `benches/storm.svg`. A partial or quick run (`--quick` or
//! `TROUPEMQ_BENCH_QUICK=1`) writes them to `target/bench`. `settings.rs` lists the environment
//! variables.

// Like a test, a benchmark prints and may panic on a broken assumption.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
// Sleeping is needed: measurements last a fixed time, and other processes must be polled.
#![allow(clippy::disallowed_methods)]

mod broker;
#[path = "../common/mod.rs"]
mod common;
mod goals;
mod plot;
mod report;
mod scene;
mod settings;
mod watch;

use std::error::Error;
use std::process::ExitCode;
use std::time::Instant;

use broker::Kind;
use report::Report;
use settings::Settings;

/// An error message for the user.
type Failure = Box<dyn Error + Send + Sync>;

const EXIT_CANNOT_RUN: u8 = 2;

fn main() -> ExitCode {
    broker::kill_all_on_signal();
    let settings = match Settings::read() {
        Ok(settings) => settings,
        Err(error) => return cannot_run(&error),
    };
    match run(&settings) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => cannot_run(&error),
    }
}

fn run(settings: &Settings) -> Result<(), Failure> {
    let kinds: Vec<Kind> = Kind::ALL.into_iter().filter(|kind| settings.only.is_none_or(|only| only == *kind)).collect();
    for kind in &kinds {
        kind.check_installed()?;
    }
    let began = Instant::now();
    let mut report = Report::new(settings, &kinds)?;
    for scene in scene::SCENES.iter().filter(|scene| settings.wants(scene.name)) {
        let rounds = scene.rounds(settings);
        for round in 1..=rounds {
            for kind in kinds.iter().filter(|kind| scene.nodes == 1 || **kind == Kind::Troupemq) {
                eprintln!("{} · round {round} of {rounds} · {}", scene.title, kind.name());
                let (outcome, watched) = watch::play(scene, *kind, settings)
                    .map_err(|error| format!("{} with {}: {error}", scene.title, kind.name()))?;
                report.add(scene, *kind, round, &outcome, &watched)?;
            }
        }
    }
    report.finish(began.elapsed())
}

fn cannot_run(error: &Failure) -> ExitCode {
    eprintln!("side_by_side: {error}");
    broker::kill_all();
    ExitCode::from(EXIT_CANNOT_RUN)
}
