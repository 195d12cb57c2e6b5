//! `lab analyze` against tshark on a synthetic capture, and many connections through `lab proxy`.
//!
//! Beside the variables of `common/environment.rs`:
//!
//! - `TROUPEMQ_BENCH_MEGABYTES`: the size of the capture, which is written to `target/bench` (1000)
//! - `TROUPEMQ_BENCH_CONNECTIONS`: the connections through the proxy (5000)
//!
//! The scenes are `analyze` and `proxy`.

// Like a test, a benchmark prints and may panic on a broken assumption.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
// Sleeping is needed: other processes must be polled.
#![allow(clippy::disallowed_methods)]

mod analyze;
mod capture;
#[path = "../common/mod.rs"]
mod common;
mod process;
mod proxy;

use std::process::ExitCode;
use std::time::Instant;

use common::Failure;
use common::environment::{self, Program, Scenes};
use common::report::Report;

fn main() -> ExitCode {
    common::exit("lab", run)
}

/// Returns false if a goal was missed.
fn run() -> Result<bool, Failure> {
    let (began, program, scenes, quick) = (Instant::now(), Program::under_test()?, Scenes::read(), environment::is_quick());
    let megabytes = environment::number("TROUPEMQ_BENCH_MEGABYTES", if quick { 10 } else { 1000 })?;
    let connections = environment::number("TROUPEMQ_BENCH_CONNECTIONS", if quick { 200 } else { 5000 })?;
    let mut report = Report::new(&format!("{}make bench-lab", environment::variables(&[]).concat()), quick);
    if scenes.wants("analyze") {
        analyze::run(&program, megabytes, &mut report)?;
    }
    if scenes.wants("proxy") {
        proxy::run(&program, connections, &mut report)?;
    }
    Ok(report.finish(began.elapsed()))
}
