//! The size of a run. Beside those of `common/environment.rs`, the variables with the prefix
//! `TROUPEMQ_BENCH` are:
//!
//! - `_BASE`: a build of f9ac5ac6, which alternates with the program under test in `ebb`
//! - `_LIMIT`: connects per second that the listener allows
//! - `_STORM`: clients that connect at ten times that rate
//! - `_TLS`: clients in the TLS storm
//! - `_CHURN_S`, `_CHURN_RATE`, `_CHURN`: the churn's duration, visits per second, and clients
//! - `_GROWTH`: powers of ten of subscriptions and queued messages (6 goes up to a million)

use std::time::Duration;

use crate::common::Failure;
use crate::common::environment::{self, Program, number, pick};

pub(crate) struct Settings {
    pub quick: bool,
    pub program: Program,
    pub base: Option<Program>,
    /// Connects per second that the listener allows.
    pub limit: u32,
    pub storm: usize,
    /// Publisher and subscriber pairs that are connected before the storm.
    pub pairs: usize,
    /// Clients with a will and a short Keep Alive that are connected before the storm.
    pub devices: usize,
    pub tls: usize,
    pub churn: Duration,
    /// Total visits per second.
    pub churn_rate: u32,
    pub churners: u32,
    pub growth: u32,
    /// The largest number of connections of one node in the growth table.
    pub connections: usize,
    pub measure: Duration,
}

impl Settings {
    pub(crate) fn read() -> Result<Self, Failure> {
        let settings = Self {
            quick: environment::is_quick(),
            program: Program::under_test()?,
            base: environment::text("TROUPEMQ_BENCH_BASE")
                .map(|path| Program::at("before", path.into()))
                .transpose()?,
            limit: number("TROUPEMQ_BENCH_LIMIT", pick(1_000, 200))?,
            storm: number("TROUPEMQ_BENCH_STORM", pick(15_000, 1_000))?,
            pairs: pick(100, 20),
            devices: pick(500, 50),
            tls: number("TROUPEMQ_BENCH_TLS", pick(5_000, 200))?,
            churn: Duration::from_secs(number("TROUPEMQ_BENCH_CHURN_S", pick(1_800, 5))?),
            churn_rate: number("TROUPEMQ_BENCH_CHURN_RATE", 500)?,
            churners: number("TROUPEMQ_BENCH_CHURN", pick(200, 20))?,
            growth: number("TROUPEMQ_BENCH_GROWTH", pick(6, 4))?,
            connections: pick(19_000, 1_000),
            measure: Duration::from_secs(pick(2, 1)),
        };
        if !(3..=7).contains(&settings.growth) {
            return Err(format!(
                "TROUPEMQ_BENCH_GROWTH is {}; allowed: 3 to 7",
                settings.growth
            )
            .into());
        }
        for (name, value) in [
            ("LIMIT", settings.limit),
            ("CHURN_RATE", settings.churn_rate),
            ("CHURN", settings.churners),
        ] {
            if value == 0 {
                return Err(format!("TROUPEMQ_BENCH_{name} is 0").into());
            }
        }
        Ok(settings)
    }
}
