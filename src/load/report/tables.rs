//! The tables that both the printed result and the HTML page show, with a column for each run.

use std::collections::HashMap;

use serde_json::Value;

use super::FigureKey;
use super::file::RunResult;
use super::labels;
use crate::measure::units::show;

/// The cell of a run that lacks the row.
const MISSING: &str = "-";
const NOT_RECORDED: &str = "not recorded";

/// A label and its value in one run.
type Entry = (String, String);

pub(super) struct Table {
    pub(super) title: &'static str,
    /// The headings of the columns after the labels. They are empty for a single run.
    pub(super) columns: Vec<String>,
    pub(super) rows: Vec<(String, Vec<String>)>,
    pub(super) is_numeric: bool,
}

/// What ran, where and when.
pub(super) fn summary(runs: &[RunResult]) -> Table {
    by_run("Run", false, runs, |run| {
        let status = match (run.ok, run.interrupted) {
            (true, false) => "passed",
            (true, true) => "interrupted",
            (false, false) => "FAILED",
            (false, true) => "FAILED, interrupted",
        };
        let entries = [
            ("scenario", run.scene.clone()),
            (
                "servers",
                run.servers()
                    .map_or(NOT_RECORDED.to_owned(), |servers| servers.join(", ")),
            ),
            (
                "started",
                run.started.as_deref().unwrap_or(NOT_RECORDED).to_owned(),
            ),
            ("load generator", format!("troupemq {}", run.version)),
            ("status", status.to_owned()),
        ];
        entries
            .map(|(label, value)| (label.to_owned(), value))
            .into()
    })
}

/// An option that is off in all runs has no row.
pub(super) fn options(runs: &[RunResult]) -> Table {
    let mut table = by_run("Options", false, runs, |run| {
        let entry = |(key, value): (&String, &Value)| {
            let (label, unit) = labels::setting(key);
            let text = setting_text(value);
            (
                label,
                if value.is_number() && !unit.is_empty() {
                    format!("{text} {unit}")
                } else {
                    text
                },
            )
        };
        run.settings
            .iter()
            .filter(|(key, _)| *key != "servers")
            .map(entry)
            .collect()
    });
    table
        .rows
        .retain(|(_, cells)| cells.iter().any(|cell| cell != "no" && cell != MISSING));
    table
}

pub(super) fn figures(runs: &[RunResult]) -> Table {
    by_run("Results", true, runs, |run| {
        let entry = |(key, label): &(String, String)| {
            let label = match run.units.get(key).map_or("", String::as_str) {
                "" => label.clone(),
                "per second" => format!("{label} per second"),
                unit => format!("{label} ({unit})"),
            };
            (
                label,
                run.figure_named(key).map_or(MISSING.to_owned(), show),
            )
        };
        let busy = run.load_tool.busiest_thread;
        let busy = busy.map(|busy| {
            (
                "CPU use of the busiest load thread (%)".to_owned(),
                show((busy * 100.0).round()),
            )
        });
        run.figure_labels.iter().map(entry).chain(busy).collect()
    })
}

/// A row for each kind of latency and run. The rows of one kind are adjacent.
pub(super) fn percentiles(runs: &[RunResult]) -> Table {
    let mut rows = Vec::new();
    for run in runs {
        for (key, label) in &run.times_labels {
            let Some(times) = run.times_ms.get(key).filter(|times| times.count > 0) else {
                continue;
            };
            let label = if runs.len() > 1 {
                format!("{label} ({})", run.name())
            } else {
                label.clone()
            };
            let cells = [
                times.count as f64,
                times.p50,
                times.p90,
                times.p99,
                times.p999,
                times.max,
            ]
            .map(show);
            rows.push((labels::times_position(key), label, cells));
        }
    }
    rows.sort_by_key(|(position, _, _)| *position);
    Table {
        title: "Latency (ms)",
        columns: ["count", "p50", "p90", "p99", "p99.9", "max"]
            .map(String::from)
            .into(),
        rows: rows
            .into_iter()
            .map(|(_, label, cells)| (label, cells.into()))
            .collect(),
        is_numeric: true,
    }
}

pub(super) fn failures(runs: &[RunResult]) -> Table {
    by_run("Failures by reason", true, runs, |run| {
        match &run.failures {
            Some(failures) => failures
                .iter()
                .map(|failure| {
                    (
                        format!("{}: {}", failure.kind, failure.reason),
                        show(failure.count as f64),
                    )
                })
                .collect(),
            None => {
                let keys = [
                    FigureKey::TurnedAway,
                    FigureKey::ConnectionsLost,
                    FigureKey::Refused,
                ]
                .map(FigureKey::name);
                let counted = run
                    .figure_labels
                    .iter()
                    .filter(|(key, _)| keys.contains(&key.as_str()));
                let entry = |(key, label): &(String, String)| {
                    let count = run.figure_named(key).filter(|count| *count > 0.0)?;
                    Some((format!("{label}: reason {NOT_RECORDED}"), show(count)))
                };
                counted.filter_map(entry).collect()
            }
        }
    })
}

/// The notes or faults of all runs. With several runs, each line begins with its run's name.
pub(super) fn remarks<'a, I: Iterator<Item = &'a String>>(
    runs: &'a [RunResult],
    of: impl Fn(&'a RunResult) -> I,
) -> Vec<String> {
    let line = |run: &RunResult, text: &String| {
        if runs.len() > 1 {
            format!("{}: {text}", run.name())
        } else {
            text.clone()
        }
    };
    runs.iter()
        .flat_map(|run| of(run).map(move |text| line(run, text)))
        .collect()
}

/// Joins the entries of the runs by their labels, because one key has different meanings in
/// different scenarios.
fn by_run(
    title: &'static str,
    is_numeric: bool,
    runs: &[RunResult],
    entries: impl Fn(&RunResult) -> Vec<Entry>,
) -> Table {
    let mut rows: Vec<(String, Vec<String>)> = Vec::new();
    let mut positions = HashMap::new();
    for (column, run) in runs.iter().enumerate() {
        for (label, value) in entries(run) {
            let position = *positions.entry(label.clone()).or_insert(rows.len());
            if position == rows.len() {
                rows.push((label, vec![MISSING.to_owned(); runs.len()]));
            }
            rows[position].1[column] = value;
        }
    }
    let columns = runs
        .iter()
        .map(|run| {
            if runs.len() > 1 {
                run.name().to_owned()
            } else {
                String::new()
            }
        })
        .collect();
    Table {
        title,
        columns,
        rows,
        is_numeric,
    }
}

/// Numbers are not rounded, so that the run can be repeated.
fn setting_text(value: &Value) -> String {
    match value {
        Value::Null | Value::Bool(false) => "no".to_owned(),
        Value::Bool(true) => "yes".to_owned(),
        Value::Number(number) => number.as_f64().unwrap_or_default().to_string(),
        Value::String(text) => text.clone(),
        Value::Array(values) => values
            .iter()
            .map(setting_text)
            .collect::<Vec<_>>()
            .join(", "),
        Value::Object(_) => value.to_string(),
    }
}
