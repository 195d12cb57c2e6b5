//! Compares the CPU time of TroupeMQ with that of FlashMQ and mosquitto under the same loads.
//! `scene.rs` lists the scenes, `goals.rs` the targets, and `settings.rs` the environment variables.
//!
//! `target/release/troupemq` must exist (`cargo build --release`). Each round gets a fresh broker,
//! the brokers take turns, and the tables show the median of the rounds. A full run writes
//! `benches/RESULTS.md` and `benches/storm.svg`. A partial or quick run, or one that starts on a
//! busy machine, writes them to `target/bench`. The exit status is 1 if a round of TroupeMQ failed,
//! for example by losing a message, or if a count does not match its limit. It is 2 if
//! the benchmark could not run.

mod allow_all;
mod broker;
mod devices;
mod events;
mod figure;
mod fleet;
mod goals;
mod guard;
mod instructions;
mod ordinary;
mod report;
mod results;
mod scene;
mod settings;
mod table;
mod watch;

use std::time::Instant;

use self::broker::Broker;
use self::broker::program::BrokerProgram;
use self::figure::Round;
use self::report::Report;
use self::settings::Settings;
use crate::common::Failure;
use crate::common::suite::Suite;

/// It has a report of its own, with rounds and a column for each broker.
pub const SUITE: Suite = Suite {
    run: |_| run(),
    ..Suite::new("side-by-side", "a comparison with other brokers; side_by_side/scene.rs lists its scenes")
};

/// Returns false if a round of TroupeMQ failed, or a count does not match its limit.
fn run() -> Result<bool, Failure> {
    let began = Instant::now();
    let settings = Settings::read()?;
    let scenes = scene::select()?;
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
