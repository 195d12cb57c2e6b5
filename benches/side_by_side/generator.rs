//! Runs a plan with `troupemq bench`, so that every load is one that a user can repeat, and does
//! not depend on how this runner was compiled.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{ChildStdin, ChildStdout, Command, Stdio};

use serde::Deserialize;
use tempfile::NamedTempFile;
use troupemq_load::{
    ConnectPace, ConnectPlan, FlowPlan, Mark, Observer, OfflinePlan, Plan, RetainedPlan, RunResult,
    Scene, Shape, Slice, TargetPlan, Times,
};

use crate::Failure;
use crate::common::process::Process;

const MARKS: [Mark; 7] = [
    Mark::Ready,
    Mark::Begin,
    Mark::End,
    Mark::Filled,
    Mark::Connected,
    Mark::Held,
    Mark::Drained,
];

/// The parts of the result file that the scenes use.
#[derive(Deserialize)]
pub(crate) struct Outcome {
    figures: BTreeMap<String, Option<f64>>,
    times_ms: BTreeMap<String, Times>,
    pub series: Vec<Slice>,
    pub faults: Vec<String>,
    pub load_tool: LoadTool,
}

#[derive(Deserialize)]
pub(crate) struct LoadTool {
    /// From 0 to 1.
    pub busiest_thread: Option<f64>,
    pub bottleneck: Option<String>,
}

impl Outcome {
    pub(crate) fn figure(&self, key: &str) -> Option<f64> {
        *self.figures.get(key)?
    }

    pub(crate) fn times(&self, key: &str) -> Option<Times> {
        self.times_ms.get(key).copied()
    }
}

/// The command for a plan over plain TCP.
pub(crate) fn command(
    program: &Path,
    Plan {
        target,
        common,
        scene,
    }: &Plan,
) -> Command {
    let options = match scene {
        Scene::Connect(plan) => connect(plan),
        Scene::Flow(plan) => format!("{} --handshakes={}", flow(plan), common.handshakes),
        Scene::Offline(plan) => format!("{} --handshakes={}", offline(plan), common.handshakes),
        Scene::Retained(plan) => retained(plan),
    };
    let mut command = bench(program, &options, target);
    command
        .arg(format!("--keep-alive={}", target.keep_alive))
        .arg(format!(
            "--connect-timeout={}",
            target.connect_timeout.as_secs()
        ))
        .arg(format!("--threads={}", common.threads))
        .arg(format!("--interval={}", common.slice.as_millis()))
        .args(
            common
                .client_id
                .iter()
                .map(|id| format!("--client-id={id}")),
        );
    if !matches!(scene, Scene::Connect(_)) {
        command.args(common.topic.iter().map(|topic| format!("--topic={topic}")));
    }
    command
}

/// The command for a scenario and its options, with the target's addresses and MQTT version.
pub(crate) fn bench(program: &Path, options: &str, target: &TargetPlan) -> Command {
    let sources: Vec<String> = target.sources.iter().map(ToString::to_string).collect();
    let mut command = Command::new(program);
    command
        .arg("bench")
        .args(options.split_whitespace())
        .arg(target.servers.join(","))
        .args(["--mqtt", if target.version.is_v5() { "5" } else { "3.1.1" }])
        .args(["--source", &sources.join(",")]);
    command
}

/// The load generator waits at each mark until the observer has returned.
pub(crate) fn run(command: Command, observer: &mut dyn Observer) -> Result<Outcome, Failure> {
    run_together(vec![command], observer)
}

/// Like [`run`], for the parts of one fleet. The observer gets a mark when all have reached it.
pub(crate) fn run_together(
    commands: Vec<Command>,
    observer: &mut dyn Observer,
) -> Result<Outcome, Failure> {
    let mut generators = commands
        .into_iter()
        .map(Generator::start)
        .collect::<Result<Vec<_>, _>>()?;
    let mut has_marks = false;
    loop {
        let mut waiting = Vec::new();
        for generator in &mut generators {
            if let Some(mark) = generator.next_mark()? {
                waiting.push((mark, generator));
            }
        }
        let Some(&(mark, _)) = waiting.first() else {
            break;
        };
        has_marks = true;
        observer.at(mark)?;
        for (_, generator) in waiting {
            writeln!(generator.input)?;
        }
    }
    let mut results = generators.iter().map(Generator::result);
    let mut all = results.next().ok_or("there is no load generator")??;
    for result in results {
        all.add_fleet(result?);
    }
    let outcome: Outcome = serde_json::from_value(all.json())?;
    if outcome.faults.is_empty() && !has_marks {
        return Err("the load generator is too old; unset TROUPEMQ_BENCH_GENERATOR".into());
    }
    Ok(outcome)
}

/// A running `troupemq bench`.
struct Generator {
    _process: Process,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    result: NamedTempFile,
    log: NamedTempFile,
}

impl Generator {
    fn start(mut command: Command) -> Result<Self, Failure> {
        let (result, log) = (NamedTempFile::new()?, NamedTempFile::new()?);
        command
            .args(["--quiet", "--json"])
            .arg(result.path())
            .env("TROUPEMQ_BENCH_MARKS", "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log.reopen()?);
        let process = Process::start(&mut command)?;
        let input = process.child().stdin.take().expect("a pipe");
        let output = process.child().stdout.take().expect("a pipe");
        Ok(Self {
            _process: process,
            input,
            output: BufReader::new(output).lines(),
            result,
            log,
        })
    }

    /// `None` once the generator has exited.
    fn next_mark(&mut self) -> Result<Option<Mark>, Failure> {
        for line in &mut self.output {
            let line = line?;
            if let Some(mark) = MARKS.into_iter().find(|mark| format!("{mark:?}") == line) {
                return Ok(Some(mark));
            }
        }
        Ok(None)
    }

    fn result(&self) -> Result<RunResult, Failure> {
        let log = fs::read_to_string(self.log.path())?;
        RunResult::read(self.result.path())
            .map_err(|error| format!("the load generator wrote no result ({error}): {log}").into())
    }
}

fn connect(plan: &ConnectPlan) -> String {
    let pace = match plan.pace {
        ConnectPace::Handshakes(count) => format!("--handshakes={count}"),
        ConnectPace::Rate(rate) => format!("--rate={rate}"),
        ConnectPace::Burst => "--burst".to_owned(),
    };
    format!(
        "connect {pace} --clients={} --session-expiry={} --hold={} {} {}",
        plan.clients,
        plan.session_expiry_s,
        plan.hold.as_secs_f64(),
        flag("--keep", plan.keep),
        option("--retry", plan.retry.map(|pause| pause.as_secs_f64())),
    )
}

fn flow(plan: &FlowPlan) -> String {
    let clients = match plan.shape {
        Shape::Pairs { pairs } => format!("pubsub --pairs={pairs}"),
        Shape::FanOut {
            publishers,
            subscribers,
        } => {
            format!("fanout --publishers={publishers} --subscribers={subscribers}")
        }
        Shape::FanIn {
            publishers,
            subscribers,
        } => {
            format!("fanin --publishers={publishers} --subscribers={subscribers}")
        }
        Shape::Shared {
            publishers,
            members,
        } => {
            format!("shared --publishers={publishers} --members={members}")
        }
    };
    format!(
        "{clients} --qos={} --payload={} --in-flight={} --session-expiry={} --warm-up={} \
         --duration={} --drain={} {} {} {}",
        plan.qos as u8,
        plan.payload_bytes,
        plan.in_flight,
        plan.session_expiry_s,
        plan.warm_up.as_secs_f64(),
        plan.duration.as_secs_f64(),
        plan.drain.as_secs_f64(),
        option("--rate", plan.rate),
        option("--receive-maximum", plan.receive_maximum),
        flag("--until-received", plan.until_received),
    )
}

fn offline(plan: &OfflinePlan) -> String {
    format!(
        "offline --sessions={} --messages={} --publishers={} --qos={} --payload={} --in-flight={} \
         --drain={} {}",
        plan.sessions,
        plan.messages,
        plan.publishers,
        plan.qos as u8,
        plan.payload_bytes,
        plan.in_flight,
        plan.drain.as_secs_f64(),
        option("--receive-maximum", plan.receive_maximum),
    )
}

fn retained(plan: &RetainedPlan) -> String {
    format!(
        "retained --messages={} --publishers={} --subscribers={} --qos={} --payload={} \
         --in-flight={} --drain={} {} {} {}",
        plan.messages,
        plan.publishers,
        plan.subscribers,
        plan.qos as u8,
        plan.payload_bytes,
        plan.in_flight,
        plan.drain.as_secs_f64(),
        option("--filter", plan.filter.as_ref()),
        option("--receive-maximum", plan.receive_maximum),
        flag("--keep", plan.keep),
    )
}

fn option(name: &str, value: Option<impl std::fmt::Display>) -> String {
    value
        .map(|value| format!("{name}={value}"))
        .unwrap_or_default()
}

fn flag(name: &str, is_set: bool) -> &str {
    if is_set { name } else { "" }
}
