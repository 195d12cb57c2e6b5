//! The sentence with which a report begins. It is made from the figures, so saved runs have it too.

use super::file::RunResult;
use super::{FigureKey, TimesKey};
use crate::measure::reasons::FailureKind;
use crate::measure::units::show;

/// One line for each run, with its result and its actions. With several runs, it begins with the
/// run's name.
pub(super) fn headlines(runs: &[RunResult]) -> impl Iterator<Item = String> {
    runs.iter().map(|run| match runs.len() {
        1 => headline(run) + &actions(run),
        _ => format!("{}: {}{}", run.name(), headline(run), actions(run)),
    })
}

fn actions(run: &RunResult) -> String {
    let clauses: Vec<String> = run
        .actions
        .iter()
        .map(|action| format!("{} at {:.1} s", action.what, action.at_ms / 1000.0))
        .collect();
    if clauses.is_empty() {
        return String::new();
    }
    format!(" During the run, {}.", clauses.join(", and "))
}

fn headline(run: &RunResult) -> String {
    match run.faults.as_slice() {
        [] => success(run).unwrap_or_else(|| "The run ended before anything was measured.".into()),
        [fault] => format!("The run failed: {fault}."),
        [fault, more @ ..] => format!("The run failed: {fault} (and {} more below).", more.len()),
    }
}

fn success(run: &RunResult) -> Option<String> {
    let shown = |key| run.figure(key).map(show);
    Some(match run.scene.as_str() {
        "failover" | "fleet" if run.figure(FigureKey::ConnectionsLost)? == 0.0 => {
            "Nothing is missing, but no connection was lost: this run did not test a failover."
                .into()
        }
        "fleet" => format!(
            "Nothing is missing{} after {} lost connections, and all clients were back within {} s.",
            if run.figure(FigureKey::States) == Some(0.0) {
                ""
            } else {
                " and no state is wrong"
            },
            shown(FigureKey::ConnectionsLost)?,
            shown(FigureKey::AllBackS)?,
        ),
        "failover" => format!(
            "No message was lost after {} lost connections, and the longest gap in delivery was {} ms.",
            shown(FigureKey::ConnectionsLost)?,
            show(run.times(TimesKey::SubscriberGap)?.max),
        ),
        "connect" => storm(run)?,
        _ => {
            let rate = [
                FigureKey::ReceivedPerS,
                FigureKey::DrainPerS,
                FigureKey::ReplayedPerS,
            ]
            .into_iter()
            .find_map(shown)?;
            let rest = match run
                .figure(FigureKey::Refused)
                .filter(|refused| *refused > 0.0)
            {
                Some(refused) => format!("the server refused {}", show(refused)),
                None if run.interrupted => "the run was interrupted".into(),
                None => "none was lost".into(),
            };
            format!("{rate} messages a second were received, and {rest}.")
        }
    })
}

fn storm(run: &RunResult) -> Option<String> {
    let shown = |key| run.figure(key).map(show);
    let retries = match failed_attempts(run) {
        0.0 => None,
        1.0 => Some("1 failed attempt was retried".to_owned()),
        count => Some(format!("{} failed attempts were retried", show(count))),
    };
    let end = match shown(FigureKey::AllBackS) {
        Some(back_s) => Some(format!(
            "the clients that lost their connection were back within {back_s} s of noticing it"
        )),
        None => run
            .interrupted
            .then(|| "the run was interrupted".to_owned()),
    };
    let rest = match (retries, end) {
        (Some(retries), Some(end)) => format!("{retries}, and {end}"),
        (Some(only), None) | (None, Some(only)) => format!("and {only}"),
        (None, None) => "and none failed".to_owned(),
    };
    Some(format!(
        "{} clients connected in {} s, {rest}.",
        shown(FigureKey::Connected)?,
        shown(FigureKey::ElapsedS)?
    ))
}

/// Only a storm with `--retry` has the figure, but a client of any storm tries another server.
fn failed_attempts(run: &RunResult) -> f64 {
    run.figure(FigureKey::TurnedAway).unwrap_or_else(|| {
        let failures = run.failures.iter().flatten();
        failures
            .filter(|failure| failure.kind == FailureKind::FailedAttempt.name())
            .map(|failure| failure.count as f64)
            .sum()
    })
}
