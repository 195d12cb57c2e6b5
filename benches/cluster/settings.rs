//! The size of a run. Beside those of `common/environment.rs`, the variables are:
//!
//! - `KILLS`, `STOPS`: how often a node is killed or paused, rounded up to a multiple of three
//! - `SESSIONS`: stored sessions in the restart scene
//!
//! These have the prefix `TROUPEMQ_BENCH`:
//!
//! - `_BASE`: a program to compare with
//! - `_ROUNDS`, `_MEASURE_S`: the number and length of measurements
//! - `_PUBLISHERS`, `_WINDOW`: publishers, and unacknowledged messages for each
//! - `_OFFERED`: messages per second in the fixed-rate loads

use std::time::Duration;

use crate::common::Failure;
use crate::common::environment::{Program, number, pick, text};

pub(crate) struct Settings {
    /// The one under test comes last.
    pub programs: Vec<Program>,
    pub kills: usize,
    pub stops: usize,
    pub rounds: usize,
    pub measure: Duration,
    /// Stored sessions of the second restart.
    pub sessions: usize,
    pub publishers: usize,
    /// Unacknowledged messages per publisher.
    pub window: u16,
    pub payload_bytes: usize,
    /// Total messages per second in the fixed-rate loads.
    pub offered: usize,
}

impl Settings {
    pub(crate) fn read() -> Result<Self, Failure> {
        let mut programs = vec![Program::under_test()?];
        if let Some(base) = text("TROUPEMQ_BENCH_BASE") {
            programs.insert(0, Program::at("before", base.into())?);
        }
        Ok(Self {
            programs,
            kills: number("KILLS", pick(12, 3))?,
            stops: number("STOPS", pick(6, 3))?,
            rounds: number("TROUPEMQ_BENCH_ROUNDS", pick(2, 1))?,
            measure: Duration::from_secs(number("TROUPEMQ_BENCH_MEASURE_S", pick(5, 1))?),
            sessions: number("SESSIONS", pick(100_000, 2_000))?,
            publishers: number("TROUPEMQ_BENCH_PUBLISHERS", 100)?,
            window: number("TROUPEMQ_BENCH_WINDOW", 32)?,
            payload_bytes: 64,
            offered: number("TROUPEMQ_BENCH_OFFERED", 10_000)?,
        })
    }
}
