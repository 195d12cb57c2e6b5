//! Writes a part's section of `RESULTS.md`, its chart, and every reading as JSON lines. The targets
//! are only printed.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use serde_json::json;
use troupemq_load::{Slice, show, storm_svg};
use troupemq_mqtt::ProtocolVersion;
use troupemq_telemetry::utc::Utc;

use super::broker::config;
use super::broker::program::{BrokerProgram, Kind};
use super::figure::Round;
use super::guard::{Guard, LIMITS_FILE};
use super::part::Part;
use super::results::Results;
use super::scene::Scene;
use super::settings::Settings;
use super::{chart, clusters, defaults, fleet, page, table};
use crate::Failure;
use crate::common::environment::{self, bench_directory};
use crate::common::machine::Machine;

/// The scene that is plotted.
const DRAWN: &str = "connect";
const READINGS: &str = "side_by_side.json";

/// The file of readings, which all parts of a run share.
pub(crate) fn create_readings() -> Result<File, Failure> {
    Ok(File::create(bench_directory()?.join(READINGS))?)
}

pub(crate) struct Report<'a> {
    part: Part,
    began: Instant,
    settings: &'a Settings,
    programs: &'a [BrokerProgram],
    /// The commit, time, machine and command of the run.
    head: String,
    /// Why the results stay out of the repository, if the machine was busy at the start.
    busy: Option<String>,
    results: Results<'a>,
    guard: Guard,
    /// The faults observed, each with its scene and broker.
    faults: Vec<String>,
    troupemq_failed: bool,
    /// The scenes and brokers for which the load generator may have limited the rate.
    limited: Vec<String>,
    /// Each broker's name and time series, for the plot.
    storms: Vec<(String, Vec<Slice>)>,
    readings: &'a File,
    directory: PathBuf,
}

impl<'a> Report<'a> {
    pub(crate) fn new(
        part: Part,
        settings: &'a Settings,
        programs: &'a [BrokerProgram],
        mut readings: &'a File,
    ) -> Result<Self, Failure> {
        let Machine {
            processor,
            cores,
            kernel,
            load_average,
            busy,
        } = Machine::read();
        if let Some(busy) = &busy {
            eprintln!("warning: {busy}");
        }
        let command = command_line(settings, programs);
        let commit = settings.commit.as_deref().unwrap_or("unknown");
        let broker = |program: &BrokerProgram| json!({"name": program.kind.name(), "version": program.label, "mode": config::summary(program.kind, part)});
        let facts = json!({
            "kind": "run", "part": part.name(), "commit": settings.commit,
            "command": command, "processor": processor, "cores": cores, "kernel": kernel,
            "load_average": load_average, "busy": busy.is_some(),
            "quick": settings.quick, "rounds": settings.rounds, "mqtt": settings.version_in(part).name(),
            "brokers": programs.iter().map(broker).collect::<Vec<_>>(),
        });
        writeln!(readings, "{facts}")?;
        let now = Utc::of(
            SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .map_or(0, |now| now.as_secs()),
        )
        .for_log();
        Ok(Self {
            part,
            began: Instant::now(),
            settings,
            programs,
            head: format!(
                "Commit {commit}, {now} UTC, {processor}, {cores} cores, Linux {kernel}, load average {load_average} at the start. \
                 Command: `{command}`. Each figure is the median of {} round(s). Where a node fails, it is another \
                 in each round, beginning with the leader, and the worst round counts.",
                settings.rounds
            ),
            busy,
            results: Results::default(),
            guard: Guard::read()?,
            faults: Vec::new(),
            troupemq_failed: false,
            limited: Vec::new(),
            storms: Vec::new(),
            readings,
            directory: bench_directory()?,
        })
    }

    pub(crate) fn announce(&self, scene: &Scene, program: &BrokerProgram, number: usize) {
        let seconds = self.began.elapsed().as_secs();
        eprintln!(
            "[{seconds} s] {} · round {number} of {} · {}",
            scene.name, self.settings.rounds, program.label
        );
    }

    pub(crate) fn add(
        &mut self,
        scene: &'static Scene,
        program: &'a BrokerProgram,
        number: usize,
        round: Round,
    ) -> Result<(), Failure> {
        let broker = &program.label;
        let line = json!({"kind": "round", "scene": scene.name, "broker": broker, "round": number, "faults": round.faults,
            "bottleneck": round.bottleneck, "generator_use": round.generator_use});
        writeln!(self.readings, "{line}")?;
        for (figure, value) in &round.values {
            let line = json!({"kind": "figure", "scene": scene.name, "broker": broker, "round": number, "name": figure.name,
                "unit": figure.unit, "value": value});
            writeln!(self.readings, "{line}")?;
            eprintln!(
                "    {:<28} {:>12} {}",
                figure.name,
                show(*value),
                figure.unit
            );
        }
        if let Some(share) = round.generator_use {
            eprintln!(
                "    {:<28} {:>12.0} %",
                "busiest load thread",
                share * 100.0
            );
        }
        self.results.add(scene, program, &round);
        if let Some(bottleneck) = &round.bottleneck {
            eprintln!("    warning: {bottleneck}");
            let place = format!("{} with {broker}", scene.title);
            if !self.limited.contains(&place) {
                self.limited.push(place);
            }
        }
        for fault in &round.faults {
            eprintln!("    FAILED: {fault}");
            self.faults.push(format!(
                "{}, {broker}, round {number}: {}.",
                scene.title,
                fault.replace('\n', " ")
            ));
            self.troupemq_failed |= program.is_under_test();
        }
        if scene.name == DRAWN && number == self.settings.rounds {
            self.storms.push((broker.clone(), round.series));
        }
        Ok(())
    }

    /// Prints and saves the results. Returns false if a round of TroupeMQ failed, or a count
    /// does not match its limit.
    pub(crate) fn finish(mut self) -> Result<bool, Failure> {
        for row in &self.results.rows {
            let best = row.best_peer();
            let line = json!({"kind": "summary", "scene": row.scene.name, "name": row.figure.name, "unit": row.figure.unit,
                "troupemq": row.ours(), "base": row.base(), "best_peer": best.map(|(peer, _)| &peer.label),
                "peer": best.map(|(_, value)| value), "ratio": row.ratio()});
            writeln!(self.readings, "{line}")?;
        }
        let has_brokers = matches!(self.part, Part::Alone | Part::Defaults)
            || self.programs.iter().any(BrokerProgram::is_peer);
        let is_published = has_brokers && self.settings.is_whole() && self.busy.is_none();
        let kept = if is_published {
            Path::new(env!("CARGO_MANIFEST_DIR")).join("benches")
        } else {
            self.directory.clone()
        };
        if !self.storms.is_empty() {
            let title = format!(
                "{} clients connect, clean start",
                show(self.settings.clients as f64)
            );
            fs::write(kept.join("storm.svg"), storm_svg(&title, &self.storms))?;
        }
        if let Some(chart) = chart::clusters(&self.results, self.programs) {
            fs::write(kept.join("clusters.svg"), chart)?;
        }
        let text = self.markdown();
        page::update(&kept, self.part, &text)?;
        println!("## {}\n\n{text}", self.part.heading());
        if !self.settings.quick {
            println!("{}", table::targets(&self.results));
        }
        println!(
            "Saved {} in {}, and {READINGS} in {}.",
            page::FILE,
            kept.display(),
            self.directory.display()
        );
        let checks = self.guard.check(&self.results);
        if !checks.is_empty() {
            // A quick run gets no verdicts.
            println!("\n{}", table::counts(&checks, !self.settings.quick));
        }
        // A quick run may have an unoptimised program, so its counts are no limits.
        if !checks.is_empty() && !self.settings.quick {
            let counts = self.directory.join(LIMITS_FILE);
            fs::write(&counts, self.guard.updated(&checks))?;
            println!(
                "To record the counts as limits, copy {} to benches/side_by_side.",
                counts.display()
            );
        }
        let counts_match = self.settings.quick
            || checks
                .iter()
                .all(|check| check.limit.is_none() || check.fault().is_none());
        Ok(!self.troupemq_failed && counts_match)
    }

    fn markdown(&self) -> String {
        let mut text = format!(
            "{} The run took {} s.\n",
            self.head,
            self.began.elapsed().as_secs()
        );
        if self.settings.quick {
            text +=
                "\nQuick run with small numbers. This is a smoke test; do not quote its figures.\n";
        }
        if let Some(busy) = &self.busy {
            _ = writeln!(text, "\n{busy}");
        }
        let mut section = |title: &str, introduction: &str, body: String| {
            if !body.is_empty() {
                _ = write!(text, "\n### {title}\n\n{introduction}\n\n{body}");
            }
        };
        section(
            "Summary",
            "CPU time is the sum over the three nodes. Counts are the total of all rounds. The best figure of a row is bold. \
             The failover time is the longest wait for a PUBACK on the remaining nodes, and an independent probe checks it. \
             The time until all are back includes \
             the devices' own pause of up to 4.5 s and, with a silent machine, their Keep Alive. It is from the rounds in which \
             all came back.",
            table::against_clusters(&self.results, self.programs),
        );
        section(
            "Against the best peer",
            "Server CPU time per connect or message, unless the row names another figure. The ratio is TroupeMQ's figure \
             divided by the best peer's, so lower is better.",
            table::against_peers(&self.results),
        );
        section(
            "Variants of the persistent storm",
            "TroupeMQ alone, divided by its own figure on one node without a subscriber. For rates, higher is better.",
            table::against_baseline(&self.results),
        );
        section(
            "Against the base build",
            "The ratio is the figure of the program under test divided by that of the base. For rates, higher is better.",
            table::against_other_build(&self.results),
        );
        let mut figures = table::all_figures(&self.results, self.programs);
        if !self.storms.is_empty() {
            figures += "\n![connects per second and p99 over the storm](storm.svg)\n";
        }
        section(
            "All figures",
            "The latency of a connect runs from SYN to CONNACK, or to SUBACK if the client subscribes.",
            figures,
        );
        section(
            "Checks",
            "A round with a fault does not count for a median, except in the scenarios that show their losses.",
            self.checks(),
        );
        section(
            "Load and configuration",
            &self.load(),
            self.configurations(),
        );
        text
    }

    fn checks(&self) -> String {
        let mut lines = self.faults.clone();
        if lines.is_empty() {
            lines.push("No round had a fault: every client connected, and every message and event arrived.".to_owned());
        }
        if !self.limited.is_empty() {
            lines.push(format!(
                "The load generator may have limited the rate in: {}.",
                self.limited.join("; ")
            ));
        }
        lines.iter().map(|line| format!("- {line}\n")).collect()
    }

    fn configurations(&self) -> String {
        self.programs
            .iter()
            .map(|program| {
                format!(
                    "- {}: {}.\n",
                    program.label,
                    config::summary(program.kind, self.part)
                )
            })
            .collect()
    }

    fn load(&self) -> String {
        let settings = self.settings;
        match self.part {
            Part::Clusters => {
                return [
                    clusters::description(settings),
                    fleet::description(settings),
                ]
                .join(" ");
            }
            Part::Defaults => {
                return [
                    defaults::description(settings),
                    fleet::large_description(settings),
                ]
                .join(" ");
            }
            Part::OneNode | Part::Alone => {}
        }
        let version = if settings.version == ProtocolVersion::V5 {
            "MQTT 5"
        } else {
            "MQTT 3.1.1"
        };
        let Settings {
            payload_bytes,
            handshakes,
            window,
            ..
        } = settings;
        let [clients, pairs, fan, shared, retained, sessions, messages] = [
            settings.clients,
            settings.pairs,
            settings.fan,
            settings.shared_publishers,
            settings.retained,
            settings.sessions,
            settings.messages,
        ]
        .map(|number| show(number as f64));
        format!(
            "{version}, {payload_bytes} bytes per message. Storms: {clients} clients with {handshakes} concurrent handshakes. \
             Pairs: {pairs}, with {window} messages in flight each; the fixed rate is {} messages per second. Fan-out: 1 to \
             {fan}. Fan-in: {fan} to 1. Shared subscription: {shared} publishers and 10 members. These four are measured for {} s. \
             Offline queues: {sessions} sessions with {messages} messages each. Retained: {retained} messages. \
             Ordinary load is measured for {} s.",
            show(settings.rate),
            settings.measure.as_secs(),
            settings.ordinary.as_secs(),
        )
    }
}

/// The command that repeats this run, without this machine's paths.
fn command_line(settings: &Settings, programs: &[BrokerProgram]) -> String {
    let mut variables = environment::variables(&[]);
    variables.retain(|variable| {
        !variable.starts_with("TROUPEMQ_BENCH_MOSQUITTO=")
            && !variable.starts_with("TROUPEMQ_BENCH_QUICK=")
    });
    let quick = if settings.quick {
        "TROUPEMQ_BENCH_QUICK=1 "
    } else {
        ""
    };
    let mut command = format!("{quick}{}make bench", variables.concat());
    let peers = programs.iter().filter(|program| program.is_peer());
    let peers = peers.filter(|peer| peer.kind != Kind::NatsSync);
    let paths: Vec<String> = peers
        .filter_map(|peer| Some(format!("/path/to/{}", peer.path.file_name()?.display())))
        .collect();
    if environment::text("PEERS").is_some() && !paths.is_empty() {
        _ = write!(command, " PEERS=\"{}\"", paths.join(" "));
    }
    command
}
