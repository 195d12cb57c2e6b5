//! Memory per SSE stream, and the connect rate with HTTP authentication and built-in users.
//!
//! `common/environment.rs` lists the environment variables.

mod logins;
mod streams;
mod users;

use troupemq_server::listener::open_files;

use crate::common::Failure;
use crate::common::environment::{Program, pick};
use crate::common::nodes::{Shape, Trio};
use crate::common::suite::{Scene, Suite};

pub(crate) const SUITE: Suite = Suite {
    scenes: &[
        Scene::new("streams", "memory per open stream", |run| {
            streams::run(run.program, pick(10_000, 1_000), run.report)
        }),
        Scene::new(
            "logins",
            "the connect rate with HTTP authentication",
            |run| logins::run(run.program, pick(10_000, 1_000), run.report),
        ),
        Scene::new("users", "imports and logins of built-in users", |run| {
            users::run(run.program, pick(10_000, 1_000), run.report)
        }),
    ],
    prepare: || open_files::raise_limit().map_err(Failure::from),
    ..Suite::new("sse", "SSE streams and logins")
};

/// Starts a single node with these sections.
fn start(program: &Program, more: &str) -> Result<Trio, Failure> {
    Trio::start_as(
        program,
        &Shape {
            nodes: 1,
            queue_max: 1_000,
            more,
            ..Shape::default()
        },
    )
}
