//! The sentence with which a report begins. It is made from the figures, so saved runs have it too.

use super::file::RunResult;
use crate::measure::units::show;

/// One sentence for each run. With several runs, it begins with the run's name.
pub(super) fn headlines(runs: &[RunResult]) -> impl Iterator<Item = String> {
    runs.iter().map(|run| match runs.len() {
        1 => headline(run),
        _ => format!("{}: {}", run.name(), headline(run)),
    })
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
        "failover" | "fleet" if run.figure("connections_lost")? == 0.0 => {
            "Nothing is missing, but no connection was lost: this run did not test a failover."
                .into()
        }
        "fleet" => format!(
            "Nothing is missing{} after {} lost connections, and all clients were back within {} s.",
            if run.figure("states") == Some(0.0) {
                ""
            } else {
                " and no state is wrong"
            },
            shown("connections_lost")?,
            shown("all_back_s")?,
        ),
        "failover" => format!(
            "No message was lost after {} lost connections, and the longest gap in delivery was {} ms.",
            shown("connections_lost")?,
            show(run.times_ms.get("subscriber_gap")?.max),
        ),
        "connect" => {
            let rest = match shown("all_back_s") {
                Some(back_s) => {
                    format!(
                        "those that lost their connection were back within {back_s} s of noticing it"
                    )
                }
                None if run.interrupted => "the run was interrupted".into(),
                None => "none failed".into(),
            };
            format!(
                "{} clients connected in {} s, and {rest}.",
                shown("connected")?,
                shown("elapsed_s")?
            )
        }
        _ => {
            let rate = ["received_per_s", "drain_per_s", "replayed_per_s"]
                .into_iter()
                .find_map(shown)?;
            let rest = match run.figure("refused").filter(|refused| *refused > 0.0) {
                Some(refused) => format!("the server refused {}", show(refused)),
                None if run.interrupted => "the run was interrupted".into(),
                None => "none was lost".into(),
            };
            format!("{rate} messages a second were received, and {rest}.")
        }
    })
}
