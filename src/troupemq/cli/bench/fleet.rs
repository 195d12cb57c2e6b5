//! The options of `troupemq bench fleet`.

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, FromArgMatches};

use super::values::{PerSecond, duration, qos, rate_or_zero};
use super::{OutputArgs, Prepared, ServerArgs, credentials};
use crate::load::{self, Failure, FleetPlan, Observer, RunResult};
use crate::mqtt::QoS;

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(crate) struct FleetArgs {
    #[command(flatten)]
    server: ServerArgs,

    #[command(flatten)]
    output: OutputArgs,

    /// Number of devices
    #[arg(long, value_name = "NUMBER", default_value_t = 1000)]
    devices: usize,

    /// Total readings per second of all devices
    #[arg(long, value_name = "PER-SECOND", default_value = "500")]
    rate: PerSecond,

    /// Total commands per second of all backends, or 0 for none
    #[arg(long, value_name = "PER-SECOND", default_value = "50", value_parser = rate_or_zero)]
    command_rate: PerSecond,

    /// Number of backends; without --shared, each receives every reading
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    backends: usize,

    /// Let the backends divide the readings with a shared subscription
    #[arg(long)]
    shared: bool,

    /// Number of dashboards; each receives the state of every device
    #[arg(long, value_name = "NUMBER", default_value_t = 6)]
    dashboards: usize,

    /// CSV file with the columns username and password, and a row for each device; the other
    /// clients use --user
    #[arg(long, value_name = "FILE")]
    logins: Option<PathBuf>,

    /// QoS of readings and commands: 1 or 2
    #[arg(long, value_name = "QOS", default_value = "1", value_parser = qos)]
    qos: QoS,

    /// Size of readings and commands in bytes; at least 24
    #[arg(long, value_name = "BYTES", default_value_t = 64)]
    payload: usize,

    /// Pause before each attempt to reconnect, randomly up to 50% shorter or longer; in seconds or
    /// with a unit (500ms)
    #[arg(long, value_name = "TIME", default_value = "3", value_parser = duration)]
    pause: Duration,

    /// Publishing time, in seconds or with a unit (500ms, 2m)
    #[arg(long, value_name = "TIME", default_value = "30", value_parser = duration)]
    duration: Duration,

    /// After publishing ends, count what is missing once nothing has arrived for this many seconds
    /// plus the Keep Alive, the longest pause and the connect timeout
    #[arg(long, value_name = "TIME", default_value = "5", value_parser = duration)]
    drain: Duration,

    /// Concurrent handshakes while clients connect before the run
    #[arg(long, value_name = "NUMBER", default_value_t = 96)]
    handshakes: usize,

    /// Topic prefix; by default unique to each run
    #[arg(long, value_name = "PREFIX")]
    topic: Option<String>,
}

impl FleetArgs {
    /// Parses and checks the words after `bench fleet`, for a command that runs a fleet.
    pub(in crate::cli) fn parse<'a>(
        words: impl Iterator<Item = &'a OsString>,
    ) -> Result<Self, String> {
        let fleet = Self::augment_args(clap::Command::new("troupemq bench fleet"))
            .no_binary_name(true)
            .disable_help_flag(true)
            .try_get_matches_from(words)
            .and_then(|matches| Self::from_arg_matches(&matches))
            .map_err(|error| {
                error
                    .to_string()
                    .trim_start_matches("error: ")
                    .trim_end()
                    .to_owned()
            })?;
        fleet
            .plan()
            .and_then(|plan| plan.check())
            .map_err(|failure| failure.to_string())?;
        Ok(fleet)
    }

    /// Returns the exit status. `annotate` can add to the result before it is written.
    pub(in crate::cli) fn run(
        &self,
        observer: &mut dyn Observer,
        annotate: impl FnOnce(RunResult) -> RunResult,
        out: &mut impl Write,
        err: &mut impl Write,
    ) -> u8 {
        let prepared = Prepared {
            server: &self.server,
            output: &self.output,
            plan: self.plan(),
        };
        prepared.run(
            |plan| load::record_fleet(plan, observer).map(annotate),
            out,
            err,
        )
    }

    fn plan(&self) -> Result<FleetPlan, Failure> {
        let mut plan = FleetPlan::default();
        let connect_timeout = self
            .server
            .connect_timeout
            .unwrap_or(plan.target.connect_timeout);
        plan.target = self.server.target(&self.output, true)?;
        plan.target.connect_timeout = connect_timeout;
        plan.common = self
            .server
            .common(self.topic.clone(), Some(self.handshakes));
        plan.devices = self.devices;
        plan.rate = self.rate.get();
        plan.command_rate = self.command_rate.get();
        plan.backends = self.backends;
        plan.shared = self.shared;
        plan.dashboards = self.dashboards;
        plan.qos = self.qos;
        plan.payload_bytes = self.payload;
        plan.pause = self.pause;
        plan.duration = self.duration;
        plan.drain = self.drain;
        if let Some(path) = &self.logins {
            plan.logins = credentials::logins(path)?;
        }
        Ok(plan)
    }
}
