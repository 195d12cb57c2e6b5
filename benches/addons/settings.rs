//! The size of a run. Beside those of `common/environment.rs`, the variables with the prefix
//! `TROUPEMQ_BENCH` are:
//!
//! - `_ROUNDS`, `_MEASURE_S`: the number and length of measurements
//! - `_CLIENTS`: connections in the storms
//! - `_SNAPSHOT`: sessions in the snapshot of presence
//! - `_SUBSCRIBERS`, `_QUEUE`: the number of full queues, and their size
//! - `_PUBLISHERS`, `_WINDOW`: publishers, and unacknowledged messages for each
//! - `_MESSAGES`, `_SESSIONS`: expiring messages, and the sessions that queue them
//! - `_EXPIRY_FROM_S`, `_EXPIRY_TO_S`: the range of expiry intervals
//!
//! `SEED`, without the prefix, sets the random seed.

use std::time::Duration;

use crate::common::environment::{self, Program, number, pick};
use crate::common::{Failure, proc};

/// File descriptors that a process needs in addition to its connections.
const SPARE_FILES: usize = 200;

pub(crate) struct Settings {
    pub quick: bool,
    pub seed: u64,
    pub program: Program,
    pub rounds: usize,
    pub warm_up: Duration,
    pub measure: Duration,
    /// Connections of the storm.
    pub clients: usize,
    /// Sessions in the snapshot of presence.
    pub snapshot: usize,
    pub handshakes: usize,
    pub threads: usize,
    /// Sessions with full queues.
    pub subscribers: usize,
    /// The queue size in the `dropped` scene, also for the analyst.
    pub queue: usize,
    pub publishers: usize,
    /// Unacknowledged messages per publisher.
    pub window: usize,
    /// At least 16.
    pub payload_bytes: usize,
    /// Messages that expire.
    pub messages: usize,
    pub sessions: usize,
    /// The range of expiry intervals, in seconds.
    pub expiry_s: (u32, u32),
}

impl Settings {
    pub(crate) fn read() -> Result<Self, Failure> {
        let cores = std::thread::available_parallelism().map_or(2, usize::from);
        let settings = Self {
            quick: environment::is_quick(),
            seed: environment::seed()?,
            program: Program::under_test()?,
            rounds: number("TROUPEMQ_BENCH_ROUNDS", pick(3, 1))?,
            warm_up: Duration::from_millis(pick(1_500, 200)),
            measure: Duration::from_secs(number("TROUPEMQ_BENCH_MEASURE_S", pick(8, 1))?),
            clients: number("TROUPEMQ_BENCH_CLIENTS", pick(10_000, 300))?,
            snapshot: number("TROUPEMQ_BENCH_SNAPSHOT", pick(100_000, 2_000))?,
            handshakes: 96,
            threads: cores.min(4),
            subscribers: number("TROUPEMQ_BENCH_SUBSCRIBERS", pick(1_000, 50))?,
            queue: number("TROUPEMQ_BENCH_QUEUE", 1_000)?,
            publishers: number("TROUPEMQ_BENCH_PUBLISHERS", 20)?,
            window: number("TROUPEMQ_BENCH_WINDOW", 32)?,
            payload_bytes: 64,
            messages: number("TROUPEMQ_BENCH_MESSAGES", pick(100_000, 2_000))?,
            sessions: number("TROUPEMQ_BENCH_SESSIONS", pick(1_000, 50))?,
            expiry_s: (
                number("TROUPEMQ_BENCH_EXPIRY_FROM_S", pick(15, 2))?,
                number("TROUPEMQ_BENCH_EXPIRY_TO_S", pick(45, 5))?,
            ),
        };
        settings.check()?;
        Ok(settings)
    }

    fn check(&self) -> Result<(), Failure> {
        let files = proc::open_files_max()?;
        let needed = self.clients + SPARE_FILES;
        if needed > files {
            let remedy = "raise `ulimit -n` or lower TROUPEMQ_BENCH_CLIENTS";
            return Err(
                format!("{needed} open files are needed and {files} allowed: {remedy}").into(),
            );
        }
        let numbers = [
            self.rounds,
            self.clients,
            self.subscribers,
            self.queue,
            self.publishers,
            self.window,
            self.messages,
            self.snapshot,
        ];
        if numbers.contains(&0) || self.sessions == 0 || self.expiry_s.0 > self.expiry_s.1 {
            return Err("every size must be above 0, and TROUPEMQ_BENCH_EXPIRY_FROM_S must not exceed _EXPIRY_TO_S".into());
        }
        Ok(())
    }
}

/// The section that switches one add-on on or off.
pub(crate) fn addon(element: &str, on: bool) -> String {
    format!("    <mqtt-addons><{element}><enabled>{on}</enabled></{element}></mqtt-addons>\n")
}
