//! The timeline of a connection as SVG: time runs to the right, with a lane for the client, the
//! proxy and the broker.

use maud::{Html, html};

use crate::diagnosis::{Report, Verdict};
use crate::event::{Direction, Event, Kind, Leg, seconds};
use crate::wire::PacketType;

const LANES: [(&str, f64); 3] = [("Client", 40.0), ("Proxy", 100.0), ("Broker", 160.0)];
/// The two rows of labels, by direction.
const LABEL_ROWS: [[f64; 2]; 2] = [[30.0, 14.0], [178.0, 194.0]];
/// A label that is closer than this to the previous one goes to the second row.
const LABEL_WIDTH: f64 = 60.0;

pub(super) fn figure(report: &Report) -> Html {
    let span = report.duration_seconds.max(0.001);
    let x_at = |at: f64| (110.0 + 760.0 * at / span).round();
    let close = report
        .timeline
        .iter()
        .rfind(|event| event.time_us == report.end_us && !event.is_outbound());
    let is_close = |event: &Event| {
        close.is_some_and(|close| {
            event.time_us >= close.time_us
                && (&event.kind, event.direction) == (&close.kind, close.direction)
        })
    };
    let mut last_label_x = [f64::MIN; 2];
    let marks = report
        .timeline
        .iter()
        .filter(|event| event.time_us <= report.end_us || is_close(event))
        .map(|event| {
            mark(
                event,
                x_at(seconds(event.time_us - report.start_us).min(span)),
                is_close(event),
                &mut last_label_x,
            )
        });
    let timer = match report.verdict {
        Verdict::BrokerKeepAliveTimeout => report
            .idle_seconds
            .map(|time| (time, "after the last packet that reached the broker")),
        Verdict::ClientPingrespTimeout => report
            .pingresp_wait_seconds
            .map(|time| (time, "without PINGRESP")),
        _ => None,
    };
    html! { svg viewBox="0 0 960 250" role="img" aria-label=(report.summary) {
        @for (name, y) in LANES { text x="0" y=(y + 4.0) { (name) } line.lane x1="55" x2="950" y1=(y) y2=(y) {} }
        @for step in 0..=4 {
            @let at = span * f64::from(step) / 4.0;
            text x=(x_at(at)) y="245" text-anchor="middle" { (format!("{at:.*} s", if span < 1.0 { 3 } else { 1 })) }
        }
        @for mark in marks { (mark) }
        @if let Some((time, what)) = timer {
            g.idle {
                line x1=(x_at(span - time)) x2=(x_at(span)) y1="206" y2="206" {}
                text x=(x_at(span - time / 2.0)) y="222" text-anchor="middle" { (format!("{time:.3} s {what}")) }
            }
        }
    } }
}

fn mark(event: &Event, x: f64, is_close: bool, last_label_x: &mut [f64; 2]) -> Html {
    let (Some(leg), Some(direction)) = (event.leg, event.direction) else {
        return html! {};
    };
    let (top, bottom) = if leg == Leg::Client {
        (LANES[0].1, LANES[1].1)
    } else {
        (LANES[1].1, LANES[2].1)
    };
    // A request, its response and a close are too near in time to be told apart without an offset.
    let (offset, tip, back, class) = match direction {
        Direction::Up => (-4.0, bottom, -8.0, "up"),
        Direction::Down => (4.0, top, 8.0, "down"),
    };
    let (x, class) = if is_close {
        (x + 12.0, "close")
    } else {
        (x + offset, class)
    };
    let label = match &event.kind {
        Kind::Dropped(_) => {
            return html! { g.close {
                text x=(x) y="106" text-anchor="middle" font-size="20" { "×" }
                text x=(x + 10.0) y="118" { "dropped" }
            } };
        }
        Kind::Packet(packet) if packet.kind == PacketType::Disconnect => {
            packet.reason_code.map_or("DISCONNECT".to_owned(), |code| {
                format!("DISCONNECT 0x{code:02X}")
            })
        }
        Kind::Packet(packet) => packet.kind.name().to_owned(),
        other => other.to_string(),
    };
    let label_y = (!event.is_outbound()).then(|| {
        let last_x = std::mem::replace(&mut last_label_x[direction.index()], x);
        LABEL_ROWS[direction.index()]
            [usize::from(x - last_x < LABEL_WIDTH * if is_close { 1.5 } else { 1.0 })]
    });
    html! { g class=(class) {
        title { (event.to_string()) }
        line x1=(x) x2=(x) y1=(top) y2=(bottom) {}
        path d=(format!("M{x} {tip}l-4 {back}h8z")) fill="currentColor" {}
        @if let Some(y) = label_y { text x=(x) y=(y) text-anchor="middle" { (label) } }
    } }
}
