//! Formats the results as Markdown tables. A table without rows is an empty string.

use troupemq::load::show;

use crate::broker::program::BrokerProgram;
use crate::figure::Figure;
use crate::goals::{AGAINST_BASELINE, AGAINST_PEERS, Goal};
use crate::instructions::Check;
use crate::results::{Results, Row, ratio};

const TARGET_COLUMNS: [&str; 4] = ["Ratio:", "Target:", "Goal:", "Reached"];

/// TroupeMQ and the best peer in each row of the summary, with the targets.
pub fn against_peers(results: &Results<'_>, with_verdicts: bool) -> String {
    let line = |goal: &Goal| {
        let row = results.row(goal.scene, goal.figure)?;
        Some([comparison(goal, row), targets(goal, row.ratio(), with_verdicts)].concat())
    };
    table(
        &[["Scenario", "TroupeMQ:", "Best peer", "Its figure:"], TARGET_COLUMNS].concat(),
        AGAINST_PEERS.iter().filter_map(line),
    )
}

/// The same rows without the targets.
pub fn for_readme(results: &Results<'_>) -> String {
    let line = |goal: &Goal| {
        let row = results.row(goal.scene, goal.figure)?;
        row.ratio().is_some().then(|| [comparison(goal, row), vec![ratio_cell(row.ratio())]].concat())
    };
    table(&["Scenario", "TroupeMQ:", "Best peer", "Its figure:", "Ratio:"], AGAINST_PEERS.iter().filter_map(line))
}

pub fn against_baseline(results: &Results<'_>, with_verdicts: bool) -> String {
    let line = |goal: &Goal| {
        let row = results.row(goal.scene, goal.figure)?;
        let baseline = results.row(row.scene.baseline?, goal.figure.on_one_node()).and_then(Row::ours);
        let cells = vec![goal.title.to_owned(), with_unit(row.ours(), goal.figure), with_unit(baseline, goal.figure)];
        Some([cells, targets(goal, ratio(row.ours(), baseline), with_verdicts)].concat())
    };
    let head = [&["Scenario", "Measured:", "One node, no subscriber:"][..], &TARGET_COLUMNS].concat();
    table(&head, AGAINST_BASELINE.iter().filter_map(line))
}

pub fn instructions(checks: &[Check], with_verdicts: bool) -> String {
    let line = |check: &Check| {
        let verdict = check.fault().map_or("yes".to_owned(), |fault| format!("**no**: {fault}"));
        let verdict = if with_verdicts { verdict } else { String::new() };
        vec![check.name.to_owned(), show(check.count), check.limit.map_or("-".to_owned(), show), verdict]
    };
    table(&["Count", "Measured:", "Limit:", "Matches"], checks.iter().map(line))
}

/// Every figure of every broker.
pub fn all_figures(results: &Results<'_>, programs: &[BrokerProgram]) -> String {
    let brokers: Vec<String> = programs.iter().map(|program| format!("{}:", program.label)).collect();
    let head: Vec<&str> = ["Scenario", "Figure"].into_iter().chain(brokers.iter().map(String::as_str)).collect();
    let line = |row: &Row<'_>| {
        let names = [row.scene.title.to_owned(), format!("{}, {}", row.figure.name, row.figure.unit)];
        names.into_iter().chain(programs.iter().map(|program| row.of(program).map_or("-".to_owned(), show))).collect()
    };
    table(&head, results.rows.iter().map(line))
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
        cell(best.map(|(_, value)| value), row.ratio().is_some_and(|ratio| ratio > 1.0)),
    ]
}

fn targets(goal: &Goal, ratio: Option<f64>, with_verdict: bool) -> Vec<String> {
    let (target, desired) = goal.bounds.map(|(target, goal)| (format!("{target:.2}"), format!("{goal:.2}"))).unwrap_or_default();
    let verdict = ratio.filter(|_| with_verdict).map_or("", |ratio| goal.verdict(ratio));
    vec![ratio_cell(ratio), target, desired, verdict.to_owned()]
}

fn ratio_cell(ratio: Option<f64>) -> String {
    ratio.map_or("-".to_owned(), |ratio| format!("{ratio:.2}"))
}

fn with_unit(value: Option<f64>, figure: Figure) -> String {
    value.map_or("-".to_owned(), |value| format!("{} {}", show(value), figure.unit))
}

/// A column whose heading ends with a colon is aligned right.
fn table(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let body: String = rows.map(|cells| format!("| {} |\n", cells.join(" | "))).collect();
    if body.is_empty() {
        return body;
    }
    let names: Vec<&str> = head.iter().map(|name| name.trim_end_matches(':')).collect();
    let rules: Vec<&str> = head.iter().map(|name| if name.ends_with(':') { "---:" } else { "---" }).collect();
    format!("| {} |\n| {} |\n{body}", names.join(" | "), rules.join(" | "))
}
