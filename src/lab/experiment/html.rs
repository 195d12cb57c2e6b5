//! The HTML report: one file, without scripts or external resources. The template escapes all text.

use maud::{DOCTYPE, Html, html};

use super::Outcome;
use super::figure::figure;
use crate::text::{clock, printable};

const STYLE: &str = "
body { font: 15px/1.5 system-ui, sans-serif; color: #1c2430; max-width: 62rem; margin: 2rem auto; padding: 0 1rem; overflow-wrap: anywhere }
h2 { margin-top: 2.2rem; border-bottom: 1px solid #d5dae1 }
table { border-collapse: collapse; margin: 1rem 0 }
th, td { text-align: left; vertical-align: top; padding: .25rem 1.2rem .25rem 0; border-bottom: 1px solid #e6e9ee }
th { white-space: nowrap }
pre { overflow-x: auto; font-size: 13px }
svg { width: 100%; font-size: 12px } svg text { fill: currentColor } svg line { stroke: currentColor; stroke-width: 1.5 }
.lane { color: #8a94a3 } .up { color: #1f5fbf } .down, .ok { color: #17753c } .close, .FAILED { color: #b3261e } .idle { color: #8a5a00 }
";

pub(crate) fn render(outcome: &Outcome) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { "Keep Alive report for " (outcome.broker) }
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body {
                h1 { "Keep Alive report for " (outcome.broker) }
                p { "Started " (outcome.start) " with a requested Keep Alive of " (outcome.keep_alive) " s. " strong { (outcome.conclusion()) } }
                (table(&outcome.scenario_table()))
                p { "In the timelines, " span.up { "blue packets go to the broker" } ", " span.down { "green packets go to the client" } ", and "
                    span.close { "red marks a dropped packet or the first close" } "." }
                @for scenario in &outcome.scenarios {
                    @let report = &scenario.connection;
                    h2 { (scenario.name.describe().0) }
                    p { (scenario.name.describe().1) " " strong { "Result: " (scenario.result) "." } }
                    (figure(report))
                    table { @for (question, answer) in report.answers.with_questions() { tr { th { (question) } td { (answer) } } } }
                    details {
                        summary { "Events of client " (printable(report.client_id.as_deref().unwrap_or_default()).to_string()) }
                        pre { @for event in &report.timeline { (format!("{}  {event}\n", clock(event.time_us))) } }
                    }
                }
                h2 { "Policy probes" }
                (table(&outcome.probe_table()))
                (table(&outcome.policy_table()))
            }
        }
    };
    page.into_string()
}

fn table(rows: &[Vec<String>]) -> Html {
    html! { table { @for (index, row) in rows.iter().enumerate() { tr { @for cell in row {
        @if index == 0 { th { (cell) } } @else if cell == "ok" || cell == "FAILED" { td class=(cell) { (cell) } } @else { td { (cell) } }
    } } } } }
}
