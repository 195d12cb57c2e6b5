//! Memory per SSE stream, and the connect rate with HTTP authentication and built-in users.
//!
//! `common/environment.rs` lists the environment variables. The scenes are `streams`, `logins` and `users`.

// Like a test, a benchmark prints and may panic on a broken assumption.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
// Sleeping is needed: other processes must settle.
#![allow(clippy::disallowed_methods)]

#[path = "../stored_queues/client.rs"]
#[allow(dead_code, reason = "shared with another benchmark")]
mod client;
#[path = "../common/mod.rs"]
mod common;
mod logins;
mod streams;
mod users;

use std::process::ExitCode;
use std::time::Instant;

use common::Failure;
use common::environment::{self, Program, Scenes};
use common::nodes::{Shape, Trio};
use common::report::Report;

fn main() -> ExitCode {
    common::exit("sse", run)
}

/// Returns false if a goal was missed.
fn run() -> Result<bool, Failure> {
    troupemq::listener::open_files::raise_limit()?;
    let (began, quick, program, wanted) = (Instant::now(), environment::is_quick(), Program::under_test()?, Scenes::read());
    let mut report = Report::new(&(environment::variables(&[]).concat() + "make bench-sse"), quick);
    let count = if quick { 1_000 } else { 10_000 };
    if wanted.wants("streams") {
        streams::run(&program, count, &mut report)?;
    }
    if wanted.wants("logins") {
        logins::run(&program, count, &mut report)?;
    }
    if wanted.wants("users") {
        users::run(&program, count, &mut report)?;
    }
    Ok(report.finish(began.elapsed()))
}

/// Starts a single node with these sections.
fn start(program: &Program, more: &str) -> Result<Trio, Failure> {
    Trio::start_as(program, &Shape { nodes: 1, queue_max: 1_000, more, ..Shape::default() })
}
