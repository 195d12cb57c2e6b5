//! Formats the results as Markdown tables. A table without rows is an empty string.

use troupemq_load::show;

use super::broker::program::BrokerProgram;
use super::figure::{Combine, Figure};
use super::goals::{AGAINST_BASELINE, AGAINST_CLUSTERS, AGAINST_PEERS, AGAINST_RELEASE, Goal};
use super::guard::Check;
use super::instructions;
use super::results::{Results, Row, ratio};

/// Every broker in each row of the summary. A value that is better than all others is bold.
pub(crate) fn against_clusters(results: &Results<'_>, programs: &[BrokerProgram]) -> String {
    let line = |goal: &Goal| {
        let row = results.row(goal.scene, goal.figure)?;
        let combine = goal.figure.combine;
        let cell = |program: &BrokerProgram| {
            let Some(value) = row.of(program) else {
                return "failed".to_owned();
            };
            let text = if combine == Combine::LowerIsBetter {
                with_unit(Some(value), goal.figure)
            } else {
                show(value)
            };
            let mut others = programs
                .iter()
                .filter(|other| *other != program)
                .filter_map(|other| row.of(other));
            let wins = others.all(|other| {
                if combine == Combine::HigherIsBetter {
                    value > other
                } else {
                    value < other
                }
            });
            if wins { format!("**{text}**") } else { text }
        };
        Some(
            [goal.title.to_owned()]
                .into_iter()
                .chain(programs.iter().map(cell))
                .collect(),
        )
    };
    by_broker(
        &["Scenario"],
        programs,
        AGAINST_CLUSTERS.iter().filter_map(line),
    )
}

/// TroupeMQ and the best peer in each row of the summary.
pub(crate) fn against_peers(results: &Results<'_>) -> String {
    let line = |goal: &Goal| {
        let row = results
            .row(goal.scene, goal.figure)
            .filter(|row| row.best_peer().is_some())?;
        Some([comparison(goal, row), vec![ratio_cell(row.ratio())]].concat())
    };
    table(
        &[
            "Scenario",
            "TroupeMQ:",
            "Best peer",
            "Its figure:",
            "Ratio:",
        ],
        AGAINST_PEERS.iter().filter_map(line),
    )
}

pub(crate) fn against_baseline(results: &Results<'_>) -> String {
    let line = |goal: &Goal| {
        let (ours, baseline) = with_baseline(results, goal)?;
        let figures = [ours, baseline].map(|value| with_unit(value, goal.figure));
        Some(
            [
                &[goal.title.to_owned()][..],
                &figures,
                &[ratio_cell(ratio(ours, baseline))],
            ]
            .concat(),
        )
    };
    table(
        &[
            "Scenario",
            "Measured:",
            "One node, no subscriber:",
            "Ratio:",
        ],
        AGAINST_BASELINE.iter().filter_map(line),
    )
}

/// The ratios that have a target.
pub(crate) fn targets(results: &Results<'_>) -> String {
    let to_peers = AGAINST_PEERS
        .iter()
        .filter_map(|goal| Some((goal, results.row(goal.scene, goal.figure)?.ratio()?)));
    let to_baseline = AGAINST_BASELINE.iter().filter_map(|goal| {
        let (ours, baseline) = with_baseline(results, goal)?;
        Some((goal, ratio(ours, baseline)?))
    });
    let to_release = AGAINST_RELEASE.iter().filter_map(|goal| {
        let row = results.row(goal.scene, goal.figure)?;
        Some((goal, ratio(row.ours(), row.base())?))
    });
    let line = |(goal, ratio): (&Goal, f64)| {
        let (target, desired) = goal.bounds?;
        let ratios = [ratio, target, desired].map(|ratio| ratio_cell(Some(ratio)));
        Some(
            [
                &[goal.title.to_owned()][..],
                &ratios,
                &[goal.verdict(ratio).to_owned()],
            ]
            .concat(),
        )
    };
    table(
        &["Scenario", "Ratio:", "Target:", "Goal:", "Reached"],
        to_peers
            .chain(to_baseline)
            .chain(to_release)
            .filter_map(line),
    )
}

/// TroupeMQ's figure in a variant, and in the scene that it varies.
fn with_baseline(results: &Results<'_>, goal: &Goal) -> Option<(Option<f64>, Option<f64>)> {
    let row = results.row(goal.scene, goal.figure)?;
    Some((
        row.ours(),
        results
            .row(row.scene.baseline?, goal.figure.on_one_node())
            .and_then(Row::ours),
    ))
}

/// Every figure of the program under test and of `TROUPEMQ_BENCH_BASE`.
pub(crate) fn against_other_build(results: &Results<'_>) -> String {
    let line = |row: &Row<'_>| {
        let figure = format!("{}, {}", row.figure.name, row.figure.unit);
        let ratio = ratio_cell(ratio(row.ours(), row.base()));
        Some(vec![
            row.scene.title.to_owned(),
            figure,
            show(row.ours()?),
            show(row.base()?),
            ratio,
        ])
    };
    table(
        &["Scenario", "Figure", "Measured:", "Base:", "Ratio:"],
        results.rows.iter().filter_map(line),
    )
}

pub(crate) fn counts(checks: &[Check], with_verdicts: bool) -> String {
    let line = |check: &Check| {
        let verdict = check
            .fault()
            .map_or("yes".to_owned(), |fault| format!("**no**: {fault}"));
        let verdict = if with_verdicts {
            verdict
        } else {
            String::new()
        };
        vec![
            check.name.clone(),
            show(check.count),
            check.limit.map_or("-".to_owned(), show),
            verdict,
        ]
    };
    table(
        &["Count", "Measured:", "Limit:", "Matches"],
        checks.iter().map(line),
    )
}

/// Every figure of every broker, except the counts that [`counts`] prints.
pub(crate) fn all_figures(results: &Results<'_>, programs: &[BrokerProgram]) -> String {
    let line = |row: &Row<'_>| {
        let names = [
            row.scene.title.to_owned(),
            format!("{}, {}", row.figure.name, row.figure.unit),
        ];
        names
            .into_iter()
            .chain(
                programs
                    .iter()
                    .map(|program| row.of(program).map_or("-".to_owned(), show)),
            )
            .collect()
    };
    by_broker(
        &["Scenario", "Figure"],
        programs,
        results
            .rows
            .iter()
            .filter(|row| row.scene.name != instructions::SCENE)
            .map(line),
    )
}

/// A table with a column for each broker after the columns `first`.
fn by_broker(
    first: &[&str],
    programs: &[BrokerProgram],
    rows: impl Iterator<Item = Vec<String>>,
) -> String {
    let brokers: Vec<String> = programs
        .iter()
        .map(|program| format!("{}:", program.label))
        .collect();
    let head: Vec<&str> = first
        .iter()
        .copied()
        .chain(brokers.iter().map(String::as_str))
        .collect();
    table(&head, rows)
}

/// The title, TroupeMQ's value, and the best peer with its value. The lower value is bold.
fn comparison(goal: &Goal, row: &Row<'_>) -> Vec<String> {
    let best = row.best_peer();
    let cell = |value, wins: bool| {
        let text = with_unit(value, row.figure);
        if wins { format!("**{text}**") } else { text }
    };
    vec![
        goal.title.to_owned(),
        cell(row.ours(), row.ratio().is_some_and(|ratio| ratio < 1.0)),
        best.map_or("-".to_owned(), |(peer, _)| peer.label.clone()),
        cell(
            best.map(|(_, value)| value),
            row.ratio().is_some_and(|ratio| ratio > 1.0),
        ),
    ]
}

fn ratio_cell(ratio: Option<f64>) -> String {
    ratio.map_or("-".to_owned(), |ratio| format!("{ratio:.2}"))
}

fn with_unit(value: Option<f64>, figure: Figure) -> String {
    value.map_or("-".to_owned(), |value| {
        format!("{} {}", show(value), figure.unit)
    })
}

/// A column whose heading ends with a colon is aligned right.
fn table(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let body: String = rows
        .map(|cells| format!("| {} |\n", cells.join(" | ")))
        .collect();
    if body.is_empty() {
        return body;
    }
    let names: Vec<&str> = head.iter().map(|name| name.trim_end_matches(':')).collect();
    let rules: Vec<&str> = head
        .iter()
        .map(|name| if name.ends_with(':') { "---:" } else { "---" })
        .collect();
    format!(
        "| {} |\n| {} |\n{body}",
        names.join(" | "),
        rules.join(" | ")
    )
}
