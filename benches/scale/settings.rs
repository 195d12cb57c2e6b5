//! The size of a run. Beside those of `common/environment.rs`, the variables are:
//!
//! - `SESSIONS=100000,1000000`: the numbers of stored sessions, in increasing order
//! - `CONNECTIONS`: connections per node in the last step. The default follows from the hard file
//!   limit, and 0 skips the step.
//! - `TROUPEMQ_BENCH_QUICK=1`: small numbers and no goals

use std::time::Duration;

use rustix::process::{Resource, getrlimit};

use crate::common::Failure;
use crate::common::environment::{self, Program, number, pick, text};

/// More connections per node would not be made within the time that `Fleet` allows.
const CONNECTIONS_MAX: usize = 100_000;
/// Descriptors left for storage, peers and HTTP, if that is more than a twentieth of the limit.
const RESERVED_FILES: usize = 1_000;

pub(crate) struct Settings {
    pub quick: bool,
    pub program: Program,
    pub sizes: Vec<usize>,
    /// Per node.
    pub connections: usize,
    /// The pause after storing, in which idle nodes purge their logs and return freed memory.
    pub settle: Duration,
    /// The length of a latency measurement that does not depend on an event.
    pub measure: Duration,
}

impl Settings {
    pub(crate) fn read() -> Result<Self, Failure> {
        let quick = environment::is_quick();
        let sizes = match text("SESSIONS") {
            Some(list) => parse_sizes(&list)?,
            None if quick => vec![500, 2_000],
            None => vec![100_000, 1_000_000],
        };
        Ok(Self {
            quick,
            program: Program::under_test()?,
            sizes,
            connections: number("CONNECTIONS", pick(connections_allowed(), 200))?,
            settle: Duration::from_secs(pick(16, 1)),
            measure: Duration::from_secs(pick(3, 1)),
        })
    }

    /// A quick run has no goals for its ratios, because its figures are mostly noise.
    pub(crate) fn goal(&self, goal: String, is_met: bool) -> Option<(String, bool)> {
        (!self.quick).then_some((goal, is_met))
    }
}

fn parse_sizes(list: &str) -> Result<Vec<usize>, Failure> {
    let increasing = environment::positive_numbers(list)
        .filter(|sizes| sizes.is_sorted_by(|one, next| one < next));
    increasing.ok_or_else(|| {
        format!("SESSIONS is {list:?}; give increasing positive numbers, such as 100000,1000000")
            .into()
    })
}

/// The connections that one process can have. Nodes and load generators raise their soft limit.
fn connections_allowed() -> usize {
    let files = getrlimit(Resource::Nofile)
        .maximum
        .and_then(|files| usize::try_from(files).ok())
        .unwrap_or(usize::MAX);
    let reserved = (files / 20).max(RESERVED_FILES).min(files / 2);
    (files - reserved).min(CONNECTIONS_MAX)
}
