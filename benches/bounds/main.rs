//! Benchmarks of the byte bounds: memory, disk and bytes written under large messages, expiry, stalled
//! subscribers, a full volume and a memory limit, and the rate under backpressure. Each scene runs on
//! one node and on three.
//!
//! `common/environment.rs` lists the environment variables. `TROUPEMQ_BENCH_NODES=1` or `3` selects
//! one size. The scenes `volume` and `limit` need root, and are reported as not run without it.

// Like a test, a benchmark prints and may panic on a broken assumption.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
// Sleeping is needed: other processes must be polled.
#![allow(clippy::disallowed_methods)]

#[path = "../stored_queues/client.rs"]
#[allow(dead_code, reason = "shared with another benchmark")]
mod client;
#[path = "../common/mod.rs"]
mod common;
mod limit;
mod loads;
mod measure;
mod scenes;
mod volume;

use std::process::ExitCode;
use std::time::Instant;

use common::Failure;
use common::environment::{self, Program, Scenes};
use common::nodes::{Shape, Trio};
use common::report::Report;

/// One scene on one cluster size.
pub struct Run<'a> {
    program: &'a Program,
    nodes: usize,
    /// Divides the numbers of sessions and messages. It is 1 unless the run is quick.
    scale: usize,
    report: &'a mut Report,
}

impl Run<'_> {
    fn start(&self, more: &str) -> Result<Trio, Failure> {
        let trio = Trio::start_as(self.program, &Shape { nodes: self.nodes, queue_max: 1_000, more, ..Shape::default() })?;
        trio.wait_spread()?;
        Ok(trio)
    }

    fn add(&mut self, what: &str, value: String, goal: &str, is_met: bool) {
        let what = format!("{what}, {}", if self.nodes == 1 { "one node" } else { "three nodes" });
        self.report.add(&what, self.program.name, value, Some((goal.to_owned(), is_met)));
    }
}

type Scene = fn(&mut Run<'_>) -> Result<(), Failure>;

fn main() -> ExitCode {
    common::exit("bounds", run)
}

/// Returns false if a goal was missed.
fn run() -> Result<bool, Failure> {
    let (began, quick, program, wanted) = (Instant::now(), environment::is_quick(), Program::under_test()?, Scenes::read());
    let mut report = Report::new(&(environment::variables(&[]).concat() + "make bench-bounds"), quick);
    let only = environment::number("TROUPEMQ_BENCH_NODES", 0)?;
    let scenes: [(&str, Scene); 8] = [
        ("firmware", scenes::firmware),
        ("expiry", scenes::expiry),
        ("stalled", scenes::stalled),
        ("volume", volume::run),
        ("backpressure", scenes::backpressure),
        ("watcher", scenes::watcher),
        ("writes", scenes::writes),
        ("limit", limit::run),
    ];
    for (name, scene) in scenes.into_iter().filter(|(name, _)| wanted.wants(name)) {
        for nodes in [1, 3].into_iter().filter(|nodes| only == 0 || only == *nodes) {
            eprintln!("{name}, {nodes} ({} s)", began.elapsed().as_secs());
            let mut run = Run { program: &program, nodes, scale: if quick { 10 } else { 1 }, report: &mut report };
            if let Err(error) = scene(&mut run) {
                run.add(name, format!("not run to its end: {error}"), "", false);
            }
        }
    }
    Ok(report.finish(began.elapsed()))
}
