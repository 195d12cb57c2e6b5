//! The benchmark runner: `cargo bench --bench suites -- SUITE [--quick]`. Without a suite, it lists
//! the suites and their scenes. `common/environment.rs` lists the variables that all suites share.
//!
//! The exit status is 1 if a goal was missed, and 2 if the suite could not run.

// Like a test, a benchmark prints and may panic on a broken assumption.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
// Sleeping is needed: measurements last a fixed time, and other processes must be polled.
#![allow(clippy::disallowed_methods)]

mod addons;
mod bounds;
mod cluster;
mod common;
mod kafka;
mod kubemq;
mod lab;
mod mongodb;
mod postgresql;
mod rest;
mod scale;
mod side_by_side;
mod sse;
mod stored_queues;
mod storms;

use std::env;
use std::process::ExitCode;

use common::suite::Suite;
use common::{Failure, process};

const SUITES: &[Suite] = &[
    addons::SUITE,
    bounds::SUITE,
    cluster::SUITE,
    kafka::SUITE,
    kubemq::SUITE,
    lab::SUITE,
    mongodb::SUITE,
    postgresql::SUITE,
    rest::SUITE,
    scale::SUITE,
    side_by_side::SUITE,
    sse::SUITE,
    stored_queues::SUITE,
    storms::SUITE,
];
const EXIT_MISSED: u8 = 1;
const EXIT_CANNOT_RUN: u8 = 2;

fn main() -> ExitCode {
    // Cargo adds `--bench`.
    let arguments: Vec<String> = env::args()
        .skip(1)
        .filter(|argument| argument != "--bench" && argument != "--quick")
        .collect();
    if arguments.is_empty() {
        SUITES.iter().for_each(Suite::describe);
        return ExitCode::SUCCESS;
    }
    let name = arguments.join(" ");
    process::kill_all_on_signal();
    match run(&name) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(EXIT_MISSED),
        Err(error) => {
            eprintln!("{name}: {error}");
            process::kill_all();
            ExitCode::from(EXIT_CANNOT_RUN)
        }
    }
}

fn run(name: &str) -> Result<bool, Failure> {
    let Some(suite) = SUITES.iter().find(|suite| suite.name == name) else {
        let names: Vec<&str> = SUITES.iter().map(|suite| suite.name).collect();
        return Err(format!(
            "no such suite; name one of {}, and select scenes with TROUPEMQ_BENCH_SCENES",
            names.join(", ")
        )
        .into());
    };
    (suite.run)(suite)
}
