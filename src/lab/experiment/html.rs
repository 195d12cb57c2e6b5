//! The HTML report: one file, without scripts or external resources. The template escapes all text.

use maud::{DOCTYPE, Markup, PreEscaped, html};

use super::Outcome;
use crate::diagnosis::Report;
use crate::event::{Direction, Event, Kind, Leg, seconds};
use crate::text::{clock, printable};
use crate::wire::PacketType;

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
const LANES: [(&str, f64); 3] = [("Client", 40.0), ("Proxy", 100.0), ("Broker", 160.0)];

pub(crate) fn render(outcome: &Outcome) -> String {
    let [scenarios, policy @ ..] = outcome.tables();
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { "Keep Alive report for " (outcome.broker) }
                style { (PreEscaped(STYLE)) }
            }
            body {
                h1 { "Keep Alive report for " (outcome.broker) }
                p { "Started " (outcome.start) " with a requested Keep Alive of " (outcome.keep_alive) " s. " strong { (outcome.conclusion()) } }
                (table(&scenarios))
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
                @for rows in &policy { (table(rows)) }
            }
        }
    };
    page.into_string()
}

fn table(rows: &[Vec<String>]) -> Markup {
    html! { table { @for (index, row) in rows.iter().enumerate() { tr { @for cell in row {
        @if index == 0 { th { (cell) } } @else if cell == "ok" || cell == "FAILED" { td class=(cell) { (cell) } } @else { td { (cell) } }
    } } } } }
}

/// Draws time from left to right, with a lane for the client, the proxy and the broker.
fn figure(report: &Report) -> Markup {
    let span = report.duration_seconds.max(0.001);
    let x_at = |at: f64| (110.0 + 760.0 * at / span).round();
    let is_close = |event: &Event| event.time_us == report.end_us && !event.is_outbound();
    let shown = report.timeline.iter().filter(|event| event.time_us <= report.end_us);
    html! { svg viewBox="0 0 960 235" role="img" aria-label=(report.summary) {
        @for (name, y) in LANES { text x="0" y=(y + 4.0) { (name) } line.lane x1="55" x2="950" y1=(y) y2=(y) {} }
        @for step in 0..=4 { @let at = span * f64::from(step) / 4.0; text x=(x_at(at)) y="230" text-anchor="middle" { (format!("{at:.*} s", if span < 1.0 { 3 } else { 1 })) } }
        @for event in shown { (mark(event, x_at(seconds(event.time_us - report.start_us)), is_close(event))) }
        @if let Some(idle) = report.idle_seconds.filter(|_| !report.lost.is_empty()) {
            g.idle {
                line x1=(x_at(span - idle)) x2=(x_at(span)) y1="194" y2="194" {}
                text x=(x_at(span - idle / 2.0)) y="209" text-anchor="middle" { (format!("{idle:.3} s since the last packet reached the broker")) }
            }
        }
    } }
}

fn mark(event: &Event, x: f64, is_close: bool) -> Markup {
    let (Some(leg), Some(direction)) = (event.leg, event.direction) else { return html! {} };
    let (top, bottom) = if leg == Leg::Client { (LANES[0].1, LANES[1].1) } else { (LANES[1].1, LANES[2].1) };
    // A request and its response are too close in time to be told apart otherwise.
    let (x, tip, back, class, label_y) = match direction {
        Direction::Up => (x - 4.0, bottom, -8.0, "up", 30.0),
        Direction::Down => (x + 4.0, top, 8.0, "down", 178.0),
    };
    let label = match &event.kind {
        Kind::Dropped(_) => {
            return html! { g.close { text x=(x) y="105" text-anchor="middle" font-size="20" { "×" } text x=(x - 8.0) y="118" text-anchor="end" { "dropped" } } };
        }
        Kind::Packet(packet) if packet.kind == PacketType::Disconnect => {
            packet.reason_code.map_or("DISCONNECT".to_owned(), |code| format!("DISCONNECT 0x{code:02X}"))
        }
        Kind::Packet(packet) => packet.kind.name().to_owned(),
        other => other.to_string(),
    };
    let (x, label_y) = if is_close { (x + 16.0, if direction == Direction::Up { 14.0 } else { label_y }) } else { (x, label_y) };
    html! { g class=(if is_close { "close" } else { class }) {
        title { (event.to_string()) }
        line x1=(x) x2=(x) y1=(top) y2=(bottom) {}
        path d=(format!("M{x} {tip}l-4 {back}h8z")) fill="currentColor" {}
        @if !event.is_outbound() { text x=(x) y=(label_y) text-anchor="middle" { (label) } }
    } }
}
