//! Shared code for the benchmarks that start their own nodes: process control, settings, the report
//! and the exit code.

// No bench uses all of it.
#![allow(dead_code)]

pub mod environment;
#[path = "../side_by_side/machine.rs"]
pub mod machine;
pub mod nodes;
#[path = "../side_by_side/proc.rs"]
pub mod proc;
pub mod report;
pub mod rounds;
pub mod sessions;
pub mod sinks;

use std::error::Error;
use std::process::ExitCode;

/// An error message for the user.
pub type Failure = Box<dyn Error + Send + Sync>;

const EXIT_MISSED: u8 = 1;
const EXIT_CANNOT_RUN: u8 = 2;

/// Runs a benchmark and then kills its nodes. The exit code is 1 if a goal was missed, and 2 if the
/// benchmark could not run.
pub fn exit(name: &str, run: impl FnOnce() -> Result<bool, Failure>) -> ExitCode {
    nodes::kill_all_on_signal();
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(EXIT_MISSED),
        Err(error) => {
            eprintln!("{name}: {error}");
            nodes::kill_all();
            ExitCode::from(EXIT_CANNOT_RUN)
        }
    }
}
