//! Compares the CPU time of TroupeMQ with that of FlashMQ and mosquitto under the same loads.
//! `scene.rs` lists the scenes, `goals.rs` the targets, and `settings.rs` the environment variables.
//!
//! `target/release/troupemq` must exist (`cargo build --release`). Each round gets a fresh broker,
//! the brokers take turns, and the tables show the median of the rounds. A full run writes
//! `benches/RESULTS.md` and `benches/storm.svg`. A partial or quick run, or one that starts on a
//! busy machine, writes them to `target/bench`. The exit status is 1 if a round of TroupeMQ failed,
//! for example by losing a message, or if an instruction count does not match its limit. It is 2 if
//! the benchmark could not run.

// Like a test, a benchmark prints and may panic on a broken assumption.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
// Sleeping is needed: measurements last a fixed time, and other processes must be polled.
#![allow(clippy::disallowed_methods)]

mod broker;
#[path = "../common/mod.rs"]
mod common;
mod devices;
mod events;
mod figure;
mod fleet;
mod goals;
mod instructions;
mod plot;
mod report;
mod results;
mod scene;
mod settings;
mod table;
mod watch;

use std::process::ExitCode;
use std::time::Instant;

use broker::Broker;
use broker::program::BrokerProgram;
use common::Failure;
use figure::Round;
use report::Report;
use settings::Settings;

const EXIT_CANNOT_RUN: u8 = 2;

fn main() -> ExitCode {
    broker::kill_all_on_signal();
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("side_by_side: {error}");
            broker::kill_all();
            ExitCode::from(EXIT_CANNOT_RUN)
        }
    }
}

/// Returns false if a round of TroupeMQ failed, or an instruction count does not match its limit.
fn run() -> Result<bool, Failure> {
    let began = Instant::now();
    let settings = Settings::read()?;
    let scenes = scene::select(settings.scenes.as_deref())?;
    let programs = BrokerProgram::find_all(settings.only)?;
    let mut report = Report::new(&settings, &programs)?;
    for program in &programs {
        Broker::start(program, broker::config::LARGE_QUEUE)
            .map_err(|error| format!("cannot start {}: {error}", program.path.display()))?;
    }
    for (scene, with_peers) in scenes {
        if scene.is_counted && !broker::callgrind::is_installed() {
            eprintln!("{} is skipped: valgrind is not installed", scene.name);
            continue;
        }
        for number in 1..=settings.rounds {
            for program in programs.iter().filter(|program| with_peers || !program.is_peer()) {
                let (rounds, seconds) = (settings.rounds, began.elapsed().as_secs());
                eprintln!("[{seconds} s] {} · round {number} of {rounds} · {}", scene.name, program.label);
                // A failed round is reported, and does not cost the results of the others.
                let round = scene.play(program, &settings).unwrap_or_else(|error| Round::failed(&error));
                report.add(scene, program, number, round)?;
            }
        }
    }
    report.finish(began.elapsed())
}
