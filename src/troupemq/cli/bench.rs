//! `troupemq bench`: the command line of the load generator.

mod credentials;
mod fleet;
mod help;
mod marks;
mod output;
mod patterns;
mod report;
mod scenes;
mod values;

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::ArgPredicate;
use clap::{Args, Subcommand};

use super::{EXIT_CONFIG, write_line};
use crate::load::{self, Common, Failure, Plan, RunResult, Scene, TargetPlan, TlsPlan};
use crate::mqtt::ProtocolVersion;
pub(super) use fleet::FleetArgs;
use output::{OutputArgs, Outputs, fail};
use patterns::PatternCommand;
use report::ReportArgs;
pub(super) use scenes::FlowArgs;
use scenes::{
    ConnectArgs, FailoverArgs, FanInArgs, FanOutArgs, OfflineArgs, PubsubArgs, RetainedArgs,
    SharedArgs,
};
pub(super) use values::duration;
use values::{Milliseconds, version};

/// Exit status if the scenario failed, or the broker lost, duplicated or reordered messages in
/// violation of their QoS.
const EXIT_FAULT: u8 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Args)]
#[command(after_long_help = help::BENCH, subcommand_required = true, arg_required_else_help = true)]
pub struct BenchArgs {
    #[command(subcommand)]
    command: BenchCommand,
}

#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
enum BenchCommand {
    #[command(flatten)]
    Mqtt(Box<MqttCommand>),
    /// Check that a fleet of devices, backends and dashboards loses nothing while you stop a server
    #[command(after_long_help = help::FLEET)]
    Fleet(Box<FleetArgs>),
    #[command(flatten)]
    Pattern(Box<PatternCommand>),
    /// Show saved results side by side
    #[command(after_long_help = help::REPORT)]
    Report(ReportArgs),
}

// The scenarios that need only MQTT. No doc comment: clap would use it as the description of `bench`.
#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
pub(crate) enum MqttCommand {
    /// Measure the connect rate and the time from SYN to CONNACK
    #[command(after_long_help = help::CONNECT)]
    Connect(ConnectArgs),
    /// Measure message rate and latency between publisher-subscriber pairs
    #[command(after_long_help = help::PUBSUB)]
    Pubsub(PubsubArgs),
    /// Measure delivery from a few publishers to many subscribers
    #[command(after_long_help = help::FANOUT)]
    Fanout(FanOutArgs),
    /// Measure delivery from many publishers to a few subscribers
    #[command(after_long_help = help::FANIN)]
    Fanin(FanInArgs),
    /// Measure delivery to the members of a shared subscription
    #[command(after_long_help = help::SHARED)]
    Shared(SharedArgs),
    /// Measure delivery of retained messages to new subscribers
    #[command(after_long_help = help::RETAINED)]
    Retained(RetainedArgs),
    /// Measure how fast messages are queued for offline sessions and delivered on reconnect
    #[command(after_long_help = help::OFFLINE)]
    Offline(OfflineArgs),
    /// Measure the service gap while you stop one of several servers
    #[command(after_long_help = help::FAILOVER)]
    Failover(FailoverArgs),
}

/// Options common to all scenarios.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct ServerArgs {
    /// Servers, assigned to clients round-robin; those of a failed server are spread over the
    /// others. The default port is 1883, or 8883 with --tls, 8000 with --ws, 8443 with both
    #[arg(
        value_name = "HOST[:PORT]",
        default_value = "127.0.0.1",
        value_delimiter = ','
    )]
    pub servers: Vec<String>,

    /// MQTT version: 5 or 3.1.1
    #[arg(
        long,
        value_name = "VERSION",
        default_value = "5",
        value_parser = version,
        help_heading = "Connection"
    )]
    pub mqtt: ProtocolVersion,

    /// User name for all clients
    #[arg(long, value_name = "NAME", help_heading = "Connection")]
    pub user: Option<String>,

    /// Password for all clients; defaults to TROUPEMQ_MQTT_PASSWORD
    #[arg(long, value_name = "PASSWORD", help_heading = "Connection")]
    pub password: Option<String>,

    /// Client ID prefix; by default unique to each run
    #[arg(long, value_name = "PREFIX", help_heading = "Connection")]
    pub client_id: Option<String>,

    /// Keep Alive in seconds, or 0 for none; idle clients ping after half of it; default 300, or 10
    /// in failover and fleet
    #[arg(long, value_name = "SECONDS", help_heading = "Connection")]
    pub keep_alive: Option<u16>,

    /// Time limit from the first SYN to CONNACK, in seconds or with a unit (500ms, 2m); default 20,
    /// and for reconnects 2 in failover and 10 in fleet. In those two, a first connect gets at
    /// least 20, so a server that is already frozen delays the start by that time
    #[arg(long, value_name = "TIME", value_parser = duration, help_heading = "Connection")]
    pub connect_timeout: Option<Duration>,

    /// Local source addresses, used round-robin: a range such as 127.0.0.1..127.0.0.4, or a
    /// comma-separated list
    ///
    /// Each address has about 28,000 ports per server. By default the operating system chooses the
    /// address.
    #[arg(long, value_name = "ADDRESSES", help_heading = "Connection")]
    pub source: Option<String>,

    /// Connect over WebSocket, using this path
    #[arg(long, value_name = "PATH", help_heading = "Connection")]
    pub ws: Option<String>,

    /// Connect over TLS
    #[arg(long, help_heading = "TLS")]
    pub tls: bool,

    /// PEM file of trusted CA certificates; defaults to the system's
    #[arg(long, value_name = "FILE", requires = "tls", help_heading = "TLS")]
    pub ca_file: Option<PathBuf>,

    /// Do not verify the server's certificate
    #[arg(
        long,
        requires = "tls",
        conflicts_with = "ca_file",
        help_heading = "TLS"
    )]
    pub insecure: bool,

    /// PEM file of the client certificate for all clients
    #[arg(long, value_name = "FILE", requires_all = ["tls", "key"], help_heading = "TLS")]
    pub cert: Option<PathBuf>,

    /// PEM file of the client certificate's private key
    #[arg(long, value_name = "FILE", requires_all = ["tls", "cert"], help_heading = "TLS")]
    pub key: Option<PathBuf>,

    /// Expected name in the server's certificate; defaults to HOST
    #[arg(long, value_name = "NAME", requires = "tls", help_heading = "TLS")]
    pub server_name: Option<String>,

    /// Resume TLS sessions from shared tickets instead of making full handshakes; in the connect
    /// scenario, each client first connects once to get a ticket
    #[arg(long, requires = "tls", help_heading = "TLS")]
    pub tls_resume: bool,

    /// Worker threads; defaults to one per CPU, at most 4
    #[arg(long, value_name = "NUMBER", help_heading = "Tool")]
    pub threads: Option<usize>,

    /// Write the result as JSON to a file, or to standard output with - (the table then goes to
    /// standard error)
    #[arg(long, value_name = "FILE", help_heading = "Tool")]
    pub json: Option<PathBuf>,

    /// Interval of the time series in the JSON output and the charts, in milliseconds; with --html,
    /// the default is 100
    #[arg(long, value_name = "MS", default_value = "1000", help_heading = "Tool")]
    #[arg(default_value_if("html", ArgPredicate::IsPresent, "100"))]
    pub interval: Milliseconds,

    /// Do not print progress to standard error
    #[arg(long, short, help_heading = "Tool")]
    pub quiet: bool,
}

/// Runs the scenario and returns the exit status.
pub(crate) fn run(arguments: &BenchArgs) -> ExitCode {
    ExitCode::from(bench(
        &arguments.command,
        &mut io::stdout(),
        &mut io::stderr(),
    ))
}

fn bench(command: &BenchCommand, out: &mut impl Write, err: &mut impl Write) -> u8 {
    match command {
        BenchCommand::Mqtt(command) => run_mqtt(command, out, err),
        BenchCommand::Fleet(arguments) => arguments.run(&mut marks::Marks, |run| run, out, err),
        BenchCommand::Pattern(command) => command.prepare().run(load::record_pattern, out, err),
        BenchCommand::Report(arguments) => arguments.run(out, err),
    }
}

fn run_mqtt(command: &MqttCommand, out: &mut impl Write, err: &mut impl Write) -> u8 {
    let logins = if let MqttCommand::Connect(arguments) = command {
        arguments.logins.as_deref()
    } else {
        None
    };
    let logins = match logins.map(credentials::logins).transpose() {
        Ok(logins) => logins.unwrap_or_default(),
        Err(failure) => return fail(&failure, err),
    };
    let record = |plan: &Plan| load::record(plan, logins, &mut marks::Marks);
    prepare(command).run(record, out, err)
}

/// The plan of a scenario, and the options for its result.
struct Prepared<'a, P> {
    server: &'a ServerArgs,
    output: &'a OutputArgs,
    plan: Result<P, Failure>,
}

impl<P> Prepared<'_, P> {
    /// Runs the plan, writes its result and returns the exit status.
    fn run(
        self,
        record: impl FnOnce(&P) -> Result<RunResult, Failure>,
        out: &mut impl Write,
        err: &mut impl Write,
    ) -> u8 {
        let status = self.plan.and_then(|plan| {
            // Open the files first, so that a bad path does not waste a run.
            let outputs = Outputs::open(self.server.json.as_deref(), self.output.html.as_deref())?;
            let mut run = record(&plan)?;
            run.label = self.output.label.clone().or(run.label);
            outputs.write(std::slice::from_ref(&run), out, err)?;
            Ok(if run.ok { 0 } else { EXIT_FAULT })
        });
        status.unwrap_or_else(|failure| fail(&failure, err))
    }
}

fn prepare(command: &MqttCommand) -> Prepared<'_, Plan> {
    let (server, output, topic, handshakes, scene) = match command {
        MqttCommand::Connect(arguments) => (
            &arguments.server,
            &arguments.output,
            arguments.topic.clone(),
            None,
            Scene::Connect(arguments.plan()),
        ),
        MqttCommand::Pubsub(PubsubArgs {
            server,
            output,
            flow,
            ..
        })
        | MqttCommand::Fanout(FanOutArgs {
            server,
            output,
            flow,
            ..
        })
        | MqttCommand::Fanin(FanInArgs {
            server,
            output,
            flow,
            ..
        })
        | MqttCommand::Shared(SharedArgs {
            server,
            output,
            flow,
            ..
        })
        | MqttCommand::Failover(FailoverArgs {
            server,
            output,
            flow,
            ..
        }) => (
            server,
            output,
            flow.topic.clone(),
            Some(flow.handshakes),
            Scene::Flow(flow.plan(command)),
        ),
        MqttCommand::Retained(arguments) => (
            &arguments.server,
            &arguments.output,
            arguments.topic.clone(),
            None,
            Scene::Retained(arguments.plan()),
        ),
        MqttCommand::Offline(arguments) => (
            &arguments.server,
            &arguments.output,
            arguments.topic.clone(),
            Some(arguments.handshakes),
            Scene::Offline(arguments.plan()),
        ),
    };
    let is_failover = matches!(command, MqttCommand::Failover(_));
    let plan = server.target(output, is_failover).map(|target| Plan {
        target,
        common: server.common(topic, handshakes),
        scene,
    });
    Prepared {
        server,
        output,
        plan,
    }
}

impl ServerArgs {
    fn common(&self, topic: Option<String>, handshakes: Option<usize>) -> Common {
        Common {
            threads: self.threads.unwrap_or(Common::default().threads),
            handshakes: handshakes.unwrap_or(Common::default().handshakes),
            progress: !self.quiet,
            slice: Duration::from_millis(self.interval.0),
            client_id: self.client_id.clone(),
            topic,
        }
    }

    /// With `is_failover`, the default timeouts are short, to detect a silent server quickly.
    fn target(&self, output: &OutputArgs, is_failover: bool) -> Result<TargetPlan, Failure> {
        let default = TargetPlan::default();
        let tls = self.tls.then(|| TlsPlan {
            ca_file: self.ca_file.clone(),
            insecure: self.insecure,
            identity: self.cert.clone().zip(self.key.clone()),
            server_name: self.server_name.clone(),
            resume: self.tls_resume,
        });
        let sources = self
            .source
            .as_deref()
            .map(load::parse_sources)
            .transpose()?;
        let path = self.ws.as_deref().map(|path| {
            if path.starts_with('/') {
                path.to_owned()
            } else {
                format!("/{path}")
            }
        });
        if path
            .as_deref()
            .is_some_and(|path| path.contains(|c: char| c.is_whitespace() || c.is_control()))
        {
            return Err(Failure::Plan(
                "the --ws path must not contain whitespace or control characters".into(),
            ));
        }
        Ok(TargetPlan {
            servers: self.servers.clone(),
            version: self.mqtt,
            tls,
            websocket: path,
            username: self.user.clone(),
            password: credentials::password(
                self.password.as_deref(),
                output.password_file.as_deref(),
            )?,
            keep_alive: self.keep_alive.unwrap_or(if is_failover {
                10
            } else {
                default.keep_alive
            }),
            sources: sources.unwrap_or_default(),
            connect_timeout: self.connect_timeout.unwrap_or(if is_failover {
                Duration::from_secs(2)
            } else {
                default.connect_timeout
            }),
        })
    }
}

#[cfg(test)]
#[path = "bench/bench_test.rs"]
mod tests;
