//! The HTML page of one or several runs: one file, without scripts or external resources. The
//! template escapes all text.

use maud::{DOCTYPE, Html, html};

use super::Slice;
use super::chart::{self, Gap, Line};
use super::file::RunResult;
use super::headline::headlines;
use super::tables::{self, Table};
use super::{FigureKey, TimesKey};

const STYLE: &str = "
body { font: 15px/1.5 system-ui, sans-serif; color: #1c2430; background: white; max-width: 62rem; margin: 2rem auto; padding: 0 1rem; overflow-wrap: break-word }
h1 { font-size: 1.6rem; line-height: 1.25 }
h2 { font-size: 1.2rem; margin: 2.2rem 0 .6rem; border-bottom: 1px solid #d5dae1 }
.headline { font-size: 1.2rem; font-weight: 600 }
.table { overflow-x: auto }
table { border-collapse: collapse; font-variant-numeric: tabular-nums }
th, td { text-align: left; vertical-align: top; padding: .25rem 0 .25rem min(2rem, 3vw); border-bottom: 1px solid #e6e9ee }
tbody th { font-weight: normal; color: #4b5563; padding-left: 0; min-width: 7rem }
.numeric td, .numeric thead th { text-align: right }
.charts { display: grid; grid-template-columns: repeat(auto-fill, minmax(min(24rem, 100%), 1fr)); gap: 1rem 2rem }
.fault, .note, .differs { background: #fff8e1 }
.fault, .note { margin: .6rem 0; padding: .4rem .8rem; border-left: 3px solid #b08800 }
.fault { background: #fdeceb; border-color: #b3261e }
";

pub fn html_report(runs: &[RunResult]) -> String {
    let title = match runs {
        [
            RunResult {
                label: Some(label),
                scene,
                ..
            },
        ] => format!("MQTT benchmark: {scene}, {label}"),
        _ => format!(
            "MQTT benchmark: {}",
            runs.iter()
                .map(RunResult::name)
                .collect::<Vec<_>>()
                .join(" vs. ")
        ),
    };
    let options = tables::options(runs);
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body {
                h1 { (title) }
                @for headline in headlines(runs) { p.headline { (headline) } }
                (table(&tables::summary(runs), false))
                @for fault in tables::remarks(runs, |run| run.faults.iter()) { p.fault { strong { "Failed: " } (fault) } }
                @for note in tables::remarks(runs, RunResult::all_notes) { p.note { strong { "Note: " } (note) } }
                h2 { "Over time" }
                (charts(runs))
                (section(&tables::figures(runs)))
                (section(&tables::percentiles(runs)))
                (section(&tables::failures(runs)))
                h2 { (options.title) }
                @if options.rows.iter().any(|(_, cells)| differ(cells)) {
                    p { "The highlighted options differ. A dash marks an option that a run did not use or record." }
                }
                (table(&options, true))
            }
        }
    };
    page.into_string()
}

fn charts(runs: &[RunResult]) -> Html {
    let lines: Vec<Line<'_>> = runs
        .iter()
        .map(|run| line(run, run.charted_series()))
        .collect();
    let mut quantities = vec![chart::CONNECTED];
    // In other scenarios, connects are only the setup.
    if runs
        .iter()
        .any(|run| ["connect", "failover", "fleet"].contains(&run.scene.as_str()))
    {
        quantities.push(chart::CONNECTS);
    }
    quantities.extend([chart::SENT, chart::RECEIVED, chart::P50, chart::P99]);
    // The actions of several runs would overlap.
    let actions = match runs {
        [run] => run.actions.as_slice(),
        _ => &[],
    };
    let mut charts: Vec<Html> = quantities
        .iter()
        .filter_map(|quantity| chart::chart(quantity, &lines, actions))
        .collect();
    if let [run] = runs
        && let Some(chart) = servers_chart(run)
    {
        charts.insert(0, chart);
    }
    html! {
        @if charts.is_empty() { p { "No connections or messages were recorded over time." } }
        @for run in runs.iter().filter(|run| run.charted_series().is_empty() && run.scene != "replay") {
            p { "The run “" (run.name()) "” ended within its first interval. Repeat it with a shorter " code { "--interval" } "." }
        }
        @if lines.iter().any(|line| line.gap.is_some()) {
            p { "The shaded gap is the longest time for which a subscriber received no message. "
                "It includes the normal gap between two messages, which a higher --rate shortens." }
        }
        div.charts { @for chart in charts { (chart) } }
    }
}

/// Shows the clients move between the servers, if there are several.
fn servers_chart(run: &RunResult) -> Option<Html> {
    let names = run.servers().filter(|names| names.len() > 1)?;
    let series_of = |counts: &Vec<u64>| {
        let slices = run.charted_series().iter().zip(counts);
        slices
            .map(|(slice, &connected)| Slice {
                connected,
                ..*slice
            })
            .collect()
    };
    let series: Vec<Vec<Slice>> = run.connected_by_server.iter().map(series_of).collect();
    let lines: Vec<Line<'_>> = names
        .iter()
        .zip(&series)
        .map(|(name, slices)| Line {
            name,
            gap: None,
            ..line(run, slices)
        })
        .collect();
    chart::servers_chart(&lines, &run.actions)
}

fn line<'a>(run: &'a RunResult, slices: &'a [Slice]) -> Line<'a> {
    if run.scene == "connect" {
        return Line::storm(run.name(), slices);
    }
    let gap = run
        .figure(FigureKey::GapStartS)
        .zip(run.times(TimesKey::SubscriberGap));
    let gap = gap.map(|(start_s, times)| Gap {
        normal_ms: run.figure(FigureKey::MessageSpacingMs),
        start_ms: start_s * 1000.0,
        length_ms: times.max,
    });
    Line {
        name: run.name(),
        slices,
        origin_ms: 0.0,
        gap,
    }
}

fn section(content: &Table) -> Html {
    html! { @if !content.rows.is_empty() { h2 { (content.title) } (table(content, false)) } }
}

fn table(content: &Table, marks_differences: bool) -> Html {
    html! { div.table { table.numeric[content.is_numeric] {
        @if content.columns.len() > 1 { thead { tr { td {} @for column in &content.columns { th scope="col" { (column) } } } } }
        tbody { @for (label, cells) in &content.rows {
            tr.differs[marks_differences && differ(cells)] { th scope="row" { (label) } @for cell in cells { td { (cell) } } }
        } }
    } } }
}

fn differ(cells: &[String]) -> bool {
    cells.iter().any(|cell| Some(cell) != cells.first())
}
