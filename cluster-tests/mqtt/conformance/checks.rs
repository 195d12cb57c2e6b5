//! Runs `normative.py` against a broker and parses its output.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use crate::harness::repository;
use crate::harness::script::{Finished, run};

const WITHIN: Duration = Duration::from_secs(300);
/// These checks use the same client ids for 3.1.1 and 5.0, so they must not run concurrently.
const ALONE: &str = "*/client-id-1-to-23";

/// The addresses of a broker or a load balancer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Target {
    pub mqtt: SocketAddr,
    pub websocket: SocketAddr,
    /// Further arguments of the script.
    pub arguments: &'static [&'static str],
}

/// The result of each check, by name.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub passed: BTreeSet<String>,
    /// With the reason that the script gives.
    pub skipped: BTreeMap<String, String>,
}

/// Which checks run.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Which<'a> {
    All,
    Only(&'a str),
    /// All but these.
    Except(&'a str),
}

/// The names of all checks.
pub(crate) fn listed() -> Vec<String> {
    static LISTED: LazyLock<Vec<String>> = LazyLock::new(|| {
        let finished = run(script().arg("--list"), WITHIN);
        assert_eq!(finished.code, Some(0), "{}", finished.stderr);
        names(&finished.stdout)
    });
    LISTED.clone()
}

fn names(stdout: &str) -> Vec<String> {
    let checks = stdout.lines().filter(|line| line.contains("/MQ"));
    checks
        .filter_map(|line| line.split_whitespace().next())
        .map(str::to_owned)
        .collect()
}

/// Runs each check once, and panics if any fails.
pub(crate) fn run_checks(target: Target, which: Which<'_>) -> Outcome {
    let mut outcome = Outcome::default();
    match which {
        Which::All => {
            take(&mut outcome, target, &["--skip", ALONE, "--jobs", "8"]);
            take(&mut outcome, target, &["--only", ALONE, "--jobs", "1"]);
        }
        Which::Only(names) => take(&mut outcome, target, &["--only", names, "--jobs", "8"]),
        Which::Except(names) => {
            take(
                &mut outcome,
                target,
                &["--skip", &format!("{ALONE},{names}"), "--jobs", "8"],
            );
            take(&mut outcome, target, &["--only", ALONE, "--jobs", "1"]);
        }
    }
    outcome
}

fn take(outcome: &mut Outcome, target: Target, arguments: &[&str]) {
    let finished = normative(target, arguments);
    let mut failed = Vec::new();
    for line in finished.stdout.lines() {
        let Some((verdict, rest)) = line.split_once(' ') else {
            continue;
        };
        let (name, why) = rest.split_once(' ').unwrap_or((rest, ""));
        match verdict {
            "PASS" => _ = outcome.passed.insert(name.to_owned()),
            "SKIP" => {
                _ = outcome
                    .skipped
                    .insert(name.to_owned(), why.trim().to_owned())
            }
            "FAIL" => failed.push(line),
            _ => {}
        }
    }
    println!("{}", finished.stdout.lines().last().unwrap_or_default());
    assert_eq!(
        finished.code,
        Some(0),
        "failed checks:\n{}\n{}",
        failed.join("\n"),
        finished.stderr
    );
}

fn normative(target: Target, arguments: &[&str]) -> Finished {
    let mut command = script();
    command.args([target.mqtt.ip().to_string(), target.mqtt.port().to_string()]);
    command
        .args(["--ws", &target.websocket.port().to_string()])
        .args(target.arguments)
        .args(arguments);
    command
        .arg("--known")
        .arg(repository().join("cluster-tests/mqtt/conformance/known_failures.txt"));
    // Longer than the defaults, because other tests share the machine.
    command.args(["--wait", "10", "--slack", "5"]);
    run(&mut command, WITHIN)
}

fn script() -> Command {
    let mut command = Command::new("python3");
    command.arg(repository().join("cluster-tests/mqtt/conformance/normative/normative.py"));
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

/// Writes lines for the summary of `make test`.
pub(crate) fn report(name: &str, text: &str) {
    println!("{text}");
    let directory = repository().join("target/conformance");
    fs::create_dir_all(&directory).expect("a directory for the report");
    fs::write(directory.join(name), text).expect("the report is written");
}
