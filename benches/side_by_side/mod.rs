//! Compares three nodes of TroupeMQ with RabbitMQ, NATS and rmqtt, and one node with FlashMQ and
//! mosquitto. `scene.rs` lists the scenes, `goals.rs` the targets, and `settings.rs` the
//! environment variables.
//!
//! `target/release/troupemq` must exist (`cargo build --release`). Each round gets a fresh broker,
//! the brokers take turns, and the tables show the median of the rounds. Each part of a full run
//! writes its section of `benches/RESULTS.md` and its chart. A partial or quick run, or one that
//! starts on a busy machine, writes them to `target/bench`. The exit status is 1 if a round of
//! TroupeMQ failed, for example by losing a message, or if a count of instructions does not match
//! its limit. It is 2 if the benchmark could not run.

mod allow_all;
mod broker;
mod chart;
mod clusters;
mod defaults;
mod devices;
mod events;
mod figure;
mod fleet;
mod generator;
mod goals;
mod guard;
mod instructions;
mod loads;
mod logins;
mod long_queues;
mod operations;
mod ordinary;
mod page;
mod part;
mod peer_cluster;
mod probe;
mod report;
mod results;
mod round_trips;
mod scene;
mod settings;
mod table;
mod tls;
mod watch;

use self::broker::Broker;
use self::broker::program::BrokerProgram;
use self::figure::Round;
use self::part::Part;
use self::report::Report;
use self::scene::Scene;
use self::settings::Settings;
use crate::common::Failure;
use crate::common::suite::Suite;

/// It has a report of its own, with rounds and a column for each broker.
pub(crate) const SUITE: Suite = Suite {
    run: |_| run(),
    ..Suite::new(
        "side-by-side",
        "a comparison with other brokers; side_by_side/scene.rs lists its scenes",
    )
};

/// Returns false if a round of TroupeMQ failed, or a count does not match its limit.
fn run() -> Result<bool, Failure> {
    let settings = Settings::read()?;
    let parts = scene::select(&settings.parts)?;
    let programs = BrokerProgram::find_all(settings.only)?;
    for program in programs
        .iter()
        .filter(|program| Part::OneNode.includes(program))
    {
        Broker::start(program, broker::config::LARGE_QUEUE)
            .map_err(|error| format!("cannot start {}: {error}", program.path.display()))?;
    }
    if !parts
        .iter()
        .any(|(part, _)| programs.iter().any(|program| part.includes(program)))
    {
        return Err(
            "TROUPEMQ_BENCH_PARTS, _SCENES and _ONLY together select nothing; unset one of them"
                .into(),
        );
    }
    let readings = report::create_readings()?;
    let mut passed = true;
    for (part, scenes) in parts {
        let programs: Vec<BrokerProgram> = programs
            .iter()
            .filter(|program| part.includes(program))
            .cloned()
            .collect();
        if programs.is_empty() {
            continue;
        }
        let mut report = Report::new(part, &settings, &programs, &readings)?;
        for scenes in scenes.chunk_by(|one, next| one.shares_cluster() && next.shares_cluster()) {
            for number in 1..=settings.rounds {
                for program in &programs {
                    play_round(scenes, program, number, &settings, &mut report)?;
                }
            }
        }
        passed &= report.finish()?;
    }
    Ok(passed)
}

/// Plays the scenes on one new broker or cluster. A failed scene is reported, and the next gets
/// another new one. A peer's cluster gets a second attempt at a scene that gave no figures, because
/// RabbitMQ sometimes closes a connection while its subscribers are set up.
fn play_round<'a>(
    scenes: &[&'static Scene],
    program: &'a BrokerProgram,
    number: usize,
    settings: &Settings,
    report: &mut Report<'a>,
) -> Result<(), Failure> {
    let mut running = None;
    let has_second_attempt = program.is_peer() && Part::Clusters.includes(program);
    for &scene in scenes.iter().filter(|scene| scene.includes(program)) {
        for _ in 0..=usize::from(has_second_attempt) {
            report.announce(scene, program, number);
            let round = match running.get_or_insert_with(|| scene.start(program, settings)) {
                Ok(stage) => {
                    let round = scene
                        .play(stage, number)
                        .unwrap_or_else(|error| Round::failed(&error));
                    if !round.faults.is_empty() {
                        stage.keep_peer_logs()?;
                        running = None;
                    }
                    round
                }
                Err(error) => Round::failed(error),
            };
            let counts = round.faults.is_empty() || round.counts_with_faults;
            report.add(scene, program, number, round)?;
            if counts {
                break;
            }
        }
    }
    Ok(())
}
