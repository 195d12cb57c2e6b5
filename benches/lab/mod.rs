//! `lab analyze` against tshark on a synthetic capture, and many connections through `lab proxy`.
//!
//! Beside the variables of `common/environment.rs`:
//!
//! - `TROUPEMQ_BENCH_MEGABYTES`: the size of the capture, which is written to `target/bench` (1000)
//! - `TROUPEMQ_BENCH_CONNECTIONS`: the connections through the proxy (5000)

mod analyze;
mod capture;
mod proxy;

use crate::common::environment::{number, pick};
use crate::common::suite::{Scene, Suite};

pub(crate) const SUITE: Suite = Suite {
    scenes: &[
        Scene::new("analyze", "`lab analyze` against tshark", |run| {
            analyze::run(
                run.program,
                number("TROUPEMQ_BENCH_MEGABYTES", pick(1000, 10))?,
                run.report,
            )
        }),
        Scene::new("proxy", "many connections through `lab proxy`", |run| {
            proxy::run(
                run.program,
                number("TROUPEMQ_BENCH_CONNECTIONS", pick(5000, 200))?,
                run.report,
            )
        }),
    ],
    ..Suite::new("lab", "capture analysis and the recording proxy")
};
